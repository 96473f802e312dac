//! Parses manifests and indexes to find the blobs that they reference. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use crate::digest::Digest;
use crate::error::ImageError;

/// The largest manifest that the OCI distribution specification requires registries to accept.
pub(crate) const MAX_MANIFEST_BYTES: u64 = 4 << 20;

/// A manifest or an index, in OCI or Docker format. Both formats have the same fields.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    media_type: Option<String>,
    pub(crate) config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
    manifests: Option<Vec<Descriptor>>,
}

/// A reference to a blob.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Descriptor {
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    platform: Option<Platform>,
    urls: Option<Vec<String>>,
    annotations: Option<BTreeMap<String, serde_json::Value>>,
}

/// The platform fields of an index entry or an image configuration.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Platform {
    os: String,
    pub(crate) architecture: String,
}

impl Manifest {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, ImageError> {
        // Omit the parser's message, which may quote text from an untrusted registry.
        let invalid = || ImageError::Invalid("the image manifest is in neither OCI nor Docker format".to_owned());
        let manifest: Manifest = serde_json::from_slice(bytes).map_err(|_| invalid())?;
        // Docker and this store could interpret a document that is both a manifest and an index as different images.
        if manifest.config.is_some() == manifest.manifests.is_some() {
            return Err(invalid());
        }
        Ok(manifest)
    }

    /// Returns the media type, which OCI documents may omit.
    pub(crate) fn media_type(&self) -> &str {
        match (&self.media_type, &self.manifests) {
            (Some(declared), _) => declared,
            (None, Some(_)) => "application/vnd.oci.image.index.v1+json",
            (None, None) => "application/vnd.oci.image.manifest.v1+json",
        }
    }

    /// Returns the configuration and the layers, except foreign layers, which have their own URLs and are in no
    /// registry.
    pub(crate) fn blobs(&self) -> impl Iterator<Item = &Descriptor> {
        let layers = self.layers.iter().flatten().filter(|layer| layer.urls.as_ref().is_none_or(Vec::is_empty));
        self.config.iter().chain(layers)
    }

    /// Returns the manifests in an index.
    pub(crate) fn children(&self) -> &[Descriptor] {
        self.manifests.as_deref().unwrap_or_default()
    }

    /// Returns the manifests in an index that Docker could select on these architectures.
    pub(crate) fn children_for(&self, architectures: &BTreeSet<String>) -> Vec<&Descriptor> {
        let built_for = |architecture: &str| {
            let matches_platform =
                |platform: &Platform| platform.os == "linux" && platform.architecture == architecture;
            Vec::from_iter(self.children().iter().filter(|child| child.platform.as_ref().is_none_or(matches_platform)))
        };
        let for_node = |architecture: &String| {
            let native = built_for(architecture);
            if native.is_empty() { built_for(jaco_types::compatible_architecture(architecture)) } else { native }
        };
        architectures.iter().flat_map(for_node).collect()
    }

    /// Returns the attestation manifests for [`Manifest::children_for`]. From version 29.1 on, Docker pulls them with
    /// the image and fails without them.
    pub(crate) fn attestations_for(&self, architectures: &BTreeSet<String>) -> Vec<Digest> {
        let images = Vec::from_iter(self.children_for(architectures).iter().map(|child| child.digest.to_string()));
        let attests_image = |child: &&Descriptor| {
            let annotation = |name: &str| child.annotations.as_ref()?.get(name)?.as_str();
            annotation("vnd.docker.reference.type") == Some("attestation-manifest")
                && annotation("vnd.docker.reference.digest")
                    .is_some_and(|subject| images.iter().any(|image| image == subject))
        };
        self.children().iter().filter(attests_image).map(|child| child.digest).collect()
    }
}
