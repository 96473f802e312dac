//! Defines what a build is given, and how it reports.

use std::collections::{BTreeMap, BTreeSet};

use jaco_proto::v1;
use jaco_types::secret::SecretText;
use jaco_types::{BuildSpec, DeploymentName, ErrorCode, UserError};
use tokio::sync::mpsc;

/// A build whose rights were checked.
pub struct Job {
    /// The deployment, which has caches of its own.
    pub deployment: DeploymentName,
    /// What to build.
    pub build: BuildSpec,
    /// The architecture that goes into the fingerprint.
    pub architecture: String,
    /// The values of the build's secrets, by their ids.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// The logins for base images.
    pub logins: Vec<Login>,
    /// The repositories whose images it must not read.
    pub closed_repositories: BTreeSet<String>,
    /// Base images are looked up again, whatever the build says.
    pub pull: bool,
}

/// A login of the cluster.
pub struct Login {
    /// `host[:port][/namespace…]`.
    pub registry: String,
    /// The user.
    pub username: String,
    /// The password or token.
    pub password: SecretText,
}

/// Takes the events of a build to its client. The build stops when the receiver is dropped.
pub type Events = mpsc::Sender<Result<v1::BuildEvent, UserError>>;

pub(crate) async fn report(events: &Events, event: v1::build_event::Event) -> Result<(), UserError> {
    events.send(Ok(v1::BuildEvent { event: Some(event) })).await.map_err(|_| client_gone())
}

pub(crate) fn failed(text: impl Into<String>) -> UserError {
    UserError::new(ErrorCode::BuildFailed, text)
}

pub(crate) fn client_gone() -> UserError {
    failed("the client has gone")
}

/// The error for a file or a program of the node.
pub(crate) fn on_node(error: std::io::Error) -> UserError {
    match error.downcast::<UserError>() {
        Ok(error) => error,
        Err(error) if error.kind() == std::io::ErrorKind::StorageFull => {
            UserError::new(ErrorCode::DiskFull, "the node has no room for the files of the build")
        }
        Err(error) => failed(format!("the node cannot prepare it: {error}")),
    }
}
