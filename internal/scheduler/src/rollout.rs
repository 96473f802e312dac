//! Decides the next step of a rollout from its record, its policy and the health of its replicas. Pure.

use jaco_types::{FailureAction, Rollout, RolloutPolicy, RolloutState};

use crate::facts::millis;

/// The replicas of a service, each in one of these groups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Health {
    /// Serving with an earlier spec.
    pub(crate) outdated: u32,
    /// On trial, or about to start.
    pub(crate) starting: u32,
    /// Serving with the new spec, after their trial.
    pub(crate) good: u32,
    /// Their trial has failed.
    pub(crate) failed: u32,
    /// Down for a reason that has nothing to do with the new spec.
    pub(crate) down: u32,
}

impl Health {
    pub(crate) fn total(self) -> u32 {
        self.outdated + self.starting + self.good + self.failed + self.down
    }
}

/// The next step of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Replace this many serving replicas.
    Replace(u32),
    /// Wait for the present batch, or for an operator.
    Wait,
    /// Wait until `delay` has passed.
    Delay {
        since_ms: u64,
        until_ms: u64,
    },
    /// Wait until the replicas that are down are back.
    Hold,
    Pause,
    /// Return to the baseline, if there is a way back.
    Abort,
    Complete,
}

pub(crate) fn next(rollout: &Rollout, policy: &RolloutPolicy, health: Health, now_ms: u64) -> Decision {
    if rollout.state != RolloutState::InProgress {
        return Decision::Wait;
    }
    let too_many_failed =
        u64::from(health.failed) * 1000 > u64::from(health.total()) * u64::from(policy.max_failure_permille);
    match policy.failure_action {
        FailureAction::Rollback if too_many_failed => return Decision::Abort,
        FailureAction::Pause if too_many_failed => return Decision::Pause,
        FailureAction::Rollback | FailureAction::Pause | FailureAction::Continue => {}
    }
    if health.down > 0 {
        return Decision::Hold;
    }
    // Even with `failure_action: continue` a changeover is not over before one of its replicas works: it would become the baseline.
    let has_only_failed = health.failed > 0 && health.failed == health.total();
    if health.starting > 0 || has_only_failed {
        return Decision::Wait;
    }
    if health.outdated == 0 {
        return Decision::Complete;
    }
    // A time in the future comes from a leader whose clock was ahead. The delay then begins anew.
    let since_ms = rollout.batch_ended_at_ms.map_or(now_ms, |ended| ended.min(now_ms));
    let until_ms = since_ms.saturating_add(policy.delay.map_or(0, millis));
    if now_ms < until_ms && health.outdated < health.total() {
        return Decision::Delay { since_ms, until_ms };
    }
    Decision::Replace(match policy.parallelism {
        Some(0) => health.outdated,
        given => given.unwrap_or(1),
    })
}
