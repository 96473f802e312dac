//! Passes the container list to the log store, and lets it read each log to the end before the container is removed.

use std::collections::BTreeMap;

use jaco_state::BoxFuture;
use jaco_types::{DeploymentName, LoggedContainer, ServiceName, label};

use crate::engine::Container;
use crate::labels::replica_of;
use crate::plan::{NodeRecords, owner_of};

/// The component of the daemon that stores container logs.
pub trait StoredLogs: Send + Sync + 'static {
    /// Receives all containers whose logs should be stored. Called before any step on them.
    fn follow(&self, containers: Vec<LoggedContainer>);

    /// Waits, with a timeout, until the last lines of an exited container are stored.
    fn read_to_end<'a>(&'a self, container: &'a str) -> BoxFuture<'a, ()>;
}

/// For a node that stores no logs.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoStoredLogs;

impl StoredLogs for NoStoredLogs {
    fn follow(&self, _containers: Vec<LoggedContainer>) {}

    fn read_to_end<'a>(&'a self, _container: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }
}

/// Returns the replica containers that have been started, excluding those of `jaco run`.
pub(crate) fn logged(records: &NodeRecords<'_>, containers: &BTreeMap<String, Container>) -> Vec<LoggedContainer> {
    let logged = |container: &Container| {
        Some(LoggedContainer {
            id: container.id.clone(),
            deployment: DeploymentName::new(container.label(label::DEPLOYMENT)).ok()?,
            service: ServiceName::new(container.label(label::SERVICE)).ok()?,
            replica: replica_of(container)?,
            revision: revision_of(records, container),
            started_at_ms: container.started_at_ms?,
            is_up: container.is_up(),
            has_log: container.has_log,
        })
    };
    containers.values().filter(|container| container.label(label::ONE_OFF).is_empty()).filter_map(logged).collect()
}

/// Returns the revision that a container serves, which advances with every revision that leaves its settings unchanged.
/// Returns `None` for a container that is being replaced or removed.
fn revision_of(records: &NodeRecords<'_>, container: &Container) -> Option<u64> {
    let desired = &records.wanted.get(&owner_of(&records.wanted, container)?)?.desired;
    (desired.spec_hash.to_string() == container.label(label::SPEC_HASH)).then_some(desired.revision)
}
