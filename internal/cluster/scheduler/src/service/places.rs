//! Determines the instances that a service should have, places the missing replicas, and removes surplus replicas.

use super::*;

impl<'a> ServicePlanner<'a, '_, '_> {
    /// Returns the instances that the service should have, with their existing replicas, and the surplus replicas that
    /// match no instance.
    pub(super) fn places(
        &mut self,
        cluster: &Cluster<'_>,
        existing: &[&'a ReplicaDesired],
    ) -> (Vec<Place<'a>>, Vec<&'a ReplicaDesired>) {
        let mut by_id: BTreeMap<&ReplicaId, &'a ReplicaDesired> =
            existing.iter().map(|record| (&record.id, *record)).collect();
        let mut places = match self.input.spec.placement {
            Placement::Global => self.global_places(cluster, existing),
            Placement::Spread | Placement::Pack | Placement::Hosts(_) => self.numbered_places(),
        };
        for place in &mut places {
            // A new node may have the same name as a removed one, so its replica has the same id as the removed node's
            // replica.
            if by_id.get(&place.id).is_some_and(|record| place.pinned.is_some_and(|node| node != record.node)) {
                continue;
            }
            place.replica = by_id.remove(&place.id).map(|record| self.existing_replica(cluster, place.number, record));
        }
        (places, by_id.into_values().collect())
    }

    fn numbered_places(&self) -> Vec<Place<'a>> {
        let id_of = |number| ReplicaId::indexed(&self.input.deployment.name, self.input.name, number);
        (0..self.input.spec.replicas)
            // Never skips an index, because the length limits on both names make every id valid.
            .filter_map(|number| {
                let index = ReplicaIndex::Index(number);
                Some(Place { index, id: id_of(number).ok()?, number, pinned: None, replica: None })
            })
            .collect()
    }

    /// Returns one instance for each eligible node, and for each other active node that already has a replica.
    fn global_places(&self, cluster: &Cluster<'_>, existing: &[&'a ReplicaDesired]) -> Vec<Place<'a>> {
        let kept = existing.iter().filter(|record| {
            matches!(record.index, ReplicaIndex::Host(_)) && cluster.availability(record.node) == Availability::Active
        });
        let mut places: BTreeMap<NodeId, Place<'a>> = kept
            .map(|record| {
                let index = record.index.clone();
                let id = record.id.clone();
                (record.node, Place { index, id, number: 0, pinned: Some(record.node), replica: None })
            })
            .collect();
        for node in cluster.eligible().filter(|node| !places.contains_key(&node.id)).collect::<Vec<_>>() {
            // Skip a node if the replica id would be too long for a container name.
            if let Ok(id) = ReplicaId::global(&self.input.deployment.name, self.input.name, node.hostname) {
                let index = ReplicaIndex::Host(node.hostname.clone());
                places.insert(node.id, Place { index, id, number: 0, pinned: Some(node.id), replica: None });
            }
        }
        places.retain(|node, _| !self.input.ties.excluded.contains_key(node));
        let mut places: Vec<Place<'a>> = places.into_values().collect();
        places.sort_by(|a, b| a.index.cmp(&b.index));
        places
    }

    pub(super) fn existing_replica(
        &mut self,
        cluster: &Cluster<'_>,
        number: u32,
        record: &'a ReplicaDesired,
    ) -> ExistingReplica<'a> {
        let availability = cluster.availability(record.node);
        let observed = observed(self.input.view, record);
        let runs = observed.is_some_and(|observed| observed.state == ReplicaState::Running);
        ExistingReplica {
            record,
            observed,
            same_spec: record.spec_hash == self.hash,
            stays: self.may_stay(cluster, availability, number, record),
            serves: availability.is_alive() && runs,
        }
    }

    /// Removes the surplus replicas. Some may be from an earlier placement mode, which uses different ids. If those can
    /// run alongside the new replicas, they are removed only after all new replicas are serving.
    pub(super) fn drop_surplus(
        &mut self,
        cluster: &mut Cluster<'_>,
        places: &[Place<'a>],
        surplus: Vec<&'a ReplicaDesired>,
    ) {
        let is_global = self.input.spec.placement == Placement::Global;
        let replaced = places
            .iter()
            .all(|place| place.replica.as_ref().is_some_and(|replica| replica.is_good() && !replica.outdated()));
        for record in surplus {
            let same_mode = match record.index {
                ReplicaIndex::Index(_) => !is_global,
                ReplicaIndex::Host(_) => is_global,
            };
            // An update whose migration fails must leave everything unchanged.
            let keeps_until_migrated =
                self.input.awaits_migration && record.spec_hash != self.hash && self.input.spec.stopped.is_none();
            let has_no_eligible_node = is_global
                && places.is_empty()
                && self.input.changeover.has_way_back()
                && cluster.availability(record.node) == Availability::Active;
            self.plan.has_no_eligible_node |= has_no_eligible_node;
            // After a placement mode change, a new replica would share the node, and therefore the data, with the old
            // one.
            let awaits_changeover = same_mode
                && !self.input.changeover.is_from_command
                && matches!(self.input.spec.placement, Placement::Spread | Placement::Pack)
                && self.input.changeover.keeps(cluster, record);
            let must_stay = keeps_until_migrated || has_no_eligible_node || awaits_changeover;
            let serves_for_successors = !same_mode && !replaced && self.order != ReplaceOrder::StopFirst;
            if !must_stay && !serves_for_successors {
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
        places: &[Place<'a>],
    ) -> BTreeMap<usize, NodeId> {
        let mut created = BTreeMap::new();
        for (position, place) in places.iter().enumerate().filter(|(_, place)| place.replica.is_none()) {
            if self.input.view.version::<ReplicaDesired>(place.id.as_str()).is_some() {
                self.plan.obstacle.get_or_insert(Obstacle::NameTaken(place.id.clone()));
                continue;
            }
            let owner = self.preferred_owner(cluster, place);
            let node = match place.pinned {
                Some(node) if self.input.ties.waiting_nodes.contains_key(&node) => None,
                Some(node) if cluster.get(node).is_some_and(|node| node.lack(&self.need).is_some()) => None,
                Some(node) => {
                    cluster.add_load(node, &self.need);
                    Some(node)
                }
                None => placer.place(cluster, place.number, |node| self.may_go_to(owner, place, node)),
            };
            let Some(node) = node else { continue };
            if self.must_wait(cluster, &place.id, node) {
                cluster.remove_load(node, &self.need);
                self.waiting += 1;
                self.plan.has_leftovers = true;
            } else {
                created.insert(position, node);
            }
        }
        created
    }
}
