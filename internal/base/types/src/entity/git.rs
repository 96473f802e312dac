//! Defines the records for deploying from Git. Both require feature level 8.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::EncryptedValue;
use crate::DeploymentName;

/// A branch that a deployment follows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GitSource {
    /// The deployment.
    pub name: DeploymentName,
    /// Whether `name` overrides the deployment name in the files, as `jaco apply -p` does.
    pub overrides_name: bool,
    /// The repository URL, which contains no password.
    pub url: String,
    /// The branch, without `refs/heads/`.
    pub branch: String,
    /// The project directory, relative to the repository root. Empty for the root.
    pub directory: String,
    /// The `--file` arguments of `jaco apply`.
    pub files: Vec<String>,
    /// The `--profile` arguments of `jaco apply`.
    pub profiles: Vec<String>,
    /// The patterns of the branches that get previews.
    pub previews: Vec<String>,
    /// Whether the files may use host access settings.
    pub allows_privileged: bool,
    /// Whether polling is suspended.
    pub is_paused: bool,
    /// The public deploy key. Empty unless the URL uses SSH.
    pub deploy_key: String,
    /// The SSH server's host keys, in `known_hosts` format.
    pub known_hosts: String,
    /// The paths of the secret files, relative to the project directory.
    pub secret_files: BTreeSet<String>,
    /// The private deploy key, the webhook secret and the content of the secret files.
    pub secrets: EncryptedValue,
    /// Cluster time.
    pub added_at_ms: u64,
    /// Why the branch cannot be read; `None` if the last attempt succeeded.
    pub failure: Option<String>,
}

/// One attempt to apply a commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GitRun {
    /// The name of the source.
    pub source: DeploymentName,
    /// The source's deployment, or one of its previews.
    pub deployment: DeploymentName,
    /// Increases with each run of the deployment.
    pub number: u64,
    /// The branch.
    pub branch: String,
    /// The commit ID, in hexadecimal.
    pub commit: String,
    /// The first line of the commit message. Untrusted text.
    pub subject: String,
    /// The progress.
    pub state: GitRunState,
    /// How often the run was started. It is started again if a leader change interrupts it.
    pub attempts: u32,
    /// Whether `jaco git sync` has requested another run, even if the branch has not moved.
    pub is_sync_requested: bool,
    /// Milliseconds since the Unix epoch.
    pub started_at_ms: u64,
    /// The end of the output of `jaco apply`, which may quote secrets.
    pub log: Option<EncryptedValue>,
}

/// The progress of a [`GitRun`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GitRunState {
    /// `jaco apply` has started.
    Running,
    /// The commit became this revision. The deployment's record has the outcome of its rollout.
    Applied(u64),
    /// The commit was not applied, for this reason.
    Failed(String),
}

impl GitRun {
    /// Returns the record key. A deployment's keys sort in run order.
    pub fn key_of(deployment: &DeploymentName, number: u64) -> String {
        format!("{deployment}/{number:020}")
    }

    /// Returns the abbreviated commit ID.
    pub fn short_commit(&self) -> &str {
        self.commit.get(..8).unwrap_or(&self.commit)
    }

    /// Returns the revision that the run applied.
    pub fn revision(&self) -> Option<u64> {
        match self.state {
            GitRunState::Applied(revision) => Some(revision),
            GitRunState::Running | GitRunState::Failed(_) => None,
        }
    }
}
