//! Tests that an application with connection pools and no timeouts recovers from a partial node failure.
//!
//! `tests/bench/run k` measures the same for every fault.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::pooled::{self, Client};
use jaco_lab::{
    Capability, Case, DataDisk, Fault, Host, Lab, LabOptions, Shared, Victim, announce, cases, eventually, need, seed,
    setting,
};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::support::cluster::{Cluster, cluster_status, condition, options, wait_for_condition};
use crate::support::workload::placement;

pub(crate) const CASES: &[Case<Fixture>] = cases![
    self::pooled_and_idle_connections_leave_a_node_whose_mesh_is_blocked,
    self::an_idle_client_on_a_node_that_was_down_learns_that_its_server_has_reset_it,
    self::a_client_on_a_node_whose_engine_hangs_follows_its_evicted_server,
    self::random_faults_lose_no_row_and_need_no_operator,
    self::more_random_faults_lose_no_row_and_need_no_operator,
    self::yet_more_random_faults_lose_no_row_and_need_no_operator,
];

const STEADY_PERIOD: Duration = Duration::from_secs(3);
/// Far less than the 15 minutes after which Linux times out a connection.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// These problems reflect up to the last ten minutes. The application exits if it starts without its database.
const LINGERING_PROBLEMS: &[&str] = &["node_flapping", "replicas_loop", "route_errors"];
const LINGERING_TIMEOUT: Duration = Duration::from_secs(11 * 60);
const MESH_PORT: u16 = 51820;

/// The lab of the current case.
pub(crate) struct Fixture(Option<Lab>);

impl Fixture {
    fn start_lab(&mut self, options: LabOptions) -> anyhow::Result<&Lab> {
        let lab = self.0.insert(Lab::start(options)?);
        lab.load_real_images()?;
        Ok(lab)
    }
}

impl Shared for Fixture {
    fn start() -> anyhow::Result<Self> {
        need(&[Capability::Docker]).map(|()| Fixture(None))
    }

    fn diagnostics(&self) -> String {
        self.0.as_ref().map(Lab::diagnostics).unwrap_or_default()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        self.0 = None;
        Ok(())
    }
}

/// The node keeps sending heartbeats. It runs Redis, on which a worker on another node blocks without sending anything.
/// Afterward, its link loses packets, which must be reported for that node only.
fn pooled_and_idle_connections_leave_a_node_whose_mesh_is_blocked(fixture: &mut Fixture) -> anyhow::Result<()> {
    let lab = fixture.start_lab(LabOptions::default())?;
    Cluster::form(lab, 3)?;
    let [database, other, host] = [1, 2, 3].map(|number| lab.host(number));
    pooled::deploy(lab, database, host)?;
    let client = Client::default();
    client.use_hosts([database, other]);
    let victim = Victim { lab, host, daemon: Some(&options()), mesh_port: MESH_PORT };
    client.during(lab, || {
        client.wait_until_served(STEADY_PERIOD, RECOVERY_TIMEOUT).context("before the fault")?;
        let began = Instant::now();
        victim.inject(Fault::MeshOneWay, began)?;
        wait_for_condition(database, 3, "mesh_isolated", true)?;
        client.wait_until_served(STEADY_PERIOD, RECOVERY_TIMEOUT)?;
        announce(&format!("the client is served again after {:.0?}", began.elapsed() - STEADY_PERIOD));
        Ok(())
    })?;
    check_no_lost_orders(database, &client)?;
    victim.repair(Fault::MeshOneWay)?;
    victim.inject(Fault::PacketLoss, Instant::now())?;
    wait_for_condition(database, 3, "packet_loss", true)?;
    let status = cluster_status(database)?;
    ensure!([1, 2].iter().all(|node| condition(&status, *node, "packet_loss").is_none()), "{status}");
    Ok(())
}

/// The worker runs on the faulty node, and Redis on another. Each fault lasts until the other nodes have marked the
/// node as down.
fn an_idle_client_on_a_node_that_was_down_learns_that_its_server_has_reset_it(
    fixture: &mut Fixture,
) -> anyhow::Result<()> {
    let lab = fixture.start_lab(LabOptions::default())?;
    Cluster::form(lab, 3)?;
    let host = lab.host(1);
    pooled::deploy(lab, host, lab.host(3))?;
    let client = Client::default();
    client.use_hosts(lab.hosts());
    let victim = Victim { lab, host, daemon: Some(&options()), mesh_port: MESH_PORT };
    for fault in [Fault::DaemonFrozen, Fault::Flapping] {
        victim.inject_and_repair(fault, Instant::now() + Duration::from_secs(10))?;
        client
            .during(lab, || client.wait_until_served(STEADY_PERIOD, RECOVERY_TIMEOUT))
            .with_context(|| format!("after {fault:?}"))?;
    }
    let downs = host.jaco(&["audit", "--type", "node_down"])?.ok()?;
    ensure!(downs.matches(host.name()).count() >= 2, "a fault has ended too soon: {downs}");
    check_no_lost_orders(host, &client)
}

