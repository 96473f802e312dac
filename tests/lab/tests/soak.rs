//! Runs long tests that check that exclusive services never run twice, and that load causes no leader election.
//!
//! `JACO_SOAK_CUTS` sets the number of faults (2 by default, 50 in `make soak`), `JACO_SEED` their order, and
//! `JACO_SOAK_MINUTES` the time under load (60). All measurements are printed.

mod exclusive;
mod faults;
mod heartbeats;
mod load;

use jaco_lab::{Capability, Case, Lab, LabOptions, Shared, cases, need};

use crate::support::cluster::erase;

/// The cluster's nodes, all of which are voters.
pub(crate) const MEMBERS: [usize; 3] = [1, 2, 3];

/// Hosts with Docker and the web image. Every case starts without a cluster.
pub(crate) struct Rig {
    lab: Lab,
}

impl Rig {
    /// Returns the lab.
    pub(crate) fn lab(&self) -> &Lab {
        &self.lab
    }
}

impl Shared for Rig {
    fn start() -> anyhow::Result<Rig> {
        need(&[Capability::Docker, Capability::Busybox])?;
        let rig = Rig { lab: Lab::start(LabOptions { hosts: MEMBERS.len(), ..LabOptions::default() })? };
        rig.lab.build_web_image()?;
        Ok(rig)
    }

    fn diagnostics(&self) -> String {
        let containers = |number| self.lab.host(number).docker(&["ps", "--all", "--no-trunc"]);
        let containers = MEMBERS.map(|number| containers(number).unwrap_or_else(|error| format!("{error:#}")));
        format!("{}\n{}", containers.join("\n"), self.lab.diagnostics())
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        self.lab.network().heal()?;
        self.lab.each(erase)
    }
}

pub(crate) const CASES: &[Case<Rig>] = cases![
    exclusive::an_overlap_is_detected_when_the_guard_is_killed,
    exclusive::an_exclusive_service_never_runs_twice,
    load::load_causes_no_election,
];
