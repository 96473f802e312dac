//! Runs a JACO or Swarm cluster in its own lab, and brings it into the state that a measurement requires.
//!
//! After a failure, the state of a cluster is unknown. It is not repaired: its lab is removed, and the next sample
//! starts a new one.

use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::{Host, Lab, LabOptions, Project, lab_name, web_jaco};

use super::peer;
use super::service::{Running, Service, wait_for_signal_handlers};
use crate::clock::{LONG_TIMEOUT, POLL_INTERVAL, Span, now, timed, until};
use crate::{engine_api, hosts, progress, replicas};

/// An orchestrator is abandoned after its cluster fails to start this many times in a row, because each attempt can
/// take minutes.
const MAX_FAILED_STARTS: usize = 3;
/// Timeout for the removal of stopped containers and networks.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The orchestrator of a cluster.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Side {
    Jaco,
    Swarm,
}

impl Side {
    /// Returns the leader's host.
    pub(crate) fn leader(self, lab: &Lab) -> anyhow::Result<&Host> {
        match self {
            Side::Jaco => replicas::leader(lab),
            Side::Swarm => peer::leader(lab),
        }
    }

    /// Returns the replicas that a host reports as running.
    pub(super) fn running(self, observer: &Host) -> anyhow::Result<Vec<Running>> {
        if self == Side::Swarm {
            return peer::running(observer);
        }
        let all = replicas::replicas(observer)?.into_iter();
        Ok(all.filter_map(|replica| Some(Running { since: replica.running_since()?, host: replica.host })).collect())
    }

    /// Keeps sending writes to this host, and returns when the first one was accepted.
    pub(super) fn first_write(self, observer: &Host) -> anyhow::Result<f64> {
        if self == Side::Swarm {
            return peer::first_write(observer);
        }
        let label = || observer.jaco(&["node", "label", observer.name(), "written=yes"])?.ok();
        until("a write is accepted", LONG_TIMEOUT, POLL_INTERVAL, label).map(|_| now())
    }
}

/// A cluster of three hosts.
pub(crate) struct TestCluster {
    side: Side,
    lab: Lab,
    deployed: Option<Service>,
}

impl TestCluster {
    /// Starts a lab and forms the cluster. Labs with different names share no lock, cgroup or network namespace, so the
    /// hosts of both orchestrators can have the same addresses.
    pub(crate) fn start(side: Side) -> anyhow::Result<TestCluster> {
        let name = match side {
            Side::Jaco => lab_name(),
            Side::Swarm => format!("{}-swarm", lab_name()),
        };
        let lab = Lab::start(LabOptions { name, ..LabOptions::default() })?;
        lab.build_web_image()?;
        TestCluster::form(side, lab)
    }

    /// Forms the cluster on a lab whose hosts have the web image.
    pub(crate) fn form(side: Side, lab: Lab) -> anyhow::Result<TestCluster> {
        match side {
            Side::Jaco => hosts::form(&lab).and_then(|_| replicas::wait_for_three_voters(lab.host(1)))?,
            Side::Swarm => peer::form(&lab)?,
        }
        Ok(TestCluster { side, lab, deployed: None })
    }

    pub(crate) fn side(&self) -> Side {
        self.side
    }

    pub(crate) fn lab(&self) -> &Lab {
        &self.lab
    }

    /// Deploys the service through the first host. The span ends when all replicas run as specified; the call returns
    /// once the cluster is idle.
    pub(super) fn apply(&mut self, service: Service) -> anyhow::Result<Span> {
        let before = self.deployed.replace(service);
        if self.side == Side::Jaco {
            return apply_jaco(self.lab.host(1), service);
        }
        let is_rollout = before.is_some_and(|before| before.version != service.version);
        let took = peer::deploy(self.lab.host(1), service, is_rollout)?;
        self.wait_for_containers(service.replicas)?;
        if before.is_some_and(|before| before.replicas > service.replicas) {
            self.wait_for_removals(service.replicas);
        }
        Ok(took)
    }

    /// Records that the caller deploys the service itself.
    pub(super) fn record_deployed(&mut self, service: Service) {
        self.deployed = Some(service);
    }

