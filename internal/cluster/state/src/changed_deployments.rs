//! Finds the deployments that differ between two views, so that a reader can reuse its cached results for the unchanged
//! ones.

use std::collections::BTreeSet;

use jaco_types::{Deployment, DeploymentName, DeploymentRevision, PortRoute, ReplicaDesired, ReplicaObserved, Route};

use crate::record::Record;
use crate::view::View;

impl View {
    /// Returns the deployments whose own record, revisions, routes, published ports, or desired or observed replicas
    /// have changed since an older view.
    pub fn deployments_changed_since(&self, older: &View) -> BTreeSet<DeploymentName> {
        let changes = self.changes_since(older);
        let mut changed = BTreeSet::new();
        for record in changes.iter().flat_map(|change| change.before.iter().chain(&change.after)) {
            changed.extend(deployment_of(record));
            // Readers look up an observed replica by its ID, which may previously have belonged to a deleted
            // deployment.
            if record.entity::<ReplicaObserved>().is_some() {
                changed.extend(self.get::<ReplicaDesired>(&record.key).map(|desired| &desired.deployment));
            }
        }
        changed.into_iter().cloned().collect()
    }
}

fn deployment_of(record: &Record) -> Option<&DeploymentName> {
    let by_kind = [
        record.entity::<Deployment>().map(|deployment| &deployment.name),
        record.entity::<DeploymentRevision>().map(|revision| &revision.deployment),
        record.entity::<Route>().map(|route| &route.deployment),
        record.entity::<PortRoute>().map(|port| &port.deployment),
        record.entity::<ReplicaDesired>().map(|desired| &desired.deployment),
        record.entity::<ReplicaObserved>().map(|observed| &observed.deployment),
    ];
    by_kind.into_iter().flatten().next()
}
