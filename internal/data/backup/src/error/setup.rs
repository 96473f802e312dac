//! Defines the errors of configuring, opening and scheduling a backup repository.

use jaco_types::{ErrorCode, Hostname, MAX_FREEZE, ScheduleError, UserError};

/// An invalid repository address or credentials. No variant includes the address, which may contain a password.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    #[error(
        "invalid repository address; use /DIRECTORY, s3:https://HOST/BUCKET[/PREFIX], sftp:USER@HOST:PATH or \
         sftp://USER@HOST:PORT//PATH"
    )]
    InvalidFormat,
    #[error("the repository address must not contain credentials; pass them with --login-file")]
    ContainsCredentials,
    #[error("the bucket name must be at least three characters long")]
    ShortBucket,
    #[error("the credential files total {bytes} bytes, which exceeds the limit of {limit}")]
    CredentialsTooLarge { bytes: usize, limit: usize },
    #[error("--login-file and --repository-ca-file apply only to an S3 repository")]
    OnlyForS3,
    #[error("--ssh-key-file and --known-hosts-file apply only to an SFTP repository")]
    OnlyForSftp,
    #[error(
        "S3 requires --login-file with the lines {}=… and {}=…; the only other variables allowed are {}",
        .needed[0],
        .needed[1],
        .optional.join(" and ")
    )]
    S3Credentials { needed: [&'static str; 2], optional: [&'static str; 2] },
    #[error(
        "SFTP requires --ssh-key-file with a private key, and --known-hosts-file with the output of `ssh-keyscan \
         HOST`"
    )]
    SftpCredentials,
}

impl From<AddressError> for UserError {
    fn from(error: AddressError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            AddressError::InvalidFormat
            | AddressError::ContainsCredentials
            | AddressError::ShortBucket
            | AddressError::OnlyForS3
            | AddressError::OnlyForSftp
            | AddressError::S3Credentials { .. }
            | AddressError::SftpCredentials => coded(ErrorCode::ValidationFailed),
            AddressError::CredentialsTooLarge { limit, .. } => coded(ErrorCode::RequestTooLarge).with("limit", limit),
        }
    }
}

/// An error in `jaco backup init`, or an invalid recovery key.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InitError {
    #[error("a node runs a version that does not support backup repositories; upgrade all nodes first")]
    OlderNode,
    /// Contains the parse error.
    #[error("{0}")]
    MalformedKey(String),
    #[error("this is not the cluster's recovery key; use the one from `jaco cluster init` or the last rotation")]
    WrongKey,
    #[error("a node runs a version that cannot rotate the recovery key; upgrade all nodes first")]
    RotationUnsupported,
    #[error("the cluster has had recovery key {0} before; name a file that does not exist, to generate a new key")]
    ReusedKey(String),
    #[error(
        "the repository has too many passwords; remove those of unneeded recovery keys with `restic key list` and \
         `restic key remove`, then run the command again with the same file"
    )]
    TooManyPasswords,
    #[error("the recovery key or the repository changed during the rotation; run it again with the same file")]
    ChangedDuringRotation,
    #[error("the repository is reachable, so nothing was changed; run the command without --forget-repository")]
    RepositoryNotLost,
    #[error("a directory repository is local to one node; specify the node with --node")]
    NodeNeeded,
    #[error("--node applies only to a directory repository; every node connects to S3 and SFTP directly")]
    NodeNotNeeded,
    #[error("{0} is a worker, and must not store the other nodes' backups; choose a manager with --node")]
    OnWorker(jaco_types::Hostname),
    #[error("a backup is running; change the repository once `jaco backup status` shows that it has finished")]
    BackupRunning,
}

impl From<InitError> for UserError {
    fn from(error: InitError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            InitError::OlderNode | InitError::RotationUnsupported => coded(ErrorCode::VersionIncompatible),
            InitError::MalformedKey(_) | InitError::WrongKey | InitError::ReusedKey(_) => {
                coded(ErrorCode::ValidationFailed).with("field", "recovery-key-file")
            }
            InitError::NodeNeeded | InitError::NodeNotNeeded | InitError::OnWorker(_) => coded(ErrorCode::Usage),
            InitError::ChangedDuringRotation
            | InitError::RepositoryNotLost
            | InitError::BackupRunning
            | InitError::TooManyPasswords => coded(ErrorCode::Conflict),
        }
    }
}

/// An error that prevents a node from accessing the repository. The credential variants contain their cause.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessError {
    #[error("the cluster has no backup repository; set one up with `jaco backup init`")]
    NoRepository,
    #[error(
        "the repository node {host} is down or has left the cluster; start it, or attach its disk to another node \
         and specify that node with `jaco backup init`"
    )]
    NodeLost { host: Hostname },
    #[error("cannot store the repository credentials")]
    CredentialsNotStored(String),
    #[error("cannot encrypt the repository credentials")]
    CredentialsNotEncrypted(String),
    #[error("cannot decrypt the repository credentials")]
    CredentialsNotDecrypted(String),
}

impl From<AccessError> for UserError {
    fn from(error: AccessError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            AccessError::NoRepository => coded(ErrorCode::BackupNotFound),
            AccessError::NodeLost { .. } => coded(ErrorCode::RepositoryUnavailable).with("reason", "missing"),
            AccessError::CredentialsNotStored(cause)
            | AccessError::CredentialsNotEncrypted(cause)
            | AccessError::CredentialsNotDecrypted(cause) => coded(ErrorCode::Internal).with("reason", cause),
        }
    }
}

/// An invalid schedule change, or an unknown name in a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("deployment {0:?} not found; run `jaco ls` to list deployments")]
    NoDeployment(String),
    #[error("volume {0:?} not found; use the name that `jaco volume list` shows, such as shop/uploads")]
    NoVolume(String),
    #[error(
        "at most {limit} volumes can be excluded from backups, and at most {limit} deployments can have their own \
         backup settings"
    )]
    TooManyEntries { limit: usize },
    #[error("the freeze limit must be greater than 0 and at most {}s", MAX_FREEZE.as_secs())]
    FreezeLimit,
    #[error("{}", for_backups(.0))]
    Schedule(ScheduleError),
    #[error("schedule {cron:?} has runs that are less than 15 minutes apart")]
    TooOften { cron: String },
}

impl From<SettingsError> for UserError {
    fn from(error: SettingsError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            SettingsError::NoDeployment(_) => coded(ErrorCode::DeploymentNotFound),
            SettingsError::NoVolume(_) => coded(ErrorCode::VolumeNotFound),
            SettingsError::TooManyEntries { limit } => coded(ErrorCode::RequestTooLarge).with("limit", limit),
            SettingsError::FreezeLimit | SettingsError::Schedule(_) | SettingsError::TooOften { .. } => {
                coded(ErrorCode::ValidationFailed)
            }
        }
    }
}

/// Rewords a [`ScheduleError`], whose messages refer to jobs.
fn for_backups(error: &ScheduleError) -> String {
    error.to_string().replace("a job runs once a minute at most", "backups must be at least 15 minutes apart")
}
