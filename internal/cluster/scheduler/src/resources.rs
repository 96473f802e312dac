//! Sums the resource reservations of replicas, and compares them with a node's capacity.

use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{Amounts, CPUS, MEMORY, Placement, ReplicaDesired, ReplicaRole, ServiceSpec};

/// The resources that a replica reserves.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Reservation(Amounts);

impl Reservation {
    /// Returns the service's reservations. With `placement: pack`, a limit is used in place of a missing reservation,
    /// so that its replicas fill a node up to their limits.
    pub(crate) fn of(service: &ServiceSpec) -> Self {
        let declared = &service.container.resources;
        let if_packed = |limit: Option<u64>| if service.placement == Placement::Pack { limit } else { None };
        let built_in = [
            (CPUS, declared.reserved_nano_cpus.or(if_packed(declared.nano_cpus))),
            (MEMORY, declared.memory_reservation.or(if_packed(declared.memory))),
        ];
        let built_in = built_in.into_iter().filter_map(|(name, amount)| amount.map(|amount| (name.to_owned(), amount)));
        Reservation(built_in.chain(service.generic_resources.clone()).collect())
    }

    /// Returns the reservation of a desired replica, according to the revision that it should run.
    pub(crate) fn of_replica(view: &View, replica: &ReplicaDesired) -> Self {
        if replica.role == ReplicaRole::EndedRun {
            return Reservation::default();
        }
        let spec = view.spec(&replica.deployment, replica.revision);
        spec.and_then(|spec| spec.services.get(&replica.service)).map(Reservation::of).unwrap_or_default()
    }

    /// Returns the total reservation of all replicas of these services.
    pub(crate) fn of_all<'a>(services: impl Iterator<Item = &'a ServiceSpec>) -> Self {
        let mut sum = Amounts::new();
        for service in services {
            for (name, amount) in Reservation::of(service).0 {
                let total = sum.entry(name).or_default();
                *total = total.saturating_add(amount.saturating_mul(service.replicas.into()));
            }
        }
        Reservation(sum)
    }

    /// Returns the amounts by which this reservation exceeds another.
    pub(crate) fn excess_over(&self, other: &Reservation) -> Reservation {
        Reservation(
            self.0
                .iter()
                .map(|(name, amount)| (name.clone(), amount.saturating_sub(other.0.get(name).copied().unwrap_or(0))))
                .collect(),
        )
    }
}

/// A node's load: its desired replicas across all deployments.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) replicas: usize,
    reserved: BTreeMap<String, u64>,
}

impl Load {
    pub(crate) fn add(&mut self, reservation: &Reservation) {
        self.replicas += 1;
        self.change(reservation, u64::saturating_add);
    }

    pub(crate) fn remove(&mut self, reservation: &Reservation) {
        self.replicas = self.replicas.saturating_sub(1);
        self.change(reservation, u64::saturating_sub);
    }

    fn change(&mut self, reservation: &Reservation, operation: fn(u64, u64) -> u64) {
        for (name, amount) in &reservation.0 {
            let reserved = self.reserved.entry(name.clone()).or_default();
            *reserved = operation(*reserved, *amount);
        }
    }

    /// Returns a resource that is insufficient for another replica, preferring one that would be insufficient even on
    /// an empty node.
    pub(crate) fn shortfall(&self, reservation: &Reservation, capacity: &Amounts) -> Option<Shortfall> {
        let shortfalls = reservation.0.iter().filter_map(|(name, &requested)| {
            // Every node has CPUs and memory, even before it has reported how much.
            let total =
                capacity.get(name).copied().unwrap_or(if name == CPUS || name == MEMORY { u64::MAX } else { 0 });
            let free = total.saturating_sub(self.reserved.get(name).copied().unwrap_or(0));
            (requested > free).then(|| Shortfall { resource: name.clone(), requested, free, total })
        });
        shortfalls.max_by_key(Shortfall::never_fits)
    }
}

/// A resource of which a replica needs more than a node has left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Shortfall {
    pub(crate) resource: String,
    pub(crate) requested: u64,
    pub(crate) free: u64,
    pub(crate) total: u64,
}

impl Shortfall {
    /// Whether the replica would not fit even if the node were empty.
    pub(crate) fn never_fits(&self) -> bool {
        self.requested > self.total
    }

    /// Formats an amount of the resource, always in the same unit so that amounts are easy to compare.
    pub(crate) fn amount(&self, amount: u64) -> String {
        match self.resource.as_str() {
            MEMORY => format!("{} MiB", amount >> 20),
            CPUS => (amount as f64 / 1e9).to_string(),
            _ => amount.to_string(),
        }
    }

    /// Formats the requested amount with the resource name.
    pub(crate) fn format_requested(&self) -> String {
        let name = match self.resource.as_str() {
            MEMORY => "of memory",
            CPUS if self.requested == 1_000_000_000 => "core",
            CPUS => "cores",
            generic => generic,
        };
        format!("{} {name}", self.amount(self.requested))
    }
}
