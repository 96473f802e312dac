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
    #[error("{url} cannot be downloaded: {reason}; nothing was changed")]
    Download { url: String, reason: DownloadError },
    #[error("{0}; nothing was changed")]
    Version(#[from] VersionError),
    /// `rollback` holds the version that is running again.
    #[error(
        "{version} does not work: {reason}. {}; `journalctl -u jaco` on that node shows more",
        after_way_back(.way_back)
    )]
    Probation { version: String, reason: Box<ProbationError>, way_back: Box<Result<String, WayBackError>> },
    /// The URL is invalid, or the daemon rejected a call.
    #[error(transparent)]
    Refused(#[from] UserError),
}

fn after_way_back(way_back: &Result<String, WayBackError>) -> String {
    match way_back {
        Ok(version) => format!("{version} runs again"),
        Err(error) => format!("Going back failed too: {error}"),
    }
}

/// Why the installed files cannot be used or replaced.
#[derive(Debug, Error)]
pub(crate) enum InstallationError {
    #[error("jacod is not installed there; --prefix names the directory of the programs")]
    NotInstalled,
    #[error("an upgrade needs root; run it with sudo")]
    NotRoot,
    #[error("another program is upgrading this node")]
    Locked,
    #[error(
        "these programs belong to a package; upgrade it with the release's install.sh or with \
         `jaco cluster upgrade`, or pass --force to replace its files"
    )]
    Packaged { package_manager: &'static str },
    #[error("{} does not run: {cause}", .program.display())]
    DoesNotRun { program: PathBuf, cause: io::Error },
    /// A file could not be read or written before any file was replaced.
    #[error("{0}; nothing was changed")]
    Preparation(io::Error),
    #[error("{version} does not run on this node, or refuses its configuration: {cause}; nothing was changed")]
    Unfit { version: String, cause: io::Error },
    /// A rename failed, possibly after others succeeded.
    #[error("{cause}; {}", after_files_way_back(.way_back))]
    Replacement { cause: io::Error, way_back: io::Result<()> },
    #[error("{program} could not install {package}: {cause}; jacod was not restarted")]
    PackageManager { program: &'static str, package: String, cause: io::Error },
}

fn after_files_way_back(way_back: &io::Result<()>) -> String {
    match way_back {
        Ok(()) => "the previous files are back".to_owned(),
        Err(error) => error.to_string(),
    }
}

/// Why a release is not trusted.
#[derive(Debug, Error)]
pub(crate) enum VerificationError {
    #[error("this build has no release key; put the public key at {}", .file.display())]
    NoKey { file: PathBuf },
    #[error("{}: {cause}", .file.display())]
    UnreadableKey { file: PathBuf, cause: io::Error },
    #[error("{} is no minisign key ({cause})", .file.display())]
    InvalidKey { file: PathBuf, cause: minisign_verify::Error },
    #[error("the built-in key: {0}")]
    InvalidBuiltInKey(minisign_verify::Error),
    #[error("{folder}/SHA256SUMS is not signed with the release key ({cause})")]
    WrongSignature { folder: String, cause: minisign_verify::Error },
    #[error("the signature is not that of a release of JACO")]
    NoRelease,
    #[error("this node needs {needed}, and not {named}")]
    OtherTarball { needed: String, named: String },
    #[error("the release has no {name}")]
    NotListed { name: String },
    #[error("{name} does not have the signed digest")]
    WrongDigest { name: String },
}

/// Why a release file could not be downloaded.
#[derive(Debug, Error)]
pub enum DownloadError {
    /// `curl` cannot be started.
    #[error("curl: {0}")]
    NoCurl(io::Error),
    /// `curl` was started without a pipe.
    #[error("curl has no output")]
    NoOutput,
    /// The output of `curl` cannot be read.
    #[error(transparent)]
    Pipe(#[from] io::Error),
    /// The transfer failed. Contains the first line of `curl`'s error output.
    #[error("{0}")]
    Transfer(String),
    /// The file exceeds this number of bytes.
    #[error("it is larger than {}", size_text(*.0))]
    TooLarge(u64),
    /// The deadline has passed.
    #[error("it takes too long")]
    TooSlow,
}

/// Why the node may not switch from its version to a release.
#[derive(Debug, PartialEq, Eq, Error)]
pub(crate) enum VersionError {
    #[error("{to} supports feature level {supported}, and cannot read this cluster's state of level {stored}")]
    BelowFeatureLevel { to: String, supported: u32, stored: u32 },
    #[error("{to} is older than {from}; pass --allow-downgrade if that is meant")]
    Downgrade { from: String, to: String },
    #[error("only a running node of a cluster can tell whether {to} reads its state; start jacod first")]
    UnknownFeatureLevel { to: String },
    #[error("{from} and {to} do not work together; bring all nodes to {major}.{next_minor} first")]
    SkipsMinorVersion { from: String, to: String, major: u64, next_minor: u64 },
}

/// Why a new daemon failed the post-upgrade health check.
#[derive(Debug, Error)]
pub(crate) enum ProbationError {
    /// The installed binary cannot even report its version.
    #[error(transparent)]
    Program(InstallationError),
    #[error(transparent)]
    Ended(Ended),
    #[error("{unit} runs another jacod, {version}")]
    OtherDaemon { unit: &'static str, version: String },
    #[error("after {} s {shortfall}", .limit.as_secs())]
    TimedOut { limit: Duration, shortfall: Shortfall },
}

/// The daemon exited or failed to start.
#[derive(Debug, Error)]
#[error("{}", .reason.as_deref().unwrap_or("its process has ended"))]
pub(crate) struct Ended {
    /// The reason that the daemon reported to systemd.
    pub(crate) reason: Option<String>,
}

/// The latest failure of a daemon that is running but unhealthy.
#[derive(Debug, Error)]
pub(crate) enum Shortfall {
    #[error("it does not answer")]
    Silent,
    #[error("its node is not ready")]
    NotReady,
    #[error("{}", .0.message)]
    FailedCall(UserError),
}

/// Why the rollback to the previous daemon failed.
#[derive(Debug, Error)]
pub(crate) enum WayBackError {
    #[error(transparent)]
    Files(io::Error),
    #[error(transparent)]
    Ended(Ended),
    #[error("{}", .0.message)]
    FailedCall(UserError),
}

/// Why a cluster upgrade stopped.
#[derive(Debug, Error)]
pub enum ClusterError {
    /// The responding node is not a cluster member.
    #[error("this node belongs to no cluster; `jaco self-upgrade` upgrades a single node")]
    NoCluster,
    /// A node is unavailable, so restarting another could break the quorum.
    #[error("{hostname} is not ready, so no further node is upgraded; repair or remove it, and run this again")]
    NotReady {
        /// The unavailable node.
        hostname: String,
    },
    /// The cluster's upgrade record belongs to a different upgrade.
    #[error("another upgrade has begun; see `jaco node list`")]
    Superseded,
    /// The node did not report a result before the deadline.
    #[error("its upgrade has not ended yet, and goes on; run this again later")]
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
            UpgradeError::Probation { .. } => UserError::new(ErrorCode::UpgradeFailed, text),
            UpgradeError::Refused(error) => error,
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
            InstallationError::DoesNotRun { .. }
            | InstallationError::Preparation(_)
            | InstallationError::Unfit { .. }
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
                let others =
                    if is_first { "No other node was touched" } else { "The nodes before it keep the release" };
                let message = format!("{hostname}: {}. {others}", cause.message);
                UserError { message, ..cause }.with("hostname", hostname)
            }
        }
    }
}
