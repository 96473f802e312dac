//! Defines what an agent needs from its node: the block device, and the containers that use it.

use std::io;
use std::net::SocketAddrV4;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use jaco_state::{BoxFuture, View};
use jaco_types::{MeshPeer, NodeId, ReplicatedVolume};
use serde::{Deserialize, Serialize};

use crate::advice::peer_of;
use crate::local::{Action, LocalCopy, Workload};

/// Far above the minor numbers that operators and other tools choose for their own DRBD devices.
const FIRST_MINOR: u32 = 100_000;
pub(crate) const MINORS: RangeInclusive<u32> = FIRST_MINOR..=FIRST_MINOR + u8::MAX as u32;

/// The directory for mount points and other state that a reboot must delete.
pub(crate) const RUNTIME: &str = "/run/jaco-volumes";
/// The directory in the volume's file system that containers see.
pub(crate) const DATA_DIRECTORY: &str = "data";

/// The settings of a volume on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    /// The name of the directory that stores the copy.
    pub name: String,
    /// The DRBD minor number.
    pub minor: u32,
    /// The size of the file system in bytes.
    pub size: u64,
    /// Whether to mount the file system with `sync`.
    pub is_sync: bool,
    /// This node's address and the peer's, in the WireGuard mesh. `None` while one of them is not in the mesh.
    pub addresses: Option<[SocketAddrV4; 2]>,
}

impl Resource {
    /// Returns the settings of `volume` on `node`.
    pub fn new(view: &View, volume: &ReplicatedVolume, node: NodeId) -> Resource {
        let port = volume.port();
        let address = |node| Some(SocketAddrV4::new(view.on_node::<MeshPeer>(node).next()?.address, port));
        Resource {
            name: volume.copy_name(node),
            minor: FIRST_MINOR + u32::from(volume.number),
            size: volume.size,
            is_sync: volume.is_sync,
            addresses: address(node).zip(address(peer_of(volume.pair, node))).map(Into::into),
        }
    }

    /// Returns where the volume is mounted on its primary.
    pub fn mount_point(&self) -> PathBuf {
        Path::new(RUNTIME).join("mounts").join(&self.name)
    }

    /// Returns the directory with the volume's files. It exists only while the volume is mounted, so that no container
    /// can start on an empty mount point, and it hides `lost+found`.
    pub fn data_directory(&self) -> PathBuf {
        self.mount_point().join(DATA_DIRECTORY)
    }

    /// Whether a path is the [`Resource::data_directory`] of any volume.
    pub fn is_data_directory(path: &Path) -> bool {
        path.starts_with(RUNTIME)
    }

    /// Rejects settings that would make root change other files or devices.
    pub(crate) fn validate(&self) -> io::Result<()> {
        let is_own = MINORS.contains(&self.minor);
        let is_file_name = self.name.contains('.') && !self.name.starts_with('.') && !self.name.contains('/');
        if is_own && is_file_name { Ok(()) } else { Err(io::Error::other("invalid volume name or device number")) }
    }
}

/// Manages a node's copies.
///
/// An action must not take effect after a later observation, so the caller never cancels one. The exceptions are
/// [`Action::Mount`] and [`Action::Unmount`]: they block while I/O is suspended, and may continue in the background.
pub trait Driver: Send + Sync {
    /// Returns the current state of the copy.
    fn observe<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<LocalCopy>>;
    /// Performs an action. Those for the [`Containers`] have no effect.
    fn perform<'a>(&'a self, resource: &'a Resource, action: Action) -> BoxFuture<'a, io::Result<()>>;
    /// Writes the file system's cached changes to the device, if it is mounted. Blocks while I/O is suspended.
    fn flush<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<()>>;
}

/// The containers on one node that use one volume. After a daemon restart, none may start before
/// [`Containers::start`].
pub trait Containers: Send + Sync {
    /// Returns their state.
    fn workload(&self) -> Workload;
    /// Whether their host is shutting down.
    fn is_shutting_down(&self) -> bool {
        false
    }

    /// Performs [`Action::Start`].
    fn start(&self);
    /// Begins [`Action::Stop`]. Called repeatedly until the containers are gone.
    fn stop(&self);
    /// Performs [`Action::Kill`].
    fn kill(&self) -> BoxFuture<'_, io::Result<()>>;
}
