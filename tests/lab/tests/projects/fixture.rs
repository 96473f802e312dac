//! Forms the cluster that all cases share, and runs scripts in project directories.

use std::path::PathBuf;
use std::time::Duration;

use jaco_lab::{Capability, DataDisk, Lab, LabOptions, Shared, need};
use serde_json::Value;

use crate::support::cluster::{Cluster, options};
use crate::support::hosts::{has_newest_engine, upgrade_engine};

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../projects");

pub(crate) struct Fixture {
    pub(crate) lab: Lab,
    pub(crate) init_output: Value,
    /// A git working tree that is visible to all hosts, with a directory for each project.
    tree: tempfile::TempDir,
}

impl Shared for Fixture {
    fn start() -> anyhow::Result<Self> {
        need(&[Capability::Docker, Capability::Busybox, Capability::Ext4])?;
        let lab = Lab::start(LabOptions { data_disk: DataDisk::Ext4 { mib: 512 }, ..LabOptions::default() })?;
        if has_newest_engine() {
            let settings = r#"mkdir -p /etc/docker; echo '{"features": {"containerd-snapshotter": true}}' >/etc/docker/daemon.json"#;
            lab.host(3).wait_for_docker(Duration::from_secs(60))?;
            lab.host(3).run(&["sh", "-ec", settings])?.ok()?;
        }
        lab.each(|host| if host.number() == 1 { Ok(()) } else { upgrade_engine(host) })?;
        lab.build_web_image()?;
        Fixture::form(lab)
    }

    fn diagnostics(&self) -> String {
        self.lab.hosts().iter().take(3).map(|host| host.jacod().log_tail(5) + "\n").collect()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        Ok(())
    }
}

impl Fixture {
    /// Forms a cluster of the first three hosts.
    pub(crate) fn form(lab: Lab) -> anyhow::Result<Self> {
        let (init_output, tree) = (Cluster::form(&lab, 3)?.init_output, tempfile::tempdir()?);
        std::fs::create_dir(tree.path().join(".git"))?;
        Ok(Fixture { lab, init_output, tree })
    }

    pub(crate) fn dir(&self, project: &str) -> PathBuf {
        self.tree.path().join(project)
    }

    /// Runs a script on a host, with the functions from `common.sh`.
    pub(crate) fn script(&self, host: usize, project: &str, script: &str) -> anyhow::Result<()> {
        std::fs::create_dir_all(self.dir(project))?;
        let script = format!("cd '{}'; . '{SOURCES}/common.sh'; {script}", self.dir(project).display());
        self.lab.host(host).run_within(Duration::from_secs(300), &["bash", "-c", &script])?.ok().map(drop)
    }

    pub(crate) fn check(&self, project: &str) -> anyhow::Result<()> {
        self.script(1, project, &format!("cp -r '{SOURCES}/{project}/.' .; . ./check.sh"))
    }

    /// Writes a compose file whose only service, `web`, has these extra keys.
    pub(crate) fn write_project(&self, project: &str, keys: &str, top: &str) -> anyhow::Result<()> {
        std::fs::create_dir_all(self.dir(project))?;
        let compose = format!("services: {{web: {{image: 'jaco.test/web:1', pull_policy: never, {keys}}}}}\n{top}");
        Ok(std::fs::write(self.dir(project).join("compose.yml"), compose)?)
    }

    pub(crate) fn boot(&self, number: usize) -> anyhow::Result<()> {
        self.lab.host(number).boot()?;
        self.lab.host(number).start_jacod(&options()).map(drop)
    }

    pub(crate) fn wait_ready(&self) -> anyhow::Result<()> {
        Cluster { lab: &self.lab, init_output: Value::Null }.wait_ready(&[1, 2, 3])
    }
}