    /// Ensures that the cluster runs some version of the service with these settings, and returns that version.
    pub(super) fn ensure_running(&mut self, service: Service) -> anyhow::Result<Service> {
        if let Some(deployed) = self.deployed.filter(|found| Service { version: found.version, ..service } == *found) {
            return Ok(deployed);
        }
        self.clear()?;
        self.apply(service)?;
        wait_for_signal_handlers();
        Ok(service)
    }

    /// Removes the service, and waits until Docker has finished removing it.
    pub(super) fn clear(&mut self) -> anyhow::Result<()> {
        if self.deployed.take().is_none() {
            return Ok(());
        }
        wait_for_signal_handlers();
        let command = match self.side {
            Side::Jaco => "jaco delete bench --wait",
            Side::Swarm => "docker service rm bench_web",
        };
        timed(self.lab.host(1), command)?;
        self.wait_for_containers(0)?;
        self.wait_for_removals(0);
        Ok(())
    }

    /// Waits until this many containers are running across all hosts.
    fn wait_for_containers(&self, count: u32) -> anyhow::Result<()> {
        until(&format!("{count} containers run"), LONG_TIMEOUT, POLL_INTERVAL, || {
            let running = self.count("/containers/json", |_| true)?;
            ensure!(running == count as usize, "{running} run");
            Ok(())
        })
    }

    /// Waits until only this many containers exist and, if `count` is 0, JACO's bridge is gone too. Pending removals
    /// would slow down the next candidate's sample. Anything that Docker keeps for longer is idle, and is not an error.
    fn wait_for_removals(&self, count: u32) {
        let cleaned_up = until("Docker has cleaned up", CLEANUP_TIMEOUT, POLL_INTERVAL, || {
            let containers = self.count("/containers/json?all=1", |_| true)?;
            ensure!(containers <= count as usize, "{containers} containers exist");
            let networks = self.count("/networks", |network| network["Name"] == "jaco_bench__default")?;
            ensure!(count > 0 || networks == 0, "{networks} networks exist");
            Ok(())
        });
        if let Err(error) = cleaned_up {
            progress(&format!("    {:?}: {error:#}", self.side));
        }
    }

    /// Counts the matching objects in a listing, across all Docker daemons.
    fn count(&self, listing: &str, counts: fn(&serde_json::Value) -> bool) -> anyhow::Result<usize> {
        let mut count = 0;
        for host in self.lab.hosts() {
            count += engine_api::list(host, listing)?.into_iter().filter(counts).count();
        }
        Ok(count)
    }
}

/// Runs `jaco apply --wait` for the service, with a route for `bench.test`.
pub(crate) fn apply_jaco(host: &Host, service: Service) -> anyhow::Result<Span> {
    let project = Project::new(&web_jaco("bench", service.replicas), &service.compose())?;
    timed(host, &format!("jaco apply {} --wait --timeout 10m", project.jaco()))
}

/// An orchestrator, with its cluster while that is healthy.
pub(super) struct Contender {
    side: Side,
    site: Option<TestCluster>,
    failed_starts: usize,
}

impl Contender {
    /// Creates a contender whose cluster is started for its first sample.
    pub(super) fn without_cluster(side: Side) -> Contender {
        Contender { side, site: None, failed_starts: 0 }
    }

    pub(super) fn with(site: TestCluster) -> Contender {
        Contender { side: site.side, site: Some(site), failed_starts: 0 }
    }

    /// Runs `work` on the cluster, starting the cluster first if there is none. A failure removes the cluster.
    pub(super) fn sample<T>(&mut self, work: impl FnOnce(&mut TestCluster) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let mut site = match self.site.take() {
            Some(site) => site,
            None => self.start()?,
        };
        let outcome = work(&mut site);
        if outcome.is_ok() {
            self.site = Some(site);
        } else if self.side == Side::Jaco {
            site.lab.hosts().iter().for_each(|host| progress(&host.jacod().log_tail(15)));
        }
        outcome
    }

    /// Removes the cluster.
    pub(super) fn discard(&mut self) {
        self.site = None;
    }

    fn start(&mut self) -> anyhow::Result<TestCluster> {
        ensure!(self.failed_starts < MAX_FAILED_STARTS, "abandoned after repeated failed starts");
        let started = TestCluster::start(self.side);
        self.failed_starts = if started.is_ok() { 0 } else { self.failed_starts + 1 };
        started.context("the cluster failed to start")
    }
}
