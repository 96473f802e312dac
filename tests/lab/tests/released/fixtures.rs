//! Creates the fixture of a release with that release's binaries, and opens it with the current ones.

use std::process::ExitCode;
use std::time::SystemTime;

use anyhow::Context;
use jaco_lab::{Shared, announce};

use super::stage::{EXTRA_HOST, Hosts, NODES, Stage};
use crate::support::releases::{RELEASED, Release};

/// With this argument and a commit, the lab's test binary creates a fixture instead of running tests.
pub(crate) const MAKE_FIXTURE: &str = "--make-fixture";

/// The feature level that introduces restic backups.
const REPOSITORY_LEVEL: u64 = 7;

const MINUTE: i64 = 60;
const DAY: i64 = 86_400;

fn archive(stage: &Stage<'_>) -> String {
    format!("{RELEASED}/fixtures/{}.tar.xz", stage.release.name)
}

pub(crate) fn make_fixture(commit: &str) -> ExitCode {
    match create(commit) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            announce(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn create(commit: &str) -> anyhow::Result<()> {
    let release = Release::named(commit)?;
    let hosts = Hosts::start()?;
    let stage = hosts.stage(release)?;
    let bin_dir = stage.exercise_release().inspect_err(|_| announce(&hosts.diagnostics()))?;
    for number in NODES {
        stage.lab.host(number).jacod().stop()?;
    }
    for number in NODES {
        stage.run(number, &format!("cp -a /var/lib/jaco host{number}"))?;
    }
    // A cluster this small never writes a snapshot by itself, but a restored cluster starts from one.
    stage.run_with(&bin_dir, EXTRA_HOST, "restore")?;
    stage.start(&[EXTRA_HOST], |options| options.binary(&bin_dir.join("jacod").display().to_string()))?;
    stage.cluster().wait_ready(&[EXTRA_HOST])?;
    stage.lab.host(EXTRA_HOST).jacod().stop()?;
    stage.run(EXTRA_HOST, "cp -a /var/lib/jaco restored; ls restored/raft/snapshots/*.snap")?;
    // These directories contain the agent binary, and the daemon recreates them.
    stage.run(1, "rm -rf {host?,restored}/sandboxes")?;
    stage.run(1, &format!("date +%s >made; tar --owner=0 --group=0 --sort=name -cJf '{}' .", archive(&stage)))
}

/// Unpacks the fixture. Returns the clock offset in seconds at which the fixture has this age. The scripts read the
/// offset from the file `shift`.
fn unpack(stage: &Stage<'_>, age: i64) -> anyhow::Result<i64> {
    stage.run(1, &format!("tar -xf '{}'", archive(stage))).context("tests/released/make-fixture makes it")?;
    let created_at: i64 = std::fs::read_to_string(stage.dir().join("made"))?.trim().parse()?;
    let shift = created_at + age - i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_secs())?;
    std::fs::write(stage.dir().join("shift"), format!("{shift:+}"))?;
    Ok(shift)
}

/// All three nodes start one minute after they were stopped, on hosts without containers. A fourth node joins with a
/// token that the release issued.
pub(super) fn the_data_directories_of_each_release_open_intact(hosts: &mut Hosts) -> anyhow::Result<()> {
    hosts.for_each_release(|stage| {
        let shift = unpack(stage, MINUTE)?;
        for number in NODES {
            stage.run(number, &format!("cp -a host{number}/. /var/lib/jaco"))?;
        }
        stage.run(1, "place_the_repository_and_the_volume")?;
        stage.start(&[1, 2, 3, EXTRA_HOST], |options| {
            options.with_clock_shifted_by(shift).set("default_monitor", "1s")
        })?;
        stage.cluster().wait_ready(&NODES)?;
        stage.run(1, "serves; admits_operators")?;
        for number in NODES {
            stage.run(number, "shows_the_same")?;
        }
        stage.run(1, "has_what_level_7_stores; has_a_way_back")?;
        stage.run(EXTRA_HOST, "join_cluster")
    })
}

/// The node starts after 100 days, so it must renew its certificate first.
pub(super) fn the_snapshot_of_each_release_opens_intact(hosts: &mut Hosts) -> anyhow::Result<()> {
    hosts.for_each_release(|stage| {
        let shift = unpack(stage, 100 * DAY)?;
        stage.run(EXTRA_HOST, "cp -a restored/. /var/lib/jaco")?;
        stage.start(&[EXTRA_HOST], |options| options.with_clock_shifted_by(shift))?;
        stage.run(EXTRA_HOST, "starts_its_database; shows_the_same_on_other_nodes; admits_operators")
    })
}

/// The backup is restored after 100 days, on a host without data.
pub(super) fn the_backup_of_each_release_is_restored_intact(hosts: &mut Hosts) -> anyhow::Result<()> {
    hosts.for_each_release(|stage| {
        let shift = unpack(stage, 100 * DAY)?;
        stage.run(EXTRA_HOST, "verify_backups; restore")?;
        stage.start(&[EXTRA_HOST], |options| options.with_clock_shifted_by(shift))?;
        stage.cluster().wait_ready(&[EXTRA_HOST])?;
        stage.run(EXTRA_HOST, "restores_the_volume; serves; shows_the_same_on_other_nodes; admits_operators")
    })
}

/// The cluster is restored after 100 days, on a host that has only the restic repository and the recovery key.
pub(super) fn the_repository_of_each_release_is_restored_intact(hosts: &mut Hosts) -> anyhow::Result<()> {
    hosts.for_each_release(|stage| {
        if stage.release.level < REPOSITORY_LEVEL {
            return Ok(());
        }
        let shift = unpack(stage, 100 * DAY)?;
        stage.run(EXTRA_HOST, "restore_from_the_repository")?;
        stage.start(&[EXTRA_HOST], |options| options.with_clock_shifted_by(shift))?;
        stage.cluster().wait_ready(&[EXTRA_HOST])?;
        stage.run(EXTRA_HOST, "restores_volumes_and_images_from_the_repository; serves; admits_operators")
    })
}
