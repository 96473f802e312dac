//! Tests the main use case from a client's perspective: nginx, Python, Redis and Postgres are deployed to three nodes,
//! are updated, and survive a node failure.
//!
//! The daemons use their default configuration. Host 4 is the client. The steps are in
//! `tests/programs/shop/under-load.sh`.

use std::time::Duration;

use anyhow::Context;
use jaco_lab::{Capability, Case, JacodOptions, Lab, LabOptions, Shared, announce, cases, need};

use crate::support::cluster::Cluster;

const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const CLIENT: usize = 4;

pub(crate) const CASES: &[Case<Fixture>] = cases![self::a_shop_is_updated_under_load_and_survives_a_dead_node,];

pub(crate) struct Fixture {
    lab: Lab,
    /// A directory that is visible to all hosts.
    tree: tempfile::TempDir,
}

impl Shared for Fixture {
    fn start() -> anyhow::Result<Self> {
        need(&[Capability::Docker])?;
        let lab = Lab::start(LabOptions { hosts: CLIENT, ..LabOptions::default() })?;
        lab.load_real_images()?;
        Ok(Fixture { lab, tree: tempfile::tempdir()? })
    }

    fn diagnostics(&self) -> String {
        self.lab.diagnostics()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        Ok(())
    }
}

impl Fixture {
    fn script(&self, steps: &str) -> String {
        let enter =
            format!("cd '{}'; [ -d shop ] || cp -r '{TESTS}/programs/shop' .; cd shop", self.tree.path().display());
        format!("{enter}; . '{TESTS}/projects/common.sh'; . ./under-load.sh; {steps}")
    }

    fn run(&self, host: usize, steps: &str) -> anyhow::Result<String> {
        let output = self.lab.host(host).run_within(Duration::from_secs(300), &["bash", "-c", &self.script(steps)])?;
        output.ok().context(steps.to_owned())
    }
}

/// Kills the leader. The volumes are on another node, because they are not replicated.
fn a_shop_is_updated_under_load_and_survives_a_dead_node(fixture: &mut Fixture) -> anyhow::Result<()> {
    let victim = Cluster::form_with(&fixture.lab, 3, &JacodOptions::default())?.leader(&[1, 2, 3])?;
    let survivors = [victim % 3 + 1, (victim + 1) % 3 + 1];
    fixture.run(victim, &format!("deploy_with_volumes_on host{}", survivors[0]))?;

    let client =
        |host| fixture.lab.host(CLIENT).spawn(&["bash", "-c", &fixture.script(&format!("place_orders host{host}"))]);
    let _clients = [client(survivors[0])?, client(survivors[1])?];
    fixture.run(victim, "update_without_a_failed_request")?;

    fixture.lab.host(victim).kill()?;
    announce(&fixture.run(survivors[1], &format!("recovers_without host{victim}; has_every_acknowledged_order"))?);
    Ok(())
}
