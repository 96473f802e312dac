//! Defines the record that decides which of a replicated volume's two copies may be used. `jaco_replication` explains
//! the protocol.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::spec::serde_help::is_default;
use crate::{DeploymentName, NodeId};

/// A volume that DRBD mirrors between two nodes. It outlives revisions and its deployment. Since feature level 8.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicatedVolume {
    /// The record's key. Determines the DRBD minor number and TCP port.
    pub number: u8,
    /// Distinguishes the volume's files from those of an earlier record for the same volume.
    pub id: u64,
    /// The Docker volume name.
    pub volume: String,
    /// The deployment that declared the volume.
    pub deployment: DeploymentName,
    /// See [`crate::VolumeCopy::source`].
    pub source: String,
    /// The size of the file system in bytes.
    pub size: u64,
    /// Whether the file system is mounted with `sync`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_sync: bool,
    /// Whether the data is on the pair or in a plain Docker volume.
    pub phase: ReplicationPhase,
    /// The two copies and their state.
    pub pair: Pair,
    /// What the leader asks the primary to do.
    #[serde(default, skip_serializing_if = "is_default")]
    pub request: Option<PairRequest>,
    /// The node that an operator is moving the volume to.
    #[serde(default, skip_serializing_if = "is_default")]
    pub destination: Option<NodeId>,
    /// The standby that was replaced. It keeps its outdated copy until its successor is in sync.
    #[serde(default, skip_serializing_if = "is_default")]
    pub former_standby: Option<NodeId>,
    /// The nodes that have DRBD and enough disk space for a copy. Each node maintains its own entry.
    #[serde(default, skip_serializing_if = "is_default")]
    pub candidates: BTreeSet<NodeId>,
    /// The nodes whose copy an operator has abandoned. It may contain writes that no other copy has, so it is neither
    /// overwritten nor deleted until the operator removes it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub diverged: BTreeSet<NodeId>,
    /// In [`ReplicationPhase::Removed`]: the nodes that have no copy left.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cleared_by: BTreeSet<NodeId>,
}

/// The lifecycle of a [`ReplicatedVolume`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicationPhase {
    /// Containers use a plain volume, while its node copies the data to the pair.
    Enabling,
    /// Containers use the pair.
    Active,
    /// Containers use the pair, while the primary copies the data to a plain volume.
    Disabling,
    /// The nodes delete their copies. The volume may already have another record.
    Removed,
}

/// A planned change to a [`Pair`]. It has no effect once the pair has changed accordingly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PairRequest {
    /// Let the standby on this node take over.
    SwitchOver(NodeId),
    /// Make this node the standby.
    ReplaceStandby(NodeId),
}

impl ReplicatedVolume {
    /// The standby of a volume for which no second node is available. It behaves like a node that has left the cluster.
    pub const NO_NODE: NodeId = NodeId(0);
    const FIRST_PORT: u16 = 7800;

    /// Returns the TCP port on which both nodes replicate the volume, at their mesh addresses.
    pub fn port(&self) -> u16 {
        Self::FIRST_PORT + u16::from(self.number)
    }

    /// Creates the record for an empty volume.
    pub fn new(number: u8, volume: &crate::VolumeCopy, size: u64, pair: Pair) -> Self {
        ReplicatedVolume {
            number,
            id: 0,
            volume: volume.volume.clone(),
            deployment: volume.deployment.clone(),
            source: volume.source.clone(),
            size,
            is_sync: false,
            phase: ReplicationPhase::Active,
            pair,
            request: None,
            destination: None,
            former_standby: None,
            candidates: BTreeSet::new(),
            diverged: BTreeSet::new(),
            cleared_by: BTreeSet::new(),
        }
    }

    /// Returns the name that `jaco volume` commands accept, such as `shop/db`.
    pub fn name(&self) -> String {
        format!("{}/{}", self.deployment, self.source)
    }

    /// Returns the name of the directory that stores a node's copy. A machine that rejoins the cluster has a new node
    /// ID, so its earlier copy is never mistaken for a stale one and overwritten.
    pub fn copy_name(&self, node: NodeId) -> String {
        format!("{}.{}.{:x}", self.volume, self.id, node.0)
    }

    /// Whether containers use the pair, rather than a plain volume.
    pub fn holds_data(&self) -> bool {
        matches!(self.phase, ReplicationPhase::Active | ReplicationPhase::Disabling)
    }

    /// Whether the node is the primary or the standby.
    pub fn has_role(&self, node: NodeId) -> bool {
        self.phase != ReplicationPhase::Removed && self.pair.contains(node)
    }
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

    /// Whether the node is the primary or the standby.
    pub fn contains(&self, node: NodeId) -> bool {
        self.primary.node == node || self.standby.node == node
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
