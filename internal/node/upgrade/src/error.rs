//! Defines upgrade errors and maps each to its error code.
//!
//! Each message tells the operator what state the node is left in.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use jaco_types::{ErrorCode, UserError, size_text};
use thiserror::Error;

/// Why the upgrade of this node failed.
#[derive(Debug, Error)]
pub(crate) enum UpgradeError {
    #[error(transparent)]
    Installation(#[from] InstallationError),
    #[error("{0}; nothing was changed")]
    Verification(#[from] VerificationError),
    #[error("cannot download {url}: {reason}; nothing was changed")]
    Download { url: String, reason: DownloadError },
    #[error("{0}; nothing was changed")]
    Version(#[from] VersionError),
    /// On success, `rollback` contains the version that is running again.
    #[error(
        "version {version} failed the post-upgrade health check: {reason}. {}; run `journalctl -u jaco` on that \
         node for details",
        describe_rollback(.rollback)
    )]
    HealthCheck { version: String, reason: Box<HealthCheckError>, rollback: Box<Result<String, RollbackError>> },
    /// The URL is invalid, or the daemon rejected a call.
    #[error(transparent)]
    Rejected(#[from] UserError),
}

fn describe_rollback(rollback: &Result<String, RollbackError>) -> String {
    match rollback {
        Ok(version) => format!("Rolled back to {version}"),
        Err(error) => format!("The rollback also failed: {error}"),
    }
}

/// Why the installed files cannot be used or replaced.
#[derive(Debug, Error)]
pub(crate) enum InstallationError {
    #[error("jacod is not in the installation directory; pass --prefix with the directory that contains the binaries")]
    NotInstalled,
    #[error("upgrading requires root; run the command with sudo")]
    NotRoot,
    #[error("another process is already upgrading this node")]
    Locked,
    #[error(
        "the installed binaries belong to a package; upgrade it with the release's install.sh or with `jaco cluster \
         upgrade`, or pass --force to overwrite its files"
    )]
    Packaged { package_manager: &'static str },
    #[error("cannot run {}: {cause}", .program.display())]
    CannotRun { program: PathBuf, cause: io::Error },
    /// A file could not be read or written before any file was replaced.
    #[error("{0}; nothing was changed")]
    Preparation(io::Error),
    #[error("cannot roll back the interrupted upgrade: {0}; install a release with `jaco self-upgrade`")]
    Recovery(io::Error),
    #[error("version {version} cannot run on this node or rejects its configuration: {cause}; nothing was changed")]
    Incompatible { version: String, cause: io::Error },
    /// A rename failed, possibly after others succeeded.
    #[error("{cause}; {}", describe_file_rollback(.rollback))]
    Replacement { cause: io::Error, rollback: io::Result<()> },
    #[error("{program} could not install {package}: {cause}; jacod was not restarted")]
    PackageManager { program: &'static str, package: String, cause: io::Error },
}

fn describe_file_rollback(rollback: &io::Result<()>) -> String {
    match rollback {
        Ok(()) => "the previous files were restored".to_owned(),
        Err(error) => error.to_string(),
    }
}

/// Why a release is not trusted.
#[derive(Debug, Error)]
pub(crate) enum VerificationError {
    #[error("this build has no release key; save the release public key as {}", .file.display())]
    NoKey { file: PathBuf },
    #[error("{}: {cause}", .file.display())]
    UnreadableKey { file: PathBuf, cause: io::Error },
    #[error("{} is not a valid minisign public key ({cause})", .file.display())]
    InvalidKey { file: PathBuf, cause: minisign_verify::Error },
    #[error("invalid built-in release key: {0}")]
    InvalidBuiltInKey(minisign_verify::Error),
    #[error("{dir}/SHA256SUMS is not signed with the release key ({cause})")]
    WrongSignature { dir: String, cause: minisign_verify::Error },
    #[error("the signature does not belong to a JACO release")]
    NoRelease,
    #[error("this node requires the release tarball {needed}, not {requested}")]
    WrongTarball { needed: String, requested: String },
    #[error("the release does not include {name}")]
    NotListed { name: String },
    #[error("{name} does not match its signed digest")]
    WrongDigest { name: String },
}

/// Why a release file could not be downloaded.
#[derive(Debug, Error)]
pub enum DownloadError {
    /// `curl` cannot be started.
    #[error("cannot run curl: {0}")]
    NoCurl(io::Error),
    /// `curl` was started without a pipe.
    #[error("cannot capture the output of curl")]
    NoOutput,
    /// The output of `curl` cannot be read.
    #[error(transparent)]
    Pipe(#[from] io::Error),
    /// The transfer failed. Contains the first line of `curl`'s error output.
    #[error("{0}")]
    Transfer(String),
    /// The file exceeds this number of bytes.
    #[error("the file is larger than {}", size_text(*.0))]
    TooLarge(u64),
    /// The deadline has passed.
    #[error("the download timed out")]
    TimedOut,
}

/// Why the node may not switch from its version to a release.
#[derive(Debug, PartialEq, Eq, Error)]
pub(crate) enum VersionError {
    #[error(
        "version {to} supports only feature level {supported} and cannot read this cluster's state, which is at \
         level {stored}"
    )]
    BelowFeatureLevel { to: String, supported: u32, stored: u32 },
    #[error("version {to} is older than {from}; pass --allow-downgrade to downgrade")]
    Downgrade { from: String, to: String },
    #[error(
        "cannot check whether version {to} can read the cluster state, because that requires a node that is running \
         in a cluster; start jacod first"
    )]
    UnknownFeatureLevel { to: String },
    #[error("versions {from} and {to} are incompatible; move all nodes to {major}.{next_minor} first")]
    SkipsMinorVersion { from: String, to: String, major: u64, next_minor: u64 },
}

