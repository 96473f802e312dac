//! Separates the service's node from the leader in several ways, in an order that is reproducible from a seed.

use std::time::Duration;

use anyhow::ensure;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::{MEMBERS, Rig, heartbeats};
use crate::support::cluster::{Cluster, options};

/// A fault on the node that runs the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The node's outgoing traffic is dropped, but it still receives everything.
    CutOutwards,
    /// The node's incoming traffic is dropped, but the other nodes still receive everything from it.
    CutInwards,
    /// The node is partitioned in both directions.
    Cut,
    /// The node's daemon is paused by a signal, and resumes after the service has been rescheduled.
    DaemonPaused,
    /// The node's daemon is killed.
    DaemonKilled,
    /// The node is partitioned, and its container stops only on SIGKILL.
    SlowStop,
    /// The node is the leader, and is partitioned.
    LeaderCut,
    /// The node is partitioned, and then the leader is killed and restarted.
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

/// Returns `count` faults. Every kind occurs once before any is repeated, and each cycle is shuffled anew.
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
    /// Returns the service's stop grace period during this fault.
    pub(crate) fn grace(self) -> Duration {
        if self.handles_sigterm() { Duration::from_secs(2) } else { Duration::from_secs(4) }
    }

    /// Returns whether the service's container exits on its stop signal.
    pub(crate) fn handles_sigterm(self) -> bool {
        self != Fault::SlowStop
    }

    /// Returns whether the service must run on the leader.
    pub(crate) fn targets_leader(self) -> bool {
        self == Fault::LeaderCut
    }

    /// Returns the time to add to the limit, because a new leader starts counting at its own election.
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

    /// Injects the fault. Returns the time from which the failover is measured.
    pub(crate) fn inject(
        self,
        rig: &Rig,
        cluster: &Cluster<'_>,
        owner: usize,
        leader: usize,
    ) -> anyhow::Result<Duration> {
        let (network, host) = (rig.lab().network(), cluster.host(owner));
        let others = || MEMBERS.into_iter().filter(|number| *number != owner).map(|number| cluster.host(number));
        let begin = heartbeats::now()?;
        match self {
            Fault::CutOutwards => others().try_for_each(|other| network.cut_one_way(host, other))?,
            Fault::CutInwards => others().try_for_each(|other| network.cut_one_way(other, host))?,
            Fault::Cut | Fault::SlowStop | Fault::LeaderCut => network.isolate(host)?,
            Fault::DaemonPaused => host.jacod().pause()?,
            Fault::DaemonKilled => host.jacod().kill9()?,
            Fault::LeaderRestarted => {
                ensure!(owner != leader);
                network.isolate(host)?;
                let leader_host = cluster.host(leader);
                leader_host.jacod().kill9()?;
                leader_host.start_jacod(&options())?;
                return heartbeats::now();
            }
        }
        Ok(begin)
    }

    /// Repairs the fault.
    pub(crate) fn repair(self, rig: &Rig, cluster: &Cluster<'_>, owner: usize) -> anyhow::Result<()> {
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
