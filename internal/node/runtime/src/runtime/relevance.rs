//! Decides whether a change in the cluster state affects this node's containers. Does no I/O.
//!
//! In a large cluster, nearly all changes affect only other nodes. A reconcile pass for each would keep every node
//! busy.

use std::collections::BTreeSet;

use jaco_state::{Change, Event};
use jaco_types::{
    DeploymentName, DeploymentRevision, ExclusiveSlot, Kind, NodeId, ReplicaDesired, ReplicaObserved, Stored,
    VolumeCopy,
};

/// Whether this node must reconcile again. `deployments` lists those with replicas on this node.
pub(super) fn concerns(event: &Event, node: NodeId, deployments: &BTreeSet<DeploymentName>) -> bool {
    match event {
        Event::Snapshot(_) => true,
        Event::Batch(batch) => batch.changes.iter().any(|change| change_concerns(change, node, deployments)),
    }
}

fn change_concerns(change: &Change, node: NodeId, deployments: &BTreeSet<DeploymentName>) -> bool {
    let Some(kind) = change.known_kind() else { return false };
    match kind {
        Kind::ClusterMeta | Kind::RegistryCredential | Kind::ReplicatedVolume => true,
        Kind::NodeStatus | Kind::NodeSchedulability | Kind::NodeOperation | Kind::Tombstone | Kind::NodeMark => {
            *change.key == *node.to_string()
        }
        Kind::ReplicaDesired => matches_before_or_after(change, |replica: &ReplicaDesired| replica.node == node),
        // A replica may depend on a service that runs on another node.
        Kind::ReplicaObserved => matches_before_or_after(change, |replica: &ReplicaObserved| {
            replica.node == node || deployments.contains(&replica.deployment)
        }),
        Kind::DeploymentRevision => {
            matches_before_or_after(change, |revision: &DeploymentRevision| deployments.contains(&revision.deployment))
        }
        Kind::ExclusiveSlot => matches_before_or_after(change, |slot: &ExclusiveSlot| slot.owner == node),
        Kind::VolumeCopy => {
            matches_before_or_after(change, |copy: &VolumeCopy| copy.node == node && copy.is_superseded())
        }
        Kind::Node
        | Kind::Deployment
        | Kind::RevisionCounter
        | Kind::Rollout
        | Kind::Job
        | Kind::Route
        | Kind::PortRoute
        | Kind::Claim
        | Kind::Subnet
        | Kind::AddressBlock
        | Kind::MeshPeer
        | Kind::ExternalNetwork
        | Kind::ManagedCertificate
        | Kind::CustomCertificate
        | Kind::AcmeAccount
        | Kind::AcmeSettings
        | Kind::InternalAuthority
        | Kind::TicketSecrets
        | Kind::Secret
        | Kind::HostPaths
        | Kind::LatePin
        | Kind::PushedImage
        | Kind::BackupSettings
        | Kind::BackupResult
        | Kind::AlertTarget
        | Kind::AlertSilence
        | Kind::AlertState
        | Kind::DashboardSite
        | Kind::DashboardLogin
        | Kind::Preview
        | Kind::Sandbox
        | Kind::FloatingIp
        | Kind::DnsZone
        | Kind::DnsName
        | Kind::GitSource
        | Kind::GitRun
        | Kind::SsoProvider
        | Kind::VolumeTransfer
        | Kind::Reboot
        | Kind::Upgrade
        | Kind::Token
        | Kind::JoinToken
        | Kind::Authority
        | Kind::DataKey
        | Kind::RecoveryRecipient => false,
    }
}

/// Whether the record matches the predicate before or after the change.
fn matches_before_or_after<T: Stored>(change: &Change, predicate: impl Fn(&T) -> bool) -> bool {
    [change.before::<T>(), change.after::<T>()].into_iter().flatten().any(predicate)
}

#[cfg(test)]
mod tests {
    use jaco_state::{Store, Transaction, WatchFrom};
    use jaco_testkit::{
        cluster_store, deployed, deployment_name, deployment_spec, replica_desired, replica_observed, service,
    };
    use jaco_types::{Node, ReplicaState};

    use super::*;

    #[tokio::test]
    async fn replicas_on_other_nodes_matter_only_if_their_deployment_also_runs_here() {
        let store = cluster_store(&["a", "b"]);
        let nodes: Vec<Node> = store.view().list::<Node>().cloned().collect();
        let mut watcher = store.watch(WatchFrom::Now);
        assert!(matches!(watcher.try_next(), Some(Event::Snapshot(_))));
        let here = BTreeSet::from([deployment_name("shop")]);
        let mut affected_nodes = async |transaction: Transaction, deployments: &BTreeSet<DeploymentName>| {
            store.commit(transaction).unwrap();
            let mut events = Vec::new();
            while let Some(event) = watcher.try_next() {
                events.push(event);
            }
            let batches: Vec<&Event> = events.iter().filter(|event| matches!(event, Event::Batch(_))).collect();
            assert!(!batches.is_empty());
            let concerned = |node: &Node| batches.iter().any(|event| concerns(event, node.id, deployments));
            nodes.iter().map(concerned).collect::<Vec<_>>()
        };
        let shop = deployed(deployment_spec("shop", [("web", service("web:1", 1))]));
        let mut applied = Transaction::new("test");
        shop.put_into(&mut applied);
        assert_eq!(affected_nodes(applied, &BTreeSet::new()).await, [false, false], "nothing runs yet");
        let desired = replica_desired(&shop.revision, "web", 0, &nodes[0]);
        let mut placed = Transaction::new("test");
        placed.put(desired.clone());
        assert_eq!(affected_nodes(placed, &BTreeSet::new()).await, [true, false]);
        let observed = || {
            let mut transaction = Transaction::new("test");
            transaction.put(replica_observed(&desired, ReplicaState::Running));
            transaction
        };
        assert_eq!(affected_nodes(observed(), &BTreeSet::new()).await, [true, false]);
        let mut gone = Transaction::new("test");
        gone.delete::<ReplicaObserved>(desired.id.as_str());
        assert_eq!(affected_nodes(gone, &here).await, [true, true], "a dependency of a replica may have ended");
    }
}
