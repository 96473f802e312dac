//! Tests that an exclusive service never runs twice, and is rescheduled in time, when its node loses contact with the
//! cluster.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Host, Project, announce, eventually, pause, repeats, seed, setting};

use super::faults::{self, Fault};
use super::heartbeats::{self, Heartbeats, Instance};
use super::{MEMBERS, Rig};
use crate::support::cluster::{Cluster, DOWN_AFTER};
use crate::support::workload::{apply, only_host, wait_for_containers};

const NAME: &str = "beat";

/// On an idle machine, the replacement runs within `node_down_after` plus this time plus the stop grace period.
/// Exceeding that is only reported.
const TARGET_FAILOVER_DELAY: Duration = Duration::from_secs(5);

/// The corresponding time that is guaranteed on any machine. Exceeding it fails the test.
const MAX_FAILOVER_DELAY: Duration = Duration::from_secs(15);

/// Timeout for steps without a specific limit.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster that runs the exclusive service.
struct Scenario<'a> {
    rig: &'a Rig,
    cluster: Cluster<'a>,
    heartbeats: Heartbeats,
    /// The stop grace period of the last apply, and whether its container handles the stop signal.
    applied: Option<(Duration, bool)>,
}

impl<'a> Scenario<'a> {
    fn new(rig: &'a Rig) -> anyhow::Result<Self> {
        let cluster = Cluster::form(rig.lab(), MEMBERS.len())?;
        Ok(Scenario { rig, cluster, heartbeats: Heartbeats::new()?, applied: None })
    }

    /// Applies the service with this stop grace period, unless it already runs with these settings.
    fn deploy(&mut self, grace: Duration, handles_sigterm: bool) -> anyhow::Result<()> {
        if self.applied == Some((grace, handles_sigterm)) {
            return Ok(());
        }
        let jaco = format!(
            "deployment: {NAME}\nservices:\n  - name: {NAME}\n    replicas: 1\n    exclusive: true\n    \
             reschedule: always\n"
        );
        let project = Project::new(&jaco, &self.heartbeats.compose(grace, handles_sigterm))?;
        apply(self.cluster.host(1), &project)?;
        self.applied = Some((grace, handles_sigterm));
        Ok(())
    }

    /// Returns the host that runs the service.
    fn owner(&self) -> anyhow::Result<usize> {
        eventually(STEP_TIMEOUT, "it runs", || {
            only_host(self.cluster.host(1), NAME).map_err(|error| {
                let status = self.cluster.host(1).jaco_json(&["status", NAME]);
                format!("{error:#}: {status:?}")
            })
        })
    }

    /// Reschedules the service onto the leader, or away from it, and retries if the leader changes meanwhile. Returns
    /// the host that runs the service, and the leader.
    fn place(&self, on_leader: bool) -> anyhow::Result<(usize, usize)> {
        let mut found = (0, 0);
        for _ in 0..3 {
            found = self.move_service(on_leader)?;
            if (found.0 == found.1) == on_leader {
                return Ok(found);
            }
        }
        anyhow::bail!("host{} runs it and host{} leads", found.0, found.1)
    }

