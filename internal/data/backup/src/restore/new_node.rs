//! Selects a new node for a lost volume copy: one whose node is down or was removed. Does no I/O.
//!
//! The `writers` of a volume copy (a volume on one node) are the replicas that own its data, running or not.

use std::cmp::Reverse;

use jaco_scheduler::intent::{
    find_node, has_replacement, is_per_host, owning_deployment, replacement_on, restore_targets,
};
use jaco_scheduler::node_name;
use jaco_state::View;
use jaco_types::{Hostname, Node, NodeId, ReplicaDesired, UserError, VolumeCopy};

use super::Plan;
use super::plan::PlanInputs;
use crate::{copies, settings};

impl PlanInputs<'_> {
    /// Returns the node specified with `--to`.
    pub(super) fn chosen_node(&self) -> Result<Option<NodeId>, UserError> {
        if self.request.to.is_empty() {
            return Ok(None);
        }
        Ok(Some(find_node(self.view, &Hostname::new(&self.request.to)?)?.id))
    }

    /// Returns the current member that has the same hostname as the copy's node.
    pub(super) fn node_with_same_name(&self, copy: &VolumeCopy) -> Option<NodeId> {
        let host = copies::host_of(self.view, copy.node);
        self.view.list::<Node>().find(|node| node.hostname.as_str() == host).map(|node| node.id)
    }

    /// Whether a node already has another replica's copy of the lost volume, or receives one in this plan.
    fn is_occupied(&self, plan: &Plan, node: NodeId, lost: &VolumeCopy) -> bool {
        let view = self.view;
        let mut other_steps = plan.steps.iter().filter(|step| step.node == node && step.copy.node != lost.node);
        if is_per_host(view, lost) && lost.awaits_restore() {
            let replacement = replacement_on(view, lost, node);
            return has_replacement(view, lost, node)
                || other_steps.any(|step| replacement_on(view, &step.copy, node).is_alternative_to(&replacement));
        }
        view.copy_on(&lost.volume, node).is_some_and(|other| !other.writers.is_empty())
            || other_steps.any(|step| step.copy.volume == lost.volume)
    }

    /// Returns the number of lost hosts whose copy of this global service volume has no new node yet.
    fn waiting_host_count(&self, plan: &Plan, lost: &VolumeCopy) -> usize {
        let view = self.view;
        let is_awaited_data_of_host = lost.awaits_restore() && is_per_host(view, lost);
        if !is_awaited_data_of_host {
            return 0;
        }
        let Some(any_node) = view.list::<Node>().next() else { return 0 };
        let replacement = replacement_on(view, lost, any_node.id);
        let is_waiting =
            |other: &&VolumeCopy| other.awaits_restore() && plan.steps.iter().all(|step| step.copy != **other);
        copies::with_data(view)
            .filter(is_waiting)
            .filter(|other| replacement_on(view, other, any_node.id).is_alternative_to(&replacement))
            .count()
    }

    /// Whether no node is left for this copy of a global service's volume. Such a service has one copy per host, and
    /// every node already has or will receive another one. No replica waits for a surplus copy.
    pub(super) fn is_surplus_host_data(&self, plan: &Plan, copy: &VolumeCopy) -> bool {
        let Some(spec) = self.view.active_spec(owning_deployment(self.view, copy)) else { return false };
        let nodes = restore_targets(self.view, spec, &copy.volume).nodes;
        copy.awaits_restore()
            && is_per_host(self.view, copy)
            && !nodes.is_empty()
            && nodes.into_iter().all(|node| self.is_occupied(plan, node, copy))
    }

    /// Returns the new node for a lost copy, or advice on how to make one available. `saved_at_ms` is the time of
    /// the backup that is being restored.
    pub(super) fn new_node(
        &self,
        plan: &Plan,
        copy: &VolumeCopy,
        saved_at_ms: u64,
    ) -> Result<Result<NodeId, String>, UserError> {
        let view = self.view;
        let Some(spec) = view.active_spec(owning_deployment(view, copy)) else {
            return Ok(Err("apply its deployment".to_owned()));
        };
        if spec.volumes.keys().any(|key| spec.is_volume_of(key, &copy.volume) && !spec.is_self_contained_volume(key)) {
            return Ok(Err(format!(
                "it uses driver_opts, so remount it with `jaco volume start-empty {}`",
                copy.name()
            )));
        }
        let targets = restore_targets(view, spec, &copy.volume);
        let is_colocated = |other: &VolumeCopy| {
            other.node == copy.node
                && targets.services.iter().any(|service| view.has_data_in(spec, service, &other.volume))
        };
        // This copy and the copies that must be co-located with it.
        let colocated = Vec::from_iter(copies::with_data(view).filter(|other| is_colocated(other)).chain([copy]));
        let planned = plan.steps.iter().find(|step| is_colocated(&step.copy)).map(|step| step.node);
        let chosen = self.chosen_node()?;
        let anchor = planned.or_else(|| self.writers_node(copy));

        let is_eligible = |node: &NodeId| {
            // Also require a response, because a node that just died still counts as ready for a short time.
            let has_responded = !self.listed.unanswered.contains_key(&node_name(view, *node));
            let is_required_node = [chosen, anchor].iter().flatten().all(|required| node == required);
            // Never overwrite another replica's copy.
            let is_free = !colocated.iter().any(|lost| self.is_occupied(plan, *node, lost));
            has_responded && is_required_node && is_free
        };
        let nodes = Vec::from_iter(targets.nodes.iter().copied().filter(is_eligible));

        if let Some(node_with_same_name) =
            self.node_with_same_name(copy).filter(|node| nodes.contains(node) && is_per_host(view, copy))
        {
            return Ok(Ok(node_with_same_name));
        }
        // The host with the same name may not have joined yet.
        let is_chosen = planned.is_some() || chosen.is_some();
        if !is_chosen
            && !nodes.is_empty()
            && colocated.iter().any(|lost| self.waiting_host_count(plan, lost) > nodes.len())
        {
            let host = copies::host_of(view, copy.node);
            return Ok(Err(format!(
                "there are more copies of the volume to restore than available nodes. Choose a node for this copy \
                 with `jaco backup restore --node {host} --to NODE`, or add more nodes"
            )));
        }
        Ok(self.lowest_cost_node(plan, copy, nodes)?.ok_or_else(|| {
            // Suggest deleting a copy only if that frees up a node.
            let frees_node = |node: &NodeId| targets.with_outdated_copy.contains(node) && is_eligible(node);
            let blocking = Vec::from_iter(self.nodes_with_outdated_copy(copy).into_iter().filter(frees_node));
            if let Some(note) = copies::diverged_note(view, copy, &blocking) {
                return format!("add a node. {note}");
            }
            let hosts = Vec::from_iter(blocking.into_iter().map(|node| copies::host_of(view, node)));
            if let Some(advice) = outdated_copy_advice(view, copy, &hosts, saved_at_ms) {
                return advice;
            }
            if targets.pinned_to.is_empty() {
                let advice = "add a node that can run its services, meets their placement constraints, and has no \
                              other replica's copy";
                return advice.to_owned();
            }
            let hosts = Vec::from_iter(targets.pinned_to.iter().cloned()).join(", ");
            format!("its `hosts` are {hosts}. Add a node with one of these names, or apply different `hosts`")
        }))
    }

    /// Returns the live nodes that have an outdated copy of a lost volume, newest copy first. A restore never
    /// overwrites these, because a move may have left them behind after the last backup.
    pub(super) fn nodes_with_outdated_copy(&self, lost: &VolumeCopy) -> Vec<NodeId> {
        let is_usable = |copy: &&VolumeCopy| copy.is_superseded() && self.has_content(&copy.volume, copy.node);
        let mut outdated = Vec::from_iter(self.view.copies_of(&lost.volume).filter(is_usable));
        outdated.sort_by_key(|copy| Reverse(copy.generation));
        outdated.into_iter().map(|copy| copy.node).collect()
    }

    /// Returns the live node that has another volume of the replicas that write to this copy.
    fn writers_node(&self, copy: &VolumeCopy) -> Option<NodeId> {
        // Skip a global service. All its replicas have the same index, so the copies on other hosts would match.
        if copy.owner().is_some_and(|owner| owner.index.number().is_none()) {
            return None;
        }
        copies::with_data(self.view)
            .find(|other| !self.view.is_lost(other.node) && !other.writers.is_disjoint(&copy.writers))
            .map(|other| other.node)
    }

    fn lowest_cost_node(
        &self,
        plan: &Plan,
        copy: &VolumeCopy,
        nodes: impl IntoIterator<Item = NodeId>,
    ) -> Result<Option<NodeId>, UserError> {
        let view = self.view;
        let repository = settings::settings(view)?.node.as_ref().map(Hostname::as_str);
        let old_host = copies::host_of(view, copy.node);
        Ok(nodes.into_iter().min_by_key(|node| {
            let host = copies::host_of(view, *node);
            NodeCost {
                has_other_content: self.has_content(&copy.volume, *node),
                has_other_name: host != old_host,
                has_repository: repository == Some(&host),
                planned_bytes: plan.steps.iter().filter(|step| step.node == *node).map(|step| step.saved.bytes).sum(),
                replicas: view.on_node::<ReplicaDesired>(*node).count(),
            }
        }))
    }
}

/// Returns advice for when outdated copies on these hosts (newest first) leave no node for a lost copy.
fn outdated_copy_advice(view: &View, lost: &VolumeCopy, hosts: &[String], saved_at_ms: u64) -> Option<String> {
    let newest = hosts.first()?;
    let oldest = hosts.last()?;
    let name = lost.name();
    let times = copies::move_time_note(view, lost, newest, saved_at_ms);
    Some(format!(
        "an outdated copy on {} blocks the restore. Add a node, or delete a copy with `jaco volume remove {name} \
         --node {oldest}`. {times}; use it with `jaco volume use {name} --node {newest}`",
        hosts.join(", ")
    ))
}

/// The cost of choosing a node. The fields are in order of priority.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NodeCost {
    has_other_content: bool,
    has_other_name: bool,
    has_repository: bool,
    planned_bytes: u64,
    replicas: usize,
}
