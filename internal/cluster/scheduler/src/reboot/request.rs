//! Turns the requests to start and cancel a reboot into transactions, and predicts which services it interrupts.

use std::collections::BTreeMap;

use jaco_state::{Transaction, View};
use jaco_types::{
    CLUSTER_KEY, ClusterMeta, FloatingIp, Hostname, Node, NodeId, Placement, Reboot, RebootStep, ReplaceOrder,
    ReplicaDesired, Sandbox, Upgrade, UserError, service_key,
};

use super::{check_node, finish, store, unhealthy_services};
use crate::cluster::has_completed;
use crate::error::{MissingFeature, RebootError};
use crate::intent::{find_node, request_reboot_drain};
use crate::unmovable_replicas;

/// A request to reboot nodes.
#[derive(Debug, Clone)]
pub struct RebootRequest {
    /// The nodes, in order. Empty for all nodes.
    pub hostnames: Vec<Hostname>,
    /// See [`Reboot::allow_quorum_loss`].
    pub allow_quorum_loss: bool,
    /// The Raft voters.
    pub voters: Vec<NodeId>,
    /// If all nodes are rebooted, these go last, in this order.
    pub last: Vec<NodeId>,
    /// The caller.
    pub identity: String,
}

impl RebootRequest {
    /// Returns the new record, and the transaction that stores it.
    ///
    /// Errors: `node_not_found`, `version_incompatible`; `conflict` during another reboot or an upgrade, and if a node
    /// is unresponsive or needed for the quorum.
    pub fn plan(&self, view: &View) -> Result<(Reboot, Transaction), UserError> {
        if view.cluster().is_none_or(|cluster| cluster.feature_level < ClusterMeta::FAILOVER_LEVEL) {
            return Err(MissingFeature::Reboots.into());
        }
        if let Some(hostname) =
            view.get::<Reboot>(CLUSTER_KEY).filter(|reboot| reboot.is_open()).and_then(Reboot::current)
        {
            return Err(RebootError::InProgress(hostname.clone()).into());
        }
        if view.get::<Upgrade>(CLUSTER_KEY).is_some_and(Upgrade::is_open) {
            return Err(RebootError::UpgradeInProgress.into());
        }
        let mut selected = self.hostnames.iter().map(|name| find_node(view, name)).collect::<Result<Vec<_>, _>>()?;
        if selected.is_empty() {
            selected = view.list::<Node>().collect();
            selected.sort_by_key(|node| (self.last.iter().rposition(|last| *last == node.id), &node.hostname));
        }
        let mut nodes = Vec::new();
        for node in selected {
            check_node(view, node, &self.voters, self.allow_quorum_loss)?;
            if !nodes.contains(&node.hostname) {
                nodes.push(node.hostname.clone());
            }
        }
        let hostnames = Vec::from_iter(nodes.iter().map(Hostname::as_str)).join(",");
        let reboot = Reboot {
            id: view.index(),
            requested_by: self.identity.clone(),
            nodes,
            completed: 0,
            step: RebootStep::Checking,
            boot_id: String::new(),
            owns_drain: false,
            allow_quorum_loss: self.allow_quorum_loss,
            ignored_services: unhealthy_services(view),
            message: String::new(),
        };
        let mut transaction = store(view, reboot.clone(), self.identity.as_str());
        transaction.check_unchanged::<Upgrade>(CLUSTER_KEY, view.version::<Upgrade>(CLUSTER_KEY));
        transaction.audit("reboot_requested", [("hostnames", hostnames)]);
        Ok((reboot, transaction))
    }
}

/// Ends the reboot that is in progress, or dismisses the failure of the last one.
///
/// Errors: `conflict` if there is neither.
pub fn cancel(view: &View, identity: &str) -> Result<Transaction, UserError> {
    let reboot = view.get::<Reboot>(CLUSTER_KEY).filter(|reboot| reboot.is_open() || reboot.step == RebootStep::Failed);
    let reboot = reboot.ok_or(RebootError::NotInProgress)?;
    Ok(finish(view, reboot, RebootStep::Canceled, &format!("canceled by {identity}"), identity))
}

/// Returns what a reboot of this node would interrupt or wait for, each with an explanation.
pub fn interruptions(view: &View, hostname: &Hostname) -> BTreeMap<String, String> {
    let simulate = |node| Some((node, view.with(request_reboot_drain(view, node, "local").ok()?).ok()?));
    let Some((node, drained)) = find_node(view, hostname).ok().and_then(simulate) else { return BTreeMap::new() };
    let unmovable = unmovable_replicas(&drained, node.id);
    let effect = |replica: &ReplicaDesired| {
        if replica.is_run() {
            return Some("is running, and must finish first".to_owned());
        }
        let service = view.active_spec(&replica.deployment)?.services.get(&replica.service)?;
        let mut peers = view.replicas_of(&replica.deployment).filter(|peer| peer.service == replica.service);
        let has_peer = peers.any(|peer| peer.node != node.id);
        match unmovable.get(&replica.id) {
            _ if has_completed(view, replica) => None,
            Some(reason) if has_peer => Some(format!("loses a replica meanwhile, because {reason}")),
            Some(reason) => Some(format!("pauses, because {reason}")),
            None if has_peer => None,
            None if service.placement == Placement::Global => {
                Some("pauses, because it runs on no other node".to_owned())
            }
            None => (service.reschedule_order() == ReplaceOrder::StopFirst)
                .then(|| "pauses until it has started on another node".to_owned()),
        }
    };
    let named = |replica: &ReplicaDesired| Some((service_key(&replica.deployment, &replica.service), effect(replica)?));
    let mut found = BTreeMap::from_iter(view.on_node::<ReplicaDesired>(node.id).filter_map(named));
    for ip in view.list::<FloatingIp>().filter(|ip| ip.candidates.iter().eq([&node.id])) {
        found.insert(ip.address.to_string(), "pauses, because no other node can hold it".to_owned());
    }
    let sandboxes =
        view.list::<Sandbox>().filter(|sandbox| sandbox.node == node.id && sandbox.stopped.is_none()).count();
    found.extend((sandboxes > 0).then(|| ("sandboxes".to_owned(), format!("stop; {sandboxes} running"))));
    found
}