    fn move_service(&self, on_leader: bool) -> anyhow::Result<(usize, usize)> {
        let leader = self.cluster.leader(&MEMBERS)?;
        let owner = self.owner()?;
        if (owner == leader) == on_leader {
            return Ok((owner, leader));
        }
        let mut drained: Vec<usize> = MEMBERS.into_iter().filter(|number| (*number == leader) != on_leader).collect();
        // Drain the host that runs the service last, so that the service is rescheduled only once.
        drained.sort_by_key(|number| *number == owner);
        for number in &drained {
            self.cluster.host(1).jaco_json(&["node", "drain", self.cluster.host(*number).name()])?;
        }
        eventually(STEP_TIMEOUT, &format!("it runs on none of {drained:?}"), || {
            match only_host(self.cluster.host(1), NAME) {
                Ok(owner) if !drained.contains(&owner) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        for number in &drained {
            self.cluster.host(1).jaco_json(&["node", "uncordon", self.cluster.host(*number).name()])?;
        }
        self.cluster.wait_ready(&MEMBERS)?;
        Ok((self.owner()?, self.cluster.leader(&MEMBERS)?))
    }

    /// Returns the latest container run of the newest epoch.
    fn newest(&self) -> anyhow::Result<Instance> {
        let newest = self.heartbeats.instances()?.into_iter().max_by_key(|instance| (instance.epoch, instance.first));
        newest.context("it never started")
    }

    /// Waits for the first heartbeat of a later epoch.
    fn successor(&self, of: &Instance) -> anyhow::Result<Instance> {
        eventually(STEP_TIMEOUT, "the service runs elsewhere", || {
            let newest = self.newest().map_err(|error| format!("{error:#}"))?;
            if newest.epoch > of.epoch { Ok(newest) } else { Err(format!("{newest:?}")) }
        })
    }

    /// Waits until exactly one container is running, on the host that the cluster reports.
    fn wait_until_healthy(&self) -> anyhow::Result<()> {
        self.cluster.wait_ready(&MEMBERS)?;
        wait_for_containers(self.cluster.host(1), &self.cluster.hosts(&MEMBERS), NAME, STEP_TIMEOUT)?;
        // The remaining container must be the newest one, and must still write heartbeats.
        let newest = self.newest()?;
        eventually(STEP_TIMEOUT, "the newest container goes on", || {
            let count = self.newest().map_err(|error| format!("{error:#}"))?.count;
            if count > newest.count { Ok(()) } else { Err(format!("{newest:?}")) }
        })
    }

    /// Injects one fault, and waits until the cluster is healthy again. Returns how long it took until the replacement
    /// was running.
    fn run_fault(&mut self, number: usize, fault: Fault) -> anyhow::Result<Duration> {
        self.deploy(fault.grace(), fault.handles_sigterm())?;
        let (owner, leader) = self.place(fault.targets_leader())?;
        self.wait_until_healthy()?;
        let before = self.newest()?;
        let injected_at = fault.inject(self.rig, &self.cluster, owner, leader)?;
        let successor = self.successor(&before)?;
        let took = successor.first.saturating_sub(injected_at);
        let instances = self.heartbeats.instances()?.into_iter().filter(|instance| instance.epoch == before.epoch);
        let last = instances.map(|instance| instance.last).max().context("its heartbeats are gone")?;
        let target = DOWN_AFTER + TARGET_FAILOVER_DELAY + fault.grace() + fault.allowance();
        fault.repair(self.rig, &self.cluster, owner)?;
        self.wait_until_healthy()?;
        let placed = self.owner()?;
        let report = self.heartbeats.overlap_report()?;
        announce(&format!(
            "cut {number}, {fault:?}: from host{owner} to host{placed} (host{leader} led): ended after {:.2} \
             s, replaced after {:.2} s \
             (bar {} s{}); {} starts so far, overlap {} ms",
            last.saturating_sub(injected_at).as_secs_f64(),
            took.as_secs_f64(),
            target.as_secs(),
            if took > target { ", MISSED" } else { "" },
            report.instances,
            report.overlap.as_millis()
        ));
        ensure!(report.overlap.is_zero(), "{fault:?}: two ran at a time: {:#?}", self.heartbeats.instances()?);
        let limit = target - TARGET_FAILOVER_DELAY + MAX_FAILOVER_DELAY;
        ensure!(took <= limit, "{fault:?}: the replacement ran only after {took:.2?} (at the latest: {limit:?})");
        Ok(took)
    }
}

/// Injects `JACO_SOAK_CUTS` faults. Two containers must not run at once during any of them.
pub(crate) fn an_exclusive_service_never_runs_twice(rig: &mut Rig) -> anyhow::Result<()> {
    let begin = Instant::now();
    let count = setting("JACO_SOAK_CUTS", repeats(2, 50))?;
    let order = faults::order(seed(), count);
    let mut scenario = Scenario::new(rig)?;
    let mut longest = Duration::ZERO;
    for (number, fault) in (1..).zip(order) {
        let took = scenario.run_fault(number, fault).with_context(|| format!("cut {number}, {fault:?}"))?;
        longest = longest.max(took);
    }
    let report = scenario.heartbeats.overlap_report()?;
    announce(&format!(
        "{count} cuts in {:.0} s: {} starts, overlap {} ms, at least {:.2} s between two owners, \
         longest replacement {:.2} s",
        begin.elapsed().as_secs_f64(),
        report.instances,
        report.overlap.as_millis(),
        report.shortest_gap.unwrap_or_default().as_secs_f64(),
        longest.as_secs_f64()
    ));
    Ok(())
}

/// Tests the measurement itself. With the daemon paused *and* its guard killed, nothing stops the container. Two
/// containers then run at once, which the guarantee does not cover, and the measurement must detect it.
pub(crate) fn an_overlap_is_detected_when_the_guard_is_killed(rig: &mut Rig) -> anyhow::Result<()> {
    let mut scenario = Scenario::new(rig)?;
    scenario.deploy(Duration::from_secs(2), true)?;
    let (owner, leader) = scenario.place(false)?;
    scenario.wait_until_healthy()?;
    let (before, host) = (scenario.newest()?, scenario.cluster.host(owner));
    Fault::DaemonPaused.inject(scenario.rig, &scenario.cluster, owner, leader)?;
    let guards = guards(host)?;
    ensure!(!guards.is_empty(), "there is no guard to kill");
    for guard in guards {
        host.run(&["kill", "-9", &guard])?.ok()?;
    }
    let successor = scenario.successor(&before)?;
    let shown = Duration::from_millis(500);
    let overlap = eventually(Duration::from_secs(10), "two at a time are seen", || {
        let overlap = scenario.heartbeats.overlap_report().map_err(|error| format!("{error:#}"))?.overlap;
        if overlap >= shown { Ok(overlap) } else { Err(format!("{overlap:?} after {successor:?}")) }
    })?;
    announce(&format!("without a guard an overlap of {} ms was measured", overlap.as_millis()));
    // The resumed daemon stops the container, and does not restart it based on its stale state.
    Fault::DaemonPaused.repair(scenario.rig, &scenario.cluster, owner)?;
    scenario.wait_until_healthy()?;
    let is_superseded = |instance: &Instance| instance.epoch <= before.epoch && instance.last > before.last;
    let superseded: Vec<Instance> = scenario.heartbeats.instances()?.into_iter().filter(is_superseded).collect();
    ensure!(superseded.len() == 1, "it was started again: {superseded:#?}");
    let after = (heartbeats::now()?, scenario.heartbeats.overlap_report()?.overlap);
    while heartbeats::now()? < after.0 + Duration::from_secs(1) {
        pause();
    }
    ensure!(scenario.heartbeats.overlap_report()?.overlap == after.1, "the superseded container goes on");
    Ok(())
}

/// Returns the PIDs of a host's guards, in the host's PID namespace.
fn guards(host: &Host) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(host.path("/proc")?)? {
        let entry = entry?;
        // A process that has exited in the meantime is not the guard.
        let line = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let mut words = line.split(|byte| *byte == 0);
        if words.next().is_some_and(|program| program.ends_with(b"/jacod")) && words.next() == Some(b"guard".as_slice())
        {
            found.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    Ok(found)
}
