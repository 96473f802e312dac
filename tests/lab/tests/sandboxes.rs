//! Runs the project in `tests/sandboxes` on a cluster of three hosts. A fourth host stands in for the outside world.
//!
//! Host 1 has the oldest Docker version and gVisor, and host 2 has the newest Docker version.

use std::path::Path;
use std::time::Duration;

use jaco_lab::{Capability, Case, Lab, LabOptions, Shared, cases, need, skip};

use crate::projects;
use crate::support::cluster::Cluster;
use crate::support::hosts::upgrade_engine;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../sandboxes");
/// See `.ci/install`.
const RUNSC: &str = "/var/cache/jaco-lab/runsc/usr/bin/runsc";
const SDKS: &str = "/var/cache/jaco-lab/e2b";

pub(crate) const CASES: &[Case<Fixture>] = cases![
    self::the_sdks_of_e2b_work_unchanged,
    self::the_commands_use_a_sandbox_and_its_role_sees_only_its_own,
    self::a_sandbox_reaches_only_its_egress,
    self::a_template_with_gvisor_runs_only_where_that_is,
    self::a_sandbox_that_takes_all_it_can_harms_no_other,
    // This case stops nodes and deletes the deployment, so it comes last.
    self::sandboxes_end_on_time_without_a_leader_and_leave_nothing,
];

pub(crate) struct Fixture(projects::Fixture);

impl Shared for Fixture {
    fn start() -> anyhow::Result<Self> {
        need(&[Capability::Docker, Capability::Busybox])?;
        let lab = Lab::start(LabOptions { hosts: 4, ..LabOptions::default() })?;
        lab.each(|host| {
            host.wait_for_docker(Duration::from_secs(60))?;
            let world = lab.host(4).address().to_string();
            let (number, first) = (host.number().to_string(), lab.host(1).address().to_string());
            host.run(&["bash", &format!("{SOURCES}/host.sh"), &number, &world, &first, RUNSC])?.ok()?;
            match host.number() {
                1 => host.stop_docker().and_then(|()| host.start_docker()),
                2 => upgrade_engine(host),
                _ => Ok(()),
            }
        })?;
        lab.build_web_image()?;
        lab.load_real_images()?;
        let fixture = Fixture(projects::Fixture::form(lab)?);
        fixture.steps(1, "apply_the_templates")?;
        Ok(fixture)
    }

    fn diagnostics(&self) -> String {
        let stdout_of = |words: &[&str]| self.0.lab.host(1).jaco(words).map(|output| output.stdout).unwrap_or_default();
        stdout_of(&["status"]) + &stdout_of(&["sandbox", "list"]) + &self.0.diagnostics()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        self.steps(1, "remove_all; if jaco ls -q | grep --quiet pinned; then jaco delete pinned --wait; fi")
    }
}

impl Fixture {
    fn steps(&self, host: usize, steps: &str) -> anyhow::Result<()> {
        self.0.script(host, "boxes", &format!("cp -rn '{SOURCES}/.' .; . ./steps.sh; {steps}"))
    }
}

fn the_sdks_of_e2b_work_unchanged(fixture: &mut Fixture) -> anyhow::Result<()> {
    if !Path::new(SDKS).exists() {
        return Err(skip("E2B's SDKs are missing: .ci/install gets them from PyPI"));
    }
    fixture.steps(1, &format!("for sdk in {SDKS}/*; do with_sdk $sdk/bin/python sdk.py; done"))
}

fn the_commands_use_a_sandbox_and_its_role_sees_only_its_own(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.steps(
        1,
        "commands_and_copies; a_main_process_has_a_url_and_a_log; owners_are_apart; no_other_route_gets_the_keys; \
         twenty_at_once_give_three",
    )
}

fn a_sandbox_reaches_only_its_egress(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.steps(1, "every_node_isolates")
}

fn a_template_with_gvisor_runs_only_where_that_is(fixture: &mut Fixture) -> anyhow::Result<()> {
    if !Path::new(RUNSC).exists() {
        return Err(skip("runsc is missing: .ci/install gets it from Debian"));
    }
    fixture.steps(2, "gvisor_or_nothing")
}

fn a_sandbox_that_takes_all_it_can_harms_no_other(fixture: &mut Fixture) -> anyhow::Result<()> {
    if !Path::new("/sys/fs/cgroup/memory").exists() {
        return Err(skip("the hosts of the lab have limits only with cgroup v1"));
    }
    fixture.steps(1, "floods_stay_inside")
}

fn sandboxes_end_on_time_without_a_leader_and_leave_nothing(fixture: &mut Fixture) -> anyhow::Result<()> {
    let lab = &fixture.0.lab;
    fixture.steps(1, "one_on_each_node 1h")?;
    lab.host(2).jacod().kill9()?;
    lab.host(2).start_jacod(&crate::support::cluster::options())?;
    lab.host(3).kill()?;
    fixture.steps(1, "a_restart_keeps_it_and_a_dead_node_is_named")?;
    fixture.0.boot(3)?;
    fixture.0.wait_ready()?;
    fixture.steps(1, "that_of_the_dead_node_has_stopped; remove_all; one_on_each_node 1h; let_them_expire")?;

    let leader = Cluster { lab, init_output: serde_json::Value::Null }.leader(&[1, 2, 3])?;
    let (second, survivor) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    [leader, second].iter().try_for_each(|host| lab.host(*host).jacod().kill9())?;
    fixture.steps(survivor, "it_ends_here_all_the_same")?;
    for host in [leader, second] {
        lab.host(host).start_jacod(&crate::support::cluster::options())?;
    }
    fixture.0.wait_ready()?;
    (1..=3)
        .try_for_each(|host| fixture.steps(host, "soon no_used_container_is_here; soon prints_nothing box list -q"))?;
    fixture.steps(1, "jaco delete boxes --wait")?;
    (1..=3).try_for_each(|host| fixture.steps(host, "nothing_is_left_here"))
}
