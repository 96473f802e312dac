//! Defines the errors and warnings for pinning image tags to digests, and for pushing and removing images.

use std::collections::BTreeSet;

use jaco_types::{ErrorCode, Hostname, ServiceName, UserError};

/// Why an image cannot be pinned, pushed or removed. `reason` is the registry's response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImageError {
    #[error("cannot resolve image {image:?}, so nothing was applied: {reason}")]
    LookupFailed { service: ServiceName, image: String, reason: String },
    /// Only a warning. `noun` is the user-facing word for the kind of service.
    #[error("cannot resolve image {image:?}, so {noun} {service:?} stays on {digest:.19}: {reason}")]
    KeepsPinnedDigest { noun: &'static str, service: ServiceName, image: String, digest: String, reason: String },
    /// Only a warning.
    #[error(
        "cannot resolve image {image:?} ({reason}); {noun} {service:?} will be pinned to the digest from its first \
         pull, and runs each node's local image if no pull succeeds"
    )]
    Unpinned { noun: &'static str, service: ServiceName, image: String, reason: String },
    /// Only a warning.
    #[error(
        "tag {image} points to a new image, but {service} keeps its current one because {stateful_service} has data: \
         {risk}; back up the data, then update the image with `jaco apply --pull`"
    )]
    HeldBack { service: ServiceName, stateful_service: ServiceName, image: String, risk: String },
    #[error(
        "the new image of {service} was not applied because the service has data: {risk}; specify the old version \
         in the tag of its base image, or take a backup and apply with `--pull`"
    )]
    BaseVersionChanged { service: ServiceName, risk: String },
    #[error(
        "image {image:?} of service {service:?} is built for {}, but {mismatch}; build it for that architecture, or \
         set `platform` if an emulator is installed",
        joined(built_for)
    )]
    WrongArchitecture {
        service: ServiceName,
        image: String,
        built_for: BTreeSet<String>,
        mismatch: ArchitectureMismatch,
    },
    #[error("{0:.80} is not an image name with a tag; tag the image with `docker tag`, and push that name")]
    NoTag(String),
    #[error("{identity} has reached the limit of {limit} pushed tags; remove some with `jaco image remove`")]
    TooManyTags { identity: String, limit: usize },
    #[error(
        "found no image pushed as {image:.80} that {identity} may remove; images that were not pushed are deleted \
         with the last revision that uses them"
    )]
    NothingToRemove { identity: String, image: String },
}

/// The nodes that would have to run an image built for a different architecture.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArchitectureMismatch {
    #[error("the service's eligible nodes are {}", joined(architectures))]
    AllNodes { architectures: BTreeSet<String> },
    #[error("the service also runs on {hostname}, which is {architecture}")]
    GlobalServiceNode { hostname: Hostname, architecture: String },
    #[error("the service's data is on {hostname}, which is {architecture}")]
    NodeWithData { hostname: Hostname, architecture: String },
}

fn joined(architectures: &BTreeSet<String>) -> String {
    Vec::from_iter(architectures.iter().map(String::as_str)).join(", ")
}

impl From<ImageError> for UserError {
    fn from(error: ImageError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match &error {
            ImageError::LookupFailed { service, image, .. }
            | ImageError::KeepsPinnedDigest { service, image, .. }
            | ImageError::Unpinned { service, image, .. } => {
                with_code(ErrorCode::ImagePullFailed).with("service", service).with("image", image)
            }
            ImageError::HeldBack { service, image, .. } | ImageError::WrongArchitecture { service, image, .. } => {
                with_code(ErrorCode::ValidationFailed).with("service", service).with("image", image)
            }
            ImageError::BaseVersionChanged { service, .. } => {
                with_code(ErrorCode::ValidationFailed).with("service", service)
            }
            ImageError::NoTag(_) | ImageError::NothingToRemove { .. } => {
                with_code(ErrorCode::ValidationFailed).with("field", "image")
            }
            ImageError::TooManyTags { limit, .. } => {
                with_code(ErrorCode::RequestTooLarge).with("limit", limit).with("unit", "tags")
            }
        }
    }
}
