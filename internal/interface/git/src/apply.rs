//! Runs `jaco apply` in a checkout, as a remote client of this node.

use std::net::SocketAddr;
use std::path::PathBuf;

use jaco_identity::OperatorToken;
use jaco_state::BoxFuture;
use jaco_types::{ErrorCode, GitSource, Hostname};

use crate::process::{self, Log, one_line};

/// A checkout to apply.
pub struct Job {
    /// The source.
    pub source: GitSource,
    /// The root of the checkout.
    pub root: PathBuf,
    /// The label, for a preview.
    pub preview: Option<String>,
    /// The run's token.
    pub token: OperatorToken,
    /// The fingerprint of the cluster CA.
    pub ca_fingerprint: String,
}

/// Why a checkout was not applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplyError {
    /// The commit is at fault.
    Rejected(String),
    /// The cluster or the Git server was unavailable, so another attempt may succeed.
    Interrupted(String),
}

/// Applies checkouts. Tests replace it.
pub trait Applier: Send + Sync + 'static {
    /// Builds the images and commits the revision, without waiting for the rollout.
    fn apply<'a>(&'a self, job: &'a Job, log: &'a Log) -> BoxFuture<'a, Result<(), ApplyError>>;
}

/// Applies checkouts with the `jaco` binary, so that a commit is read exactly as on a laptop.
pub struct JacoApply {
    /// The path of `jaco`.
    pub program: PathBuf,
    /// This node's API port.
    pub server: SocketAddr,
    /// The name in this node's certificate.
    pub hostname: Hostname,
}

impl Applier for JacoApply {
    fn apply<'a>(&'a self, job: &'a Job, log: &'a Log) -> BoxFuture<'a, Result<(), ApplyError>> {
        Box::pin(async move {
            let Job { source, root, preview, token, ca_fingerprint } = job;
            let mut jaco = process::command(&self.program);
            jaco.current_dir(root.join(&source.directory)).args(["apply", "--token-file=-"]).args([
                format!("--server={}", self.server),
                format!("--server-name={}", self.hostname),
                format!("--ca-fingerprint={ca_fingerprint}"),
                format!("--git-source={}", source.name),
            ]);
            jaco.arg("--checkout").arg(root);
            jaco.args(source.overrides_name.then(|| format!("--project-name={}", source.name)));
            jaco.args(source.files.iter().map(|file| format!("--file={file}")));
            jaco.args(source.profiles.iter().map(|profile| format!("--profile={profile}")));
            jaco.args(preview.iter().map(|label| format!("--preview={label}")));
            let token = token.reveal();
            let ran = process::run(&mut jaco, token.as_bytes(), log, async |stdout| log.read_from(stdout).await).await;
            let cannot_run = |error| ApplyError::Interrupted(format!("cannot run {}: {error}", self.program.display()));
            let (status, ()) = ran.map_err(cannot_run)?;
            match status.code() {
                Some(0) => Ok(()),
                Some(126 | 127) => Err(cannot_run(std::io::Error::other(one_line(&log.text())))),
                Some(code) => Err(failure(code, &log.text())),
                None => Err(ApplyError::Interrupted(format!("`jaco apply` ended with {status}"))),
            }
        })
    }
}

fn failure(exit_code: i32, log: &str) -> ApplyError {
    let reason = log.lines().rev().find_map(|line| line.strip_prefix("Error: "));
    let reason = reason.map_or_else(|| format!("`jaco apply` exited with code {exit_code}"), one_line);
    let is_unavailable =
        [ErrorCode::Unreachable, ErrorCode::NoLeader, ErrorCode::QuorumLost, ErrorCode::OutcomeUnknown]
            .iter()
            .any(|code| i32::from(code.exit_code()) == exit_code);
    if is_unavailable { ApplyError::Interrupted(reason) } else { ApplyError::Rejected(reason) }
}
