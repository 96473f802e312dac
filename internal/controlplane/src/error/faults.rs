//! Names the steps that can fail for a reason in this node, such as its disk, its keys or its random numbers, and not in the request.

use std::fmt::Display;

use jaco_types::UserError;

/// A step has failed. Users get `internal`, with the cause in `details.reason`.
#[derive(Debug, thiserror::Error)]
#[error("{step}")]
pub(crate) struct Fault {
    step: Step,
    reason: String,
}

/// The step that has failed. Its text is the user's message; one that is only a noun names what could not be read, made or written.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum Step {
    // The node's own files and keys.
    #[error("the data directory")]
    DataDirectory,
    #[error("the node's directory")]
    NodeDirectory,
    #[error("the node's identity")]
    NodeIdentity,
    #[error("the node's key")]
    NodeKey,
    #[error("the node's sealing key")]
    SealingKey,
    #[error("the node's request")]
    CertificateRequest,
    #[error("the node's certificate")]
    ReadCertificate,
    #[error("the node's certificate cannot be kept")]
    KeepCertificate,
    #[error("the node's join record")]
    JoinRecord,
    #[error("the node's state")]
    NodeState,
    #[error("the node's mark")]
    NodeMark,

    // Founding a cluster, and joining one.
    #[error("the init was cut off")]
    Init,
    #[error("the join was cut off")]
    Join,
    #[error("the cluster's certificate authority")]
    FirstAuthority,
    #[error("the first operator's name")]
    FirstOperator,
    #[error("the member's answer holds no certificate")]
    JoinAnswer,

    // The cluster's authority and its data key.
    #[error("the certificate could not be signed")]
    Sign,
    #[error("the certificate authority cannot be replaced")]
    ReplaceAuthority,
    #[error("the cluster's data key cannot be changed")]
    ReplaceDataKey,
    #[error("what the cluster keeps sealed cannot be opened on this node")]
    OpenSealed,

    // The commit of a command.
    #[error("nothing was proposed")]
    Propose,
    #[error("the answer could not be encoded; nothing was written")]
    EncodeReply,
    #[error("the change was made, but its answer cannot be read")]
    DecodeReply,

    // A restore, a recovery, or the rehearsal of a restore.
    #[error("the backup")]
    ReadBackup,
    #[error("an earlier restore or recovery cannot be finished")]
    FinishEarlierRestore,
    #[error("the state that is there")]
    PresentState,
    #[error("the first state of the new incarnation cannot be made")]
    PlanIncarnation,
    #[error("the new incarnation cannot be built")]
    StageIncarnation,
    #[error("the state of the new incarnation")]
    WriteIncarnation,
    #[error("the restored state cannot be put in place")]
    PlaceRestored,
    #[error("the recovered state cannot be put in place")]
    PlaceRecovered,
    #[error("the restored state cannot be written")]
    WriteRehearsal,
    #[error("the restored state cannot be opened")]
    OpenRehearsal,
}

impl Step {
    pub(crate) fn failed(self, reason: impl Display) -> Fault {
        Fault { step: self, reason: reason.to_string() }
    }
}

/// The fault of [`Step::OpenSealed`].
pub(crate) fn cannot_open(reason: impl Display) -> Fault {
    Step::OpenSealed.failed(reason)
}

impl From<Fault> for UserError {
    fn from(fault: Fault) -> Self {
        UserError::internal(fault.step.to_string(), fault.reason)
    }
}
