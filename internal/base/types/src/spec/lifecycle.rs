//! Defines restart policies and container lifecycle hooks.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::serde_help::{is_default, nanos};

/// Whether a container is restarted after it exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestartMode {
    /// Every exit is a failure and causes a restart.
    #[default]
    Always,
    /// Exit code 0 completes the replica; any other causes a restart.
    OnFailure,
    /// Exit code 0 completes the replica; any other fails it permanently.
    No,
    /// Like `OnFailure`, but a container that Docker stopped is restarted whatever its exit code. Since feature level 8.
    UnlessCompleted,
}

/// The limits from `deploy.restart_policy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartLimits {
    /// The number of consecutive restarts after which the replica fails permanently.
    #[serde(skip_serializing_if = "is_default")]
    pub max_attempts: Option<u32>,
    /// A fixed delay before each restart, instead of exponential backoff.
    #[serde(skip_serializing_if = "is_default", with = "nanos")]
    pub delay: Option<Duration>,
    /// Running this long resets the count of consecutive failures.
    #[serde(skip_serializing_if = "is_default", with = "nanos")]
    pub window: Option<Duration>,
}

/// Commands that run in a container at certain points in its lifecycle.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Hooks {
    /// After each start.
    #[serde(skip_serializing_if = "is_default")]
    pub post_start: Vec<Hook>,
    /// Before the stop signal.
    #[serde(skip_serializing_if = "is_default")]
    pub pre_stop: Vec<Hook>,
    /// Before a backup of one of the container's volumes, instead of stopping the container.
    #[serde(skip_serializing_if = "is_default")]
    pub pre_backup: Vec<Hook>,
}

/// One command of [`Hooks`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Hook {
    /// The executable and its arguments.
    pub command: Vec<String>,
    /// Empty: the container's user.
    pub user: String,
    /// Empty: the container's working directory.
    pub working_dir: String,
    /// Additional environment variables, as `NAME=value`.
    pub environment: Vec<String>,
}
