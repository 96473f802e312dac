//! Defines the types that all crates share: names, IDs, specs, records, states and error codes.
//!
//! Constructors reject invalid values. This crate has no async code and does no I/O.

mod actor;
mod audit;
mod client_address;
mod conditions;
mod deployment_limit;
mod engine_info;
mod entity;
mod error;
mod host_access;
mod log;
mod name;
mod naming;
mod node_text;
mod pool_usage;
pub mod probe;
pub mod ranges;
mod release;
mod role;
mod scope;
pub mod secret;
mod size;
mod spec;
mod status;
mod store_usage;
mod time_text;
mod unavailable_ports;
mod urgency;

pub use actor::Actor;
pub use audit::{AUDIT_TYPES, audit_type};
pub use client_address::client_network;
pub use conditions::*;
pub use deployment_limit::DeploymentLimit;
pub use engine_info::EngineInfo;
pub use entity::*;
pub use error::{ErrorCode, UserError};
pub use host_access::{
    FIRST_UNPRIVILEGED_PORT, HostAccess, MAX_ALLOWED_BINDS, SettingsByKey, host_access, is_time_zone_path, node_path,
};
pub use log::{LogLine, LogStream, LoggedContainer};
pub use name::{
    BlobId, DeploymentName, Domain, Hostname, InvalidName, NetworkName, NodeId, OperatorName, PublicName, ReplicaId,
    SandboxId, SecretName, ServiceName, VolumeName, is_email_address,
};
pub use naming::{
    AWAITS_HEALTH_DETAIL, CLOCK_SKEW_DETAIL, COMPOSE_CONFLICT_PREFIX, DATA_WAITS_DETAIL, FINAL_DETAIL,
    INTERRUPTED_DETAIL, KEPT_FILES_DETAIL, MESH_DETAIL, MESH_PEERS_DETAIL, OLD_CONTAINER_DETAIL, PENDING_DETAIL,
    PERMANENT_DETAIL, REPEATED_DETAIL, SANDBOX_RELAY_PORT, SHUTDOWN_DETAIL, SNAPSHOT_RESTORED_DETAIL, TRACE_TARGET,
    declared_volume_name, derived_volume_name, label, rule, store_key, volume_name,
};
pub use node_text::{InvalidNodeText, NodeText};
pub use pool_usage::PoolUsage;
pub use release::{check_release_url, parse_version};
pub use role::{Permissions, Requester, Role};
pub use scope::NetworkScope;
pub use size::size_text;
pub use spec::*;
pub use status::{
    DeploymentStatus, NodeRole, NodeState, RebootStep, ReplicaState, RolloutState, RunState, RunTrigger, UpgradeState,
};
pub use store_usage::StoreUsage;
pub use time_text::time_text;
pub use unavailable_ports::{PORTS_DETAIL, UnavailablePorts, format_unavailable_ports, parse_unavailable_ports};
pub use urgency::Urgency;
