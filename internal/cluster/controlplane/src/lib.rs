//! Implements the control plane on top of the replicated store: nodes, sessions, certificates, keys, deployments and
//! backups.

mod authority_change;
mod backup;
mod demand;
mod deployments;
mod enrolment;
mod error;
mod feature_level;
mod follow;
mod forwarded_writes;
mod founding;
mod known_nodes;
mod membership_loop;
mod move_aside;
mod networks;
mod renewal;
mod restore;
mod rotation;
mod scaling;
mod scheduler_command;
mod scheduling;
mod sealed_records;
mod sealed_revisions;
mod sealing;
mod secrets;
mod sessions;
mod signing;
#[cfg(test)]
mod testing;
mod upgrades;
mod withdrawal;

pub use authority_change::{EndsWithAuthority, reported_authorities};
pub use backup::{
    BACKUP_SCHEMA, Backup, BackupMeta, BackupOrigin, BackupSummary, BlobPiece, ReadBackupError, Reader,
    blobs_to_back_up, images_to_back_up, read_backup, write_backup,
};
pub use demand::{MeasuredDemand, RouteCounters};
pub use deployments::{Applied, ApplyCommand, Deployments, ServiceChange, ServicesCommand};
pub use enrolment::{Enrolment, JoinRequest, Joined};
pub use follow::wake_on_changes;
pub use forwarded_writes::ClusterWrites;
pub use founding::JoiningMachine;
pub use jaco_scheduler::intent::{
    AllowedBinds, Configs, CopyChoice, GivenUp, Lookups, NOT_BUILT, NewToken, Pinning, RolloutCommand, VolumeMove,
    changed_images, check_keeps_volumes, check_projects_level, closed_repositories, data_nodes,
    drop_unsupported_restarts, find_node, forget_pushes, image_changes, is_awaited_by, judge_exec, judge_host_access,
    judge_image_names, judge_push, judge_reach, judge_unpinned_images, needs_copy, one_off_node, push_image,
    remove_image, spare_used_paths,
};
pub use jaco_scheduler::previews::{confine as confine_preview, end_previews};
pub use jaco_scheduler::{
    Explanation, explain, is_kept_by_data, is_scaled_down, lost_data, namesake_on, node_name, question_about_copies,
    refuse_split_database, scaling_warnings, shared_data_warnings, staying,
};
pub use known_nodes::{
    KnownNodes, Standing, is_named_at_join, nodes_for_joiner, nodes_to_ask, standing, trusts_certificates,
};
pub use membership_loop::{
    LEADER_LOOPS, LeaderLoops, LivenessPass, MembershipPass, MembershipPassError, OperationsPass, RaftMembership,
};
pub use move_aside::{finish_moving_aside, move_aside};
pub use networks::NetworkChange;
pub use renewal::{CERTIFICATE, Renewal, Signers};
pub use restore::{
    FoundRepository, Recovered, Recovery, Restore, Staging, foresee_in_use, foresee_not_empty, open_with_recovery_key,
    rehearse_restore,
};
pub use rotation::{DATA_KEY, plan_rotation, rotate, rotation_due};
pub use scheduler_command::SchedulerCommand;
pub use scheduling::{Scheduling, SchedulingError, SchedulingStats};
pub use sealing::{AUTHORITY_KEY, Sealing, first_data_key};
pub use secrets::{RecordChange, fill_secrets, users_of_secret};
pub use sessions::{
    BootClock, CLOCK_SKEW, DialError, HEARTBEAT, HostSampler, Lease, NodeReport, NodeSample, SessionClient,
    SessionDialer, SessionEvents, SessionIdentity, SessionSource, SessionStream, SessionTable, SessionTableOptions,
    SyncMeter,
};
pub use signing::{
    NODE_CERTIFICATE_VALIDITY, OPERATOR_CERTIFICATE_VALIDITY, authority_certificate, has_names, sign_node,
    sign_operator,
};
pub use upgrades::{UPGRADES, UpgradeStep, spawn_upgrade_loop};
pub use withdrawal::PeerRouting;
