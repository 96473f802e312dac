//! Defines the errors of configuring, opening and scheduling a backup repository.

use jaco_types::{ErrorCode, Hostname, LONGEST_FREEZE, ScheduleError, UserError};

/// An invalid repository address or credentials. No variant includes the address, which may contain a password.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    #[error(
        "a repository is /DIRECTORY, s3:https://HOST/BUCKET[/PREFIX], sftp:USER@HOST:PATH or \
         sftp://USER@HOST:PORT//PATH"
    )]
    Form,
    #[error("the address must have no login; put that into the file of --login-file")]
    HasLogin,
    #[error("the name of a bucket has at least three characters")]
    ShortBucket,
    #[error("the files of the login have {bytes} bytes, and the limit is {limit}")]
    LoginTooLarge { bytes: usize, limit: usize },
    #[error("--login-file and --repository-ca-file are for a repository on S3")]
    OnlyForS3,
    #[error("--ssh-key-file and --known-hosts-file are for a repository over SFTP")]
    OnlyForSftp,
    #[error(
        "S3 needs --login-file with the lines {}=… and {}=…; it may also have {}, and nothing else",
        .needed[0],
        .needed[1],
        .optional.join(" and ")
    )]
    S3Login { needed: [&'static str; 2], optional: [&'static str; 2] },
    #[error("SFTP needs --ssh-key-file with a private key, and --known-hosts-file with what `ssh-keyscan HOST` prints")]
    SftpLogin,
}

impl From<AddressError> for UserError {
    fn from(error: AddressError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            AddressError::Form
            | AddressError::HasLogin
            | AddressError::ShortBucket
            | AddressError::OnlyForS3
            | AddressError::OnlyForSftp
            | AddressError::S3Login { .. }
            | AddressError::SftpLogin => coded(ErrorCode::ValidationFailed),
            AddressError::LoginTooLarge { limit, .. } => coded(ErrorCode::RequestTooLarge).with("limit", limit),
        }
    }
}

/// An error in `jaco backup init`, or an invalid recovery key.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InitError {
    #[error("a node runs a version that knows no repository: upgrade every node first")]
    OlderNode,
    /// Contains the parse error.
    #[error("{0}")]
    MalformedKey(String),
    #[error("this is not the recovery key of the cluster; give the one that `jaco cluster init` printed")]
    OtherKey,
    #[error("a directory is on one node; name it with --node")]
    NodeNeeded,
    #[error("--node is for a repository in a directory; every node reaches S3 and SFTP by itself")]
    NodeNotNeeded,
    #[error("a backup is running; change the repository when `jaco backup status` shows its end")]
    BackupRunning,
}

impl From<InitError> for UserError {
    fn from(error: InitError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            InitError::OlderNode => coded(ErrorCode::VersionIncompatible),
            InitError::MalformedKey(_) | InitError::OtherKey => {
                coded(ErrorCode::ValidationFailed).with("field", "recovery-key-file")
            }
            InitError::NodeNeeded | InitError::NodeNotNeeded => coded(ErrorCode::Usage),
            InitError::BackupRunning => coded(ErrorCode::Conflict),
        }
    }
}

/// An error that prevents a node from accessing the repository. The credential variants contain their cause.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessError {
    #[error("the cluster has no repository for backups; `jaco backup init` gives it one")]
    NoRepository,
    #[error(
        "{host}, the node of the repository, is down or has left the cluster; start it, or attach its disk to \
         another node and name that with `jaco backup init`"
    )]
    NodeLost { host: Hostname },
    #[error("the login cannot be stored")]
    LoginNotStored(String),
    #[error("the login cannot be sealed")]
    LoginNotSealed(String),
    #[error("the repository's login cannot be opened")]
    LoginNotOpened(String),
}

impl From<AccessError> for UserError {
    fn from(error: AccessError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            AccessError::NoRepository => coded(ErrorCode::BackupNotFound),
            AccessError::NodeLost { .. } => coded(ErrorCode::RepositoryUnavailable).with("reason", "missing"),
            AccessError::LoginNotStored(cause)
            | AccessError::LoginNotSealed(cause)
            | AccessError::LoginNotOpened(cause) => coded(ErrorCode::Internal).with("reason", cause),
        }
    }
}

/// An invalid schedule change, or an unknown name in a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("there is no deployment {0:?}; `jaco ls` shows those there are")]
    NoDeployment(String),
    #[error("there is no volume {0:?}; name it as `jaco volume list` does, such as shop/uploads")]
    NoVolume(String),
    #[error("at most {limit} volumes may be left out, and as many deployments have settings of their own")]
    TooManyEntries { limit: usize },
    #[error("the limit of a freeze must be above 0, and at most {}s", LONGEST_FREEZE.as_secs())]
    FreezeLimit,
    #[error("{}", for_backups(.0))]
    Schedule(ScheduleError),
    #[error("the schedule {cron:?} has times that are less than 15 minutes apart")]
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
    error.to_string().replace("a job runs once a minute at most", "backups are 15 minutes apart at least")
}
