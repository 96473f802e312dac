//! Tests the lab itself: its hosts, its faults and its cleanup.

mod cleanup;
mod daemons;
mod disks;
mod faults;
mod hosts;
mod network;

use jaco_lab::{Capabilities, Capability, Case, Lab, LabOptions, Shared, cases, need};

pub(crate) use cleanup::run_owner;

/// The argument that makes this binary the owner of a lab, which a case then kills.
pub(crate) const OWNER_FLAG: &str = "--own-a-lab";

/// A lab of two hosts with Docker, used by most cases. Some cases replace it with a different lab.
pub(crate) struct Rig {
    lab: Option<Lab>,
}

impl Rig {
    /// Returns the lab, and restarts it if a case has stopped it.
    pub(crate) fn lab(&mut self) -> anyhow::Result<&Lab> {
        let lab = match self.lab.take() {
            Some(lab) => lab,
            None => Lab::start(LabOptions { hosts: 2, ..LabOptions::default() })?,
        };
        Ok(self.lab.insert(lab))
    }

    /// Stops the lab, so that a case can start another one.
    pub(crate) fn down(&mut self) -> anyhow::Result<()> {
        self.lab.take().map_or(Ok(()), Lab::down)
    }
}

impl Shared for Rig {
    fn start() -> anyhow::Result<Rig> {
        need(&[Capability::Docker, Capability::Busybox])?;
        jaco_lab::announce(&Capabilities::detect().to_string());
        let mut rig = Rig { lab: None };
        rig.lab()?;
        Ok(rig)
    }

    fn diagnostics(&self) -> String {
        self.lab.as_ref().map(Lab::diagnostics).unwrap_or_default()
    }

    /// A case may leave behind faults and killed hosts.
    fn clear(&mut self) -> anyhow::Result<()> {
        let Some(lab) = &self.lab else { return Ok(()) };
        lab.network().heal()?;
        lab.each(|host| if host.is_running() { Ok(()) } else { host.boot() })
    }
}

pub(crate) const CASES: &[Case<Rig>] = cases![
    hosts::hosts_are_machines_of_their_own,
    hosts::a_command_has_a_deadline_and_an_exit_code,
    hosts::no_client_gets_the_port_of_a_server,
    network::a_cut_stalls_connections_and_healing_lets_them_go_on,
    network::a_one_way_cut_leaves_the_reverse_direction_open,
    network::an_isolated_host_reaches_nobody,
    network::loss_drops_some_frames_and_not_all,
    network::delay_holds_frames_back,
    faults::a_killed_host_is_dead_at_once_and_keeps_its_disks,
    faults::a_boot_waits_for_a_slow_launcher,
    faults::a_frozen_host_suspends_its_processes,
    faults::a_host_can_be_frozen_while_it_spawns_processes,
    daemons::two_engines_run_containers_of_the_same_name,
    daemons::an_image_is_loaded_from_a_file,
    daemons::an_engine_is_stopped_killed_and_started_again,
    daemons::jacod_runs_on_default_paths_in_each_host,
    daemons::jacod_has_the_privileges_of_its_unit,
    daemons::a_shifted_clock_affects_only_one_daemon,
    cleanup::a_second_lab_with_the_same_name_is_rejected,
    cleanup::labs_with_different_names_run_side_by_side,
    cleanup::what_a_killed_owner_leaves_is_removed,
    cleanup::what_a_killed_keeper_leaves_is_removed_by_the_next_start,
    disks::a_disk_fills_up_and_survives_its_host,
    disks::a_memory_disk_fills_up,
];
