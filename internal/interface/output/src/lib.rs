//! Converts the daemon's responses into the documented output: `jaco` tables, and the JSON for `jaco -o json` and the
//! HTTP API. Does no I/O.
//!
//! In this crate, a *view* is a type that holds the result of one command, ready to be printed or serialized.

#![expect(missing_docs, reason = "the fields of a view are its JSON keys, which `docs/reference/jaco.md` explains")]

pub mod alert;
pub mod audit;
pub mod authority;
pub mod autoscaling;
pub mod backup;
pub mod certificate;
pub mod change;
pub mod cluster;
pub mod connection;
pub mod credentials;
pub mod debug;
pub mod deployment;
pub mod event;
pub mod explain;
pub mod facts;
pub mod failover;
mod failure_history;
pub mod git;
pub mod history;
pub mod image;
pub mod init;
pub mod job;
pub mod log;
pub mod network;
pub mod node;
pub mod node_list;
pub mod placement;
pub mod preview;
pub mod printable;
pub mod problem;
pub mod quantity;
pub mod reboot;
pub mod remark;
pub mod replica;
pub mod replica_detail;
pub mod replicated_volume;
pub mod report;
pub mod repository;
pub mod repository_status;
pub mod rollout;
pub mod route;
pub mod sandbox;
pub mod screen;
pub mod services;
pub mod simple;
pub mod sso;
pub mod status;
pub mod table;
pub mod text;
pub mod token;
pub mod usage;
pub mod usage_history;
pub mod volume;
pub mod wrap;

use jaco_proto::{Unknown, v1};
use jaco_types::{DeploymentStatus, ErrorCode, NodeState, ReplicaState, UserError};

/// Returns the error for a value that this client version does not support.
fn newer_daemon_error(unknown: &Unknown) -> UserError {
    UserError::new(
        ErrorCode::VersionIncompatible,
        format!(
            "the daemon's response is newer than this client supports: {unknown}; use a client with the same \
             version as the daemon"
        ),
    )
}

/// Returns the error for a number that the protobuf enum does not define.
fn out_of_range(what: &'static str, value: i32) -> UserError {
    newer_daemon_error(&Unknown { what, value })
}

/// Decodes a replica state from its protobuf value.
pub fn replica_state(value: i32) -> Result<ReplicaState, UserError> {
    let wire = v1::ReplicaState::try_from(value).map_err(|_| out_of_range("replica state", value))?;
    ReplicaState::try_from(wire).map_err(|unknown| newer_daemon_error(&unknown))
}

/// Decodes a deployment status from its protobuf value.
pub fn deployment_status(value: i32) -> Result<DeploymentStatus, UserError> {
    let wire = v1::DeploymentStatus::try_from(value).map_err(|_| out_of_range("deployment status", value))?;
    DeploymentStatus::try_from(wire).map_err(|unknown| newer_daemon_error(&unknown))
}

/// Decodes a node state from its protobuf value.
pub fn node_state(value: i32) -> Result<NodeState, UserError> {
    let wire = v1::NodeState::try_from(value).map_err(|_| out_of_range("node state", value))?;
    NodeState::try_from(wire).map_err(|unknown| newer_daemon_error(&unknown))
}

/// Converts an enum value to upper case, as tables show it.
fn upper(word: &str) -> String {
    word.to_ascii_uppercase()
}

/// Formats `k=v` pairs in map order.
fn pairs(details: &std::collections::BTreeMap<String, String>) -> String {
    details.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
}

#[cfg(any(test, feature = "fixtures"))]
pub mod fixtures;
#[cfg(test)]
mod tests;
