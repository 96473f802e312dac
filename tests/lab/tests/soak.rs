//! Tests over hours that exclusive services never run twice, and that load causes no election.
//!
//! `JACO_SOAK_CUTS` is the number of cuts (2, and 50 in `make soak`), `JACO_SEED` their order, `JACO_SOAK_MINUTES` the time under load
//! (60). Every figure is printed.

mod beats;
mod exclusive;
mod faults;
mod load;

use jaco_lab::{Capability, Case, Lab, LabOptions, Shared, cases, need};

use crate::support::cluster::erase;

/// Nodes of the cluster, all of them voters.
pub(crate) const MEMBERS: [usize; 3] = [1, 2, 3];

/// Hosts with engines and the web image. Every case begins without a cluster on them.
pub(crate) struct Rig {
    lab: Lab,
}

impl Rig {
    /// The hosts and their network.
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

    fn evidence(&self) -> String {
        let containers = |number| self.lab.host(number).docker(&["ps", "--all", "--no-trunc"]);
        let containers = MEMBERS.map(|number| containers(number).unwrap_or_else(|error| format!("{error:#}")));
        format!("{}\n{}", containers.join("\n"), self.lab.evidence())
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        self.lab.network().heal()?;
        self.lab.each(erase)
    }
}

pub(crate) const CASES: &[Case<Rig>] = cases![
    exclusive::an_overlap_is_measured_when_nobody_guards,
    exclusive::an_exclusive_service_never_runs_twice,
    load::load_elects_nobody,
];
