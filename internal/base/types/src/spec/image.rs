//! Parses image references, and determines which CPU architectures can run an image.

use std::collections::BTreeSet;

use super::{ContainerSpec, ImageSource, ServiceSpec};

/// The registry part of the local Docker names of pinned images. No such host exists: `.internal` is reserved.
pub const INTERNAL_REGISTRY: &str = "jaco.internal";

/// What a registry reports for a tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageInfo {
    /// The digest of the tag's manifest or index, with its algorithm.
    pub digest: String,
    /// The OCI names of the supported Linux architectures; empty if the registry lists none.
    pub architectures: BTreeSet<String>,
}

/// The parts of an image's configuration that affect its containers' data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageConfig {
    /// Environment variables, each as `NAME=value`.
    pub environment: Vec<String>,
    /// The paths of the `VOLUME` instructions.
    pub volumes: BTreeSet<String>,
}

/// Splits a reference without a digest into repository and tag. The tag defaults to `latest`.
pub fn repository_and_tag(image: &str) -> (&str, &str) {
    image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((image, "latest"))
}

/// Returns the OCI name of the architecture that this binary was built for.
pub fn local_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "arm" => "arm",
        "riscv64" => "riscv64",
        "s390x" => "s390x",
        // A node with an unknown architecture is eligible for every image.
        _ => "",
    }
}

/// Returns the older architecture that CPUs of `architecture` can also run, or `architecture` itself if there is none.
pub fn compatible_architecture(architecture: &str) -> &str {
    match architecture {
        "amd64" => "386",
        "arm64" => "arm",
        other => other,
    }
}

impl ContainerSpec {
    /// Whether `image` is a name, with or without a tag, that can be resolved at a registry. The allowed characters are
    /// restricted, because the reference becomes part of a URL.
    pub fn is_tag_reference(&self) -> bool {
        let is_valid_component = |part: &str| {
            part.starts_with(|first: char| first.is_ascii_alphanumeric())
                && part.chars().all(|c| c.is_ascii_alphanumeric() || "._-:".contains(c))
        };
        self.image.split('/').all(is_valid_component) && !self.image.starts_with("sha256:")
    }

    /// Returns the digest that identifies the image on every node: the digest that the tag resolved to, or else the one
    /// written in `image`. A digest in `image` is ignored if `platform` is set, because an index digest does not
    /// identify a single platform.
    pub fn pinned_digest(&self) -> Option<&str> {
        let is_sha256 = |digest: &&str| {
            digest
                .strip_prefix("sha256:")
                .is_some_and(|hex| hex.len() == 64 && hex.bytes().all(|c| c.is_ascii_hexdigit()))
        };
        let explicit_digest = self.image.split_once('@').map(|(_, digest)| digest).filter(is_sha256);
        if self.platform.is_some() {
            return self.digest.as_deref();
        }
        self.digest.as_deref().or(explicit_digest)
    }

    fn repository(&self) -> &str {
        repository_and_tag(self.image.split_once('@').map_or(&self.image, |(name, _)| name)).0
    }

    /// Returns the reference that Docker pulls from the registry.
    pub fn registry_image(&self) -> String {
        self.pinned_digest().map_or_else(|| self.image.clone(), |digest| format!("{}@{digest}", self.repository()))
    }

    /// Returns the local Docker name of the image. A pinned image has a JACO-specific name, however it was obtained.
    pub fn engine_image(&self) -> String {
        let Some(digest) = self.pinned_digest() else { return self.image.clone() };
        // Keep the name recognizable in `docker ps`, using only the characters that Docker allows.
        let basename = self.repository().rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
        let words = basename.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        format!("{INTERNAL_REGISTRY}/{}:{}", Vec::from_iter(words).join("-"), digest.replace(':', "-"))
    }
}

impl ServiceSpec {
    /// Whether the image was uploaded with `jaco push`.
    pub fn has_pushed_image(&self) -> bool {
        self.image_source == ImageSource::Cluster && self.built_from.is_none()
    }

    /// Whether a node with this architecture can run the image. True if the node's or the image's architecture is
    /// unknown (empty).
    pub fn runs_on(&self, architecture: &str) -> bool {
        // With `platform`, the user has chosen explicitly, and may have set up an emulator.
        self.container.platform.is_some()
            || architecture.is_empty()
            || self.architectures.is_empty()
            || self.architectures.contains(architecture)
            || self.architectures.contains(compatible_architecture(architecture))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(image: &str) -> ContainerSpec {
        ContainerSpec { image: image.to_owned(), digest: Some("sha256:ab".to_owned()), ..Default::default() }
    }

    #[test]
    fn pinned_digest_replaces_the_tag_but_not_the_port() {
        for (image, pinned) in
            [("nginx", "nginx"), ("nginx:1", "nginx"), ("r:5000/a", "r:5000/a"), ("r:5000/a/b:1.2", "r:5000/a/b")]
        {
            assert!(container(image).is_tag_reference());
            assert_eq!(container(image).registry_image(), format!("{pinned}@sha256:ab"));
        }
    }

    #[test]
    fn pinned_image_has_an_internal_docker_name() {
        assert_eq!(container("r:5000/a/My_app.:1").engine_image(), "jaco.internal/my-app:sha256-ab");
        let hex = "0".repeat(64);
        let explicit_digest = ContainerSpec { image: format!("r/app:1@sha256:{hex}"), ..Default::default() };
        assert_eq!(explicit_digest.engine_image(), format!("jaco.internal/app:sha256-{hex}"));
        assert_eq!(explicit_digest.registry_image(), format!("r/app@sha256:{hex}"));
        let emulated = ContainerSpec { platform: Some("linux/arm64".to_owned()), ..explicit_digest };
        assert_eq!(emulated.engine_image(), emulated.image);
    }

    #[test]
    fn digests_ids_and_url_unsafe_references_are_not_tags() {
        for image in
            ["a@sha256:00", "a:1@sha256:00", "sha256:00", "../containers/x", "a/../b", "a?b", "a#b", "a//b", ""]
        {
            assert!(!container(image).is_tag_reference(), "{image}");
        }
    }
}
