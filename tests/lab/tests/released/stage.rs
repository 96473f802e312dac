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
pub(super) const SPARE: usize = 4;

const STARTED: Duration = Duration::from_secs(60);
const SCRIPT: Duration = Duration::from_secs(300);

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
        let lab = Lab::start(LabOptions { hosts: SPARE, ..LabOptions::default() })?;
        lab.each(|host| shell(host, &format!("ip address add {}/24 dev eth0", address(host))).map(drop))?;
        lab.build_web_image()?;
        upgrade_engine(lab.host(2))?;
        Ok(Hosts { lab })
    }

    fn evidence(&self) -> String {
        self.lab.evidence()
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
        Ok(Stage { lab: &self.lab, release, folder: tempfile::tempdir()? })
    }
}

/// The hosts, while they run the cluster of one release.
pub(super) struct Stage<'a> {
    pub(super) lab: &'a Lab,
    pub(super) release: Release,
    /// A directory that is visible to all hosts. It contains what the cluster's users keep: projects, keys, backups and
    /// command output.
    folder: tempfile::TempDir,
}

impl<'a> Stage<'a> {
    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(super) fn cluster(&self) -> Cluster<'a> {
        Cluster { lab: self.lab, founded: Value::Null }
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
        hosts.iter().try_for_each(|number| self.lab.host(*number).jacod().wait_until_up(STARTED))
    }

    /// Runs a script on a host, with the current binaries.
    pub(super) fn run(&self, host: usize, script: &str) -> anyhow::Result<()> {
        let (folder, level) = (self.folder().display(), self.release.level);
        let parts = ["../projects/common", "../rollouts/common", "cluster/use", "cluster/record", "cluster/check"];
        let sources = parts.map(|part| format!(". '{RELEASED}/{part}.sh'; ")).concat();
        let whole = format!("cd '{folder}'; LEVEL={level}; {sources}{script}");
        let output = self.lab.host(host).run_within(SCRIPT, &["bash", "-Ec", &whole])?;
        output.ok().map(drop).with_context(|| format!("{script} on host{host}"))
    }

    /// Like [`Stage::run`], but with the binaries in this directory.
    pub(super) fn run_with(&self, programs: &Path, host: usize, script: &str) -> anyhow::Result<()> {
        self.run(host, &format!("PATH='{}':$PATH; {script}", programs.display()))
    }

    /// Forms a cluster of [`NODES`] with the release's binaries, exercises it, and records their output. Returns the
    /// directory of the binaries.
    pub(super) fn use_the_release(&self) -> anyhow::Result<PathBuf> {
        let programs = self.release.programs()?;
        let run = |host, script| self.run_with(&programs, host, script);
        let daemon = programs.join("jacod").display().to_string();
        self.start(&[1, 2, 3, SPARE], |options| options.program(&daemon))?;
        run(1, "found_cluster")?;
        for host in [2, 3, SPARE] {
            run(1, "jaco node issue-join-token -q >join.token")?;
            run(host, "join_cluster")?;
        }
        self.cluster().settled(&[1, 2, 3, SPARE])?;
        run(1, "jaco node remove host4")?;
        erase(self.lab.host(SPARE))?;
        self.cluster().settled(&NODES)?;
        run(1, "use_cluster; record; back_up")?;
        Ok(programs)
    }
}
