//! Defines internal errors: failures caused by this node, such as its disk or keys, and not by the request.
//!
//! They reach the user with the code `internal`. The text of the [`Step`] is the message, and the cause is in
//! `details.reason`:
//!
//! ```text
//! Step::NodeKey.failed("permission denied")
//!     message: "cannot read or create the node key"    details.reason: "permission denied"
//! ```

use std::fmt::Display;

use jaco_types::UserError;

/// A failed step and its cause.
#[derive(Debug, thiserror::Error)]
#[error("{step}")]
pub(crate) struct InternalError {
    step: Step,
    reason: String,
}

/// The steps that can fail, each with its user-facing message.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum Step {
    // The node's own files and keys.
    #[error("cannot access the data directory")]
    DataDirectory,
    #[error("cannot open the node directory")]
    NodeDirectory,
    /// Reading or creating the node ID.
    #[error("cannot read or create the node ID")]
    NodeIdentity,
    #[error("cannot read or create the node key")]
    NodeKey,
    #[error("cannot read or create the node's encryption key")]
    EncryptionKey,
    /// Creating the CSR for the node certificate.
    #[error("cannot create the node's certificate signing request")]
    CertificateRequest,
    #[error("cannot read the node certificate")]
    ReadCertificate,
    #[error("cannot store the node certificate")]
    StoreCertificate,
    #[error("cannot read node/join.json in the data directory")]
    JoinRecord,
    /// Reading the state that a recovery starts from.
    #[error("cannot read this node's cluster state")]
    NodeState,
    /// Checking, before a recovery, whether the node was restored from a snapshot.
    #[error("cannot check whether this node was restored from a snapshot")]
    CheckSnapshotRestore,

    // Initializing and joining a cluster.
    /// The task that prepares the cluster panicked or was cancelled.
    #[error("cluster initialization was interrupted")]
    Init,
    /// A join task panicked or was cancelled.
    #[error("the join was interrupted")]
    Join,
    #[error("cannot create the cluster CA")]
    CreateCa,
    #[error("invalid name for the first operator")]
    FirstOperator,
    #[error("the join response contains no valid certificate")]
    JoinResponse,

    // The cluster CA and the data key.
    #[error("cannot sign the certificate")]
    Sign,
    #[error("cannot rotate the cluster CA")]
    RotateCa,
    #[error("cannot rotate the data key")]
    RotateDataKey,
    /// Decrypting a value. Also used when encryption fails.
    #[error("cannot decrypt the cluster's encrypted data on this node")]
    Decrypt,

    // Committing a command.
    /// The command's plan produced no transaction.
    #[error("the command produced no change to commit")]
    Propose,
    #[error("cannot encode the response; nothing was written")]
    EncodeReply,
    #[error("the change was applied, but its response cannot be decoded")]
    DecodeReply,

    // Restores, recoveries and restore dry runs.
    #[error("cannot read the backup")]
    ReadBackup,
    #[error("cannot complete an earlier restore or recovery")]
    FinishEarlierRestore,
    /// Reading the state that a restore finds in the data directory.
    #[error("cannot read the existing cluster state")]
    ExistingState,
    /// Computing the first records of the restored or recovered cluster (the new incarnation).
    #[error("cannot compute the initial state of the restored or recovered cluster")]
    PlanIncarnation,
    /// Preparing the directory in which a recovery builds the new incarnation.
    #[error("cannot prepare the staging directory for the recovered cluster")]
    StageIncarnation,
    /// Writing the records of the new incarnation to disk.
    #[error("cannot write the state of the restored or recovered cluster")]
    WriteIncarnation,
    #[error("cannot move the restored state into place")]
    InstallRestoredState,
    #[error("cannot move the recovered state into place")]
    InstallRecoveredState,
    /// Writing a backup into the temporary data directory of a dry run.
    #[error("cannot write the restored state")]
    WriteDryRun,
    /// Reading the state that a dry run wrote.
    #[error("cannot open the restored state")]
    OpenDryRun,
}

impl Step {
    /// Returns the error for this step with the given cause.
    pub(crate) fn failed(self, reason: impl Display) -> InternalError {
        InternalError { step: self, reason: reason.to_string() }
    }
}

/// Shorthand for `Step::Decrypt.failed(reason)`, for use with `map_err`.
pub(crate) fn decrypt_error(reason: impl Display) -> InternalError {
    Step::Decrypt.failed(reason)
}

impl From<InternalError> for UserError {
    fn from(error: InternalError) -> Self {
        UserError::internal(error.step.to_string(), error.reason)
    }
}
