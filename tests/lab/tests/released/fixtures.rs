//! Makes the fixture of a release with that release's programs, and opens it with today's.

use std::process::ExitCode;
use std::time::SystemTime;

use anyhow::Context;
use jaco_lab::{Shared, announce};

use super::stage::{Hosts, NODES, SPARE, Stage};
use crate::support::releases::{RELEASED, Release};

/// With this argument and a commit, the program of the lab's tests makes a fixture and runs no test.
pub(crate) const MAKE_FIXTURE: &str = "--make-fixture";

/// The feature level that brings backups with restic.
const REPOSITORY_LEVEL: u64 = 7;

const MINUTE: i64 = 60;
const DAY: i64 = 86_400;

fn archive(stage: &Stage<'_>) -> String {
    format!("{RELEASED}/fixtures/{}.tar.xz", stage.release.name)
}

pub(crate) fn make_fixture(commit: &str) -> ExitCode {
    match make(commit) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            announce(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn make(commit: &str) -> anyhow::Result<()> {
    let release = Release::named(commit)?;
    let hosts = Hosts::start()?;
    let stage = hosts.stage(release)?;
    let programs = stage.use_the_release().inspect_err(|_| announce(&hosts.evidence()))?;
    for number in NODES {
        stage.lab.host(number).jacod().stop()?;
    }
    for number in NODES {
        stage.run(number, &format!("cp -a /var/lib/jaco host{number}"))?;
    }
    // So small a cluster writes no snapshot by itself. One that is restored begins with a snapshot.
    stage.run_with(&programs, SPARE, "restore")?;
    stage.start(&[SPARE], |options| options.program(&programs.join("jacod").display().to_string()))?;
    stage.cluster().settled(&[SPARE])?;
    stage.lab.host(SPARE).jacod().stop()?;
    stage.run(SPARE, "cp -a /var/lib/jaco restored; ls restored/raft/snapshots/*.snap")?;
    // These folders have the binary of the agent, and the daemon writes them again.
    stage.run(1, "rm -rf {host?,restored}/sandboxes")?;
    stage.run(1, &format!("date +%s >made; tar --owner=0 --group=0 --sort=name -cJf '{}' .", archive(&stage)))
}

/// Unpacks the fixture. Returns the shift of the clock, in seconds, with which the fixture has this age. The scripts read it from `shift`.
fn unpack(stage: &Stage<'_>, age: i64) -> anyhow::Result<i64> {
    stage.run(1, &format!("tar -xf '{}'", archive(stage))).context("tests/released/make-fixture makes it")?;
    let made: i64 = std::fs::read_to_string(stage.folder().join("made"))?.trim().parse()?;
    let shift = made + age - i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_secs())?;
    std::fs::write(stage.folder().join("shift"), format!("{shift:+}"))?;
    Ok(shift)
}

/// All three nodes start a minute after they were stopped, on engines without containers. A fourth joins with a token of the release.
pub(super) fn the_data_directories_of_each_release_open_whole(hosts: &mut Hosts) -> anyhow::Result<()> {
    hosts.for_each_release(|stage| {
        let shift = unpack(stage, MINUTE)?;
        for number in NODES {
            stage.run(number, &format!("cp -a host{number}/. /var/lib/jaco"))?;
        }
        stage.run(1, "place_the_repository_and_the_volume")?;
        stage.start(&[1, 2, 3, SPARE], |options| options.with_clock_shifted_by(shift).set("default_monitor", "1s"))?;
        stage.cluster().settled(&NODES)?;
        stage.run(1, "serves; admits_operators")?;
        for number in NODES {
            stage.run(number, "shows_the_same")?;
        }
        stage.run(1, "has_what_level_7_stores; has_a_way_back")?;
        stage.run(SPARE, "join_cluster")
    })
}

/// After 100 days, so the node must renew its certificate first.
pub(super) fn the_snapshot_of_each_release_opens_whole(hosts: &mut Hosts) -> anyhow::Result<()> {
    hosts.for_each_release(|stage| {
        let shift = unpack(stage, 100 * DAY)?;
        stage.run(SPARE, "cp -a restored/. /var/lib/jaco")?;
        stage.start(&[SPARE], |options| options.with_clock_shifted_by(shift))?;
        stage.run(SPARE, "starts_its_database; shows_the_same_on_other_nodes; admits_operators")
    })
}

/// After 100 days, on a host without data.
pub(super) fn the_backup_of_each_release_is_restored_whole(hosts: &mut Hosts) -> anyhow::Result<()> {
    hosts.for_each_release(|stage| {
        let shift = unpack(stage, 100 * DAY)?;
        stage.run(SPARE, "verify_backups; restore")?;
        stage.start(&[SPARE], |options| options.with_clock_shifted_by(shift))?;
        stage.cluster().settled(&[SPARE])?;
        stage.run(SPARE, "restores_the_volume; serves; shows_the_same_on_other_nodes; admits_operators")
    })
}

/// After 100 days, on a host that has only the restic repository and the recovery key.
pub(super) fn the_repository_of_each_release_is_restored_whole(hosts: &mut Hosts) -> anyhow::Result<()> {
    hosts.for_each_release(|stage| {
        if stage.release.level < REPOSITORY_LEVEL {
            return Ok(());
        }
        let shift = unpack(stage, 100 * DAY)?;
        stage.run(SPARE, "restore_from_the_repository")?;
        stage.start(&[SPARE], |options| options.with_clock_shifted_by(shift))?;
        stage.cluster().settled(&[SPARE])?;
        stage.run(SPARE, "restores_volumes_and_images_from_the_repository; serves; admits_operators")
    })
}
