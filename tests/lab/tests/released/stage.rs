//! Provides the hosts of this suite, and runs the functions from `tests/released/cluster` on them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use jaco_lab::{Capability, Host, JacodOptions, Lab, LabOptions, Shared, announce, need};
use serde_json::Value;

use crate::support::cluster::{Cluster, erase};
use crate::support::hosts::{shell, upgrade_engine};
use crate::support::releases::{RELEASED, Release};

/// The hosts that form a release's cluster.
pub(super) const NODES: [usize; 3] = [1, 2, 3];
/// The host that joins, leaves, and restores the backup.
pub(super) const EXTRA_HOST: usize = 4;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns a host's fixed secondary address. A data directory stores its peers' addresses, but each lab has a different
/// subnet.
fn address(host: &Host) -> String {
    format!("10.98.0.{}", host.number())
}

pub(crate) struct Hosts {
    lab: Lab,
}

impl Shared for Hosts {
    fn start() -> anyhow::Result<Hosts> {
        need(&[Capability::Docker, Capability::Busybox, Capability::Faketime])?;
        let lab = Lab::start(LabOptions { hosts: EXTRA_HOST, ..LabOptions::default() })?;
        lab.each(|host| shell(host, &format!("ip address add {}/24 dev eth0", address(host))).map(drop))?;
        lab.build_web_image()?;
        upgrade_engine(lab.host(2))?;
        Ok(Hosts { lab })
    }

    fn diagnostics(&self) -> String {
        self.lab.diagnostics()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        self.lab.each(|host| {
            if host.jacod().is_running() || std::fs::read_dir(host.path("/var/lib/jaco")?)?.next().is_some() {
                erase(host)?;
                // A built image left in Docker would mask a corrupt image store.
                let built = "docker images --quiet 'jaco.internal/*' | sort -u";
                shell(host, &format!("rm -rf /var/lib/repository; {built} | xargs -r docker rmi --force"))?;
                host.docker(&["volume", "ls", "--quiet"])?
                    .lines()
                    .try_for_each(|volume| host.docker(&["volume", "rm", volume]).map(drop))?;
            }
            Ok(())
        })
    }
}

impl Hosts {
    /// Runs a test on clean hosts for each release, or only for the one that `JACO_RELEASE` names.
    pub(super) fn for_each_release(&mut self, test: fn(&Stage<'_>) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let releases = match std::env::var("JACO_RELEASE") {
            Ok(commit) => vec![Release::named(&commit)?],
            Err(_) => Release::all()?,
        };
        for release in releases {
            self.clear()?;
            let what = format!("release {}, feature level {}", release.name, release.level);
            announce(&what);
            test(&self.stage(release)?).context(what)?;
        }
        Ok(())
    }

    pub(super) fn stage(&self, release: Release) -> anyhow::Result<Stage<'_>> {
        Ok(Stage { lab: &self.lab, release, dir: tempfile::tempdir()? })
    }
}

/// The hosts, while they run the cluster of one release.
pub(super) struct Stage<'a> {
    pub(super) lab: &'a Lab,
    pub(super) release: Release,
    /// A directory that is visible to all hosts. It contains what the cluster's users keep: projects, keys, backups and
    /// command output.
    dir: tempfile::TempDir,
}

impl<'a> Stage<'a> {
    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn cluster(&self) -> Cluster<'a> {
        Cluster { lab: self.lab, init_output: Value::Null }
    }

    /// Returns the options for a host's daemon. Every release supports these keys.
    pub(super) fn options(&self, number: usize) -> JacodOptions {
        let address = address(self.lab.host(number));
        JacodOptions::default()
            .set("listen_addr", &format!("{address}:7000"))
            .set("cluster_addr", &format!("{address}:7001"))
    }

    /// Starts the daemons on these hosts concurrently, with modified options.
    pub(super) fn start(&self, hosts: &[usize], change: impl Fn(JacodOptions) -> JacodOptions) -> anyhow::Result<()> {
        for number in hosts {
            self.lab.host(*number).spawn_jacod(&change(self.options(*number)))?;
        }
        hosts.iter().try_for_each(|number| self.lab.host(*number).jacod().wait_until_up(START_TIMEOUT))
    }

    /// Runs a script on a host, with the current binaries.
    pub(super) fn run(&self, host: usize, script: &str) -> anyhow::Result<()> {
        let (dir, level) = (self.dir().display(), self.release.level);
        let parts = ["../projects/common", "../rollouts/common", "cluster/use", "cluster/record", "cluster/check"];
        let sources = parts.map(|part| format!(". '{RELEASED}/{part}.sh'; ")).concat();
        let full_script = format!("cd '{dir}'; LEVEL={level}; {sources}{script}");
        let output = self.lab.host(host).run_within(SCRIPT_TIMEOUT, &["bash", "-Ec", &full_script])?;
        output.ok().map(drop).with_context(|| format!("{script} on host{host}"))
    }

    /// Like [`Stage::run`], but with the binaries in this directory.
    pub(super) fn run_with(&self, bin_dir: &Path, host: usize, script: &str) -> anyhow::Result<()> {
        self.run(host, &format!("PATH='{}':$PATH; {script}", bin_dir.display()))
    }

    /// Forms a cluster of [`NODES`] with the release's binaries, exercises it, and records their output. Returns the
    /// directory of the binaries.
    pub(super) fn exercise_release(&self) -> anyhow::Result<PathBuf> {
        let bin_dir = self.release.build()?;
        let run = |host, script| self.run_with(&bin_dir, host, script);
        let daemon = bin_dir.join("jacod").display().to_string();
        self.start(&[1, 2, 3, EXTRA_HOST], |options| options.binary(&daemon))?;
        run(1, "found_cluster")?;
        for host in [2, 3, EXTRA_HOST] {
            run(1, "jaco node issue-join-token -q >join.token")?;
            run(host, "join_cluster")?;
        }
        self.cluster().wait_ready(&[1, 2, 3, EXTRA_HOST])?;
        run(1, "jaco node remove host4")?;
        erase(self.lab.host(EXTRA_HOST))?;
        self.cluster().wait_ready(&NODES)?;
        run(1, "use_cluster; record; back_up")?;
        Ok(bin_dir)
    }
}
