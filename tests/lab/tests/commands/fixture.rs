//! Forms the cluster that all cases share.

use jaco_lab::{Capability, Lab, LabOptions, Shared, need};
use serde_json::Value;

use crate::support::cluster::Cluster;

pub(crate) const CLUSTER_NAME: &str = "far";

/// The file on host 1 to which `cluster init` wrote the first operator's context.
pub(crate) const CONTEXT_FILE: &str = "/run/context.yaml";

pub(crate) struct Fixture {
    pub(crate) lab: Lab,
    init_output: Value,
}

impl Fixture {
    pub(crate) fn cluster(&self) -> Cluster<'_> {
        Cluster { lab: &self.lab, init_output: self.init_output.clone() }
    }
}

impl Shared for Fixture {
    fn start() -> anyhow::Result<Self> {
        need(&[Capability::Docker, Capability::Busybox])?;
        let lab = Lab::start(LabOptions::default())?;
        lab.build_web_image()?;
        let cluster = Cluster::init(&lab, &["--context-file", CONTEXT_FILE, "--name", CLUSTER_NAME])?;
        cluster.add(2, 1)?;
        cluster.add(3, 1)?;
        cluster.wait_ready(&[1, 2, 3])?;
        let init_output = cluster.init_output;
        Ok(Fixture { lab, init_output })
    }

    fn diagnostics(&self) -> String {
        self.lab.diagnostics()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        let host = self.lab.host(1);
        for name in host.jaco(&["get", "deployments", "--quiet"])?.ok()?.lines() {
            host.jaco_json(&["delete", name, "--wait", "--timeout", "60s"])?;
        }
        self.cluster().wait_ready(&[1, 2, 3])
    }
}
