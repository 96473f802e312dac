//! Implements the control plane on top of the replicated store: nodes, heartbeats, certificates, keys, deployments and
//! backups.

mod backup;
mod bootstrap;
mod ca_rotation;
mod demand;
mod deployments;
mod encrypted_records;
mod encrypted_revisions;
mod encryption;
mod enrollment;
mod error;
mod feature_level;
mod forwarded_writes;
mod key_rotation;
mod known_nodes;
mod membership_loop;
mod move_aside;
mod networks;
mod reboots;
mod renewal;
mod restore;
mod scaling;
mod scheduler_command;
mod scheduling;
mod secrets;
mod sessions;
mod signing;
#[cfg(test)]
mod testing;
mod upgrades;
mod wake;
mod withdrawal;
mod worker_keys;

pub use backup::{
    BACKUP_SCHEMA, Backup, BackupMeta, BackupOrigin, BackupSummary, BlobChunk, ReadBackupError, ReaderVersion,
    blobs_to_back_up, images_to_back_up, read_backup, write_backup,
};
pub use bootstrap::JoiningMachine;
pub use ca_rotation::{InvalidatedCredentials, trusted_ca_fingerprints};
pub use demand::{MeasuredDemand, RouteCounters};
pub use deployments::{Applied, ApplyCommand, Deployments, ServiceChange, ServicesCommand};
pub use encryption::{CA_KEY_CONTEXT, Encryption, first_data_key};
pub use enrollment::{Enrollment, JoinRequest, Joined};
pub use forwarded_writes::ClusterWrites;
pub use jaco_scheduler::intent::{
    AbandonedCopy, AllowedBinds, CopyChoice, ImageConfigs, Lookups, NOT_BUILT, NewToken, NodeUpdate, PinMode,
    PoolError, RolloutCommand, VolumeMove, adjust_role_constraints, authorize_exec, authorize_host_access,
    authorize_image_names, authorize_scope, authorize_unpinned_images, changed_images, check_projects_level,
    check_volumes_not_abandoned, data_nodes, delete_pushes, drop_unsupported_restarts, extra_pools, find_node,
    forbidden_repositories, image_changes, is_awaited_by, is_port_skipped, needs_copy, one_off_node,
    protect_used_paths, push_image, remove_image, validate_push,
};
pub use jaco_scheduler::previews::{clean_up_previews, confine as confine_preview};
pub use jaco_scheduler::{
    Explanation, accepts_traffic, check_split_database, dns_addresses, explain, is_pinned_by_data, is_scaled_down,
    lost_data, move_floating_ip, next_holder, node_name, renamed_copy_on, scaling_warnings, shared_data_warnings,
    unassigned_copy_warning, unmovable_replicas,
};
pub use jaco_scheduler::{reboot, replication};
pub use key_rotation::{DATA_KEY_LOOP, plan_rotation, rotate, rotate_recovery_key, rotation_due};
pub use known_nodes::{
    KnownNodes, MembershipStatus, is_listed_at_join, membership_status, nodes_for_joiner, nodes_to_query,
    trusts_certificates,
};
pub use membership_loop::{
    LEADER_LOOPS, LeaderLoops, LivenessPass, MembershipPass, MembershipPassError, OperationsPass, RaftMembership,
};
pub use move_aside::{finish_moving_aside, move_aside};
pub use networks::NetworkChange;
pub use reboots::{REBOOTS_LOOP, RebootHost, spawn_reboot_loop};
pub use renewal::{CERTIFICATE_LOOP, Renewal, Signers};
pub use restore::{
    Recovered, Recovery, Restore, SourceRepository, Staging, decrypt_data_keys, dry_run_restore, precheck_empty,
    precheck_not_in_use,
};
pub use scheduler_command::SchedulerCommand;
pub use scheduling::{Scheduling, SchedulingError, SchedulingStats};
pub use secrets::{RecordChange, fill_secrets, specs_using_secret};
pub use sessions::{
    BootClock, DialError, HEARTBEAT_INTERVAL, HostSampler, Lease, MAX_CLOCK_SKEW, MemoryPressure, NodeReport,
    NodeSample, SessionClient, SessionDialer, SessionEvents, SessionIdentity, SessionSource, SessionStream,
    SessionTable, SessionTableOptions, SyncMeter, not_leader,
};
pub use signing::{
    NODE_CERTIFICATE_VALIDITY, OPERATOR_CERTIFICATE_VALIDITY, ca_certificate_pem, ca_fingerprint, has_names, sign_node,
    sign_operator,
};
pub use upgrades::{UPGRADES_LOOP, UpgradeStep, spawn_upgrade_loop};
pub use wake::wake_on_changes;
pub use withdrawal::PeerRouting;
pub use worker_keys::WorkerKeys;
