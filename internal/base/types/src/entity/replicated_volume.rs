//! Defines the record that decides which of a replicated volume's two copies may be used. `jaco_replication` explains
//! the protocol.

use serde::{Deserialize, Serialize};

use crate::NodeId;
use crate::spec::serde_help::is_default;

/// A volume that DRBD mirrors between two nodes. Since feature level 8.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicatedVolume {
    /// The Docker volume name.
    pub volume: String,
    /// A random number that distinguishes the volume's files from those of an earlier volume with the same name.
    pub id: u64,
    /// Determines the DRBD minor number and TCP port. Unique within the cluster.
    pub number: u8,
    /// The size of the file system in bytes.
    pub size: u64,
    /// Whether the file system is mounted with `sync`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_sync: bool,
    /// The two copies and their state.
    pub pair: Pair,
}

/// The two copies of a [`ReplicatedVolume`]. Every change must check the record's version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pair {
    /// The copy that containers use.
    pub primary: PairMember,
    /// The other copy.
    pub standby: PairMember,
    /// What is known about the standby.
    pub state: PairState,
}

/// One copy of a [`Pair`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PairMember {
    /// The node that stores the copy.
    pub node: NodeId,
    /// Whether the node's files are this copy.
    pub content: CopyContent,
}

/// Whether the files on a node can be used as its copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyContent {
    /// The copy has not been filled yet. A primary creates an empty file system, and a standby needs a full resync.
    New,
    /// DRBD's metadata describes the copy correctly.
    Intact,
    /// The node was restored from a snapshot, so the copy lacks writes that DRBD's metadata does not show. It is never
    /// promoted, and needs a full resync.
    Restored,
}

/// Identifies one attachment of a copy to DRBD. It is random, and is lost when the node reboots or detaches the copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AttachmentId(pub u64);

/// The replication state of a [`Pair`]. The attachment is always the standby's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PairState {
    /// The primary is disconnected, and its copy has every acknowledged write.
    Alone,
    /// The standby has lost its attachment. Either copy may be the newer one.
    Detached,
    /// The primary may connect to this attachment. Either copy may be the newer one.
    Syncing(AttachmentId),
    /// This attachment has every acknowledged write for as long as its disk is up to date.
    InSync(AttachmentId),
    /// Like [`PairState::InSync`], and the primary has asked the standby to take over.
    Released(AttachmentId),
}

impl PairState {
    /// Returns the attachment that the primary may be connected to.
    pub fn attachment(self) -> Option<AttachmentId> {
        match self {
            PairState::Alone | PairState::Detached => None,
            PairState::Syncing(id) | PairState::InSync(id) | PairState::Released(id) => Some(id),
        }
    }

    /// Whether the standby may take over.
    pub fn is_in_sync(self) -> bool {
        matches!(self, PairState::InSync(_) | PairState::Released(_))
    }
}

impl PairMember {
    /// Creates a member whose copy has not been filled yet.
    pub fn new(node: NodeId) -> PairMember {
        PairMember { node, content: CopyContent::New }
    }
}

impl Pair {
    /// Creates the pair for an empty volume.
    pub fn new(primary: NodeId, standby: NodeId) -> Pair {
        Pair { primary: PairMember::new(primary), standby: PairMember::new(standby), state: PairState::Alone }
    }

    /// Returns the pair after `node` is found to be restored from a snapshot. The node must not use its copy until this
    /// is committed.
    #[must_use]
    pub fn after_restore_of(self, node: NodeId) -> Pair {
        if self.standby.node == node {
            self.with_unusable_standby(CopyContent::Restored)
        } else if self.primary.node == node && self.primary.content == CopyContent::Intact {
            Pair { primary: PairMember { node, content: CopyContent::Restored }, ..self }
        } else {
            self
        }
    }

    /// Returns the pair after the standby's files have turned out not to be its copy.
    #[must_use]
    pub fn with_unusable_standby(self, content: CopyContent) -> Pair {
        let state = if self.state == PairState::Alone { PairState::Alone } else { PairState::Detached };
        Pair { standby: PairMember { content, ..self.standby }, state, ..self }
    }
}
