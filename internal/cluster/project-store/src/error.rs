//! Defines the blob store's errors, with their codes, advice and details.

use std::io;

use jaco_types::{BlobId, ErrorCode, Hostname, UserError};

/// Why a blob cannot be stored or retrieved.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BlobError {
    /// The disk is full, or the blob would use the space reserved for the Raft log.
    #[error("not enough disk space on the node for the project files")]
    DiskFull,
    #[error(
        "the node stores {} MiB of project files, and another {} MiB would exceed its quota of {} MiB",
        mebibytes(*.used_bytes),
        mebibytes(*.requested_bytes),
        mebibytes(*.quota_bytes)
    )]
    OverQuota { used_bytes: u64, requested_bytes: u64, quota_bytes: u64 },
    #[error("the uploaded files do not match their digest and were discarded")]
    Mismatch(BlobId),
    #[error("the project files are not on any reachable node")]
    Missing(BlobId),
    /// The blobs did not reach a quorum. `errors` holds the error from each node that lacks them.
    #[error("cannot replicate the project files to the required {needed} nodes, so nothing was applied{}", format_node_errors(.errors))]
    TooFewCopies { needed: usize, errors: Vec<(Hostname, UserError)> },
    #[error("cannot store or read the project files")]
    Io(#[source] io::Error),
}

fn mebibytes(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}

fn format_node_errors(errors: &[(Hostname, UserError)]) -> String {
    errors.iter().map(|(host, error)| format!("; {host}: {}", error.message)).collect()
}

impl From<io::Error> for BlobError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull => BlobError::DiskFull,
            _ => BlobError::Io(error),
        }
    }
}

impl From<BlobError> for UserError {
    fn from(error: BlobError) -> Self {
        let with_advice = |code, advice: &str| UserError::new(code, format!("{error}; {advice}"));
        match &error {
            BlobError::DiskFull => with_advice(ErrorCode::DiskFull, "free up space under its data_dir"),
            BlobError::OverQuota { quota_bytes, .. } => {
                let advice = "raise blob_quota in jacod.yaml on every node, or wait: files that no revision uses \
                              are deleted after a day";
                with_advice(ErrorCode::RequestTooLarge, advice).with("reason", "blob_quota").with("limit", quota_bytes)
            }
            BlobError::Mismatch(blob) => {
                with_advice(ErrorCode::DigestMismatch, "run `jaco apply` again").with("blob", blob)
            }
            BlobError::Missing(blob) => {
                let advice = "start the nodes that are down, or run `jaco apply` again";
                with_advice(ErrorCode::BlobMissing, advice).with("blob", blob)
            }
            BlobError::TooFewCopies { .. } => UserError::new(ErrorCode::BlobMissing, error.to_string()),
            BlobError::Io(cause) => UserError::internal(error.to_string(), cause),
        }
    }
}
