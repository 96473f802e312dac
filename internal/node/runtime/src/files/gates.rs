//! Tracks whether containers may use each replicated volume on this node, and which still do. Does no I/O.
//!
//! A volume's agent (`jaco_replication`) opens and closes its gate. The reconciler stops the containers behind a closed
//! gate, and a container starts only while it holds a [`StartPermit`].

use std::collections::{BTreeMap, BTreeSet};

use jaco_replication::Workload;
use jaco_state::View;
use jaco_types::{ReplicatedVolume, ReplicationPhase};
use tokio::sync::watch;

/// The agent's latest order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Access {
    /// There has been none since the daemon started. Running containers stay, and no other starts.
    #[default]
    Unknown,
    Open,
    Closed,
}

/// This node's use of one replicated volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Gate {
    /// The Docker volume name.
    pub(crate) volume: String,
    pub(crate) access: Access,
    /// Whether the Docker volume of that name may be a bind mount of this copy. It is not while the data is being
    /// copied from a plain volume, whose containers the gate must not affect.
    pub(crate) is_linked: bool,
    /// Whether the Docker volume and its state file have been set up since the gate was opened.
    pub(crate) is_ready: bool,
    /// Whether a conversion is replacing the Docker volume.
    pub(crate) is_converting: bool,
    /// Whether it is known that no conversion has left anything behind.
    pub(crate) has_no_temporary: bool,
    /// The containers on the Docker volume that are running or starting, or `None` until Docker has listed them.
    pub(crate) users: Option<BTreeSet<String>>,
    /// The containers that have been killed since the gate was closed.
    pub(crate) killed: BTreeSet<String>,
    /// The number of [`StartPermit`]s.
    pub(crate) starts: usize,
}

impl Gate {
    pub(crate) fn new(record: &ReplicatedVolume) -> Gate {
        Gate { volume: record.volume.clone(), is_linked: record.phase != ReplicationPhase::Enabling, ..Gate::default() }
    }

    pub(crate) fn workload(&self) -> Workload {
        let are_killed = self.starts == 0 && self.users.as_ref().is_some_and(|users| users.is_subset(&self.killed));
        match self.access {
            Access::Open => Workload::Allowed,
            Access::Unknown | Access::Closed if are_killed || !self.is_linked => Workload::Gone,
            Access::Unknown | Access::Closed => Workload::Lingering,
        }
    }

    pub(crate) fn open(&mut self) {
        self.access = Access::Open;
        self.killed.clear();
    }

    pub(crate) fn close(&mut self) {
        (self.access, self.is_ready) = (Access::Closed, false);
    }
}

/// The gates of all replicated volumes, by record number.
#[derive(Default)]
pub(crate) struct Gates(pub(crate) watch::Sender<BTreeMap<u8, Gate>>);

impl Gates {
    pub(crate) fn get(&self, number: u8) -> Gate {
        self.0.borrow().get(&number).cloned().unwrap_or_default()
    }

    /// Changes a gate, and wakes the reconciler if that made a difference.
    pub(crate) fn update(&self, number: u8, change: impl FnOnce(&mut Gate)) {
        self.0.send_if_modified(|gates| {
            let Some(gate) = gates.get_mut(&number) else { return false };
            let before = gate.clone();
            change(gate);
            *gate != before
        });
    }

    pub(crate) fn publish_users(&self, users_of: impl Fn(&str) -> BTreeSet<String>) {
        self.0.send_if_modified(|gates| {
            gates.values_mut().for_each(|gate| gate.users = Some(users_of(&gate.volume)));
            false
        });
    }

    /// Returns the volumes whose containers must stop.
    pub(crate) fn closed(&self) -> BTreeSet<String> {
        let gates = self.0.borrow();
        let closed = gates.values().filter(|gate| gate.access == Access::Closed && gate.is_linked);
        closed.map(|gate| gate.volume.clone()).collect()
    }

    /// Returns the volumes on which no container may be created or started.
    pub(crate) fn unavailable(&self, view: &View) -> BTreeSet<String> {
        unavailable(&self.0.borrow(), view)
    }