/// The worker stays with the database, and the old Redis next to it keeps running, because Docker cannot stop it. The
/// application uses the new Redis.
fn a_client_on_a_node_whose_engine_hangs_follows_its_evicted_server(fixture: &mut Fixture) -> anyhow::Result<()> {
    let lab = fixture.start_lab(LabOptions::default())?;
    Cluster::form(lab, 3)?;
    let [host, second, third] = [1, 2, 3].map(|number| lab.host(number));
    pooled::deploy(lab, host, host)?;
    let client = Client::default();
    client.use_hosts([second, third]);
    let victim = Victim { lab, host, daemon: Some(&options()), mesh_port: MESH_PORT };
    client.during(lab, || {
        client.wait_until_served(STEADY_PERIOD, RECOVERY_TIMEOUT).context("before the fault")?;
        victim.inject(Fault::EngineFrozen, Instant::now())?;
        eventually(RECOVERY_TIMEOUT, "Redis runs on another node", || {
            let placed = placement(second, "pooled").map_err(|error| format!("{error:#}"))?;
            let mut elsewhere =
                placed.iter().filter(|(name, _)| *name != host.name()).flat_map(|(_, replicas)| replicas);
            elsewhere.find(|id| id.contains("cache")).map(drop).ok_or(format!("{placed:?}"))
        })?;
        client.wait_until_served(STEADY_PERIOD, RECOVERY_TIMEOUT)
    })?;
    victim.repair(Fault::EngineFrozen)?;
    check_no_lost_orders(host, &client)
}

fn random_faults_lose_no_row_and_need_no_operator(fixture: &mut Fixture) -> anyhow::Result<()> {
    inject_random_faults(fixture, seed())
}

/// The random faults are split into three cases, because the full hour would not fit into one shard.
fn more_random_faults_lose_no_row_and_need_no_operator(fixture: &mut Fixture) -> anyhow::Result<()> {
    inject_random_faults(fixture, !seed())
}

fn yet_more_random_faults_lose_no_row_and_need_no_operator(fixture: &mut Fixture) -> anyhow::Result<()> {
    inject_random_faults(fixture, seed().wrapping_add(1))
}

/// Injects faults one at a time for a third of `JACO_SOAK_MINUTES`, each into a random host for a random duration. Only
/// the host is repaired; no command is sent to the cluster.
fn inject_random_faults(fixture: &mut Fixture, seed: u64) -> anyhow::Result<()> {
    need(&[Capability::Ext4])?;
    let lab =
        fixture.start_lab(LabOptions { data_disk: DataDisk::WithEngine { mib: 2048 }, ..LabOptions::default() })?;
    Cluster::form(lab, 3)?;
    let database = lab.host(1);
    pooled::deploy(lab, database, lab.host(3))?;
    let end = Instant::now() + Duration::from_secs(20 * setting("JACO_SOAK_MINUTES", 60)?);
    let (client, mut random, mut faults) = (Client::default(), StdRng::seed_from_u64(seed), Fault::ALL);
    faults.shuffle(&mut random);
    client.use_hosts(lab.hosts());
    client.during(lab, || {
        for (fault, name) in faults.into_iter().cycle().take_while(|_| Instant::now() < end) {
            let (host, seconds) = (lab.host(random.random_range(1..=3)), random.random_range(5..=60));
            let repair = Instant::now() + Duration::from_secs(seconds);
            let what = format!("{name} on {} for {seconds} s", host.name());
            Victim { lab, host, daemon: Some(&options()), mesh_port: MESH_PORT }.inject_and_repair(fault, repair)?;
            client.wait_until_served(STEADY_PERIOD, RECOVERY_TIMEOUT).with_context(|| format!("after {what}"))?;
            announce(&format!(
                "{what}: served {:.0?} after the repair",
                repair.elapsed().saturating_sub(STEADY_PERIOD)
            ));
        }
        check_no_lost_orders(database, &client)?;
        // Keep the client running, because a route's health is evaluated from its most recent requests.
        wait_for_no_problems(database, RECOVERY_TIMEOUT, LINGERING_PROBLEMS)?;
        wait_for_no_problems(database, LINGERING_TIMEOUT, &[])
    })
}

fn wait_for_no_problems(host: &Host, timeout: Duration, except: &[&str]) -> anyhow::Result<()> {
    eventually(timeout, "the status has no problem", || {
        let status = host.jaco_json(&["status"]).map_err(|error| format!("{error:#}"))?;
        let mut problems = status["problems"].as_array().into_iter().flatten();
        let counted = problems.find(|problem| except.iter().all(|kind| problem["kind"] != *kind));
        counted.map_or(Ok(()), |problem| Err(problem.to_string()))
    })
}

fn check_no_lost_orders(database: &Host, client: &Client) -> anyhow::Result<()> {
    let lost = pooled::lost_orders(&client.requests(), &pooled::stored_orders(database)?);
    ensure!(lost.is_empty(), "these confirmed orders are not stored: {lost:?}");
    Ok(())
}
