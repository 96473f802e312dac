//! Separates the node of the service from its leader in several ways, in an order that a seed repeats.

use std::time::Duration;

use anyhow::ensure;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::{MEMBERS, Rig, beats};
use crate::support::cluster::{Cluster, options};

/// A fault of the node that runs the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The other nodes receive nothing from it, but it receives everything from them.
    CutOutwards,
    /// It receives nothing from the other nodes, but they receive everything from it.
    CutInwards,
    /// It is cut off in both directions.
    Cut,
    /// Its daemon is paused by a signal, and goes on when the service has moved.
    DaemonPaused,
    /// Its daemon is killed.
    DaemonKilled,
    /// It is cut off, and its container ends only by SIGKILL.
    SlowStop,
    /// It is the leader, and is cut off.
    LeaderCut,
    /// It is cut off, and then the leader is killed and started again.
    LeaderRestarted,
}

const ALL: [Fault; 8] = [
    Fault::CutOutwards,
    Fault::CutInwards,
    Fault::Cut,
    Fault::DaemonPaused,
    Fault::DaemonKilled,
    Fault::SlowStop,
    Fault::LeaderCut,
    Fault::LeaderRestarted,
];

/// This number of faults. Every kind comes once before any is repeated, each time in another order.
pub(crate) fn order(seed: u64, count: usize) -> Vec<Fault> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut order = Vec::new();
    while order.len() < count {
        let mut kinds = ALL;
        kinds.shuffle(&mut random);
        order.extend(kinds);
    }
    order.truncate(count);
    order
}

impl Fault {
    /// The service's stop grace during this fault.
    pub(crate) fn grace(self) -> Duration {
        if self.container_obeys() { Duration::from_secs(2) } else { Duration::from_secs(4) }
    }

    /// Whether the service's container ends at its stop signal.
    pub(crate) fn container_obeys(self) -> bool {
        self != Fault::SlowStop
    }

    /// Whether the leader must run the service.
    pub(crate) fn strikes_leader(self) -> bool {
        self == Fault::LeaderCut
    }

    /// Time to add to the limit, as a new leader counts from its own election.
    pub(crate) fn allowance(self) -> Duration {
        match self {
            Fault::LeaderCut | Fault::LeaderRestarted => Duration::from_secs(2),
            Fault::CutOutwards
            | Fault::CutInwards
            | Fault::Cut
            | Fault::DaemonPaused
            | Fault::DaemonKilled
            | Fault::SlowStop => Duration::ZERO,
        }
    }

    /// Causes the fault. Returns the time from which the replacement is measured.
    pub(crate) fn strike(
        self,
        rig: &Rig,
        cluster: &Cluster<'_>,
        owner: usize,
        leader: usize,
    ) -> anyhow::Result<Duration> {
        let (network, host) = (rig.lab().network(), cluster.host(owner));
        let others = || MEMBERS.into_iter().filter(|number| *number != owner).map(|number| cluster.host(number));
        let begin = beats::now()?;
        match self {
            Fault::CutOutwards => others().try_for_each(|other| network.cut_one_way(host, other))?,
            Fault::CutInwards => others().try_for_each(|other| network.cut_one_way(other, host))?,
            Fault::Cut | Fault::SlowStop | Fault::LeaderCut => network.isolate(host)?,
            Fault::DaemonPaused => host.jacod().pause()?,
            Fault::DaemonKilled => host.jacod().kill9()?,
            Fault::LeaderRestarted => {
                ensure!(owner != leader);
                network.isolate(host)?;
                let led = cluster.host(leader);
                led.jacod().kill9()?;
                led.start_jacod(&options())?;
                return beats::now();
            }
        }
        Ok(begin)
    }

    /// Undoes the fault.
    pub(crate) fn mend(self, rig: &Rig, cluster: &Cluster<'_>, owner: usize) -> anyhow::Result<()> {
        rig.lab().network().heal()?;
        let host = cluster.host(owner);
        match self {
            Fault::DaemonPaused => host.jacod().resume(),
            Fault::DaemonKilled => host.start_jacod(&options()).map(|_| ()),
            Fault::CutOutwards
            | Fault::CutInwards
            | Fault::Cut
            | Fault::SlowStop
            | Fault::LeaderCut
            | Fault::LeaderRestarted => Ok(()),
        }
    }
}