    /// Whether this node can use the Docker volume that is a bind mount of a replicated volume.
    pub(crate) fn is_ready(&self, volume: &str) -> bool {
        self.0.borrow().values().any(|gate| gate.volume == volume && gate.is_ready)
    }

    /// Returns `None` if one of the container's volumes is unavailable.
    pub(crate) fn permit_start(
        &self,
        view: &View,
        container: &str,
        volumes: &BTreeSet<String>,
    ) -> Option<StartPermit<'_>> {
        let mut numbers = None;
        self.0.send_if_modified(|gates| {
            if unavailable(gates, view).is_disjoint(volumes) {
                let used = gates.iter_mut().filter(|(_, gate)| volumes.contains(&gate.volume));
                numbers = Some(Vec::from_iter(used.map(|(number, gate)| {
                    gate.starts += 1;
                    *number
                })));
            }
            false
        });
        numbers.map(|numbers| StartPermit { gates: self, container: container.to_owned(), numbers })
    }
}

fn unavailable(gates: &BTreeMap<u8, Gate>, view: &View) -> BTreeSet<String> {
    let is_unavailable = |record: &&ReplicatedVolume| match gates.get(&record.number) {
        Some(gate) => gate.is_converting || (record.holds_data() && !gate.is_ready),
        None => record.holds_data(),
    };
    view.list::<ReplicatedVolume>().filter(is_unavailable).map(|record| record.volume.clone()).collect()
}

/// Held while Docker starts a container. Killing a container that has not started yet would have no effect.
pub(crate) struct StartPermit<'a> {
    gates: &'a Gates,
    container: String,
    numbers: Vec<u8>,
}

impl Drop for StartPermit<'_> {
    fn drop(&mut self) {
        for number in &self.numbers {
            self.gates.update(*number, |gate| {
                gate.starts = gate.starts.saturating_sub(1);
                gate.killed.remove(&self.container);
                gate.users.iter_mut().for_each(|users| _ = users.insert(self.container.clone()));
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_types::{NodeId, Pair, VolumeCopy};

    use super::*;

    fn set_up() -> (Gates, View, BTreeSet<String>) {
        let copy = VolumeCopy::new("db".into(), NodeId(1), "shop".parse().unwrap(), "db".into());
        let record = ReplicatedVolume::new(0, &copy, 1 << 30, Pair::new(NodeId(1), NodeId(2)));
        let gates = Gates(watch::Sender::new([(0, Gate::new(&record))].into()));
        let cluster = jaco_testkit::cluster_store(&["a", "b"]);
        cluster.write(|transaction| _ = transaction.put(record)).unwrap();
        (gates, cluster.store.view(), ["db".to_owned()].into())
    }

    #[test]
    fn nothing_starts_before_the_volume_is_mounted_and_linked() {
        let (gates, view, volumes) = set_up();
        assert!(Gates::default().permit_start(&view, "c1", &volumes).is_none());
        assert!(gates.permit_start(&view, "c1", &BTreeSet::new()).is_some());
        gates.update(0, Gate::open);
        assert!(gates.permit_start(&view, "c1", &volumes).is_none());
        gates.update(0, |gate| gate.is_ready = true);
        assert!(gates.permit_start(&view, "c1", &volumes).is_some());
        gates.update(0, Gate::close);
        assert!(gates.permit_start(&view, "c1", &volumes).is_none());
    }

    #[test]
    fn a_container_that_starts_during_a_kill_must_be_killed_again() {
        let (gates, view, volumes) = set_up();
        assert_eq!(gates.get(0).workload(), Workload::Lingering, "Docker has not listed the containers");
        gates.publish_users(|_| BTreeSet::new());
        gates.update(0, |gate| (gate.access, gate.is_ready) = (Access::Open, true));
        let permit = gates.permit_start(&view, "c1", &volumes);
        gates.update(0, Gate::close);
        let kill = || gates.update(0, |gate| _ = gate.killed.insert("c1".to_owned()));
        kill();
        assert_eq!(gates.get(0).workload(), Workload::Lingering);
        drop(permit);
        assert_eq!(gates.get(0).workload(), Workload::Lingering);
        kill();
        assert_eq!(gates.get(0).workload(), Workload::Gone);
    }
}
