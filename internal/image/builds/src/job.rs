//! Defines the inputs of a build, and how it reports events.

use std::collections::{BTreeMap, BTreeSet};

use jaco_proto::v1;
use jaco_types::secret::SecretText;
use jaco_types::{BuildSpec, DeploymentName, ErrorCode, UserError};
use tokio::sync::mpsc;

use crate::error::BuildError;

/// An authorized build request.
pub struct Job {
    /// The deployment. Each deployment has its own caches.
    pub deployment: DeploymentName,
    /// What to build.
    pub build: BuildSpec,
    /// The architecture, which is part of the fingerprint (the hash of the build's inputs).
    pub architecture: String,
    /// The images of other services that the build uses, by their names in the Dockerfile.
    pub bases: BTreeMap<String, v1::BuiltImageResponse>,
    /// The references that Docker can pull those images from, by the same names.
    pub base_references: BTreeMap<String, String>,
    /// The values of the build secrets, by ID.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// The registry credentials for base images.
    pub logins: Vec<Login>,
    /// The repositories whose images the build must not read.
    pub denied_repositories: BTreeSet<String>,
    /// Whether to resolve base images again, regardless of the build's own setting.
    pub pull: bool,
}

impl Job {
    /// Returns the Docker features that the build requires.
    pub fn required_features(&self) -> RequiredFeatures {
        RequiredFeatures {
            source_policy: !self.denied_repositories.is_empty(),
            named_contexts: !self.bases.is_empty() || !self.build.additional_contexts.is_empty(),
        }
    }

    /// Encodes the job for a worker. The worker serves the base images itself, so their references are omitted.
    pub fn into_wire(self) -> Result<v1::AuthorizedBuild, UserError> {
        let Job { deployment, build, architecture, bases, secrets, logins, denied_repositories, pull, .. } = self;
        let login = |Login { registry, username, password }| v1::authorized_build::Login {
            registry,
            username,
            password: password.reveal().to_owned(),
        };
        Ok(v1::AuthorizedBuild {
            deployment: deployment.to_string(),
            spec: serde_json::to_vec(&build).map_err(|error| UserError::internal("cannot encode the build", error))?,
            architecture,
            bases,
            secrets,
            logins: logins.into_iter().map(login).collect(),
            denied_repositories: denied_repositories.into_iter().collect(),
            pull,
        })
    }

    /// Reverses [`Job::into_wire`].
    pub fn from_wire(wire: v1::AuthorizedBuild) -> Result<Job, UserError> {
        let login = |v1::authorized_build::Login { registry, username, password }| Login {
            registry,
            username,
            password: password.into(),
        };
        // The parser's error could quote a build argument.
        let undecodable =
            |_| UserError::new(ErrorCode::VersionIncompatible, "this worker cannot read the build; upgrade it");
        Ok(Job {
            deployment: DeploymentName::new(wire.deployment)?,
            build: serde_json::from_slice(&wire.spec).map_err(undecodable)?,
            architecture: wire.architecture,
            bases: wire.bases,
            base_references: BTreeMap::new(),
            secrets: wire.secrets,
            logins: wire.logins.into_iter().map(login).collect(),
            denied_repositories: wire.denied_repositories.into_iter().collect(),
            pull: wire.pull,
        })
    }

    pub(crate) fn fingerprint(&self, files: &str) -> String {
        let bases = self.bases.iter().map(|(name, image)| (name.clone(), image.fingerprint.clone()));
        self.build.fingerprint(files, &self.architecture, &bases.collect())
    }
}

/// Build features that older Docker versions lack.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequiredFeatures {
    /// Whether the build needs a source policy that denies some repositories.
    pub source_policy: bool,
    /// Whether the build needs `--build-context`.
    pub named_contexts: bool,
}

/// Registry credentials stored in the cluster.
pub struct Login {
    /// `host[:port][/namespace…]`.
    pub registry: String,
    /// The username.
    pub username: String,
    /// The password or token.
    pub password: SecretText,
}

/// Sends build events to the client. The build is aborted when the receiver is dropped.
pub type Events = mpsc::Sender<Result<v1::BuildEvent, UserError>>;

pub(crate) async fn report(events: &Events, event: v1::build_event::Event) -> Result<(), BuildError> {
    events.send(Ok(v1::BuildEvent { event: Some(event) })).await.map_err(|_| BuildError::ClientDisconnected)
}
