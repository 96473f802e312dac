//! Runs the projects in `tests/programs`, which use real applications, on a cluster of three hosts. Host 2 has the
//! newest Docker version.

use std::time::Duration;

use jaco_lab::{Case, JacodOptions, Shared, cases, eventually, skip};

use crate::projects;
use crate::support::cluster::options;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../programs");
/// See `.ci/install`.
const WATCHERS: &str = "/var/cache/jaco-lab/watchers/bin";
const NODE_MODULES: &str = "/var/cache/jaco-lab/node/node_modules";

pub(crate) const CASES: &[Case<Fixture>] = cases![
    // This case needs a cluster that has never had a deployment. It is serial because a browser would starve other
    // suites of CPU.
    self::a_browser_uses_each_page_and_action_of_the_dashboard,
    self::a_shop_keeps_its_orders,
    self::a_preview_has_data_of_its_own_and_leaves_nothing,
    self::nginx_follows_the_replicas_behind_it_without_a_failed_request,
    self::a_probe_and_the_error_rate_verify_a_release,
    self::a_project_migrates_from_compose_and_keeps_all_its_data,
    self::a_backup_stops_no_service_and_its_freeze_ends_without_the_daemon,
    self::a_traceback_of_the_first_revision_is_found_after_five_deploys_and_the_death_of_its_node,
    self::ntfy_and_a_mail_server_hear_once_of_a_dead_node_and_victorialogs_gets_the_lines,
    // This case removes a node, so it comes last.
    self::a_database_never_starts_empty_by_surprise,
];

/// The cluster of the `projects` suite, with the images from `tests/images`.
pub(crate) struct Fixture(projects::Fixture);

impl Shared for Fixture {
    fn start() -> anyhow::Result<Self> {
        let cluster = projects::Fixture::start()?;
        cluster.lab.load_real_images()?;
        Ok(Fixture(cluster))
    }

    fn diagnostics(&self) -> String {
        let status = self.0.lab.host(1).jaco(&["status"]).map(|output| output.stdout).unwrap_or_default();
        status + &self.0.diagnostics()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        self.0.script(1, "all", "for name in $(jaco ls -q); do jaco delete $name --wait; done")
    }
}

impl Fixture {
    fn check(&self, project: &str) -> anyhow::Result<()> {
        self.0.script(1, project, &format!("cp -r '{SOURCES}/{project}/.' .; . ./check.sh"))
    }
}

fn a_browser_uses_each_page_and_action_of_the_dashboard(fixture: &mut Fixture) -> anyhow::Result<()> {
    if !["/usr/bin/chromium", NODE_MODULES].iter().all(|path| std::path::Path::new(path).exists()) {
        return Err(skip("Chromium or playwright-core is missing: .ci/install gets them if npm is installed"));
    }
    let (cluster, pictures) = (&fixture.0, std::env::var("JACO_PICTURES").unwrap_or_default());
    let victim = cluster.lab.host(3);
    let check = format!(
        "cp -r '{SOURCES}/../dashboard/.' .; JACO_PICTURES='{pictures}' NODE_PATH={NODE_MODULES} node check.cjs {}",
        victim.address()
    );
    std::thread::scope(|scope| {
        let browser = scope.spawn(|| cluster.script(1, "dashboard", &check));
        let is_kill_requested = || cluster.dir("dashboard").join("kill").exists();
        eventually(Duration::from_secs(310), "the browser waits for a death", || {
            if is_kill_requested() || browser.is_finished() { Ok(()) } else { Err("it is busy".to_owned()) }
        })?;
        if is_kill_requested() {
            victim.kill()?;
        }
        let checked = browser.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        if is_kill_requested() {
            cluster.boot(3)?;
            cluster.wait_ready()?;
        }
        cluster.script(1, "dashboard", "for target in $(jaco alert list -q); do jaco alert remove $target; done")?;
        checked
    })
}

fn a_shop_keeps_its_orders(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.check("shop")
}

fn a_preview_has_data_of_its_own_and_leaves_nothing(fixture: &mut Fixture) -> anyhow::Result<()> {
    let steps = |host: usize, steps: &str| {
        fixture.0.script(host, "notes", &format!("cp -rn '{SOURCES}/notes/.' .; . ./steps.sh; {steps}"))
    };
    steps(1, "apply_the_original; a_pull_request_gets_a_copy; it_sleeps_and_wakes_with_its_data")?;
    steps(1, "delete_and_begin_again; a_preview_reads_an_opened_volume_and_leaves_it; let_it_expire")?;
    // Expiry must not depend on anything in a leader's memory.
    for host in fixture.0.lab.hosts() {
        host.jacod().kill9()?;
        host.start_jacod(&options())?;
    }
    fixture.0.wait_ready()?;
    (1..=3).try_for_each(|host| steps(host, "nothing_is_left_here"))?;
    steps(1, "the_original_is_untouched")
}

fn nginx_follows_the_replicas_behind_it_without_a_failed_request(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.check("front")
}

fn a_probe_and_the_error_rate_verify_a_release(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.check("probed")
}

fn a_database_never_starts_empty_by_surprise(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.check("ledger")
}

fn a_project_migrates_from_compose_and_keeps_all_its_data(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.check("moving-in")
}

