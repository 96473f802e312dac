//! Redirects the connections that this node's containers open to stale addresses, using DNAT rules in each container's
//! network namespace. An address is stale if a container resolved it from a name that no longer resolves to it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ipnet::Ipv4Net;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::dns::table::NameTable;
use crate::error::HelperError;
use crate::firewall::container::ContainerRules;
use crate::helper::{Request, Task};
use crate::local::ContainerInstance;
use crate::redirects::{ResolvedAddresses, file, lost_addresses};
use crate::shared::Shared;

/// Maximum number of containers whose rules are set concurrently.
const MAX_CONCURRENCY: usize = 8;
/// After a node recovers, idle connections to it are probed: forced to send a packet, which triggers a reset if the
/// peer is gone. The first probes may be lost, so the first pass after this delay repeats them.
const RECHECK_DELAY: Duration = Duration::from_secs(10);

pub(crate) struct Redirector {
    shared: Arc<Shared>,
    names: watch::Receiver<Arc<NameTable>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// [`NameTable::suspect_or_lost`] at the last pass.
    suspect_or_lost: BTreeSet<Ipv4Net>,
    boots: BTreeMap<Ipv4Net, u64>,
    recovered_at: Option<u64>,
    /// The addresses affected by recent recoveries, and the time of the latest recovery.
    recheck: Option<(BTreeSet<Ipv4Net>, Instant)>,
    /// For each container, the address ranges whose idle connections must still be probed.
    to_probe: BTreeMap<ContainerInstance, BTreeSet<Ipv4Net>>,
    /// The contents of the state file; `None` if it had none at startup.
    saved: Option<ResolvedAddresses>,
    applied: BTreeMap<ContainerInstance, ContainerRules>,
    reconnections: u64,
}

impl State {
    /// Returns the address ranges whose connections may be half-open. These are the ranges of nodes that have
    /// recovered or booted, which may have been too quick for their connections to be reset. If this node has
    /// recovered, all ranges are returned, because the other nodes may have reset their ends.
    fn recovered_ranges(&mut self, names: &NameTable) -> BTreeSet<Ipv4Net> {
        let mut recovered_ranges =
            &std::mem::replace(&mut self.suspect_or_lost, names.suspect_or_lost.clone()) - &names.suspect_or_lost;
        let boots = std::mem::replace(&mut self.boots, names.boots.clone());
        let has_booted = |(block, before): &(Ipv4Net, u64)| names.boots.get(block).is_some_and(|now| now != before);
        recovered_ranges.extend(boots.into_iter().filter(has_booted).map(|(block, _)| block));
        if std::mem::replace(&mut self.recovered_at, names.recovered_at) != names.recovered_at
            && names.recovered_at.is_some()
        {
            recovered_ranges.extend(&names.cluster_ranges);
        }
        if recovered_ranges.is_empty() {
            return self
                .recheck
                .take_if(|(_, at)| at.elapsed() >= RECHECK_DELAY)
                .map(|(all, _)| all)
                .unwrap_or_default();
        }
        let earlier = self.recheck.take().map(|(all, _)| all).unwrap_or_default();
        self.recheck = Some((&earlier | &recovered_ranges, Instant::now()));
        recovered_ranges
    }

    /// Returns the desired rules that still need to be applied.
    fn pending(
        &mut self,
        mut desired: BTreeMap<ContainerInstance, ContainerRules>,
        names: &NameTable,
    ) -> BTreeMap<ContainerInstance, ContainerRules> {
        let recovered_ranges = self.recovered_ranges(names);
        self.to_probe.retain(|instance, _| desired.contains_key(instance));
        self.applied.retain(|instance, _| desired.contains_key(instance));
        desired.retain(|instance, rules| {
            let previous = self.applied.get(instance);
            // Probe each lost range only once, because probing takes half a second.
            let newly_lost =
                rules.lost.iter().filter(|range| previous.is_none_or(|previous| !previous.lost.contains(range)));
            let to_probe = self.to_probe.entry(instance.clone()).or_default();
            to_probe.extend(newly_lost.chain(&recovered_ranges));
            rules.in_doubt.clone_from(to_probe);
            previous != Some(rules)
        });
        // Until the helper confirms the change, it is unknown whether the old or the new rules apply.
        self.applied.retain(|instance, _| !desired.contains_key(instance));
        desired
    }

