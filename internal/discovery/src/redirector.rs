//! Puts the redirects of this node's containers in force, each in the network namespace of its container.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use tokio::sync::{Mutex, watch};

use crate::dns::table::NameTable;
use crate::error::HelperError;
use crate::firewall::container::ContainerRules;
use crate::helper::{Request, Task};
use crate::local::Run;
use crate::redirects::{HeldAddresses, file};
use crate::shared::Shared;

/// Containers whose rules are set at a time.
const AT_ONCE: usize = 8;

pub(crate) struct Redirector {
    shared: Arc<Shared>,
    names: watch::Receiver<Arc<NameTable>>,
    state: Mutex<State>,
}

struct State {
    /// The content of the file; `None` when it had none at the start.
    saved: Option<HeldAddresses>,
    in_force: BTreeMap<Run, ContainerRules>,
    reconnections: u64,
}

fn held_file(shared: &Shared) -> PathBuf {
    shared.options.data_dir.join("network/held-addresses.json")
}

impl Redirector {
    pub(crate) fn new(shared: Arc<Shared>, names: watch::Receiver<Arc<NameTable>>) -> Self {
        let saved: Option<HeldAddresses> = file::read(&held_file(&shared));
        shared.answers.held.send_replace(saved.clone().unwrap_or_default());
        Redirector { shared, names, state: Mutex::new(State { saved, in_force: BTreeMap::new(), reconnections: 0 }) }
    }

    /// Returns when the rules of all containers agree with the names as they are now, or with the first failure.
    pub(crate) async fn apply(&self) -> Result<(), HelperError> {
        let mut state = self.state.lock().await;
        let names = Arc::clone(&self.names.borrow());
        let Some(containers) = &names.containers else { return Ok(()) };
        let held = &self.shared.answers.held;
        held.send_if_modified(|held| {
            // They may have got their addresses from a version that kept no record.
            if state.saved.is_none() {
                for (_, client) in &names.running {
                    held.suppose_all(client);
                }
            }
            held.retain(|container| containers.contains(container))
        });
        let held = held.borrow().clone();
        let rules = names.running.iter().filter_map(|(run, client)| {
            let (own, gateway) = client.way_to_resolver?;
            let redirects = held.redirects(client);
            let inside = names.inside.clone();
            let has_one_address = client.addresses == [own];
            Some((run.clone(), ContainerRules { own, gateway, has_one_address, redirects, inside }))
        });
        let wanted = rules.collect();
        self.save(&mut state, held);
        self.set_all(&mut state, wanted).await
    }

    /// A file that cannot be written must not hold up the redirects. It is tried again with the next change.
    fn save(&self, state: &mut State, held: HeldAddresses) {
        if state.saved.as_ref() == Some(&held) {
            return;
        }
        if let Err(error) = file::write(&held_file(&self.shared), &held) {
            tracing::warn!(%error, "the addresses that containers have got from names will not outlive the daemon");
        }
        state.saved = Some(held);
    }

    async fn set_all(&self, state: &mut State, mut wanted: BTreeMap<Run, ContainerRules>) -> Result<(), HelperError> {
        let Some(cluster) = self.shared.options.store.view().cluster().cloned() else { return Ok(()) };
        let published = &self.shared.answers.redirects;
        published.send_modify(|all| all.retain(|id, _| wanted.keys().any(|run| run.container == *id)));
        // A container loses its routes with an interface.
        let reconnections = self.shared.status.borrow().as_ref().map_or(0, |status| status.reconnections);
        let is_connected_anew = std::mem::replace(&mut state.reconnections, reconnections) != reconnections;
        state.in_force.retain(|run, rules| !is_connected_anew && wanted.get(run) == Some(rules));
        wanted.retain(|run, _| !state.in_force.contains_key(run));
        let helper = &self.shared.helper;
        let cluster_id = &cluster.cluster_id;
        let set = |(run, rules): (Run, ContainerRules)| async move {
            let cluster_id = cluster_id.clone();
            let container = run.container.clone();
            let request = Request::InContainer { cluster_id, container, task: Task::SetRules(rules.clone()) };
            helper.call(request).await.map(|_| (run, rules))
        };
        let mut answers = stream::iter(wanted).map(set).buffer_unordered(AT_ONCE);
        let mut result = Ok(());
        while let Some(answer) = answers.next().await {
            match answer {
                Ok((run, rules)) => {
                    published.send_modify(|all| all.extend([(run.container.clone(), rules.redirects.clone())]));
                    state.in_force.insert(run, rules);
                }
                Err(reason) => result = result.and(Err(reason)),
            }
        }
        result
    }
}
