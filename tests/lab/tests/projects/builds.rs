//! Tests image builds and pushes with the oldest and the newest Docker version.

use jaco_lab::{NEWEST_BIN_DIR, repeats, skip};

use super::fixture::Fixture;
use crate::support::hosts::has_newest_engine;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../builds");

/// Returns the hosts that build and push: the one with the oldest Docker version, and the one with the newest version
/// and the containerd image store. The soak run adds the newest version with the classic image store.
fn builders() -> &'static [usize] {
    repeats(&[1, 3], &[1, 2, 3])
}

/// Runs a script in a copy of `tests/builds`, with the Docker CLI that matches the host's Docker daemon.
pub(crate) fn run(fixture: &Fixture, host: usize, project: &str, script: &str) -> anyhow::Result<()> {
    let config = format!(r#"{{"cliPluginsExtraDirs": ["{NEWEST_BIN_DIR}"]}}"#);
    let bin_dir = if host > 1 && has_newest_engine() { NEWEST_BIN_DIR } else { "/usr/bin" };
    let start = format!(
        "cp -r '{SOURCES}/.' .; ln -sf {bin_dir}/docker .; export PATH=$PWD:$PATH DOCKER_CONFIG=$PWD; echo '{config}' >config.json"
    );
    fixture.script(host, project, &format!("{start}; {script}"))
}

/// The commands are sent to host 1, so builds for the other hosts are forwarded.
pub(crate) fn every_engine_builds_what_has_changed(fixture: &mut Fixture) -> anyhow::Result<()> {
    for number in builders() {
        run(fixture, 1, &format!("built{number}"), &format!("builder=host{number}; . ./check.sh"))?;
    }
    let prune = "soon says 'nothing was removed' jaco image prune --dry-run
        lacks 'Build Cache 0B' docker system df --format '{{.Type}} {{.Size}}'
        says 'jaco_disk_free_bytes [1-9]' curl --silent --noproxy '*' 127.0.0.1:7002/metrics
        soon says host3 jaco image prune";
    fixture.script(1, "built1", prune)?;
    builders().iter().try_for_each(|&host| run(fixture, host, "built1", ". ./pruned.sh"))
}

pub(crate) fn the_keys_of_a_build_reach_the_oldest_and_the_newest_engine(fixture: &mut Fixture) -> anyhow::Result<()> {
    for number in [1, 3] {
        let project = format!("keys{number}");
        let config = "{version: 0.1, storage: {inmemory: {}}, http: {addr: '127.0.0.1:5004'}}";
        fixture.script(number, &project, &format!("echo \"{config}\" >registry.yml"))?;
        let config = fixture.dir(&project).join("registry.yml").display().to_string();
        let _registry = fixture.lab.host(number).spawn(&["docker-registry", "serve", &config])?;
        run(fixture, number, &project, ". ./keys.sh")?;
    }
    Ok(())
}

pub(crate) fn a_build_gets_the_images_that_the_same_apply_builds(fixture: &mut Fixture) -> anyhow::Result<()> {
    if !has_newest_engine() {
        return Err(skip("Debian sid has no engine today"));
    }
    [2, 3]
        .into_iter()
        .try_for_each(|host| run(fixture, host, &format!("chain{host}"), "builder=$HOSTNAME; . ./chain.sh"))
}

pub(crate) fn every_engine_pushes_only_the_layers_that_the_cluster_lacks(fixture: &mut Fixture) -> anyhow::Result<()> {
    builders().iter().try_for_each(|&host| run(fixture, host, &format!("pushed{host}"), ". ./push.sh"))
}

pub(crate) fn a_git_url_is_fetched_when_a_build_is_requested(fixture: &mut Fixture) -> anyhow::Result<()> {
    run(fixture, 1, "fetched", &format!("address={}; . ./git.sh", fixture.lab.host(1).address()))
}

pub(crate) fn a_busy_build_on_the_leader_causes_no_election(fixture: &mut Fixture) -> anyhow::Result<()> {
    run(fixture, 1, "busy", ". ./busy.sh")
}

/// A deployment keeps ten revisions, so the first ten builds set the upper bound.
pub(crate) fn fifty_builds_use_no_more_disk_space_than_ten(fixture: &mut Fixture) -> anyhow::Result<()> {
    let on = |host, script: &str| run(fixture, host, "fifty", &format!(". ./fifty.sh; {script}"));
    on(1, "releases 10; soon jaco image prune")?;
    (1..=3).try_for_each(|host| on(host, "usage >usage-$HOSTNAME"))?;
    (0..4).try_for_each(|_| on(1, "releases 10"))?;
    on(1, "refuses 'and before' is_as_before; soon jaco image prune")?;
    (1..=3).try_for_each(|host| on(host, "soon is_as_before"))?;
    on(1, "jaco rollback fifty --to 41 --wait; jaco delete fifty --wait")
}

pub(crate) fn a_scoped_token_cannot_build_from_images_of_other_deployments(
    fixture: &mut Fixture,
) -> anyhow::Result<()> {
    if !has_newest_engine() {
        return Err(skip("Debian sid has no engine today"));
    }
    (1..=3).try_for_each(|host| fixture.script(host, "limited", "docker tag jaco.test/web:1 jaco.test/private:1"))?;
    let fingerprint = fixture.init_output["ca_fingerprint"].as_str().unwrap_or_default();
    let server = format!("export JACO_SERVER={}:7000 JACO_CA_FINGERPRINT={fingerprint}", fixture.lab.host(1).address());
    run(fixture, 1, "limited", &format!("as_ci() {{ {server} JACO_TOKEN=$token; }}; . ./limited.sh"))
}
