//! Takes server snapshots, restores servers from them and starts clones, and checks what each server detects about
//! itself.
//!
//! A node can detect these faults only if a machine with newer information responds, so the network is healed while
//! such a server starts. Other faults resume as soon as the server has detected its situation, while it catches up or
//! runs as a clone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_consensus::{LogState, LogStorage, SelfCheck};
use jaco_state::{Leadership, Store, View};
use jaco_testkit::NetworkConditions;
use jaco_types::{Node, NodeId, NodeMark, NodeOperation};
use tokio::time::Instant;

use super::Run;
use crate::host::{Host, StopMode};
use crate::invariant::{Failure, Invariant};
use crate::random::Random;
use crate::sabotage::Sabotage;

/// The machine ID of the clone. No node has this ID.
const CLONE_ID: NodeId = NodeId(200);
/// Time for certificates with a wrong date to be renewed, and for elections to finish. A cloud provider takes far
/// longer to restore or clone a server.
const SETTLE_DELAY: Duration = Duration::from_millis(1_500);
/// Timeout for a server to detect that it was restored or cloned.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// A server-level event.
#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    Snapshot,
    Restore,
    Copy,
}

/// The snapshots and the clone of a run.
#[derive(Default)]
pub(super) struct Servers {
    /// Whether this run injects these faults. Each of them heals the network first, so such a run rarely has a long
    /// partition.
    pub(super) has_snapshots: bool,
    /// The event that the current fault triggers.
    pub(super) due: Option<(Event, NodeId)>,
    /// Each node's disk at its last snapshot, with its view at that time.
    snapshots: BTreeMap<NodeId, (Host, View)>,
    /// Nodes that were restored from a snapshot, and have not been seen to catch up.
    behind: BTreeSet<NodeId>,
    /// The clone, with the state of its log when it started.
    copy: Option<(Host, LogState)>,
    pub(super) restore: u64,
    pub(super) copied: u64,
}

impl Servers {
    pub(super) fn new(random: &Random) -> Self {
        Servers { has_snapshots: random.below(3) == 0, ..Servers::default() }
    }
}

fn sequence_number(view: &View, node: NodeId) -> u64 {
    view.get::<NodeMark>(&node.to_string()).map_or(0, |record| record.mark.count)
}

impl Run {
    pub(super) async fn inject_event(&mut self, event: Event, node: NodeId) -> Result<(), Failure> {
        match event {
            Event::Snapshot => self.take_snapshot(node),
            Event::Restore => self.restore(node).await,
            Event::Copy => self.start_clone(node).await,
        }
    }

    /// Takes a snapshot of every server that has none.
    pub(super) fn take_first_snapshots(&mut self) -> Result<(), Failure> {
        let mut lacking = self.running_nodes();
        lacking.retain(|node| self.servers.has_snapshots && !self.servers.snapshots.contains_key(node));
        lacking.into_iter().try_for_each(|node| self.take_snapshot(node))
    }

    fn take_snapshot(&mut self, node: NodeId) -> Result<(), Failure> {
        let Some((host, store)) = self.hosts.get(&node).zip(self.store(node)) else { return Ok(()) };
        // The second sequence number follows the first on the disk, with the index up to which the log is committed.
        if sequence_number(&store.view(), node) > 1 && !self.servers.behind.contains(&node) {
            self.servers.snapshots.insert(node, (host.image(node).map_err(Failure::unexpected)?, store.view()));
        }
        Ok(())
    }

    /// Clears the network faults. Returns whether there is then a leader, every node is running, and no node is leaving
    /// or catching up.
    async fn stabilize(&mut self) -> Result<bool, Failure> {
        self.world.network.heal();
        self.world.certificates.reset_dates();
        self.world.network.set_conditions(NetworkConditions::default());
        self.starts.values_mut().for_each(|start| *start = Instant::now());
        self.step_while(tokio::time::sleep(SETTLE_DELAY)).await?;
        let view = self.model.view();
        let works = |node: &Node| {
            self.hosts.get(&node.id).and_then(Host::self_check).is_some_and(|check| check.may_run_workloads())
        };
        let leads = self
            .world
            .members()
            .iter()
            .any(|(_, member)| matches!(member.store.leadership(), Leadership::Leader { .. }));
        Ok(leads
            && view.list::<Node>().all(works)
            && view.count::<NodeOperation>() == 0
            && self.servers.behind.is_empty())
    }

