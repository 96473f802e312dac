//! Determines the instances that a service should have, places the missing replicas, and removes surplus replicas.

use super::*;

impl<'a> ServicePlanner<'a, '_, '_> {
    /// Returns the instances that the service should have, with their existing replicas, and the surplus replicas that
    /// match no instance.
    pub(super) fn instances(
        &mut self,
        cluster: &Cluster<'_>,
        existing: &[&'a ReplicaDesired],
    ) -> (Vec<Instance<'a>>, Vec<&'a ReplicaDesired>) {
        let mut by_id: BTreeMap<&ReplicaId, &'a ReplicaDesired> =
            existing.iter().map(|record| (&record.id, *record)).collect();
        let mut instances = match self.input.spec.placement {
            Placement::Global => self.global_instances(cluster, existing),
            Placement::Spread | Placement::Pack | Placement::Hosts(_) => self.indexed_instances(),
        };
        for instance in &mut instances {
            // A new node may have the same name as a removed one, so its replica has the same id as the removed node's
            // replica.
            if by_id
                .get(&instance.id)
                .is_some_and(|record| instance.pinned_node.is_some_and(|node| node != record.node))
            {
                continue;
            }
            instance.replica =
                by_id.remove(&instance.id).map(|record| self.existing_replica(cluster, instance.number, record));
        }
        (instances, by_id.into_values().collect())
    }

    fn indexed_instances(&self) -> Vec<Instance<'a>> {
        let id_of = |number| ReplicaId::indexed(&self.input.deployment.name, self.input.name, number);
        (0..self.input.spec.replicas)
            // Never skips an index, because the length limits on both names make every id valid.
            .filter_map(|number| {
                let index = ReplicaIndex::Index(number);
                Some(Instance { index, id: id_of(number).ok()?, number, pinned_node: None, replica: None })
            })
            .collect()
    }

    /// Returns one instance for each eligible node, and for each other active node that already has a replica.
    fn global_instances(&self, cluster: &Cluster<'_>, existing: &[&'a ReplicaDesired]) -> Vec<Instance<'a>> {
        let kept = existing.iter().filter(|record| {
            matches!(record.index, ReplicaIndex::Host(_)) && cluster.availability(record.node) == Availability::Active
        });
        let mut instances: BTreeMap<NodeId, Instance<'a>> = kept
            .map(|record| {
                let index = record.index.clone();
                let id = record.id.clone();
                (record.node, Instance { index, id, number: 0, pinned_node: Some(record.node), replica: None })
            })
            .collect();
        for node in cluster.eligible().filter(|node| !instances.contains_key(&node.id)).collect::<Vec<_>>() {
            // Skip a node if the replica id would be too long for a container name.
            if let Ok(id) = ReplicaId::global(&self.input.deployment.name, self.input.name, node.hostname) {
                let index = ReplicaIndex::Host(node.hostname.clone());
                instances.insert(node.id, Instance { index, id, number: 0, pinned_node: Some(node.id), replica: None });
            }
        }
        instances.retain(|node, _| match self.input.constraints.excluded.get(node) {
            Some(crate::admission::Exclusion::PathCheckPending) => existing.iter().any(|record| record.node == *node),
            exclusion => exclusion.is_none(),
        });
        let mut instances: Vec<Instance<'a>> = instances.into_values().collect();
        instances.sort_by(|a, b| a.index.cmp(&b.index));
        instances
    }

    pub(super) fn existing_replica(
        &mut self,
        cluster: &Cluster<'_>,
        number: u32,
        record: &'a ReplicaDesired,
    ) -> ExistingReplica<'a> {
        let availability = cluster.availability(record.node);
        let observed = observed(self.input.view, record);
        let is_running = observed.is_some_and(|observed| observed.state == ReplicaState::Running);
        ExistingReplica {
            record,
            observed,
            same_spec: record.spec_hash == self.hash,
            stays: self.may_stay(cluster, availability, number, record),
            is_serving: availability.is_alive() && is_running,
        }
    }

    /// Removes the surplus replicas. Some may be from an earlier placement mode, which uses different ids. If those can
    /// run alongside the new replicas, they are removed only after all new replicas are serving.
    pub(super) fn remove_surplus(
        &mut self,
        cluster: &mut Cluster<'_>,
        instances: &[Instance<'a>],
        surplus: Vec<&'a ReplicaDesired>,
    ) {
        let is_global = self.input.spec.placement == Placement::Global;
        let all_replaced = instances.iter().all(|instance| {
            instance.replica.as_ref().is_some_and(|replica| replica.is_verified() && !replica.outdated())
        });
        for record in surplus {
            let same_mode = match record.index {
                ReplicaIndex::Index(_) => !is_global,
                ReplicaIndex::Host(_) => is_global,
            };
            // Keep surplus replicas until the migrations have succeeded, because an update whose migration fails must
            // leave everything unchanged.
            let keeps_until_migrated =
                self.input.awaits_migration && record.spec_hash != self.hash && self.input.spec.stopped.is_none();
            let has_no_eligible_node = is_global
                && instances.is_empty()
                && self.input.update.can_roll_back()
                && cluster.availability(record.node) == Availability::Active;
            self.plan.has_no_eligible_node |= has_no_eligible_node;
            // Keep a surplus replica until the update completes, except after a placement mode change: a new replica
            // would then share its node, and therefore its data.
            let awaits_update = same_mode
                && !self.input.update.is_from_command
                && matches!(self.input.spec.placement, Placement::Spread | Placement::Pack)
                && self.input.update.keeps_until_complete(cluster, record);
            let must_stay = keeps_until_migrated || has_no_eligible_node || awaits_update;
            let serves_until_replaced = !same_mode && !all_replaced && self.order != ReplaceOrder::StopFirst;
            if !must_stay && !serves_until_replaced {
                self.delete(cluster, record);
            } else {
                self.plan.has_leftovers = true;
            }
        }
    }

    /// Finds nodes for the instances that have no replica, in index order. Returns the nodes by instance position.
    pub(super) fn create_missing(
        &mut self,
        cluster: &mut Cluster<'_>,
        placer: &mut Placer<'_>,
        instances: &[Instance<'a>],
    ) -> BTreeMap<usize, NodeId> {
        let mut created = BTreeMap::new();
        for (position, instance) in instances.iter().enumerate().filter(|(_, instance)| instance.replica.is_none()) {
            if self.input.view.version::<ReplicaDesired>(instance.id.as_str()).is_some() {
                self.plan.blocker.get_or_insert(CreateBlocker::NameTaken(instance.id.clone()));
                continue;
            }
            let owner = self.preferred_owner(cluster, instance);
            let node = match instance.pinned_node {
                Some(node) if self.input.constraints.waiting_nodes.contains_key(&node) => None,
                Some(node) if cluster.get(node).is_some_and(|node| node.shortfall(&self.reservation).is_some()) => None,
                Some(node) => {
                    cluster.add_load(node, &self.reservation);
                    Some(node)
                }
                None => placer.place(cluster, instance.number, |node| self.may_place_on(owner, instance, node)),
            };
            let Some(node) = node else { continue };
            if self.must_wait(cluster, &instance.id, node) {
                cluster.remove_load(node, &self.reservation);
                self.waiting += 1;
                self.plan.has_leftovers = true;
            } else {
                created.insert(position, node);
            }
        }
        created
    }
}
