//! Defines the blob store's errors, with their codes, advice and details.

use std::io;

use jaco_types::{BlobId, ErrorCode, Hostname, UserError};

/// Why a blob cannot be stored or retrieved.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BlobError {
    /// The disk is full, or the blob would use the space reserved for the Raft log.
    #[error("the node's disk has no room for the project's files")]
    NoRoom,
    #[error(
        "the node holds {} MiB of project files, and {} MiB more exceed its quota of {} MiB",
        mebibytes(*.used_bytes),
        mebibytes(*.wanted_bytes),
        mebibytes(*.quota_bytes)
    )]
    OverQuota { used_bytes: u64, wanted_bytes: u64, quota_bytes: u64 },
    #[error("the files that arrived do not have their digest, and were dropped")]
    Mismatch(BlobId),
    #[error("no reachable node has the project's files")]
    Missing(BlobId),
    /// The blobs did not reach a quorum. `refusals` holds the error from each node that lacks them.
    #[error("the project's files must be on {needed} nodes, so nothing was applied{}", listed(.refusals))]
    TooFewCopies { needed: usize, refusals: Vec<(Hostname, UserError)> },
    #[error("the project's files cannot be stored or read")]
    Io(#[source] io::Error),
}

fn mebibytes(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}

fn listed(refusals: &[(Hostname, UserError)]) -> String {
    refusals.iter().map(|(host, error)| format!("; {host}: {}", error.message)).collect()
}

impl From<io::Error> for BlobError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull => BlobError::NoRoom,
            _ => BlobError::Io(error),
        }
    }
}

impl From<BlobError> for UserError {
    fn from(error: BlobError) -> Self {
        let advised = |code, advice: &str| UserError::new(code, format!("{error}; {advice}"));
        match &error {
            BlobError::NoRoom => advised(ErrorCode::DiskFull, "free some space below its data_dir"),
            BlobError::OverQuota { quota_bytes, .. } => {
                let advice = "raise blob_quota in jacod.yaml on every node, or wait: files that no revision uses go \
                              after a day";
                advised(ErrorCode::RequestTooLarge, advice).with("reason", "blob_quota").with("limit", quota_bytes)
            }
            BlobError::Mismatch(blob) => advised(ErrorCode::DigestMismatch, "apply again").with("blob", blob),
            BlobError::Missing(blob) => {
                let advice = "start the nodes that are down, or run `jaco apply` again";
                advised(ErrorCode::BlobMissing, advice).with("blob", blob)
            }
            BlobError::TooFewCopies { .. } => UserError::new(ErrorCode::BlobMissing, error.to_string()),
            BlobError::Io(cause) => UserError::internal(error.to_string(), cause),
        }
    }
}
