//! Follows the README and the guides, using the commands and files that they contain. The steps are in `tests/guides`.
//!
//! Hosts 1 to 3 form the cluster. Host 2 has the newest Docker and Docker Compose. Host 4 is the load balancer, and
//! serves S3.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use jaco_lab::{Capability, Case, JacodOptions, Lab, LabOptions, Shared, announce, cases, need, skip};

use crate::support::cluster::{Cluster, options};
use crate::support::hosts::{has_newest_engine, shell, upgrade_engine};

const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// See `.ci/install`.
const S3_SERVER: &str = "/var/cache/jaco-lab/conda/bin/weed";
const OUTSIDE: usize = 4;

pub(crate) const CASES: &[Case<Fixture>] = cases![
    self::getting_started,
    self::coming_from_compose,
    self::coming_from_swarm,
    self::a_second_environment,
    self::changing_a_password,
    self::deploying_from_ci_previews_and_sandboxes,
    self::traffic_through_a_balancer_outlives_a_daemon,
    self::watching_and_certificates,
    self::the_examples_work_as_their_readmes_describe,
    // This case removes a node, so it comes last.
    self::backups_and_disaster_recovery,
];

pub(crate) struct Fixture {
    lab: Lab,
    /// A directory that is visible to all hosts. It contains the recovery key.
    tree: tempfile::TempDir,
}

/// We do not own the domains in the guides, so no node may request certificates for them from a CA.
fn node_options(lab: &Lab) -> JacodOptions {
    options().set("acme_enabled", "false").set("trusted_proxies", &format!("[{}]", lab.host(OUTSIDE).address()))
}

impl Shared for Fixture {
    fn start() -> anyhow::Result<Self> {
        need(&[Capability::Docker, Capability::Busybox])?;
        let lab = Lab::start(LabOptions { hosts: 4, ..LabOptions::default() })?;
        // The guides write to these directories, which the hosts would otherwise share with the machine.
        let hide = "for path in /root/.docker /srv/notes /var/backups; do mount --mkdir -t tmpfs -o mode=755 tmpfs $path; done";
        lab.each(|host| shell(host, hide).map(drop))?;
        upgrade_engine(lab.host(2))?;
        lab.load_real_images()?;
        let init_output = Cluster::form_with(&lab, 3, &node_options(&lab))?.init_output;
        let recovery_key = init_output["recovery_key"].as_str().context("no recovery key")?;
        let tree = tempfile::tempdir()?;
        std::fs::write(tree.path().join("recovery.key"), recovery_key)?;
        Ok(Fixture { lab, tree })
    }

    fn diagnostics(&self) -> String {
        self.lab.host(1).jaco(&["status"]).map(|output| output.stdout).unwrap_or_default()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        if !self.lab.hosts().iter().all(jaco_lab::Host::is_running) {
            return Ok(());
        }
        self.steps(1, "beginning", "remove_all").map(drop)
    }
}

impl Fixture {
    /// Calls functions from a script in `tests/guides` on a host, and returns their output.
    fn steps(&self, host: usize, script: &str, steps: &str) -> anyhow::Result<String> {
        let address = |number: usize| self.lab.host(number).address();
        let addresses =
            format!("node1={} node2={} node3={} outside={}", address(1), address(2), address(3), address(OUTSIDE));
        let sources =
            format!(". '{TESTS}/projects/common.sh'; . '{TESTS}/guides/walk.sh'; . '{TESTS}/guides/{script}.sh'");
        let line = format!("cd '{}'; {addresses}; {sources}; {steps}", self.tree.path().display());
        let output = self.lab.host(host).run_within(Duration::from_secs(400), &["bash", "-c", &line])?;
        output.stdout.lines().filter(|line| line.starts_with("SKIPPED ")).for_each(announce);
        output.ok().context(steps.to_owned())
    }

    fn cluster(&self) -> Cluster<'_> {
        Cluster { lab: &self.lab, init_output: serde_json::Value::Null }
    }
}

fn getting_started(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.steps(1, "beginning", "getting_started").map(drop)
}

fn coming_from_compose(fixture: &mut Fixture) -> anyhow::Result<()> {
    if !has_newest_engine() {
        return Err(skip("docker compose is missing: .ci/install gets it from Debian sid"));
    }
    fixture.steps(2, "beginning", "coming_from_compose").map(drop)
}

fn coming_from_swarm(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.steps(1, "beginning", "coming_from_swarm").map(drop)
}

fn a_second_environment(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.steps(1, "deploying", "a_second_environment").map(drop)
}

fn changing_a_password(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.steps(1, "deploying", "changing_a_password").map(drop)
}

fn deploying_from_ci_previews_and_sandboxes(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.steps(1, "deploying", "ci_and_previews; sandboxes").map(drop)
}

fn traffic_through_a_balancer_outlives_a_daemon(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.steps(1, "deploying", "offer_a_route")?;
    fixture.steps(OUTSIDE, "deploying", "start_the_balancer")?;
    fixture.lab.host(3).jacod().kill9()?;
    let served = fixture.steps(OUTSIDE, "deploying", "each_request_is_answered");
    fixture.lab.host(3).start_jacod(&node_options(&fixture.lab))?;
    fixture.cluster().wait_ready(&[1, 2, 3])?;
    served.map(drop)
}

fn watching_and_certificates(fixture: &mut Fixture) -> anyhow::Result<()> {
    let steps = "logs_and_usage; alerts; scripts_and_scrapers; certificates_and_the_dashboard";
    fixture.steps(1, "watching", steps).map(drop)
}

fn the_examples_work_as_their_readmes_describe(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.steps(1, "examples", "all_examples").map(drop)
}

fn backups_and_disaster_recovery(fixture: &mut Fixture) -> anyhow::Result<()> {
    if !Path::new(S3_SERVER).exists() {
        return Err(skip("there is no S3 server: .ci/install gets seaweedfs if micromamba is installed"));
    }
    let outside = fixture.lab.host(OUTSIDE);
    let _s3 = outside.spawn(&[&format!("{TESTS}/backups/serve-s3"), &outside.address().to_string(), "/var/lib/s3"])?;
    let steps = "a_database_with_backups; a_table_was_dropped; backups_without_restic; the_checklist";
    fixture.steps(1, "backups", steps)?;

    let node = fixture.steps(1, "backups", "name=shop; replicas db host")?;
    let lost = fixture.lab.hosts().iter().find(|host| host.name() == node.trim()).context(node.clone())?;
    lost.kill()?;
    let survivors: Vec<usize> = (1..=3).filter(|number| *number != lost.number()).collect();
    let leader = fixture.cluster().leader(&survivors)?;
    fixture.steps(leader, "backups", &format!("one_server_is_lost {}; what_other_suites_run", lost.name())).map(drop)
}
