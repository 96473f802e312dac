//! Derives a container's health from its service's probe: HTTP or TCP readiness and liveness checks that the daemon
//! runs. This module does no I/O; [`attempt`] runs the checks.

pub(crate) mod attempt;

use std::net::IpAddr;

use jaco_types::{Check, Probe, label};
use serde::{Deserialize, Serialize};

use crate::engine::{Container, Health};

/// The maximum interval between `ready` checks during startup, because a rollout is waiting for the result.
const START_INTERVAL_MS: u64 = 250;

/// The content of [`label::PROBE`]. It is a label so that a container keeps its probe while it is being replaced, and
/// after its deployment is deleted.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProbeLabel {
    /// The Docker name of the network with the container's default route.
    pub(crate) network: String,
    pub(crate) probe: Probe,
}

impl ProbeLabel {
    /// Returns a container's probe, and the IP address to probe if it has one.
    pub(crate) fn read(container: &Container) -> Option<(Probe, Option<IpAddr>)> {
        let ProbeLabel { network, probe } = serde_json::from_str(container.labels.get(label::PROBE)?).ok()?;
        Some((probe, container.networks.get(&network).copied().flatten()))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckKind {
    Ready,
    Alive,
}

/// The results of one check.
#[derive(Debug, Clone, Default)]
struct CheckState {
    /// The monotonic time of the next attempt.
    due_ms: u64,
    has_passed: bool,
    /// The number of consecutive failures, and the reason for the last one.
    failures: u32,
    reason: String,
}

/// The probe state of a container since its last start. Times are monotonic.
#[derive(Debug, Clone)]
pub(crate) struct Prober {
    probe: Probe,
    started_ms: u64,
    ready: CheckState,
    alive: CheckState,
}

impl Prober {
    /// Creates a prober. `was_ready` marks a container that was serving before the daemon started, and must stay in
    /// routing until its first check.
    pub(crate) fn new(probe: Probe, now_ms: u64, was_ready: bool) -> Self {
        let state = CheckState { due_ms: now_ms, has_passed: was_ready, ..CheckState::default() };
        Prober { probe, started_ms: now_ms, ready: state.clone(), alive: state }
    }

    /// Returns the next check to run, and when it is due.
    pub(crate) fn next(&self) -> Option<(CheckKind, &Check, u64)> {
        let ready = self.probe.ready.as_ref().map(|check| (CheckKind::Ready, check, self.ready.due_ms));
        let alive = self.probe.alive.as_ref().map(|check| (CheckKind::Alive, check, self.alive.due_ms));
        ready.into_iter().chain(alive).min_by_key(|(.., due_ms)| *due_ms)
    }

    pub(crate) fn record(&mut self, kind: CheckKind, result: Result<(), String>, now_ms: u64) {
        let in_start_period = now_ms < self.started_ms.saturating_add(self.probe.start_period_ms);
        let (check, state) = match kind {
            CheckKind::Ready => (&self.probe.ready, &mut self.ready),
            CheckKind::Alive => (&self.probe.alive, &mut self.alive),
        };
        let Some(check) = check else { return };
        state.has_passed |= result.is_ok();
        let is_starting = in_start_period && !state.has_passed;
        state.failures = if result.is_ok() || is_starting { 0 } else { state.failures.saturating_add(1) };
        state.reason = result.err().unwrap_or_default();
        let use_start_interval = is_starting && kind == CheckKind::Ready;
        state.due_ms =
            now_ms + if use_start_interval { check.interval_ms.min(START_INTERVAL_MS) } else { check.interval_ms };
    }

    /// Returns the container's health according to the probe, and the reason if it is not healthy. Returns `None` if
    /// there is only an `alive` check and it passes.
    pub(crate) fn health(&self) -> Option<(Health, &str)> {
        if self.probe.alive.as_ref().is_some_and(|check| self.alive.failures >= check.retries) {
            return Some((Health::Unhealthy, &self.alive.reason));
        }
        let check = self.probe.ready.as_ref()?;
        Some(if !self.ready.has_passed {
            (Health::Starting, &self.ready.reason)
        } else if self.ready.failures >= check.retries {
            (Health::Unready, &self.ready.reason)
        } else {
            (Health::Healthy, "")
        })
    }

    /// Sets the container's health to the worse of Docker's status and the probe's.
    pub(crate) fn apply_to(&self, container: &mut Container) {
        let Some((health, reason)) = self.health() else { return };
        if container.health.is_none_or(|engine_health| health > engine_health) {
            container.health = Some(health);
            reason.clone_into(&mut container.health_output);
        }
    }
}
