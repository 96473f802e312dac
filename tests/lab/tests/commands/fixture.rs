//! Forms the cluster that all cases share.

use jaco_lab::{Capability, Lab, LabOptions, Shared, need};
use serde_json::Value;

use crate::support::cluster::Cluster;

pub(crate) const CLUSTER_NAME: &str = "far";

/// The file on host 1 to which `cluster init` wrote the first operator's context.
pub(crate) const CONTEXT_FILE: &str = "/run/context.yaml";

pub(crate) struct Fixture {
    pub(crate) lab: Lab,
    founded: Value,
}

impl Fixture {
    pub(crate) fn cluster(&self) -> Cluster<'_> {
        Cluster { lab: &self.lab, founded: self.founded.clone() }
    }
}

impl Shared for Fixture {
    fn start() -> anyhow::Result<Self> {
        need(&[Capability::Docker, Capability::Busybox])?;
        let lab = Lab::start(LabOptions::default())?;
        lab.build_web_image()?;
        let cluster = Cluster::found(&lab, &["--context-file", CONTEXT_FILE, "--name", CLUSTER_NAME])?;
        cluster.add(2, 1)?;
        cluster.add(3, 1)?;
        cluster.settled(&[1, 2, 3])?;
        let founded = cluster.founded;
        Ok(Fixture { lab, founded })
    }

    fn evidence(&self) -> String {
        self.lab.evidence()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        let host = self.lab.host(1);
        for name in host.jaco(&["get", "deployments", "--quiet"])?.ok()?.lines() {
            host.jaco_json(&["delete", name, "--wait", "--timeout", "60s"])?;
        }
        self.cluster().settled(&[1, 2, 3])
    }
}
