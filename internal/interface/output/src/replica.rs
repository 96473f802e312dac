//! Formats replicas for `status`.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_proto::v1;
use jaco_types::{ReplicaState, Urgency, UserError, size_text};
use serde::Serialize;

use super::failure_history::FailureHistory;
use super::{replica_state, upper};
use crate::table::or_dash;
use crate::text::{age, timestamp, timestamp_seconds};

/// A replica in `status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Summary {
    pub id: String,
    pub state: ReplicaState,
    pub host: String,
    pub container_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_health_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub details: BTreeMap<String, String>,
    pub deployment: String,
    pub service: String,
    pub revision: u64,
    /// Whether the container's configuration matches the active revision.
    pub spec_current: bool,
    pub image: String,
    pub restart_count: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<String>,
    /// The published ports that forward to the replica's service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull: Option<Pull>,
    /// The last failure and the recent OOM kills.
    #[serde(flatten)]
    pub mishaps: FailureHistory,
    #[serde(skip)]
    started_at_ms: Option<u64>,
}

/// The progress of an image pull.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Pull {
    pub bytes_done: u64,
    pub bytes_total: u64,
    pub layers_done: u32,
    pub layers_total: u32,
}

impl From<v1::PullProgress> for Pull {
    fn from(wire: v1::PullProgress) -> Self {
        Pull {
            bytes_done: wire.bytes_done,
            bytes_total: wire.bytes_total,
            layers_done: wire.layers_done,
            layers_total: wire.layers_total,
        }
    }
}

impl Pull {
    /// Returns a summary such as `layers 2/5, 10.0MB of 45.0MB`.
    pub fn text(&self) -> String {
        // Docker lists the layers only after it has fetched the manifest.
        if self.layers_total == 0 {
            return "fetching the image manifest".to_owned();
        }
        let layers = format!("layers {}/{}", self.layers_done, self.layers_total);
        if self.bytes_total == 0 {
            return layers;
        }
        format!("{layers}, {} of {}", size_text(self.bytes_done), size_text(self.bytes_total))
    }
}

impl TryFrom<v1::Replica> for Summary {
    type Error = UserError;

    fn try_from(wire: v1::Replica) -> Result<Self, UserError> {
        Ok(Summary {
            mishaps: FailureHistory::of(&wire),
            state: replica_state(wire.state)?,
            id: wire.id,
            host: wire.host,
            container_id: wire.container_id.unwrap_or_default(),
            last_health_at: wire.last_health_at_ms.map(timestamp),
            code: wire.code,
            message: wire.message,
            details: wire.details,
            deployment: wire.deployment,
            service: wire.service,
            revision: wire.revision,
            spec_current: wire.spec_current,
            image: wire.image,
            restart_count: wire.restart_count,
            started_at: wire.started_at_ms.map(timestamp),
            ports: wire.ports,
            pull: wire.pull.map(Pull::from),
            started_at_ms: wire.started_at_ms,
        })
    }
}

impl Summary {
    /// Returns how urgently the replica needs attention.
    pub fn urgency(&self) -> Urgency {
        Urgency::of(self.state, self.code.as_deref())
    }

    /// Returns why the replica is not running; empty if it is healthy.
    pub fn reason(&self) -> String {
        let reason = reason(self.code.as_deref(), self.message.as_deref(), &self.details);
        match (&self.pull, reason.is_empty()) {
            (Some(pull), true) => pull.text(),
            (Some(_) | None, _) => reason,
        }
    }
}

/// Formats `code: message`, with the container's exit code. If there is no message, the `reason` detail is used.
pub fn reason(code: Option<&str>, message: Option<&str>, details: &BTreeMap<String, String>) -> String {
    let message = message.or_else(|| details.get("reason").map(String::as_str)).filter(|text| !text.is_empty());
    let mut text = match (code, message) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        (Some(code), None) => code.to_owned(),
        (None, Some(message)) => message.to_owned(),
        (None, None) => return String::new(),
    };
    if let Some(exit) = details.get("exit_code") {
        text += &format!(" (exit {exit})");
    }
    text
}

/// Returns the first twelve characters, as Docker shows IDs.
pub fn short_id(container_id: &str) -> String {
    if container_id.is_empty() { "-".to_owned() } else { container_id.chars().take(12).collect() }
}

/// Headings of the replica table that `status` prints on a terminal.
pub const SCREEN_HEADINGS: [&str; 7] = ["REPLICA", "STATE", "HOST", "AGE", "RESTARTS", "IMAGE", "PORTS"];

/// Returns a row of the replica table that `status` prints on a terminal.
pub fn screen_row(replica: &Summary, now_ms: u64) -> [String; 7] {
    // The start time is meaningless while the container is not running.
    let started = if replica.urgency() == Urgency::Running { replica.started_at_ms } else { None };
    [
        replica.id.clone(),
        upper(replica.state.as_str()),
        replica.host.clone(),
        or_dash(started.map(|started| age(Duration::from_millis(now_ms.saturating_sub(started))))),
        replica.restart_count.to_string(),
        // Omit the registry here; `get replica` shows it.
        replica.image.rsplit('/').next().unwrap_or_default().to_owned(),
        replica.ports.join(","),
    ]
}

/// Returns a row of the replica table that `status` prints to a pipe.
pub fn status_row(replica: &Summary) -> [String; 6] {
    let health = replica.last_health_at.as_deref().map(seconds_only);
    [
        replica.id.clone(),
        upper(replica.state.as_str()),
        replica.host.clone(),
        short_id(&replica.container_id),
        or_dash(health),
        Some(replica.reason()).filter(|reason| !reason.is_empty()).unwrap_or_else(|| replica.mishaps.text.clone()),
    ]
}

/// Truncates a timestamp to whole seconds, as tables show it.
fn seconds_only(timestamp: &str) -> String {
    match timestamp.split_once('.') {
        Some((seconds, _)) => format!("{seconds}Z"),
        None => timestamp.to_owned(),
    }
}

/// Returns the table cell for a timestamp from a response.
pub fn cell_time(ms: Option<u64>) -> String {
    or_dash(ms.map(timestamp_seconds))
}
