//! Starts standby replicas (temporary extra containers, called spares in names and audit events) for the replicas of an
//! unresponsive node, long before that node is declared down.
//!
//! The original replica is left alone, because a brief outage is often just a daemon restart. The replica may therefore
//! run twice, so only services that do nothing but serve requests get standby replicas.

use super::*;

impl<'a> ServicePlanner<'a, '_, '_> {
    /// Removes the standby replicas that are no longer needed, and starts the missing ones.
    pub(super) fn plan_standbys(
        &mut self,
        cluster: &mut Cluster<'_>,
        placer: &mut Placer<'_>,
        instances: &[Instance<'a>],
        standbys: Vec<&'a ReplicaDesired>,
    ) {
        let only_serves_requests = self.input.receives_requests
            && self.input.spec.templates.is_none()
            && self.input.constraints.is_movable(self.input.spec);
        for standby in standbys {
            let replica = instances
                .iter()
                .find(|instance| instance.index == standby.index)
                .and_then(|instance| instance.replica.as_ref());
            let is_needed = replica.is_some_and(|replica| self.needs_standby(cluster, replica, standby));
            if !(only_serves_requests && is_needed && cluster.availability(standby.node) == Availability::Active) {
                self.delete(cluster, standby);
            } else if let Some(replica) = replica.filter(|replica| replica.same_spec && standby.spec_hash == self.hash)
            {
                // Update the standby's revision and attempt number, which every apply and rollback increments. Clients
                // wait until every container has reported the attempt number of their change.
                let ReplicaDesired { revision, attempt, .. } = *replica.record;
                let record = ReplicaDesired { revision, attempt, ..standby.clone() };
                if record != *standby {
                    self.plan.changes.push(Change::Put(Box::new(Put {
                        record,
                        placed: None,
                        old_copy: None,
                        slot: None,
                    })));
                }
            }
        }
        if !only_serves_requests || !cluster.has_rollouts {
            return;
        }
        for instance in instances {
            let Some(replica) = &instance.replica else { continue };
            let primary_node = replica.record.node;
            let is_unresponsive =
                cluster.only_unreachable == Some(primary_node) && replica.is_verified() && replica.is_serving;
            let needs_cover = replica.stays && (is_unresponsive || (is_shut_down(replica) && replica.same_spec));
            if !needs_cover {
                continue;
            }
            let Ok(id) = instance.id.standby() else { continue };
            let is_id_taken = self.input.view.version::<ReplicaDesired>(id.as_str()).is_some();
            if is_id_taken || cluster.has_anonymous_volumes(replica.record) {
                continue;
            }
            let Some(node) = placer.place(cluster, instance.number, |node| {
                node != primary_node && self.may_place_on(None, instance, node)
            }) else {
                self.plan.needs_another_pass = true;
                return;
            };
            let generation = self.first_generation(&id);
            let Some(hostname) = cluster.get(node).map(|node| node.hostname.clone()) else { continue };
            let record = ReplicaDesired {
                id,
                role: ReplicaRole::Spare,
                generation,
                trial: None,
                waiting_on: Vec::new(),
                node,
                hostname,
                ..replica.record.clone()
            };
            self.audit_move(
                "spare_started",
                cluster,
                replica.record,
                node,
                if is_unresponsive { "node_unreachable" } else { "node_shutdown" },
            );
            self.plan.changes.push(Change::Put(Box::new(Put {
                record,
                placed: Some(node),
                old_copy: None,
                slot: None,
            })));
        }
    }

    fn needs_standby(
        &mut self,
        cluster: &Cluster<'_>,
        replica: &ExistingReplica<'a>,
        standby: &ReplicaDesired,
    ) -> bool {
        let Some(node) = cluster.get(replica.record.node) else { return true };
        if !replica.is_serving || !node.is_reporting || is_shut_down(replica) {
            return true;
        }
        // Keep the standby for a node that has had repeated short outages (an unstable node). Otherwise, it would start
        // and stop with every loss of contact.
        let can_substitute = standby.spec_hash == replica.record.spec_hash && standby.node != replica.record.node;
        if !can_substitute {
            return false;
        }
        let Some(until_ms) = node.unstable_until_ms else { return false };
        self.plan.wake_at(until_ms);
        true
    }
}

/// Whether the replica was stopped by a node shutdown. A node that shuts down stops its containers before it becomes
/// unresponsive.
fn is_shut_down(replica: &ExistingReplica<'_>) -> bool {
    replica.observed.is_some_and(|observation| observation.details.contains_key(jaco_types::SHUTDOWN_DETAIL))
}
