//! Reports which bind mount sources and devices exist on this node, so that the scheduler can choose a node that has
//! them. Also creates a missing host path on first use, and records that use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use jaco_state::Transaction;
use jaco_types::{
    Actor, ClusterMeta, Deployment, DeploymentSpec, DeploymentStatus, HostPaths, Node, ServiceSpec, UserError,
    VolumeCopy, store_key,
};
use tokio::time::Instant;

use super::Files;
use super::layout::bind;

use crate::plan::NodeRecords;

/// The label in which Docker Compose stores the project of a container or volume.
pub(crate) const COMPOSE_PROJECT: &str = "com.docker.compose.project";
pub(crate) const COMPOSE_SERVICE: &str = "com.docker.compose.service";
/// The interval between polls for Compose projects. `jacod` does not subscribe to the events of their containers.
const COMPOSE_POLL_INTERVAL: Duration = Duration::from_secs(30);

/// The Compose projects found by the last poll.
pub(crate) struct ComposeProjects {
    keys: BTreeSet<String>,
    polled_at: Instant,
}

impl Files {
    /// Reports which host paths exist. A known path is checked again only while a deployment that mounts it is pending,
    /// or while a replica on this node may create it.
    pub(crate) async fn report_host_paths(&self) -> Result<(), UserError> {
        let view = self.store.view();
        let key = self.node.to_string();
        if !view.cluster().is_some_and(ClusterMeta::has_projects)
            || view.get::<Node>(&key).is_none()
            || view.count::<Node>() < 2
        {
            return Ok(());
        }
        let mut needs_check: BTreeMap<&str, bool> = BTreeMap::new();
        for (deployment, spec) in
            view.list::<Deployment>().filter_map(|deployment| Some((deployment, view.active_spec(&deployment.name)?)))
        {
            let paths_of = |service| spec.host_paths(service).map(String::as_str).chain(spec.device_paths(service));
            for path in spec.services.values().flat_map(paths_of) {
                let may_appear = spec.paths_to_make.contains(path)
                    && view.get::<HostPaths>(&key).is_some_and(|reported| reported.has(path) == Some(false))
                    && view.on_node::<jaco_types::ReplicaDesired>(self.node).any(|replica| {
                        replica.deployment == spec.name
                            && spec
                                .services
                                .get(&replica.service)
                                .is_some_and(|service| service.data_paths().any(|(data_path, _)| data_path == path))
                    });
                *needs_check.entry(path).or_default() |= deployment.status == DeploymentStatus::Pending || may_appear;
            }
        }
        let before = view.get::<HostPaths>(&key);
        let compose_projects = if view.records_volumes() { self.compose_projects().await } else { None };
        let compose_projects = compose_projects.or_else(|| before?.compose_projects.clone());
        let mut report = HostPaths { node: self.node, exists: BTreeMap::new(), compose_projects };
        for (path, needs_check) in needs_check.into_iter().take(HostPaths::MAX_PATHS) {
            let exists = match before.and_then(|before| before.has(path)) {
                Some(reported) if !needs_check => Some(reported),
                reported => self.has_path(Path::new(path)).await.or(reported),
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

    /// Returns the keys of the Compose projects on this node, or `None` until Docker has responded.
    async fn compose_projects(&self) -> Option<BTreeSet<String>> {
        let mut last = self.compose_projects.lock().await;
        if last.as_ref().is_none_or(|last| last.polled_at.elapsed() >= COMPOSE_POLL_INTERVAL)
            && let Ok(names) = self.engine.label_values(COMPOSE_PROJECT).await
        {
            let keys = names.iter().take(HostPaths::MAX_PATHS).map(|name| store_key(name)).collect();
            *last = Some(ComposeProjects { keys, polled_at: Instant::now() });
        }
        last.as_ref().map(|last| last.keys.clone())
    }

    /// Creates a service's missing host directories, unless a container has already used them on this node.
    pub(crate) async fn create_host_paths(
        &self,
        spec: &DeploymentSpec,
        service: &ServiceSpec,
    ) -> Result<(), UserError> {
        let view = self.store.view();
        let is_new = |path: &&str| spec.paths_to_make.contains(*path) && view.is_first_use(path, service, self.node);
        let paths = Vec::from_iter(service.data_paths().map(|(path, _)| path).filter(is_new));
        for path in paths {
            if self.has_path(Path::new(path)).await == Some(false) {
                drop(self.run_helper(&self.create_helper(Vec::new(), vec![format!("{path}:/made:ro")]).await?).await?);
                // Report the path first: once its use is recorded, the scheduler rejects any node that appears to lack
                // it.
                self.report_host_paths().await?;
            }
        }
        Ok(())
    }

    /// Records the host paths that started containers on this node have mounted.
    pub(crate) async fn record_host_paths(&self) -> Result<(), UserError> {
        let view = self.store.view();
        if !view.records_volumes() {
            return Ok(());
        }
        let records = NodeRecords::read(&view, self.node);
        let mut used = BTreeMap::new();
        for (id, wanted) in &records.wanted {
            let observed =
                records.committed.get(id).filter(|observed| observed.generation == wanted.desired.generation);
            let has_started = observed.is_some_and(|observed| observed.started_at_ms.is_some());
            if !has_started {
                continue;
            }
            for (path, _) in wanted.service.data_paths() {
                let path = wanted.deployment.expand_for(wanted.desired, path);
                let record = VolumeCopy::of_host_path(&path, self.node, wanted.desired.deployment.clone());
                used.insert(record.volume.clone(), record);
            }
        }
        for (name, initial) in used {
            // The scheduler creates a path's record when it places a replica that writes to it.
            let before = view.copy_on(&name, self.node);
            let record = VolumeCopy { is_written: true, ..before.cloned().unwrap_or(initial) };
            if before != Some(&record) {
                self.commit_record(&view, &name, Some(record)).await?;
            }
        }
        Ok(())
    }

    /// Checks whether a host path exists. The daemon cannot see the entire host file system, but Docker can, and it
    /// rejects a container with a missing bind source. Returns `None` while Docker is unreachable. After any other
    /// error the path counts as present, and the replica reports the error.
    async fn has_path(&self, path: &Path) -> Option<bool> {
        match self.create_helper(vec![bind(path, "/probe", true)], Vec::new()).await {
            Ok(container) => {
                self.engine.remove(&container, &BTreeSet::new()).await.ok()?;
                Some(true)
            }
            Err(error) if error.is_unreachable() => None,
            Err(error) => Some(!error.to_string().contains("bind source path does not exist")),
        }
    }
}
