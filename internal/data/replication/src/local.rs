//! Describes what a node observes about its own copy of a volume, and the actions that change it.

use jaco_types::AttachmentId;
use serde::{Deserialize, Serialize};

/// One node's side of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Local {
    /// The node's copy.
    pub copy: LocalCopy,
    /// The containers that use the volume.
    pub workload: Workload,
}

/// The state of a node's copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LocalCopy {
    /// The node has no files for the volume.
    Missing,
    /// The files exist, but DRBD does not use them.
    Detached,
    /// The copy has a DRBD device.
    Attached(Device),
}

/// The containers that use a volume on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Workload {
    /// They may run.
    Allowed,
    /// None may start, but some are still running.
    Lingering,
    /// None may start, and every process has exited or has received SIGKILL.
    Gone,
}

/// A DRBD device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Device {
    /// Identifies this attachment.
    pub attachment: AttachmentId,
    /// Whether the attachment began with blank metadata.
    pub is_reset: bool,
    /// The standby's attachment that the latest [`Action::Connect`] named.
    pub link: Option<AttachmentId>,
    /// Whether the device has DRBD's role `Primary`, which is required to open it.
    pub is_promoted: bool,
    /// The connection to the other copy.
    pub connection: Connection,
    /// The state of this copy.
    pub disk: Disk,
    /// The last known state of the other copy.
    pub peer_disk: Disk,
    /// Whether the kernel holds all I/O.
    pub is_suspended: bool,
    /// Whether the file system is mounted.
    pub is_mounted: bool,
}

/// The connection state of a [`Device`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Connection {
    /// The kernel neither makes nor accepts a connection.
    StandAlone,
    /// The kernel may connect at any moment.
    Connecting,
    /// The kernel has not noticed a failure of the connection. The peer may already be gone.
    Connected,
}

/// DRBD's disk states.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Disk {
    /// The disk returned an I/O error, or was never attached completely.
    Failed,
    /// The copy is unusable until a resync has finished.
    Inconsistent,
    /// The other copy is newer.
    Outdated,
    /// The copy was attached again and has not been compared with the other one, which may be newer.
    Consistent,
    /// The copy had all writes when it was last connected, or it is the only one that has received any since.
    UpToDate,
    /// The peer is not connected.
    Unknown,
}

/// A change to a node's side of a volume. After a crash, [`Local`] shows whether it has happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Action {
    /// Creates the files, with an empty file system that is up to date.
    Create,
    /// Creates the DRBD device, with a new [`AttachmentId`].
    Attach {
        /// Whether to start with blank metadata, which forces a full resync. Creates the files if they are missing.
        reset: bool,
    },
    /// Lets the kernel connect to the other copy, and reconnect after failures.
    Connect {
        /// Both sides must name the same attachment, or DRBD rejects the connection.
        link: AttachmentId,
        /// Whether this copy is overwritten if both copies have changed.
        discard: bool,
    },
    /// Closes the connection. If the device is promoted and its peer was up to date, the kernel suspends I/O.
    Disconnect,
    /// Promotes a disconnected device.
    Promote,
    /// Ends the suspension of a disconnected device. The held writes succeed without the other copy.
    Resume,
    /// Mounts the file system.
    Mount,
    /// Allows the containers to run.
    Start,
    /// Stops the containers gracefully.
    Stop,
    /// Sends SIGKILL to all processes of the containers. It does not wait, because they cannot exit while I/O is held.
    Kill,
    /// Unmounts the file system.
    Unmount,
    /// Demotes the device.
    Demote,
    /// Removes the DRBD device. The files stay.
    Detach,
}