    fn record_applied(&mut self, instance: ContainerInstance, rules: ContainerRules) {
        self.to_probe.remove(&instance);
        self.applied.insert(instance, ContainerRules { in_doubt: BTreeSet::new(), ..rules });
    }
}

fn state_file(shared: &Shared) -> PathBuf {
    shared.options.data_dir.join("network/held-addresses.json")
}

impl Redirector {
    pub(crate) fn new(shared: Arc<Shared>, names: watch::Receiver<Arc<NameTable>>) -> Self {
        let saved: Option<ResolvedAddresses> = file::read(&state_file(&shared));
        shared.options.resolver.tracker.resolved.send_replace(saved.clone().unwrap_or_default());
        Redirector { shared, names, state: Mutex::new(State { saved, ..State::default() }) }
    }

    /// Updates the rules of all containers to match the current name table. Returns the first failure, if any.
    pub(crate) async fn apply(&self) -> Result<(), HelperError> {
        let mut state = self.state.lock().await;
        let names = Arc::clone(&self.names.borrow());
        let Some(containers) = &names.containers else { return Ok(()) };
        let resolved = &self.shared.options.resolver.tracker.resolved;
        resolved.send_if_modified(|resolved| {
            // Running containers may have resolved their addresses under a JACO version that did not record them.
            if state.saved.is_none() {
                for (_, client) in &names.running {
                    resolved.assume_all_resolved(client);
                }
            }
            resolved.retain(|container| containers.contains(container))
        });
        let resolved = resolved.borrow().clone();
        let rules = names.running.iter().filter_map(|(instance, client)| {
            let (address, gateway) = client.resolver_route?;
            let redirects = resolved.redirects(client);
            let earlier = state.applied.get(instance).into_iter().flat_map(ContainerRules::targets);
            let lost = lost_addresses(&names, client, redirects.keys().copied().chain(earlier));
            let cluster_ranges = names.cluster_ranges.clone();
            let has_one_address = client.addresses == [address];
            Some((
                instance.clone(),
                ContainerRules {
                    own: address,
                    gateway,
                    has_one_address,
                    redirects,
                    lost,
                    in_doubt: BTreeSet::new(),
                    inside: cluster_ranges,
                    ipv6_ranges: client.zones.iter().filter_map(|zone| zone.ipv6).collect(),
                },
            ))
        });
        let desired = rules.collect();
        self.save(&mut state, resolved);
        self.set_all(&mut state, desired, &names).await
    }

    /// Saves the resolved addresses. A write failure must not block the redirects; the write is retried on the next
    /// change.
    fn save(&self, state: &mut State, resolved: ResolvedAddresses) {
        if state.saved.as_ref() == Some(&resolved) {
            return;
        }
        if let Err(error) = file::write(&state_file(&self.shared), &resolved) {
            tracing::warn!(%error, "cannot save the addresses that containers have resolved; they will be lost when \
                                    the daemon restarts");
        }
        state.saved = Some(resolved);
    }

