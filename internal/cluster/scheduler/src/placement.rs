//! Chooses a node for each replica of a service.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{ErrorCode, Hostname, NodeId, NodeRules, Placement, ServiceSpec};

use crate::admission::{Excluded, Exclusion};
use crate::cluster::{Cluster, ClusterNode};
use crate::rejection::PlacementRequest;
use crate::resources::{Reservation, Shortfall};

/// Why some replicas of a service cannot be placed, for the deployment status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PlacementFailure {
    pub(crate) code: ErrorCode,
    /// The hostnames or the replica count in the manifest.
    pub(crate) requested: String,
    /// The hostnames of the candidate nodes that are ready and have capacity for a replica.
    pub(crate) eligible: String,
    /// The requested hostnames that are not eligible, or the number of unplaced replicas.
    pub(crate) missing: String,
    /// The resource that is insufficient on the nodes.
    pub(crate) shortfall: Option<Shortfall>,
    /// A description of the cause, or `None` if the nodes are simply not ready.
    pub(crate) message: Option<String>,
    /// The reason why each node is ineligible.
    pub(crate) nodes: String,
}

/// The next step of spread rebalancing, which evens out a service's replica counts across nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpreadStep {
    /// No step is needed, because the nodes differ by at most one replica.
    Balanced,
    /// No step is possible, because no node with fewer replicas can accept one.
    NoCapacity,
    /// A replica should be rescheduled from one node to the other.
    Move { from: NodeId, to: NodeId },
}

/// Places the replicas of one service in one planning pass.
pub(crate) struct Placer<'a> {
    mode: &'a Placement,
    rules: &'a NodeRules,
    reservation: Reservation,
    /// This service's replica count per node.
    pub(crate) counts: BTreeMap<NodeId, usize>,
    /// Only for `spread`: the eligible nodes as (replicas of this service, load, position), so that the best node sorts
    /// first. Built for the first placement, because most passes place nothing.
    spread: Option<BTreeSet<(usize, usize, usize)>>,
}

impl<'a> Placer<'a> {
    /// Creates a placer from the replicas that stay in place. `occupied` yields the node of each.
    pub(crate) fn new(service: &'a ServiceSpec, occupied: impl Iterator<Item = NodeId>) -> Self {
        let mut counts = BTreeMap::new();
        for node in occupied {
            *counts.entry(node).or_insert(0) += 1;
        }
        Placer {
            mode: &service.placement,
            rules: &service.node_rules,
            reservation: Reservation::of(service),
            counts,
            spread: None,
        }
    }

    /// Chooses an allowed node for the replica with this index, and adds the replica to that node's load.
    pub(crate) fn place(
        &mut self,
        cluster: &mut Cluster<'_>,
        index: u32,
        is_allowed: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let reservation = &self.reservation.clone();
        let full: BTreeSet<NodeId> = self
            .rules
            .max_replicas_per_node
            .into_iter()
            .flat_map(|max| self.counts.iter().filter(move |(_, count)| **count >= max as usize))
            .map(|(node, _)| *node)
            .collect();
        let can_accept = |node: NodeId| {
            is_allowed(node)
                && !full.contains(&node)
                && cluster.get(node).is_some_and(|node| node.can_accept(reservation))
        };
        // An unhealthy node receives only replicas that cannot be placed anywhere else.
        let is_healthy = |node: NodeId| cluster.get(node).is_some_and(|node| node.is_healthy);
        let has_memory = |node: NodeId| cluster.get(node).is_some_and(|node| !node.has_memory_pressure);
        let node = self
            .choose(cluster, index, |node| can_accept(node) && is_healthy(node) && has_memory(node))
            .or_else(|| self.choose(cluster, index, |node| can_accept(node) && is_healthy(node)))
            .or_else(|| self.choose(cluster, index, can_accept))?;
        *self.counts.entry(node).or_insert(0) += 1;
        cluster.add_load(node, reservation);
        Some(node)
    }

