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
pub(crate) struct Fault {
    step: Step,
    reason: String,
}

/// The steps that can fail, each with its user-facing message.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum Step {
    // The node's own files and keys.
    #[error("the data directory")]
    DataDirectory,
    #[error("the node's directory")]
    NodeDirectory,
    /// Reading or creating the node ID.
    #[error("the node's identity")]
    NodeIdentity,
    #[error("the node's key")]
    NodeKey,
    #[error("the node's sealing key")]
    SealingKey,
    /// Creating the CSR for the node certificate.
    #[error("the node's request")]
    CertificateRequest,
    #[error("the node's certificate")]
    ReadCertificate,
    #[error("the node's certificate cannot be kept")]
    KeepCertificate,
    #[error("the node's join record")]
    JoinRecord,
    /// Reading the state that a recovery starts from.
    #[error("the node's state")]
    NodeState,
    /// Checking, before a recovery, whether the node was restored from a snapshot.
    #[error("the node's mark")]
    NodeMark,

    // Initializing and joining a cluster.
    /// The task that prepares the cluster panicked or was cancelled.
    #[error("the init was cut off")]
    Init,
    /// A join task panicked or was cancelled.
    #[error("the join was cut off")]
    Join,
    #[error("the cluster's certificate authority")]
    FirstAuthority,
    #[error("the first operator's name")]
    FirstOperator,
    #[error("the member's answer holds no certificate")]
    JoinAnswer,

    // The cluster CA and the data key.
    #[error("the certificate could not be signed")]
    Sign,
    #[error("the certificate authority cannot be replaced")]
    ReplaceAuthority,
    #[error("the cluster's data key cannot be changed")]
    ReplaceDataKey,
    /// Decrypting a value. Also used when encryption fails.
    #[error("what the cluster keeps sealed cannot be opened on this node")]
    OpenSealed,

    // Committing a command.
    /// The command's plan produced no transaction.
    #[error("nothing was proposed")]
    Propose,
    #[error("the answer could not be encoded; nothing was written")]
    EncodeReply,
    #[error("the change was made, but its answer cannot be read")]
    DecodeReply,

    // Restores, recoveries and restore dry runs.
    #[error("the backup")]
    ReadBackup,
    #[error("an earlier restore or recovery cannot be finished")]
    FinishEarlierRestore,
    /// Reading the state that a restore finds in the data directory.
    #[error("the state that is there")]
    PresentState,
    /// Computing the first records of the new incarnation.
    #[error("the first state of the new incarnation cannot be made")]
    PlanIncarnation,
    /// Preparing the directory in which a recovery builds the new incarnation.
    #[error("the new incarnation cannot be built")]
    StageIncarnation,
    /// Writing the records of the new incarnation to disk.
    #[error("the state of the new incarnation")]
    WriteIncarnation,
    #[error("the restored state cannot be put in place")]
    PlaceRestored,
    #[error("the recovered state cannot be put in place")]
    PlaceRecovered,
    /// Writing a backup into the temporary data directory of a dry run.
    #[error("the restored state cannot be written")]
    WriteRehearsal,
    /// Reading the state that a dry run wrote.
    #[error("the restored state cannot be opened")]
    OpenRehearsal,
}

impl Step {
    /// Returns the error for this step with the given cause.
    pub(crate) fn failed(self, reason: impl Display) -> Fault {
        Fault { step: self, reason: reason.to_string() }
    }
}

/// Shorthand for `Step::Decrypt.failed(reason)`, for use with `map_err`.
pub(crate) fn cannot_open(reason: impl Display) -> Fault {
    Step::OpenSealed.failed(reason)
}

impl From<Fault> for UserError {
    fn from(fault: Fault) -> Self {
        UserError::internal(fault.step.to_string(), fault.reason)
    }
}
