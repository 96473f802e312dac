//! Tests changes to deployments and nodes, including while hosts fail.

use std::net::TcpListener;
use std::time::Duration;

use anyhow::ensure;
use jaco_lab::{JacodOptions, announce, change_under_load, setting};

use super::fixture::Fixture;

/// These checks spend most of their time waiting, so they run in parallel.
pub(crate) fn releases_jobs_autoscaling_and_placeholders(fixture: &mut Fixture) -> anyhow::Result<()> {
    let _taken: Vec<_> =
        fixture.lab.hosts().iter().map(|host| host.inside(|| TcpListener::bind("0.0.0.0:9099"))).collect();
    let fixture = &*fixture;
    let results = std::thread::scope(|scope| {
        [
            "bad-releases",
            "stop-first",
            "named",
            "image-gone",
            "metrics",
            "jobs",
            "autoscale",
            "peers",
            "ports",
            "way-back",
        ]
        .map(|name| scope.spawn(move || fixture.check(name)))
        .map(|check| check.join())
    });
    let failures: Vec<String> = results
        .into_iter()
        .filter(|result| !matches!(result, Ok(Ok(()))))
        .map(|failure| format!("{failure:?}"))
        .collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

pub(crate) fn placement_explains_itself_and_a_drain_names_what_stays(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.check("placement")
}

pub(crate) fn no_request_fails_during_changes(fixture: &mut Fixture) -> anyhow::Result<()> {
    let [_, requests] = change_under_load(&fixture.lab, &JacodOptions::default(), 6)?;
    ensure!(
        requests.sent > 500 && requests.failures.is_empty(),
        "of {} requests: {:#?}",
        requests.sent,
        requests.failures
    );
    Ok(())
}

pub(crate) fn concurrent_applies_converge_during_a_drain_and_a_leader_change(
    fixture: &mut Fixture,
) -> anyhow::Result<()> {
    let (leader, other) = fixture.leader_and_follower()?;
    let start = "web 'environment: [VALUE=$V], deploy: {replicas: 3, update_config: {monitor: 1s}}'; apply -e V=old";
    fixture.script(other, "race", &format!("{start}; jaco node drain host{other} --no-wait"))?;
    fixture.lab.host(leader).jacod().kill9()?;
    let applied = fixture.script(other, "race", "jaco apply -e V=new1 & jaco apply -e V=new2; wait $!");
    fixture.lab.host(leader).start_jacod(&JacodOptions::default())?;
    applied?;
    let values = "values() { for n in 0 1 2; do jaco exec race-web-$n env | grep VALUE; done | uniq -c; }";
    fixture.script(
        other,
        "race",
        &format!("{values}; jaco node drain host{other}; jaco rollout status race --wait; says '3 VALUE=new' values"),
    )
}

pub(crate) fn a_power_failure_starts_a_standby_and_keeps_the_start_order(fixture: &mut Fixture) -> anyhow::Result<()> {
    let (leader, victim) = fixture.leader_and_follower()?;
    let pinned = format!("$image, deploy: {{placement: {{constraints: [node.hostname == host{victim}]}}}}");
    let services = format!(
        "web: {{$image, deploy: {{replicas: 3}}}}, worker: {{$image, deploy: {{replicas: 3}}}}, \
         db: {{{pinned}, command: [sh, -c, 'sleep 3; start'], \
              healthcheck: {{test: 'wget -qO- localhost:8080', interval: 1s, retries: 30}}}}, \
         app: {{{pinned}, command: [sh, -c, 'wget -qO- db:8080 || echo early; start'], \
               depends_on: {{db: {{condition: service_healthy}}}}}}"
    );
    fixture.script(
        leader,
        "cut",
        &format!("settings \"$route\"; echo \"services: {{{services}}}\" >compose.yml; apply"),
    )?;
    let host = fixture.lab.host(victim);
    host.kill()?;
    let standby_started = fixture.script(
        leader,
        "cut",
        "soon says cut-web jaco audit --type spare_started; lacks cut-worker jaco audit --type spare_started",
    );
    host.boot()?;
    host.start_jacod(&JacodOptions::default())?;
    standby_started?;
    fixture.script(
        victim,
        "cut",
        "soon prints $'hello from jaco\\nhello from jaco' docker logs cut-app-0; \
         soon prints 'running running running' replicas web state",
    )
}

#[allow(clippy::disallowed_methods)] // The fault lasts a fixed time.
pub(crate) fn packet_loss_does_not_cause_repeated_rescheduling(fixture: &mut Fixture) -> anyhow::Result<()> {
    let minutes = setting("JACO_SOAK_LOSS_MINUTES", 10)?;
    let (leader, victim) = fixture.leader_and_follower()?;
    fixture.script(leader, "lossy", "settings \"$route\"; web 'deploy: {replicas: 3}'; apply")?;
    fixture.lab.network().loss(fixture.lab.host(victim), 20)?;
    std::thread::sleep(Duration::from_mins(minutes));
    fixture.lab.network().heal()?;
    let log = fixture.lab.host(leader).jaco(&["audit", "--since", "24h"])?.ok()?;
    let starts: Vec<&str> = log.lines().filter(|line| line.contains("lossy-web-")).collect();
    announce(&format!("{minutes} minutes of packet loss have started {} containers", starts.len()));
    ensure!(starts.len() <= 8, "{starts:#?}");
    Ok(())
}