    fn choose(&mut self, cluster: &Cluster<'_>, index: u32, can_accept: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        match self.mode {
            Placement::Spread if !self.rules.spread_over.is_empty() => self.fewest_by_labels(cluster, can_accept),
            Placement::Spread => self.fewest_replicas(cluster, can_accept),
            Placement::Pack => self.fullest(cluster, can_accept),
            Placement::Hosts(hosts) => self.first_free_host(cluster, hosts, index, can_accept),
            // A global replica's id determines its node, so there is nothing to choose.
            Placement::Global => None,
        }
    }

    /// Returns the spread rebalancing step if two eligible nodes differ by at least two replicas. The source is the
    /// node with the most replicas of the service, with ties going to the most loaded node and then the last by
    /// hostname. The destination is the node with the fewest replicas that can accept one.
    pub(crate) fn spread_step(
        &self,
        cluster: &Cluster<'_>,
        is_allowed: impl Fn(&ClusterNode<'_>) -> bool,
    ) -> SpreadStep {
        let count = |node: NodeId| self.counts.get(&node).copied().unwrap_or(0);
        let with_several = self.counts.iter().filter(|(_, count)| **count >= 2);
        let fullest = with_several
            .filter_map(|(node, _)| cluster.get(*node).filter(|node| node.eligible))
            .max_by_key(|node| (count(node.id), node.load.replicas, cluster.position(node.id)));
        let Some(from) = fullest.map(|node| node.id) else { return SpreadStep::Balanced };
        let underloaded = || {
            cluster.eligible().filter(|node| {
                count(node.id) + 2 <= count(from)
                    && is_allowed(node)
                    && self.rules.max_replicas_per_node.is_none_or(|max| count(node.id) < max as usize)
            })
        };
        let to = underloaded()
            .filter(|node| node.can_accept(&self.reservation) && node.is_rebalance_target())
            .min_by_key(|node| (count(node.id), node.load.replicas));
        match to {
            Some(to) => SpreadStep::Move { from, to: to.id },
            None if underloaded().next().is_some() => SpreadStep::NoCapacity,
            None => SpreadStep::Balanced,
        }
    }

    /// Returns the node with the fewest replicas of the service. Ties are broken by lowest load, then by hostname.
    fn fewest_replicas(&mut self, cluster: &Cluster<'_>, is_allowed: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let spread = self.spread.get_or_insert_with(|| {
            let eligible = cluster.nodes().enumerate().filter(|(_, node)| node.eligible);
            let count = |node: NodeId| self.counts.get(&node).copied().unwrap_or(0);
            eligible.map(|(position, node)| (count(node.id), node.load.replicas, position)).collect()
        });
        let (entry, node) = spread.iter().find_map(|entry| {
            let node = cluster.at(entry.2)?.id;
            is_allowed(node).then_some((*entry, node))
        })?;
        spread.remove(&entry);
        let (replicas, load, position) = entry;
        spread.insert((replicas + 1, load + 1, position));
        Some(node)
    }

    /// Spreads over the `spread_over` labels: groups the nodes by the first label's value, and returns a node from the
    /// group with the fewest replicas. Ties are broken by the following labels, then as in `fewest_replicas`.
    fn fewest_by_labels(&self, cluster: &Cluster<'_>, is_allowed: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let values = |node: NodeId| -> Vec<Option<&String>> {
            self.rules.spread_over.iter().map(|label| cluster.get(node)?.record.labels.get(label)).collect()
        };
        let groups = |node| {
            let values = values(node);
            (1..=values.len()).map(move |depth| values[..depth].to_vec())
        };
        let mut in_group = BTreeMap::new();
        for (node, count) in &self.counts {
            groups(*node).for_each(|group| *in_group.entry(group).or_insert(0) += count);
        }
        let group_counts =
            |node| groups(node).map(|group| in_group.get(&group)).chain([self.counts.get(&node)]).collect::<Vec<_>>();
        cluster
            .eligible()
            .filter(|node| is_allowed(node.id))
            .min_by_key(|node| (group_counts(node.id), node.load.replicas))
            .map(|node| node.id)
    }

    /// Returns the node with the most replicas of the service or, if no node has any, the least loaded node. Ties are
    /// broken by hostname.
    fn fullest(&self, cluster: &Cluster<'_>, is_allowed: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let candidates = cluster.eligible().filter(|node| is_allowed(node.id));
        // On a tie, `min_by_key` returns the first node, and nodes are sorted by hostname.
        let best = candidates.min_by_key(|node| match self.counts.get(&node.id) {
            Some(count) if *count > 0 => (0, usize::MAX - count),
            Some(_) | None => (1, node.load.replicas),
        });
        best.map(|node| node.id)
    }

    /// Returns the host at the replica's index in the list if it is free, or else the first free host.
    fn first_free_host(
        &self,
        cluster: &Cluster<'_>,
        hosts: &[Hostname],
        index: u32,
        is_allowed: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let free = |hostname: &Hostname| {
            let node = cluster.by_hostname(hostname).filter(|node| node.eligible)?;
            let taken = self.counts.get(&node.id).is_some_and(|count| *count > 0);
            (!taken && is_allowed(node.id)).then_some(node.id)
        };
        let preferred = usize::try_from(index).ok().and_then(|index| hosts.get(index));
        preferred.and_then(free).or_else(|| hosts.iter().find_map(free))
    }
}

