//! Defines the errors of fetching and storing images and blobs.

use std::io;

use jaco_registry_client::RegistryError;
use jaco_types::{ErrorCode, Hostname, UserError};

/// An error in fetching or storing an image or one of its blobs. The messages are shown to users.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ImageError {
    /// No responding node has the blob, and no upstream registry was queried.
    #[error("no reachable node has the image; start the nodes that are down, or run `jaco apply --build`")]
    Missing,
    /// No node has the blob, and the upstream registry did not provide it.
    #[error(transparent)]
    Upstream(#[from] RegistryError),
    /// The received data does not match the request.
    #[error("the data received for {0} does not match its digest or size")]
    Mismatch(String),
    /// The source stopped sending.
    #[error("the download was interrupted: {0}")]
    Interrupted(String),
    /// The blob would use up the disk's reserved space.
    #[error(
        "the node does not have enough disk space for the image; free up space under its data_dir, or run `jaco \
         image prune`"
    )]
    DiskFull,
    /// A layer is larger than Docker should unpack.
    #[error("a layer unpacks to more than {}; store data of this size in a volume", jaco_types::size_text(*.0))]
    TooLarge(u64),
    /// A disk or socket operation on this node failed.
    #[error("the node's image store failed: {0}")]
    Io(String),
    /// A manifest or digest is malformed.
    #[error("{0}")]
    Invalid(String),
}

impl ImageError {
    /// Whether the upstream registry is rate limiting requests.
    pub fn is_rate_limited(&self) -> bool {
        matches!(self, ImageError::Upstream(RegistryError::RateLimited { .. }))
    }

    /// Whether the error is local to this node, so that another source would not help.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self, ImageError::DiskFull | ImageError::Io(_))
    }
}

impl From<io::Error> for ImageError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ImageError::DiskFull,
            _ => ImageError::Io(error.to_string()),
        }
    }
}

impl From<ImageError> for UserError {
    fn from(error: ImageError) -> Self {
        let code = match error {
            ImageError::Mismatch(_) => ErrorCode::DigestMismatch,
            ImageError::DiskFull => ErrorCode::DiskFull,
            ImageError::TooLarge(_) => ErrorCode::RequestTooLarge,
            ImageError::Missing
            | ImageError::Upstream(_)
            | ImageError::Interrupted(_)
            | ImageError::Io(_)
            | ImageError::Invalid(_) => ErrorCode::ImagePullFailed,
        };
        UserError::new(code, error.to_string())
    }
}

/// An error that currently prevents images from being replicated or cleaned up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplicationError {
    /// No quorum has the image. `rejections` contains the error from each voter that lacks it.
    #[error("image {digest:.19} must be replicated to {needed} of the voters before it can be used{}", format_rejections(.rejections))]
    TooFewCopies { digest: String, needed: usize, rejections: Vec<(Hostname, UserError)> },
    /// A cleanup would delete the blobs received so far, because nothing references them yet.
    #[error("this node is receiving an image; try again after the apply finishes")]
    ImageArriving,
}

fn format_rejections(rejections: &[(Hostname, UserError)]) -> String {
    rejections.iter().map(|(host, error)| format!("; {host}: {}", error.message)).collect()
}

impl From<ReplicationError> for UserError {
    fn from(error: ReplicationError) -> Self {
        let message = error.to_string();
        match error {
            ReplicationError::TooFewCopies { digest, .. } => {
                UserError::new(ErrorCode::ImagePullFailed, message).with("digest", digest)
            }
            ReplicationError::ImageArriving => UserError::new(ErrorCode::Conflict, message),
        }
    }
}