    async fn restore(&mut self, node: NodeId) -> Result<(), Failure> {
        if !self.servers.snapshots.contains_key(&node) || !self.stabilize().await? {
            return Ok(());
        }
        let Some((mut old, then)) = self.servers.snapshots.remove(&node) else { return Ok(()) };
        // The snapshot may contain one more sequence number than its view. A sole voter would lose commits, which no
        // cluster can prevent.
        let is_witness = |other: &Node| {
            self.store(other.id).is_some_and(|store| {
                let status = store.status();
                let has_majority_without = status.voters.len() >= 3 && !status.is_changing_membership;
                other.id != node
                    && has_majority_without
                    && sequence_number(&store.view(), node) > sequence_number(&then, node) + 1
            })
        };
        let now = self.model.view();
        let remembered = then.list::<Node>().filter(|other| now.get::<Node>(&other.id.to_string()).is_some());
        let mut others = remembered.filter(|other| other.id != node).peekable();
        if others.peek().is_none() || !others.all(is_witness) {
            return Ok(());
        }
        self.stop(node, StopMode::PowerFailure).await;
        self.step_while(tokio::time::sleep(SETTLE_DELAY)).await?;
        let Some(host) = self.hosts.get_mut(&node) else { return Ok(()) };
        if self.world.is_broken(Sabotage::KeptMarks) {
            old.mark = host.mark.clone();
        }
        *host = old;
        self.world.trace.note(format_args!("node {node} is restored to index {}", then.index()));
        self.servers.behind.insert(node);
        self.servers.restore += 1;
        self.start(node).await?;
        match self.self_check_result(|run| run.hosts.get(&node)).await? {
            // A node that was removed in the meantime gets no responses.
            _ if self.model.view().get::<Node>(&node.to_string()).is_none() => Ok(()),
            Some(SelfCheck::Restored | SelfCheck::CaughtUp) => Ok(()),
            check => {
                Err(Invariant::OldDiskIsNoticed.violated(format!("node {node} was restored, but reports {check:?}")))
            }
        }
    }

    /// Starts a clone from the node's snapshot or its current disk. An existing clone is restarted, regardless of the
    /// state of its original.
    async fn start_clone(&mut self, node: NodeId) -> Result<(), Failure> {
        let mut copy = match self.servers.copy.take() {
            Some((mut copy, _)) => {
                copy.stop(&self.world, StopMode::PowerFailure).await;
                copy
            }
            None => {
                if !self.stabilize().await? {
                    return Ok(());
                }
                if self.random.percent(50) {
                    self.take_snapshot(node)?;
                }
                let snapshot = self.servers.snapshots.get(&node).filter(|_| self.store(node).is_some());
                let Some((snapshot, _)) = snapshot else { return Ok(()) };
                self.world.network.add_machine(CLONE_ID, node);
                self.servers.copied += 1;
                snapshot.image(CLONE_ID).map_err(Failure::unexpected)?
            }
        };
        self.world.trace.note(format_args!("a clone of node {} starts", copy.id));
        copy.start(&self.world).await.map_err(Failure::unexpected)?;
        let log = copy.log.state();
        self.servers.copy = Some((copy, log));
        match self.self_check_result(|run| run.servers.copy.as_ref().map(|(copy, _)| copy)).await? {
            Some(SelfCheck::Cloned { .. }) => Ok(()),
            check => Err(Invariant::OldDiskIsNoticed.violated(format!("a clone reports {check:?}"))),
        }
    }

    /// Waits for the first result of a host's check of its own disk.
    async fn self_check_result(&mut self, host: impl Fn(&Run) -> Option<&Host>) -> Result<Option<SelfCheck>, Failure> {
        let deadline = Instant::now() + DETECTION_TIMEOUT;
        while host(self).and_then(Host::self_check) == Some(SelfCheck::Pending) && Instant::now() < deadline {
            self.step().await?;
        }
        let check = host(self).and_then(Host::self_check);
        // The result is written to the disk in the same step.
        self.step().await.map(|()| check)
    }

    /// Checks that no server misjudges whether it was restored or cloned.
    pub(super) fn check_servers(&mut self) -> Result<(), Failure> {
        if let Some((copy, before)) = &self.servers.copy {
            let now = copy.log.state();
            if (now.vote, now.last) != (before.vote, before.last) {
                let what = format!("the log of a clone of node {} was {before:?}, and is {now:?}", copy.id);
                return Err(Invariant::OldDiskIsNoticed.violated(what));
            }
        }
        self.servers
            .behind
            .retain(|node| self.hosts.get(node).is_some_and(|host| host.self_check() != Some(SelfCheck::CaughtUp)));
        // With these sabotages, nodes really do lack entries that they acknowledged.
        let loses_entries =
            self.world.is_broken(Sabotage::EarlySync) || self.world.is_broken(Sabotage::MinorityCommits);
        for (node, host) in &self.hosts {
            match host.self_check() {
                None | Some(SelfCheck::Pending | SelfCheck::Passed | SelfCheck::CaughtUp) => {}
                Some(SelfCheck::Restored) if loses_entries || self.servers.behind.contains(node) => {}
                Some(check @ (SelfCheck::Restored | SelfCheck::Unconfirmed | SelfCheck::Cloned { .. })) => {
                    return Err(Invariant::NoFalseAlarm.violated(format!("node {node} reports {check:?}")));
                }
            }
        }
        Ok(())
    }

    /// Whether every restored node has caught up. It may have done so unobserved, just before its daemon exited.
    pub(super) fn have_caught_up(&self) -> bool {
        let is_member = |node: &&NodeId| self.model.view().get::<Node>(&node.to_string()).is_some();
        let mut behind = self.servers.behind.iter().filter(is_member);
        behind
            .all(|node| self.hosts.get(node).and_then(Host::self_check).is_some_and(|check| check.may_run_workloads()))
    }

    pub(super) async fn stop_clone(&mut self) {
        if let Some((mut copy, _)) = self.servers.copy.take() {
            copy.stop(&self.world, StopMode::PowerFailure).await;
        }
    }
}
