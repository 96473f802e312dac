//! Forms the cluster that all cases share, and runs the scripts in `tests/rollouts` on it.

use std::time::Duration;

use anyhow::Context;
use jaco_lab::{Capability, JacodOptions, Lab, LabOptions, Shared, need};

use crate::support::cluster::Cluster;
use crate::support::hosts::upgrade_engine;

const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

pub(crate) struct Fixture {
    pub(crate) lab: Lab,
    work_dir: tempfile::TempDir,
}

impl Shared for Fixture {
    fn start() -> anyhow::Result<Self> {
        need(&[Capability::Docker, Capability::Busybox])?;
        let lab = Lab::start(LabOptions::default())?;
        lab.build_web_image()?;
        upgrade_engine(lab.host(2))?;
        let cluster = Cluster::form_with(&lab, 3, &JacodOptions::default())?;
        lab.host(3).jacod().stop()?;
        lab.host(3).start_jacod(&JacodOptions::default().set("resources", "{gpu: 1}"))?;
        cluster.wait_ready(&[1, 2, 3])?;
        Ok(Fixture { lab, work_dir: tempfile::tempdir()? })
    }

    fn diagnostics(&self) -> String {
        self.lab.host(1).jaco(&["status"]).map(|output| output.stdout).unwrap_or_default()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        self.script(
            1,
            "all",
            "for old in $(jaco ls -q); do jaco delete $old --wait & done; wait; \
             for n in 1 2 3; do jaco node uncordon host$n; done",
        )?;
        self.cluster().wait_ready(&[1, 2, 3])
    }
}

impl Fixture {
    fn cluster(&self) -> Cluster<'_> {
        Cluster { lab: &self.lab, init_output: serde_json::Value::Null }
    }

    /// Runs a script on a host, in a directory named after the deployment.
    pub(crate) fn script(&self, host: usize, deployment: &str, script: &str) -> anyhow::Result<()> {
        let dir = self.work_dir.path().join(deployment);
        std::fs::create_dir_all(&dir)?;
        let script =
            format!("cd '{}'; . '{TESTS}/projects/common.sh'; . '{TESTS}/rollouts/common.sh'; {script}", dir.display());
        self.lab
            .host(host)
            .run_within(Duration::from_secs(300), &["bash", "-c", &script])?
            .ok()
            .map(drop)
            .context(deployment.to_owned())
    }

    pub(crate) fn check(&self, name: &str) -> anyhow::Result<()> {
        self.script(2, name, &format!(". '{TESTS}/rollouts/{name}.sh'"))
    }

    /// Runs one function from a script on a host.
    pub(crate) fn step(&self, host: usize, script: &str, deployment: &str, function: &str) -> anyhow::Result<()> {
        self.script(host, deployment, &format!(". '{TESTS}/rollouts/{script}.sh'; {function}"))
    }

    /// Returns the numbers of the leader and of one other host.
    pub(crate) fn leader_and_follower(&self) -> anyhow::Result<(usize, usize)> {
        self.cluster().leader(&[1, 2, 3]).map(|leader| (leader, leader % 3 + 1))
    }
}
