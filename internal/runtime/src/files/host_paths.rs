//! Reports which of the paths that deployments bind exist on this node, so that the scheduler can choose a node that has them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use jaco_state::Transaction;
use jaco_types::{Actor, ClusterMeta, Deployment, DeploymentStatus, HostPaths, Node, UserError, store_key};

use super::Files;
use super::layout::bind;
use crate::engine::EngineError;

impl Files {
    /// A known path is looked at again only while a deployment that binds it is pending.
    pub(crate) async fn report_host_paths(&self) -> Result<(), UserError> {
        let (view, key) = (self.store.view(), self.node.to_string());
        if !view.cluster().is_some_and(ClusterMeta::has_projects)
            || view.get::<Node>(&key).is_none()
            || view.count::<Node>() < 2
        {
            return Ok(());
        }
        let mut is_awaited: BTreeMap<&String, bool> = BTreeMap::new();
        for (deployment, spec) in
            view.list::<Deployment>().filter_map(|deployment| Some((deployment, view.active_spec(&deployment.name)?)))
        {
            for path in spec.services.values().flat_map(|service| spec.host_paths(service)) {
                *is_awaited.entry(path).or_default() |= deployment.status == DeploymentStatus::Pending;
            }
        }
        let (before, mut report) =
            (view.get::<HostPaths>(&key), HostPaths { node: self.node, exists: BTreeMap::new() });
        for (path, is_awaited) in is_awaited.into_iter().take(HostPaths::MAX_PATHS) {
            let exists = match before.and_then(|before| before.has(path)) {
                Some(known) if !is_awaited => Some(known),
                known => self.has_path(Path::new(path)).await.or(known),
            };
            report.exists.extend(exists.map(|exists| (store_key(path), exists)));
        }
        if before == Some(&report) {
            return Ok(());
        }
        let mut transaction = Transaction::new(Actor::Runtime);
        transaction.put(report);
        self.store.propose(transaction).await.map(drop).map_err(|error| error.user_error())
    }

    /// The daemon does not see the whole host. The engine does, and refuses to create a container whose bind has no source. `None` while
    /// the engine is away. After any other error the path counts as present, and the replica shows the error.
    async fn has_path(&self, path: &Path) -> Option<bool> {
        let probe = self.create_helper(vec![bind(path, "/probe", true)]).await;
        if let Ok(container) = &probe {
            self.engine.remove(container, &BTreeSet::new()).await.ok()?;
        }
        let failure = probe.err();
        (!failure.as_ref().is_some_and(EngineError::is_unreachable))
            .then(|| !failure.is_some_and(|error| error.to_string().contains("bind source path does not exist")))
    }
}
