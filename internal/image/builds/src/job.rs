//! Defines the inputs of a build, and how it reports events.

use std::collections::{BTreeMap, BTreeSet};

use jaco_proto::v1;
use jaco_types::secret::SecretText;
use jaco_types::{BuildSpec, DeploymentName, UserError};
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
