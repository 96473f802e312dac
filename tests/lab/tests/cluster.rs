//! Tests clusters of real nodes under faults. Each case forms its own cluster on the hosts of a shared lab.
//!
//! Durations that have a limit are printed, so that a run shows how close they came to it.

mod affinity;
mod backups;
mod certificates;
mod clocks;
mod debugging;
mod disks;
mod exclusive;
mod failover;
mod floating_ips;
mod forming;
mod growth;
mod joining;
mod leader;
mod leaving;
mod links;
mod losses;
mod partition;
mod recovery;
mod snapshots;
mod upgrade;

use jaco_lab::{Capabilities, Capability, Case, DataDisk, Host, Lab, LabOptions, Shared, cases, need};

use crate::support::cluster::{Cluster, erase};

/// The number of hosts that the largest case needs.
const HOSTS: usize = 5;

/// Size of each host's data disk, if the machine supports size-limited disks. It is several times what a case writes.
const DATA_DISK_MIB: u32 = 512;

/// Hosts with Docker and the web image. Every case starts without a cluster.
pub(crate) struct Rig {
    lab: Lab,
    /// The length of each host's daemon log after the previous case, in host order.
    log_lengths: Vec<usize>,
}

impl Rig {
    /// Returns the lab.
    pub(crate) fn lab(&self) -> &Lab {
        &self.lab
    }

    /// Forms a new cluster of hosts 1 to `nodes`, and waits until all are ready.
    pub(crate) fn cluster(&self, nodes: usize) -> anyhow::Result<Cluster<'_>> {
        Cluster::form(&self.lab, nodes)
    }

    /// Returns whether a daemon has run on the host since the previous case, or a command has written to its data
    /// directory.
    fn was_used(&self, host: &Host) -> anyhow::Result<bool> {
        let has_logged = host.jacod().logs().len() != self.log_lengths[host.number() - 1];
        let has_data = std::fs::read_dir(host.path("/var/lib/jaco")?)?.next().is_some();
        Ok(host.jacod().is_running() || has_logged || has_data)
    }
}

impl Shared for Rig {
    fn start() -> anyhow::Result<Rig> {
        need(&[Capability::Docker, Capability::Busybox])?;
        let limited = Capabilities::detect().missing(Capability::Ext4).is_none();
        let data_disk = if limited { DataDisk::Ext4 { mib: DATA_DISK_MIB } } else { DataDisk::Folder };
        let lab = Lab::start(LabOptions { hosts: HOSTS, data_disk, ..LabOptions::default() })?;
        lab.build_web_image()?;
        Ok(Rig { lab, log_lengths: vec![0; HOSTS] })
    }

    fn diagnostics(&self) -> String {
        self.lab.diagnostics()
    }

    /// A case may leave behind faults, killed hosts and a partial cluster.
    fn clear(&mut self) -> anyhow::Result<()> {
        self.lab.network().heal()?;
        self.lab.each(|host| {
            if !host.is_running() {
                host.boot()?;
            }
            if self.was_used(host)? { erase(host) } else { Ok(()) }
        })?;
        self.log_lengths = self.lab.hosts().iter().map(|host| host.jacod().logs().len()).collect();
        Ok(())
    }
}

pub(crate) const CASES: &[Case<Rig>] = cases![
    forming::three_hosts_become_one_cluster,
    failover::replicas_of_a_killed_host_run_elsewhere,
    failover::hosts_are_killed_in_turn,
    affinity::services_with_one_volume_stay_together,
    failover::a_deletion_does_not_wait_for_a_dead_host,
    floating_ips::floating_ips_stay_on_one_healthy_node,
    leader::writes_go_on_when_the_leader_is_killed,
    leader::writes_go_on_when_the_leader_is_paused,
    leader::writes_go_on_when_the_leader_stops,
    growth::the_cluster_grows_and_shrinks_under_writes,
    partition::a_partitioned_leader_serves_reads_and_rejects_writes,
    partition::a_returning_follower_does_not_depose_the_leader,
    partition::a_one_way_partition_blocks_writes_only_briefly,
    joining::a_rejected_join_changes_nothing,
    joining::a_duplicate_hostname_is_rejected,
    leaving::a_node_is_drained_and_uncordoned,
    leaving::a_node_leaves_and_joins_again,
    leaving::the_leader_can_leave,
    leaving::a_node_joins_after_the_founder_has_left,
    leaving::a_learner_catches_up_after_its_only_known_node_was_replaced,
    leaving::a_dead_node_is_removed_by_force,
    losses::the_cluster_recovers_when_the_quorum_returns,
    losses::a_cluster_with_new_addresses_comes_back_by_one_command,
    losses::a_node_that_lost_its_disk_is_replaced,
    snapshots::a_node_is_cloned_and_restored_from_a_snapshot,
    snapshots::a_worker_is_cloned_and_restored_from_a_snapshot,
    recovery::the_only_survivor_recovers_the_cluster,
    recovery::the_data_key_is_rotated_under_writes,
    disks::writes_go_on_when_a_disk_is_full,
    disks::writes_go_on_when_the_disk_of_the_leader_stalls,
    links::writes_go_on_over_lossy_links,
    links::writes_go_on_over_slow_links,
    links::a_node_moves_to_another_address,
    clocks::a_clock_jump_reschedules_no_replica,
    clocks::a_job_runs_when_the_clock_reaches_its_time,
    certificates::certificates_are_renewed_under_writes,
    certificates::a_node_with_old_state_removes_no_other,
    certificates::the_ca_is_rotated_under_writes,
    upgrade::members_are_upgraded_one_after_the_other,
    upgrade::members_are_upgraded_from_the_last_release,
    exclusive::an_exclusive_service_outlives_an_upgrade_and_a_crash,
    upgrade::a_cluster_from_before_the_mesh_gets_it,
    debugging::a_bundle_shows_every_node_and_no_secret,
    backups::a_backup_becomes_a_new_cluster,
];
