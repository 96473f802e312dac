//! Collects the placement constraints of each service in a deployment: everything that binds its replicas to nodes or
//! excludes them from nodes.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{DeploymentSpec, NodeId, ReplaceOrder, ReplicaDesired, Reschedule, ServiceName, ServiceSpec};

use crate::admission::{self, Excluded, Exclusion};
use crate::affinity::SharedNodes;
use crate::cluster::Cluster;
use crate::data::{self, ReplicaData};
use crate::dependencies::colocated_services;
use crate::rejection::BoundBy;
use crate::socket_peers;

/// The placement constraints of one service.
#[derive(Debug, Default)]
pub(crate) struct PlacementConstraints<'a> {
    /// Whether another service shares this service's namespaces or volumes.
    pub(crate) has_followers: bool,
    /// Whether another service waits for this one to complete. Like a `pre_deploy` job, it must not run twice
    /// concurrently.
    pub(crate) is_awaited: bool,
    /// The node for new replicas, if the service must be co-located with other services.
    pub(crate) shared_node: Option<NodeId>,
    /// The nodes that new replicas are excluded from.
    pub(crate) excluded: Excluded<'a>,
    /// The data of the service's replicas, by replica index.
    pub(crate) data: BTreeMap<u32, ReplicaData>,
    /// The nodes on which a global service must not start until a lost host's volumes have been restored, each with the
    /// reason.
    pub(crate) waiting_nodes: BTreeMap<NodeId, String>,
}

impl<'a> PlacementConstraints<'a> {
    /// Returns the constraints of each service. `existing` lists the deployment's replicas and their old copies (the
    /// containers that keep serving on the old node during a move).
    pub(crate) fn of_services(
        view: &View,
        cluster: &Cluster<'_>,
        spec: &'a DeploymentSpec,
        existing: &[&ReplicaDesired],
    ) -> BTreeMap<&'a ServiceName, Self> {
        let by_service = by_service(existing);
        let mut data = BTreeMap::new();
        let mut excluded = BTreeMap::new();
        for (name, service) in &spec.services {
            let existing = by_service.get(name).map_or(&[][..], Vec::as_slice);
            let service_data = data::replica_data(view, (spec, name, service), cluster, existing);
            let mut service_exclusions = admission::excluded(view, cluster, spec, service);
            if service.keeps_data() && service.placement.is_automatic() {
                let is_on_node = |node: NodeId| {
                    existing.iter().any(|record| record.node == node)
                        || service_data.values().any(|data| data.node() == Some(node))
                };
                for node in cluster.nodes().filter(|node| view.awaits_data_acceptance(node.id) && !is_on_node(node.id))
                {
                    service_exclusions.entry(node.id).or_insert(Exclusion::DataNotAccepted);
                }
            }
            let has_node = !existing.is_empty() || service_data.values().any(|data| data.node().is_some());
            let stays = || has_node && socket_peers::is_anchored(spec, name, service);
            for (mut preferred, reason) in [
                (admission::nodes_with_port_addresses(view, cluster, service), Exclusion::OtherAddress),
                (socket_peers::nodes_to_follow(view, cluster, spec, service), Exclusion::OtherEngine),
            ] {
                preferred.retain(|node| !service_exclusions.contains_key(node));
                if !preferred.is_empty() && !stays() {
                    for node in cluster.nodes().filter(|node| !preferred.contains(&node.id)) {
                        service_exclusions.entry(node.id).or_insert(reason);
                    }
                }
            }
            data.insert(name, service_data);
            excluded.insert(name, service_exclusions);
        }
        data::bind_colocated(spec, &mut data);
        SharedNodes::share_exclusions(spec, cluster, &mut excluded);
        let shared =
            SharedNodes::choose(spec, cluster, existing, &data::without_replica(spec, &data, existing), &excluded);
        let followed: BTreeSet<ServiceName> = spec.services.values().flat_map(colocated_services).collect();
        let constraints_of = |(name, excluded)| {
            let data = data.remove(name).unwrap_or_default();
            let has_followers = followed.contains(name);
            let is_awaited = spec.awaits_completion_of(name);
            let waiting_nodes = data::awaited::waiting_nodes(view, spec, name);
            (
                name,
                PlacementConstraints {
                    has_followers,
                    is_awaited,
                    shared_node: shared.of(name),
                    excluded,
                    data,
                    waiting_nodes,
                },
            )
        };
        excluded.into_iter().map(constraints_of).collect()
    }

    /// Whether a replica can start on another node while it is still running, without being separated from data or a
    /// co-located service.
    pub(crate) fn is_movable(&self, service: &ServiceSpec) -> bool {
        service.placement.is_automatic()
            && service.reschedule_order() == ReplaceOrder::StartFirst
            && service.reschedule != Reschedule::Never
            && colocated_services(service).is_empty()
            && !self.has_followers
            && !self.is_awaited
            && self.data.is_empty()
            && self.shared_node.is_none()
    }

    /// Returns why the replica with this index cannot create a container, if its data is unavailable.
    pub(crate) fn missing_data(&self, index: u32) -> Option<&String> {
        self.data.get(&index)?.missing.as_ref()
    }

    /// Returns the only node allowed for the replica with this index, if any, and the reason.
    pub(crate) fn bound_node(&self, index: u32) -> Option<(NodeId, BoundBy)> {
        let data_node = self.data.get(&index).and_then(ReplicaData::node);
        data_node.map(|node| (node, BoundBy::Data)).or(self.shared_node.map(|node| (node, BoundBy::Services)))
    }
}

pub(crate) fn by_service<'r>(replicas: &[&'r ReplicaDesired]) -> BTreeMap<&'r ServiceName, Vec<&'r ReplicaDesired>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    replicas.iter().for_each(|record| groups.entry(&record.service).or_default().push(*record));
    groups
}