fn a_traceback_of_the_first_revision_is_found_after_five_deploys_and_the_death_of_its_node(
    fixture: &mut Fixture,
) -> anyhow::Result<()> {
    let lab = &fixture.0.lab;
    let steps =
        |steps: &str| fixture.0.script(1, "diary", &format!("cp -r '{SOURCES}/diary/.' .; . ./steps.sh; {steps}"));
    steps("deploy_five_times")?;
    for number in [1, 2] {
        lab.host(number).jacod().pause()?;
        let counted = fixture.0.script(number, "diary", ". ./steps.sh; count_quickly");
        lab.host(number).jacod().resume()?;
        counted?;
    }
    fixture.0.wait_ready()?;
    steps("count_on")?;
    for host in [lab.host(1), lab.host(2)] {
        host.jacod().kill9()?;
        host.start_jacod(&options())?;
    }
    fixture.0.wait_ready()?;
    steps("each_number_is_there_once")?;

    lab.host(3).kill()?;
    let found = steps("soon jaco logs diary/app; the_first_traceback_is_found");
    fixture.0.boot(3)?;
    found?;
    fixture.0.wait_ready()?;
    steps("the_secret_is_purged")
}

fn a_backup_stops_no_service_and_its_freeze_ends_without_the_daemon(fixture: &mut Fixture) -> anyhow::Result<()> {
    const IS_FROZEN: &str = "docker ps --quiet --filter status=paused | grep --quiet .";
    const FREEZER: &str = "docker ps --no-trunc --format '{{.ID}} {{.Command}}' | awk '/ freezer / { print $1 }'";
    fixture.check("steady")?;
    let (host, script) = (fixture.0.lab.host(1), |text: &str| fixture.0.script(1, "steady", text));
    let until_frozen = |limit: &str| {
        let backup = format!("jaco volume backup steady/left left.tar --freeze --freeze-limit {limit}");
        let backup = format!("setsid {backup} >said 2>&1 </dev/null &");
        script(&format!("{backup} timeout 200 sh -c 'until {IS_FROZEN}; do sleep 0.05; done'"))
    };
    let until_thawed = || script(&format!("timeout 20 sh -c 'while {IS_FROZEN}; do sleep 0.1; done'"));

    let has_no_staging_copy = "soon lacks jaco-staged docker volume ls";
    fixture.0.script(2, "steady", has_no_staging_copy)?;

    until_frozen("5s")?;
    host.jacod().pause()?;
    let thawed = script(IS_FROZEN).and_then(|()| until_thawed());
    host.jacod().resume()?;
    thawed?;
    script(&format!("soon grep --quiet 'the copy was aborted' said; {has_no_staging_copy}"))?;
    fixture.0.wait_ready()?;

    until_frozen("50s")?;
    host.jacod().pause()?;
    let was_frozen = script(&format!("{IS_FROZEN}; docker kill --signal TERM $({FREEZER}); {IS_FROZEN}"));
    host.jacod().kill9()?;
    let thawed = was_frozen.and_then(|()| until_thawed());
    host.start_jacod(&options())?;
    thawed?;
    fixture.0.wait_ready()?;
    script(&format!("{has_no_staging_copy}; test ! -e left.tar"))?;
    script(
        "jaco status steady/twin -o json | jq --exit-status '.replicas[0] | .state == \"running\" and (.restart_count // 0) == 0'",
    )
}

fn ntfy_and_a_mail_server_hear_once_of_a_dead_node_and_victorialogs_gets_the_lines(
    fixture: &mut Fixture,
) -> anyhow::Result<()> {
    if !["ntfy", "mailpit", "victoria-logs"].iter().all(|name| std::path::Path::new(WATCHERS).join(name).exists()) {
        return Err(skip(
            "ntfy, mailpit or VictoriaLogs is missing: .ci/install gets them if micromamba and Go are installed",
        ));
    }
    let (lab, dir) = (&fixture.0.lab, fixture.0.dir("watched"));
    let (server, dir) = (lab.host(1).address(), dir.display());
    let steps = |steps: &str| fixture.0.script(1, "watched", &format!("server={server}; . ./steps.sh; {steps}"));
    let restart = |number: usize, options: &JacodOptions| {
        lab.host(number).jacod().kill9()?;
        lab.host(number).start_jacod(options)?;
        fixture.0.wait_ready()
    };
    fixture.0.script(1, "watched", &format!("cp -r '{SOURCES}/watched/.' ."))?;
    let _servers = lab.host(1).spawn(&["sh", "-ec", &format!("cd '{dir}'; exec ./serve {server} {WATCHERS}")])?;
    let url = format!("https://{server}:9428/insert/opentelemetry/v1/logs");
    let exporting = options().set(
        "log_export",
        &format!("{{url: '{url}', headers_file: /etc/jaco/log-headers, ca_file: /etc/jaco/log-ca.pem}}"),
    );
    restart(1, &exporting)?;
    let watched = || {
        steps("add_targets; deploy")?;
        // A daemon that has measured the volumes of earlier cases waits 500 times as long as that took before it
        // measures again. A restarted daemon does not wait.
        restart(3, &options())?;
        restart(1, &exporting)?;
        steps("serve_a_request; logs_wait_for_the_right_password; the_history_has_everything")?;
        lab.host(3).kill()?;
        let notified = steps("the_death_is_told_once");
        fixture.0.boot(3)?;
        notified.and_then(|()| steps("the_end_is_told_once"))
    };
    let watched = watched();
    steps("for target in $(jaco alert list -q); do jaco alert remove $target; done")?;
    restart(1, &options())?;
    watched
}
