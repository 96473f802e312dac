//! Tests the daemon on a disk that fills up.

use anyhow::{bail, ensure};
use jaco_lab::{DataDisk, LabOptions, Project, web_compose, web_jaco};

use crate::support::hosts::within;
use crate::support::node::{NodeWithoutDocker, extra_lab, start_cluster};

pub(crate) fn a_full_disk_rejects_changes_until_space_is_freed(_node: &mut NodeWithoutDocker) -> anyhow::Result<()> {
    NodeWithoutDocker::with_lab(LabOptions { data_disk: DataDisk::Tmpfs { mib: 128 }, ..extra_lab(1) }, fill_and_free)
}

fn fill_and_free(node: &mut NodeWithoutDocker) -> anyhow::Result<()> {
    let (host, daemon) = (node.host(), node.host().jacod());
    start_cluster(host)?;
    let project = Project::new(&web_jaco("full", 0), &web_compose("one"))?;
    let path = project.jaco();
    node.run(&["apply", &path])?;
    host.fill_disk(0)?;
    let mut accepted = 1_u64;
    let rejected = within(30, "a full disk is told", || {
        let output = host.jaco(&["-o", "json", "apply", &path])?;
        if output.status == 0 {
            accepted += 1;
            bail!("still accepted");
        }
        Ok(output)
    })?;
    ensure!(rejected.status == 6 && rejected.stderr.contains("disk_full"), "{rejected:?}");
    ensure!(daemon.is_running(), "a full disk ended the daemon");
    ensure!(node.json(&["get", "deployment", "full"])?["applied_revision"] == accepted, "a refused change was made");
    ensure!(node.json(&["node", "status"])?["hostname"] == "node-a");
    host.free_disk()?;
    within(20, "writes are taken again", || node.run(&["apply", &path]))?;
    daemon.kill9()?;
    node.start_daemon()?;
    ensure!(node.json(&["get", "deployment", "full"])?["applied_revision"] == accepted + 1);
    ensure!(!daemon.logs().contains("panicked"), "{}", daemon.log_tail(50));
    Ok(())
}
