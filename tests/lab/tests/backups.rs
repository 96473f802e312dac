//! Tests restic backups of real databases, and restores after each kind of data loss.
//!
//! Hosts 1 to 3 form the cluster, and host 1 has the oldest Docker and restic versions. Host 4 serves S3 and SFTP, and
//! is the fresh host at the end.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use jaco_lab::{Capability, Case, Lab, LabOptions, Process, Shared, cases, need, skip};

use crate::support::cluster::{Cluster, options};
use crate::support::hosts::{shell, upgrade_engine};

const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// See `.ci/install`.
const CONDA: &str = "/var/cache/jaco-lab/conda/bin";

/// These cases run serially, because a freeze has a timeout, and a backup is aborted when the leader's term ends.
pub(crate) const CASES: &[Case<Fixture>] = cases![
    self::dumps_reach_a_directory_and_sftp,
    self::the_recipe_for_mariadb_gives_a_dump_that_loads,
    // This case destroys the cluster, so it comes last.
    self::postgres_has_every_row_after_a_dropped_table_a_dead_server_and_a_lost_cluster,
];

pub(crate) struct Fixture {
    lab: Lab,
    /// A directory that is visible to all hosts. It contains the recovery key and a subdirectory for each project.
    tree: tempfile::TempDir,
}

impl Shared for Fixture {
    fn start() -> anyhow::Result<Self> {
        need(&[Capability::Docker, Capability::Busybox])?;
        let lab = Lab::start(LabOptions { hosts: 4, ..LabOptions::default() })?;
        lab.each(|host| {
            if host.number() == 1 {
                return Ok(());
            }
            shell(host, &format!("test ! -e {CONDA}/restic || mount --bind {CONDA}/restic /usr/bin/restic"))?;
            upgrade_engine(host)
        })?;
        lab.build_web_image()?;
        lab.load_real_images()?;
        let (init_output, tree) = (Cluster::form(&lab, 3)?.init_output, tempfile::tempdir()?);
        std::fs::write(
            tree.path().join("recovery.key"),
            init_output["recovery_key"].as_str().context("no recovery key")?,
        )?;
        Ok(Fixture { lab, tree })
    }

    fn diagnostics(&self) -> String {
        let running = self.lab.hosts().iter().filter(|host| host.is_running());
        let status = |host: &jaco_lab::Host| host.jaco(&["status"]).map(|output| output.stdout).unwrap_or_default();
        running.clone().map(status).find(|text| !text.is_empty()).unwrap_or_default()
            + &String::from_iter(running.map(|host| host.jacod().log_tail(5) + "\n"))
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        if self.lab.host(1).is_running() {
            shell(self.lab.host(1), "for name in $(jaco ls -q); do jaco delete $name --wait; done")?;
        }
        Ok(())
    }
}

impl Fixture {
    /// Calls functions from a project's `steps.sh` on a host.
    fn steps(&self, host: usize, project: &str, steps: &str) -> anyhow::Result<()> {
        let (dir, server) = (self.tree.path().join(project), self.lab.host(4).address());
        let script = format!(
            "cp -rn '{TESTS}/backups/{project}' '{}'; cd '{}'; server={server}; tests='{TESTS}'; . '{TESTS}/projects/common.sh'; . ./steps.sh; {steps}",
            self.tree.path().display(),
            dir.display()
        );
        self.lab
            .host(host)
            .run_within(Duration::from_secs(400), &["bash", "-c", &script])?
            .ok()
            .map(drop)
            .context(steps.to_owned())
    }

    fn serve(&self, script: &str) -> anyhow::Result<Process> {
        self.lab.host(4).spawn(&["sh", "-ec", &format!("cd '{}'; {script}", self.tree.path().display())])
    }
}

fn dumps_reach_a_directory_and_sftp(fixture: &mut Fixture) -> anyhow::Result<()> {
    // Use a separate disk, which can be filled and unmounted.
    shell(fixture.lab.host(2), "mkdir -p /var/lib/disk; mount -t tmpfs -o size=64m disk /var/lib/disk")?;
    fixture.steps(1, "dumps", "back_up_to_a_directory")?;
    fixture.steps(2, "dumps", "plain_restic_restores; a_missing_or_full_directory_is_named")?;
    fixture.steps(2, "dumps", "a_lock_and_damage_are_named_and_repaired")?;
    fixture.steps(1, "dumps", "ssh-keygen -q -t ed25519 -N '' -f ../ssh-key")?;
    let _sshd = fixture.serve(
        "mkdir -p /run/sshd; exec /usr/sbin/sshd -De -f /dev/null -h $PWD/ssh-key \
         -o AuthorizedKeysFile=$PWD/ssh-key.pub -o StrictModes=no -o 'Subsystem sftp internal-sftp'",
    )?;
    fixture.steps(1, "dumps", "back_up_over_sftp")
}

fn the_recipe_for_mariadb_gives_a_dump_that_loads(fixture: &mut Fixture) -> anyhow::Result<()> {
    let root = fixture.tree.path().join("mariadb.tar");
    let status = std::process::Command::new(format!("{TESTS}/debian-root"))
        .arg("bookworm")
        .arg(&root)
        .arg("--include=mariadb-server")
        .status()?;
    anyhow::ensure!(status.success(), "the image of MariaDB cannot be made");
    fixture.lab.host(1).import_image(&root, "mariadb:10.11", &[])?;
    fixture.steps(1, "mariadb", "check")
}

fn postgres_has_every_row_after_a_dropped_table_a_dead_server_and_a_lost_cluster(
    fixture: &mut Fixture,
) -> anyhow::Result<()> {
    if !Path::new(CONDA).join("weed").exists() {
        return Err(skip("there is no S3 server: .ci/install gets seaweedfs if micromamba is installed"));
    }
    let lab = &fixture.lab;
    let _s3 = fixture.serve(&format!("exec {TESTS}/backups/serve-s3 {} /var/lib/s3", lab.host(4).address()))?;
    fixture.steps(
        1,
        "vault",
        "back_up_under_writes; drop_the_table; restore_beside; restore_in_place; back_up_again",
    )?;

    lab.host(2).kill()?;
    Cluster { lab, init_output: serde_json::Value::Null }.leader(&[1, 3])?;
    fixture.steps(1, "vault", "replace_the_dead_server")?;
    lab.host(2).boot()?;
    lab.host(2).start_jacod(&options())?;
    Cluster { lab, init_output: serde_json::Value::Null }.wait_ready(&[1, 2, 3])?;
    fixture.steps(
        1,
        "vault",
        "the_old_copy_is_kept_and_not_used; back_up_roamers; rotate_the_recovery_key; back_up_again",
    )?;

    (1..=3).try_for_each(|number| lab.host(number).kill())?;
    fixture.steps(4, "vault", "restore_the_cluster")?;
    lab.host(4).start_jacod(&options())?;
    fixture.steps(4, "vault", "restore_its_volumes")
}
