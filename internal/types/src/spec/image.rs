//! Takes image references apart, and says which processors run an image.

use std::collections::BTreeSet;

use super::{ContainerSpec, ServiceSpec};

/// What a registry says of a tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageInfo {
    /// The digest of the tag's manifest or index, with its algorithm.
    pub digest: String,
    /// The architectures that it has for Linux, by their OCI names; empty if the registry names none.
    pub architectures: BTreeSet<String>,
}

/// Splits a reference without a digest into repository and tag. The tag is `latest` if none is written.
pub fn repository_and_tag(image: &str) -> (&str, &str) {
    image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((image, "latest"))
}

/// The OCI name of the architecture that this program was built for.
pub fn own_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "arm" => "arm",
        "riscv64" => "riscv64",
        "s390x" => "s390x",
        // A node without an architecture is offered every image.
        _ => "",
    }
}

impl ContainerSpec {
    /// Whether `image` is a name with or without a tag, which a registry can be asked for. The text becomes a part of a URL.
    pub fn names_a_tag(&self) -> bool {
        let is_plain = |part: &str| {
            part.starts_with(|first: char| first.is_ascii_alphanumeric())
                && part.chars().all(|c| c.is_ascii_alphanumeric() || "._-:".contains(c))
        };
        self.image.split('/').all(is_plain) && !self.image.starts_with("sha256:")
    }

    /// The reference that the engine gets: by digest if the image is pinned.
    pub fn engine_image(&self) -> String {
        match &self.digest {
            Some(digest) => format!("{}@{digest}", repository_and_tag(&self.image).0),
            None => self.image.clone(),
        }
    }
}

impl ServiceSpec {
    /// Whether a node of this architecture can run the image. An architecture that is not known is empty, and excludes nothing.
    pub fn runs_on(&self, architecture: &str) -> bool {
        let also_runs = match architecture {
            "amd64" => "386",
            "arm64" => "arm",
            other => other,
        };
        // With `platform` the user has chosen, and may have set up an emulator.
        self.container.platform.is_some()
            || architecture.is_empty()
            || self.architectures.is_empty()
            || self.architectures.contains(architecture)
            || self.architectures.contains(also_runs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(image: &str) -> ContainerSpec {
        ContainerSpec { image: image.to_owned(), digest: Some("sha256:ab".to_owned()), ..Default::default() }
    }

    #[test]
    fn a_pin_takes_the_place_of_the_tag_and_not_of_a_port() {
        for (image, pinned) in
            [("nginx", "nginx"), ("nginx:1", "nginx"), ("r:5000/a", "r:5000/a"), ("r:5000/a/b:1.2", "r:5000/a/b")]
        {
            assert!(container(image).names_a_tag());
            assert_eq!(container(image).engine_image(), format!("{pinned}@sha256:ab"));
        }
    }

    #[test]
    fn digests_ids_and_texts_that_would_change_a_url_are_no_tags() {
        for image in
            ["a@sha256:00", "a:1@sha256:00", "sha256:00", "../containers/x", "a/../b", "a?b", "a#b", "a//b", ""]
        {
            assert!(!container(image).names_a_tag(), "{image}");
        }
    }
}