    async fn set_all(
        &self,
        state: &mut State,
        desired: BTreeMap<ContainerInstance, ContainerRules>,
        names: &NameTable,
    ) -> Result<(), HelperError> {
        let Some(cluster) = self.shared.options.store.view().cluster().cloned() else { return Ok(()) };
        let published = &self.shared.options.resolver.tracker.redirects;
        published.send_modify(|all| all.retain(|id, _| desired.keys().any(|instance| instance.container == *id)));
        // Apply the rules again after containers were reconnected, because a container loses its routes when an
        // interface is removed.
        let reconnections = self.shared.status.borrow().as_ref().map_or(0, |status| status.reconnections);
        if std::mem::replace(&mut state.reconnections, reconnections) != reconnections {
            state.applied.clear();
        }
        let pending = state.pending(desired, names);
        let helper = &self.shared.helper;
        let cluster_id = &cluster.cluster_id;
        let set = |(instance, rules): (ContainerInstance, ContainerRules)| async move {
            let request = Request::in_instance(cluster_id, &instance, Task::SetRules(rules.clone().into()));
            helper.call(request).await.map(|_| (instance, rules))
        };
        let mut responses = stream::iter(pending).map(set).buffer_unordered(MAX_CONCURRENCY);
        let mut result = Ok(());
        while let Some(response) = responses.next().await {
            match response {
                Ok((instance, rules)) => {
                    published.send_modify(|all| all.extend([(instance.container.clone(), rules.redirects.clone())]));
                    state.record_applied(instance, rules);
                }
                Err(reason) => result = result.and(Err(reason)),
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn recovered_node_checks_all_its_connections_and_rechecks_them_later() {
        let (mut state, cluster_ranges) = (State::default(), vec!["10.244.0.0/16".parse().unwrap()]);
        let mut checks = Vec::new();
        for (seconds, recovered_at) in
            [(0, None), (0, Some(1)), (9, Some(1)), (1, Some(1)), (60, Some(1)), (0, Some(2))]
        {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            checks.push(
                state
                    .recovered_ranges(&NameTable {
                        recovered_at,
                        cluster_ranges: cluster_ranges.clone(),
                        ..NameTable::default()
                    })
                    .len(),
            );
        }
        assert_eq!(checks, [0, 1, 0, 1, 0, 1]);
    }

    #[test]
    fn a_boot_that_no_ping_has_noticed_is_checked_once() {
        let (mut state, block) = (State::default(), "10.244.1.0/24".parse().unwrap());
        let mut checks =
            |version| state.recovered_ranges(&NameTable { boots: [(block, version)].into(), ..NameTable::default() });
        assert_eq!([checks(1), checks(2), checks(2)], [[].into(), [block].into(), [].into()]);
    }

    #[test]
    fn containers_check_connections_once_on_node_loss_and_once_on_recovery() {
        let block: BTreeSet<Ipv4Net> = ["10.244.1.0/24".parse().unwrap()].into();
        let none = BTreeSet::new();
        let mut state = State::default();
        let mut pass = |lost: &BTreeSet<Ipv4Net>, suspect_or_lost: &BTreeSet<Ipv4Net>, failing: &str| {
            let (address, (redirects, to_probe, cluster_ranges)) = (Ipv4Addr::LOCALHOST, Default::default());
            let rules = ContainerRules {
                own: address,
                gateway: address,
                has_one_address: true,
                redirects,
                lost: lost.clone(),
                in_doubt: to_probe,
                inside: cluster_ranges,
                ipv6_ranges: BTreeSet::new(),
            };
            let instance =
                |id: &str| ContainerInstance { container: id.to_owned(), started_at_ms: 0, namespace: String::new() };
            let desired = ["a", "b"].map(|id| (instance(id), rules.clone()));
            let mut checking = String::new();
            for (instance, rules) in state.pending(
                desired.into(),
                &NameTable { suspect_or_lost: suspect_or_lost.clone(), ..NameTable::default() },
            ) {
                checking += if rules.in_doubt.is_empty() { "" } else { &instance.container };
                if instance.container != failing {
                    state.record_applied(instance, rules);
                }
            }
            checking
        };
        assert_eq!([pass(&none, &none, ""), pass(&none, &block, "")], ["", ""]);
        assert_eq!([pass(&block, &block, ""), pass(&block, &block, "")], ["ab", ""]);
        assert_eq!([pass(&none, &none, "b"), pass(&none, &none, ""), pass(&none, &none, "")], ["ab", "b", ""]);
    }
}