/// Why a new daemon failed the post-upgrade health check.
#[derive(Debug, Error)]
pub(crate) enum HealthCheckError {
    /// The installed binary cannot even report its version.
    #[error(transparent)]
    Binary(InstallationError),
    #[error(transparent)]
    Exited(Exited),
    #[error("{unit} is running a different jacod, version {version}")]
    OtherDaemon { unit: &'static str, version: String },
    #[error("timed out after {} s: {last_failure}", .timeout.as_secs())]
    TimedOut { timeout: Duration, last_failure: Unhealthy },
}

/// The daemon exited or failed to start.
#[derive(Debug, Error)]
#[error("{}", .reason.as_deref().unwrap_or("the daemon exited"))]
pub(crate) struct Exited {
    /// The reason that the daemon reported to systemd.
    pub(crate) reason: Option<String>,
}

/// The latest failure of a daemon that is running but unhealthy.
#[derive(Debug, Error)]
pub(crate) enum Unhealthy {
    #[error("the daemon is not responding")]
    Unresponsive,
    #[error("the node is not ready")]
    NotReady,
    #[error("{}", .0.message)]
    FailedCall(UserError),
}

/// Why the rollback to the previous daemon failed.
#[derive(Debug, Error)]
pub(crate) enum RollbackError {
    #[error(transparent)]
    Files(io::Error),
    #[error(transparent)]
    Exited(Exited),
    #[error("{}", .0.message)]
    FailedCall(UserError),
}

/// Why a cluster upgrade stopped.
#[derive(Debug, Error)]
pub enum ClusterError {
    /// The responding node is not a cluster member.
    #[error("this node does not belong to a cluster; use `jaco self-upgrade` to upgrade a single node")]
    NoCluster,
    /// A node is unavailable, so restarting another could break the quorum.
    #[error(
        "node {hostname} is not ready, so no more nodes are upgraded; repair or remove it, then run the command \
         again"
    )]
    NotReady {
        /// The unavailable node.
        hostname: String,
    },
    /// The cluster's upgrade record belongs to a different upgrade.
    #[error("another upgrade has started; see `jaco node list`")]
    Superseded,
    /// The node did not report a result before the deadline.
    #[error("the upgrade is still in progress; run the command again later")]
    TimedOut,
    /// A call failed, or the node reported this error as the result of its upgrade.
    #[error(transparent)]
    Reported(#[from] UserError),
    /// One of the errors above occurred while upgrading a node.
    #[error("{hostname}: {cause}")]
    AtNode {
        /// The node.
        hostname: String,
        /// Whether no node was upgraded before this one.
        is_first: bool,
        /// The failure.
        cause: Box<ClusterError>,
    },
}

impl From<UpgradeError> for UserError {
    fn from(error: UpgradeError) -> Self {
        let text = error.to_string();
        match error {
            UpgradeError::Installation(error) => error.into(),
            UpgradeError::Verification(_) => UserError::new(ErrorCode::UpgradeVerificationFailed, text),
            UpgradeError::Download { .. } => UserError::new(ErrorCode::Unreachable, text),
            UpgradeError::Version(_) => UserError::new(ErrorCode::VersionIncompatible, text),
            UpgradeError::HealthCheck { .. } => UserError::new(ErrorCode::UpgradeFailed, text),
            UpgradeError::Rejected(error) => error,
        }
    }
}

impl From<InstallationError> for UserError {
    fn from(error: InstallationError) -> Self {
        let text = error.to_string();
        match error {
            InstallationError::NotInstalled => UserError::new(ErrorCode::Usage, text),
            InstallationError::NotRoot => UserError::new(ErrorCode::PermissionDenied, text),
            InstallationError::Locked => UserError::new(ErrorCode::Conflict, text),
            InstallationError::Packaged { package_manager } => {
                UserError::new(ErrorCode::Conflict, text).with("package_manager", package_manager)
            }
            InstallationError::CannotRun { .. }
            | InstallationError::Preparation(_)
            | InstallationError::Recovery(_)
            | InstallationError::Incompatible { .. }
            | InstallationError::Replacement { .. }
            | InstallationError::PackageManager { .. } => UserError::new(ErrorCode::UpgradeFailed, text),
        }
    }
}

impl From<ClusterError> for UserError {
    fn from(error: ClusterError) -> Self {
        let text = error.to_string();
        match error {
            ClusterError::NoCluster => UserError::new(ErrorCode::ClusterUninitialized, text),
            ClusterError::NotReady { hostname } => UserError::new(ErrorCode::Conflict, text).with("hostname", hostname),
            ClusterError::Superseded => UserError::new(ErrorCode::Conflict, text),
            ClusterError::TimedOut => UserError::new(ErrorCode::WaitTimeout, text),
            ClusterError::Reported(error) => error,
            ClusterError::AtNode { hostname, is_first, cause } => {
                let cause = UserError::from(*cause);
                let other_nodes_note = if is_first {
                    "No other node was changed"
                } else {
                    "The nodes that were already upgraded keep the new release"
                };
                let message = format!("{hostname}: {}. {other_nodes_note}", cause.message);
                UserError { message, ..cause }.with("hostname", hostname)
            }
        }
    }
}