/// Explains why `unplaced` replicas of a service cannot be placed.
pub(crate) fn placement_failure(
    request: &PlacementRequest<'_>,
    cluster: &Cluster<'_>,
    unplaced: usize,
) -> PlacementFailure {
    let PlacementRequest { service, excluded, bound_node: bound, .. } = *request;
    let reservation = &Reservation::of(service);
    let is_candidate = |node: &ClusterNode<'_>| match &service.placement {
        Placement::Hosts(hosts) => hosts.contains(node.hostname),
        Placement::Spread | Placement::Pack | Placement::Global => bound.is_none_or(|(bound, _)| bound == node.id),
    };
    let (excluded_nodes, ready): (Vec<_>, Vec<_>) =
        cluster.eligible().filter(|node| is_candidate(node)).partition(|node| excluded.contains_key(&node.id));
    let lacks_path = |node: &&ClusterNode<'_>| matches!(excluded.get(&node.id), Some(Exclusion::MissingPath(_)));
    let are_paths_checked = !excluded.values().any(|exclusion| *exclusion == Exclusion::PathCheckPending);
    let code = if ready.is_empty() && are_paths_checked && excluded_nodes.iter().any(lacks_path) {
        ErrorCode::BindSourceMissing
    } else {
        ErrorCode::CannotSatisfyHostPlacement
    };
    let with_capacity = || ready.iter().filter(|node| node.can_accept(reservation)).map(|node| node.hostname);
    let shortfalls: Vec<Shortfall> =
        ready.iter().map(|node| node.shortfall(reservation)).collect::<Option<_>>().unwrap_or_default();
    let shortfall = shortfalls
        .iter()
        .max_by_key(|shortfall| shortfall.total)
        .filter(|largest| shortfalls.iter().all(|shortfall| shortfall.resource == largest.resource))
        .cloned();
    let bound = bound.and_then(|(node, by)| Some(format!("{}, {}", cluster.get(node)?.hostname, by.describe())));
    let message = match (&shortfall, &bound) {
        (Some(shortfall), _) => Some(shortfall_message(shortfall, bound.as_deref())),
        (None, _) if ready.is_empty() && !excluded_nodes.is_empty() => Some(describe_exclusions(cluster, excluded)),
        (None, Some(node)) if ready.is_empty() => Some(format!("it is waiting for {node}")),
        (None, _) if ready.is_empty() => None,
        (None, _) => service
            .node_rules
            .max_replicas_per_node
            .map(|max| format!("every candidate node has reached max_replicas_per_node ({max})")),
    };
    let (requested, eligible, missing) = match &service.placement {
        Placement::Hosts(hosts) => {
            let (eligible, missing): (Vec<&Hostname>, Vec<&Hostname>) =
                hosts.iter().partition(|host| with_capacity().any(|with_capacity| with_capacity == *host));
            (join_hostnames(hosts), join_hostnames(eligible), join_hostnames(missing))
        }
        Placement::Spread | Placement::Pack => {
            (service.replicas.to_string(), join_hostnames(with_capacity()), unplaced.to_string())
        }
        Placement::Global => ("every ready node".to_owned(), join_hostnames(with_capacity()), unplaced.to_string()),
    };
    PlacementFailure { code, requested, eligible, missing, shortfall, message, nodes: request.summary(cluster) }
}

/// Formats each exclusion reason with the nodes that it applies to.
fn describe_exclusions(cluster: &Cluster<'_>, excluded: &Excluded<'_>) -> String {
    let mut hosts: BTreeMap<String, Vec<&Hostname>> = BTreeMap::new();
    for (node, exclusion) in cluster.eligible().filter_map(|node| Some((node, excluded.get(&node.id)?))) {
        hosts.entry(exclusion.describe()).or_default().push(node.hostname);
    }
    hosts
        .into_iter()
        .map(|(reason, hosts)| format!("{reason} {}", join_hostnames(hosts)))
        .collect::<Vec<_>>()
        .join("; ")
}

fn shortfall_message(shortfall: &Shortfall, bound: Option<&str>) -> String {
    let node = bound.map_or("the largest node".to_owned(), |node| format!("{node},"));
    let rest = if shortfall.never_fits() { "" } else { ", and not enough of it is free" };
    format!(
        "a replica reserves {}; {node} has {}{rest}",
        shortfall.format_requested(),
        shortfall.amount(shortfall.total)
    )
}

/// Joins up to twenty hostnames with commas.
fn join_hostnames<'h>(hosts: impl IntoIterator<Item = &'h Hostname>) -> String {
    const MAX_LISTED: usize = 20;
    let names: Vec<&str> = hosts.into_iter().map(Hostname::as_str).collect();
    let shown = names.iter().take(MAX_LISTED).copied().collect::<Vec<_>>().join(",");
    if names.len() > MAX_LISTED { format!("{shown},… ({} total)", names.len()) } else { shown }
}
