//! Runs the protocol for one volume on one node.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use jaco_state::{Store, Transaction, View, commit};
use jaco_types::{Actor, NodeId, Pair, ReplicatedVolume, ReplicationPhase};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::advice::advice;
use crate::driver::{Containers, Driver, Resource};
use crate::local::{Action, Disk, Local, LocalCopy, Workload};
use crate::protocol::{Status, Step, action_without_quorum, next_step};

#[cfg(test)]
mod tests;

/// Adds to the time for which writes are held after the standby fails.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Bounds the loss of writes that the application has not synced.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
const STORE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a primary without a quorum keeps its containers while I/O is suspended.
const MAX_HOLD: Duration = Duration::from_secs(10);
const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(8);
/// Each time that a standby's disk fails, the primary's writes are held for a moment.
const MAX_REATTACH_BACKOFF: Duration = Duration::from_secs(300);
/// How long a failure of the standby's disk is remembered.
const DISK_FAILURE_PERIOD: Duration = Duration::from_secs(600);

/// The control loop for one volume on one node.
pub struct Agent {
    /// This node.
    pub node: NodeId,
    /// The key of the volume's record.
    pub key: String,
    /// The cluster state.
    pub store: Arc<dyn Store>,
    /// This node's copy.
    pub driver: Arc<dyn Driver>,
    /// The containers that use the volume.
    pub containers: Arc<dyn Containers>,
    /// Updated by the agent.
    pub health: watch::Sender<Health>,
}

/// What an agent tells operators.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Health {
    /// Why it has nothing to do. `None` while it has.
    pub status: Option<Status>,
    /// Why its latest step has failed.
    pub error: Option<String>,
    /// Until when the node should not be the standby, because its disk keeps failing.
    pub unfit_until: Option<Instant>,
}

/// What an agent remembers between passes. Losing it only delays a step or repeats a log line.
#[derive(Default)]
struct Memory {
    last_step: Option<Step>,
    status: Option<Status>,
    suspended_since: Option<Instant>,
    failure: Option<Failure>,
    disk_failure: Option<DiskFailure>,
    /// Whether the standby has taken over since the mount began to fail.
    has_handed_over: bool,
}

impl Memory {
    /// The standby gets one turn. A damaged file system is the same on both copies, and would move back and forth.
    fn gives_up_mounting(&self) -> bool {
        let is_persistent = |failure: &Failure| failure.action == Action::Mount && failure.backoff == MAX_BACKOFF;
        self.failure.as_ref().is_some_and(is_persistent) && !self.has_handed_over
    }
}

/// Only the failed action backs off, so that it does not delay a takeover or the end of a suspension.
struct Failure {
    action: Action,
    backoff: Duration,
    retry_at: Instant,
}

/// The latest failure of the standby's disk.
#[derive(Clone, Copy)]
struct DiskFailure {
    at: Instant,
    /// How long the disk stays detached.
    backoff: Duration,
}

/// The inputs of one pass, and the step that follows from them.
struct Decision {
    view: View,
    record: ReplicatedVolume,
    resource: Resource,
    local: Local,
    step: Step,
}

impl Agent {
    /// Runs until the volume's record is deleted. Dropping the future leaves the device as it is.
    pub async fn run(&self) {
        tokio::select! {
            () = self.follow_record() => {}
            () = self.flush_periodically() => {}
        }
    }

    fn name(&self) -> String {
        self.store.view().get(&self.key).map(ReplicatedVolume::name).unwrap_or_default()
    }

    fn set_health(&self, change: impl FnOnce(&mut Health)) {
        self.health.send_if_modified(|health| {
            let before = health.clone();
            change(health);
            *health != before
        });
    }

