//! Runs container probes. Each has a task that finishes only when the health changes, so a healthy container does not
//! wake the loop.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use jaco_state::View;
use jaco_task::CancellationToken;
use jaco_types::ReplicaObserved;

use super::{Reconciler, TaskResult};
use crate::engine::{Container, ProcessState};
use crate::labels::replica_of;
use crate::now::Now;
use crate::plan::ContainerRun;
use crate::probe::{ProbeLabel, Prober};
use crate::runtime::Shared;

/// The probe of a running container.
pub(super) struct ActiveProbe {
    run: ContainerRun,
    address: Option<IpAddr>,
    /// The probe state as of the last health change.
    prober: Prober,
    /// Cancels the probe task.
    stop: CancellationToken,
}

impl Drop for ActiveProbe {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Whether the cluster state shows this run as serving.
fn was_ready(view: &View, container: &Container) -> bool {
    let observed = replica_of(container).and_then(|id| view.get::<ReplicaObserved>(id.as_str()));
    observed.is_some_and(|observed| {
        let is_this_run =
            observed.container_id.as_ref() == Some(&container.id) && observed.started_at_ms == container.started_at_ms;
        (is_this_run && !observed.endpoints.is_empty())
            || observed.outgoing.as_ref().is_some_and(|outgoing| outgoing.container_id == container.id)
    })
}

impl Reconciler {
    /// Starts or updates the probe of a container that was just inspected, and applies the probe's result to its
    /// health.
    pub(super) fn sync_probe(&mut self, view: &View, container: &mut Container, now: Now) {
        let Some((probe, address)) = ProbeLabel::read(container) else { return };
        let run = ContainerRun::of(container);
        let existing = self.probes.remove(&container.id).filter(|existing| existing.run == run);
        let prober = match &existing {
            Some(existing) => existing.prober.clone(),
            None => Prober::new(probe, now.mono_ms, was_ready(view, container)),
        };
        prober.apply_to(container);
        if !container.is_up() {
            return;
        }
        // Do not probe a paused container, which would fail and be restarted.
        let address = if container.state == ProcessState::Running { address } else { None };
        let active_probe = existing
            .filter(|existing| existing.address == address)
            .unwrap_or_else(|| self.spawn_probe(run, address, prober));
        self.probes.insert(container.id.clone(), active_probe);
    }

    fn spawn_probe(&mut self, run: ContainerRun, address: Option<IpAddr>, prober: Prober) -> ActiveProbe {
        let stop = CancellationToken::new();
        if let Some(address) = address {
            let (shared, cancellation, run, prober) =
                (Arc::clone(&self.shared), stop.clone(), run.clone(), prober.clone());
            self.tasks.spawn(async move {
                let changed = cancellation.run_until_cancelled(until_change(&shared, address, prober)).await;
                TaskResult::Probed(changed.map(|prober| Box::new((run, prober))))
            });
        }
        ActiveProbe { run, address, prober, stop }
    }

    pub(super) fn probe_changed(&mut self, run: ContainerRun, prober: Prober) {
        let Some(existing) = self.probes.get(&run.container).filter(|existing| existing.run == run) else { return };
        let id = run.container.clone();
        let active_probe = self.spawn_probe(run, existing.address, prober);
        self.probes.insert(id.clone(), active_probe);
        self.inspect(id);
    }
}

async fn until_change(shared: &Shared, address: IpAddr, mut prober: Prober) -> Prober {
    let now_ms = || u64::try_from(shared.clock.monotonic().as_millis()).unwrap_or(u64::MAX);
    let before = prober.clone();
    while prober.health() == before.health() {
        let Some((kind, check, due_ms)) = prober.next() else { return std::future::pending().await };
        tokio::time::sleep(Duration::from_millis(due_ms.saturating_sub(now_ms()))).await;
        let result = (shared.check_runner)(address, check.clone()).await;
        prober.record(kind, result, now_ms());
    }
    prober
}