    async fn follow_record(&self) {
        let mut memory = Memory::default();
        let has_role = || self.store.view().get(&self.key).map(|record: &ReplicatedVolume| record.has_role(self.node));
        while let Some(has_role) = has_role() {
            if !has_role && self.health.borrow().status == Some(Status::Unused) {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let step = self.pass(&mut memory).await.unwrap_or_else(|error| {
                let error = Some(error.to_string());
                if self.health.borrow().error != error {
                    tracing::warn!(volume = self.name(), error, "cannot read the state of the replicated volume");
                }
                self.set_health(|health| (health.status, health.error) = (None, error));
                None
            });
            let is_repeated = std::mem::replace(&mut memory.last_step, step) == step;
            if is_repeated || step.is_none() {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Never returns, because that would cancel an action.
    async fn flush_periodically(&self) {
        loop {
            sleep(FLUSH_INTERVAL).await;
            let view = self.store.view();
            let is_primary = |record: &&ReplicatedVolume| record.pair.primary.node == self.node;
            let Some(record) = view.get(&self.key).filter(is_primary) else { continue };
            if let Err(error) = self.driver.flush(&Resource::new(&view, record, self.node)).await {
                tracing::warn!(volume = self.name(), %error, "cannot flush the replicated volume");
            }
        }
    }

    /// Returns the step that it took, if any.
    async fn pass(&self, memory: &mut Memory) -> io::Result<Option<Step>> {
        // The local view may be stale, which is enough to find that there is nothing to do. An idle volume therefore
        // causes no Raft traffic.
        let Some(cached) = self.decide(self.store.view(), memory).await? else { return Ok(None) };
        memory.disk_failure.take_if(|_| cached.record.pair.primary.node == self.node);
        let is_suspended = matches!(cached.local.copy, LocalCopy::Attached(device) if device.is_suspended);
        memory.suspended_since = is_suspended.then(|| memory.suspended_since.unwrap_or_else(Instant::now));
        if !self.is_due(cached.step, memory) {
            return Ok(None);
        }
        let Ok(Ok(view)) = timeout(STORE_TIMEOUT, self.store.linearizable_view()).await else {
            return self.pass_without_quorum(&cached.resource, memory).await;
        };
        let Some(decision) = self.decide(view, memory).await? else { return Ok(None) };
        let action = match decision.step {
            Step::Act(action) => Some(action),
            Step::Commit(pair, action) if self.commit(&decision, pair).await => action,
            Step::Commit(..) | Step::Wait(_) => return Ok(None),
        };
        if let Some(action) = action {
            self.perform(&decision.resource, action, memory).await;
        }
        let has_failed = matches!(decision.local.copy, LocalCopy::Attached(device) if device.disk == Disk::Failed);
        if has_failed && action == Some(Action::Detach) && decision.record.pair.standby.node == self.node {
            self.record_disk_failure(memory);
        }
        Ok(Some(decision.step))
    }

    /// A disk that fails only some writes can be attached again, so no action fails that would back off.
    fn record_disk_failure(&self, memory: &mut Memory) {
        let recent = memory.disk_failure.filter(|failure| failure.at.elapsed() < DISK_FAILURE_PERIOD);
        let backoff = recent.map_or(MIN_BACKOFF, |failure| MAX_REATTACH_BACKOFF.min(failure.backoff * 4));
        memory.disk_failure = Some(DiskFailure { at: Instant::now(), backoff });
        self.set_health(|health| {
            let text = "the disk has returned I/O errors; it is faulty, or has larger sectors than the primary's";
            health.error.get_or_insert_with(|| text.to_owned());
            health.unfit_until = (backoff >= MAX_BACKOFF).then(|| Instant::now() + DISK_FAILURE_PERIOD);
        });
    }

    async fn pass_without_quorum(&self, resource: &Resource, memory: &mut Memory) -> io::Result<Option<Step>> {
        let is_held_too_long = memory.suspended_since.is_some_and(|since| since.elapsed() >= MAX_HOLD);
        let action = action_without_quorum(self.observe(resource).await?, is_held_too_long);
        if let Some(action) = action {
            self.perform(resource, action, memory).await;
        }
        Ok(action.map(Step::Act))
    }

    async fn decide(&self, view: View, memory: &Memory) -> io::Result<Option<Decision>> {
        let Some(record) = view.get::<ReplicatedVolume>(&self.key).cloned() else { return Ok(None) };
        let resource = Resource::new(&view, &record, self.node);
        let local = self.observe(&resource).await?;
        let nobody = Pair::new(ReplicatedVolume::NO_NODE, ReplicatedVolume::NO_NODE);
        let pair = if record.phase == ReplicationPhase::Removed { nobody } else { record.pair };
        let advice =
            advice(&view, &record, self.node, self.containers.is_shutting_down() || memory.gives_up_mounting());
        let step = next_step(pair, self.node, local, advice);
        Ok(Some(Decision { view, record, resource, local, step }))
    }

    async fn observe(&self, resource: &Resource) -> io::Result<Local> {
        let copy = self.driver.observe(resource).await?;
        // Only a promoted device can be open, so a standby does not depend on Docker to know that.
        let is_promoted = matches!(copy, LocalCopy::Attached(device) if device.is_promoted);
        let workload = Some(self.containers.workload()).filter(|own| is_promoted || *own == Workload::Allowed);
        Ok(Local { copy, workload: workload.unwrap_or(Workload::Gone) })
    }

    fn is_due(&self, step: Step, memory: &mut Memory) -> bool {
        self.set_health(|health| match step {
            Step::Wait(status) => (health.status, health.error) = (Some(status), None),
            Step::Act(_) | Step::Commit(..) => health.status = None,
        });
        match step {
            Step::Wait(status) => {
                memory.has_handed_over |= status == Status::Standby && memory.gives_up_mounting();
                memory.has_handed_over &= status != Status::Serving;
                if memory.status.replace(status) != Some(status) {
                    tracing::info!(volume = self.name(), ?status, "the replicated volume has a new status");
                }
                false
            }
            Step::Act(Action::Attach { .. })
                if memory.disk_failure.is_some_and(|failure| failure.at.elapsed() < failure.backoff) =>
            {
                false
            }
            Step::Commit(_, None) => true,
            Step::Act(action) | Step::Commit(_, Some(action)) => memory
                .failure
                .as_ref()
                .is_none_or(|failure| failure.action != action || failure.retry_at <= Instant::now()),
        }
    }

    /// Returns whether the commit is known to have succeeded.
    async fn commit(&self, decision: &Decision, pair: Pair) -> bool {
        let mut transaction = Transaction::new(Actor::System);
        transaction
            .check_unchanged::<ReplicatedVolume>(&self.key, decision.view.version::<ReplicatedVolume>(&self.key))
            .put(ReplicatedVolume { pair, ..decision.record.clone() });
        let is_committed = matches!(timeout(STORE_TIMEOUT, commit(&*self.store, transaction)).await, Ok(Ok(true)));
        if is_committed && pair != decision.record.pair {
            let (primary, state) = (pair.primary.node, pair.state);
            tracing::info!(volume = self.name(), %primary, ?state, "changed the state of the replicated volume");
        }
        is_committed
    }

    async fn perform(&self, resource: &Resource, action: Action, memory: &mut Memory) {
        tracing::debug!(volume = self.name(), ?action, "changing the replicated volume");
        let result = match action {
            Action::Start => {
                self.containers.start();
                Ok(())
            }
            Action::Stop => {
                self.containers.stop();
                Ok(())
            }
            Action::Kill => self.containers.kill().await,
            Action::Create
            | Action::Attach { .. }
            | Action::Connect { .. }
            | Action::Disconnect
            | Action::Promote
            | Action::Resume
            | Action::Mount
            | Action::Unmount
            | Action::Demote
            | Action::Detach => self.driver.perform(resource, action).await,
        };
        let previous = memory.failure.take_if(|failure| failure.action == action);
        if let Err(error) = result {
            tracing::warn!(volume = self.name(), ?action, %error, "cannot change the replicated volume");
            self.set_health(|health| health.error = Some(error.to_string()));
            let backoff = previous.map_or(MIN_BACKOFF, |failure| MAX_BACKOFF.min(failure.backoff * 2));
            memory.failure = Some(Failure { action, backoff, retry_at: Instant::now() + backoff });
        }
    }
}
