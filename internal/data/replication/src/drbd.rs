//! Drives DRBD 8.4 with `drbdsetup`, without a configuration file.
//!
//! ```text
//! STORAGE/NAME/data            the copy: a plain ext4 image, with the volume's files in /data
//! STORAGE/NAME/metadata        DRBD's external metadata
//! STORAGE/NAME/verification    the latest comparison with the other copy
//! STORAGE/handler              the program that the kernel calls
//! RUNTIME/MINOR/attachment     exists while the device may; lost in a reboot
//! RUNTIME/MINOR/promoting      lets the handler confirm that the peer is fenced
//! RUNTIME/mounts/NAME/data     the source for containers' bind mounts; exists only while mounted
//! ```
//!
//! A device without an attachment file belongs to someone else, and is never changed.

mod attachment;
mod command;
mod files;
mod handler;
mod hang;
mod lvm;
mod maintenance;
mod mount;
mod requirements;
mod status;

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use jaco_fs::{Durability, if_present, write_atomic};
use jaco_state::BoxFuture;
use jaco_types::AttachmentId;

use self::attachment::{Attachment, Link};
use self::command::{check_idle, run, run_exclusively};
use self::files::Files;
pub use self::hang::HangDetector;
use self::mount::Mounter;
use self::status::{KernelState, PROC_DRBD};
use crate::driver::{Driver, RUNTIME, Resource};
use crate::local::{Action, Connection, Device, LocalCopy};
use crate::storage::{Report, Storage};

/// The file in the volume's file system that has the caller's metadata.
const CALLER_METADATA: &str = "state";
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// A primary without its peer holds all I/O until it is resumed. So does one whose own disk has failed too, because the
/// kernel would otherwise acknowledge held writes that only the failed disk has.
const RESOURCE_OPTIONS: &[&str] = &["--on-no-data-accessible=suspend-io"];
/// With the default `c-min-rate` of 250 KiB/s, a resync would not finish under a busy database.
const DISK_OPTIONS: &[&str] = &[
    "--fencing=resource-and-stonith",
    "--on-io-error=detach",
    "--c-min-rate=20M",
    "--c-max-rate=250M",
    "--c-fill-target=1M",
];
/// Pings detect a dead peer within 3 s. A peer that responds to them but completes no write is dropped after 60 s
/// (`timeout` times `ko-count`); less would break the connection in every burst on a slow link. With checksums, a
/// resync sends only the blocks that differ.
const CONNECTION_OPTIONS: &[&str] = &[
    "--protocol=C",
    "--ping-int=1",
    "--ping-timeout=20",
    "--timeout=20",
    "--ko-count=30",
    "--connect-int=3",
    "--cram-hmac-alg=sha256",
    "--csums-alg=sha256",
    "--verify-alg=sha256",
];

/// The [`Storage`] that uses DRBD. Needs root, and the host's mount namespace. Calls that observe or change one copy must
/// not overlap.
pub struct Drbd {
    storage: PathBuf,
    volume_group: Option<String>,
    mounter: Mounter,
}

impl Drbd {
    /// Creates a driver that stores the copies in this directory.
    pub fn new(storage: &Path) -> Drbd {
        Drbd { storage: storage.to_owned(), volume_group: None, mounter: Mounter::default() }
    }

    /// Stores new copies in logical volumes of this group.
    #[must_use]
    pub fn with_volume_group(self, volume_group: Option<String>) -> Drbd {
        Drbd { volume_group, ..self }
    }

    fn files(&self, resource: &Resource) -> Files {
        let (directory, volume_group) = (self.storage.join(&resource.name), self.volume_group.clone());
        Files { directory, minor: resource.minor, size: resource.size, volume_group }
    }

    fn state_directory(&self, resource: &Resource) -> PathBuf {
        Path::new(RUNTIME).join(resource.minor.to_string())
    }

    fn local_copy(&self, resource: &Resource) -> io::Result<LocalCopy> {
        check_idle(&self.state_directory(resource))?;
        let Some(attachment) = Attachment::load(&self.state_directory(resource), resource)? else {
            return Ok(if self.files(resource).are_missing() { LocalCopy::Missing } else { LocalCopy::Detached });
        };
        // An interrupted attach or detach looks like a failed disk, and is cleaned up like one.
        let KernelState { is_promoted, connection, disk, peer_disk, is_suspended } =
            kernel_state(resource)?.unwrap_or(KernelState::UNCONFIGURED);
        Ok(LocalCopy::Attached(Device {
            attachment: attachment.id,
            is_reset: attachment.is_reset,
            link: attachment.link.map(|link| link.id),
            is_promoted,
            connection,
            disk,
            peer_disk,
            is_suspended,
            is_mounted: mount::is_mounted(&resource.mount_point())?,
        }))
    }

    async fn attach(&self, resource: &Resource, reset: bool) -> io::Result<()> {
        if !Path::new(PROC_DRBD).exists() {
            run("modprobe", &["drbd"]).await?;
        }
        status::check_version(&fs::read_to_string(PROC_DRBD)?)?;
        if kernel_state(resource)?.is_some() {
            let minor = resource.minor;
            return Err(io::Error::other(format!("/dev/drbd{minor} belongs to another program; remove that device")));
        }
        let handler = handler::install(&self.storage, Path::new(RUNTIME))?;
        let files = self.files(resource);
        if reset {
            files.reset().await?;
        }
        files.replay_activity_log().await?;
        let id = AttachmentId(getrandom::u64().map_err(io::Error::other)?);
        Attachment { name: resource.name.clone(), id, is_reset: reset, link: None }
            .save(&self.state_directory(resource))?;

        let (name, minor) = (resource_name(resource), resource.minor.to_string());
        // A handler that cannot run, as on a `noexec` mount, would otherwise first fail during a takeover.
        run(&handler.to_string_lossy(), &["probe", &name]).await?;
        self.drbdsetup(resource, &[&["new-resource", &name], RESOURCE_OPTIONS].concat()).await?;
        self.drbdsetup(resource, &["new-minor", &name, &minor, "0"]).await?;
        let [data, metadata] = files.open_devices().await?;
        let attached =
            self.drbdsetup(resource, &[&["attach", &minor, &data, &metadata, "flexible"], DISK_OPTIONS].concat()).await;
        for device in [data, metadata].iter().filter(|device| device.trim_end_matches(char::is_numeric) == "/dev/loop")
        {
            // The kernel defers this until DRBD has closed the device.
            run("losetup", &["--detach", device]).await?;
        }
        attached
    }

    async fn connect(&self, resource: &Resource, id: AttachmentId, discard: bool) -> io::Result<()> {
        let addresses = resource.addresses.ok_or_else(|| io::Error::other("one of the nodes is not in the mesh"))?;
        handler::install(&self.storage, Path::new(RUNTIME))?;
        let attachment = Attachment { link: Some(Link { id, addresses }), ..self.attachment(resource)? };
        attachment.save(&self.state_directory(resource))?;
        let [local, remote] = addresses.map(|address| address.to_string());
        // This is only a label that both sides must agree on. WireGuard authenticates the peer.
        let label = format!("--shared-secret={:016x}", id.0);
        let discard = if discard { "--discard-my-data=yes" } else { "--discard-my-data=no" };
        let name = resource_name(resource);
        self.drbdsetup(resource, &[&["connect", &name, &local, &remote, &label, discard], CONNECTION_OPTIONS].concat())
            .await
    }

    /// Without `--force`, DRBD would mark the standby as outdated and let the primary continue.
    async fn disconnect(&self, resource: &Resource) -> io::Result<()> {
        let link = self.attachment(resource)?.link.ok_or_else(|| io::Error::other("the device was never connected"))?;
        let [local, remote] = link.addresses.map(|address| address.to_string());
        self.drbdsetup(resource, &["disconnect", &local, &remote, "--force"]).await
    }

    async fn promote(&self, resource: &Resource) -> io::Result<()> {
        handler::install(&self.storage, Path::new(RUNTIME))?;
        let permit = self.state_directory(resource).join(handler::PERMIT);
        fs::write(&permit, "")?;
        let promoted = self.drbdsetup(resource, &["primary", &resource.minor.to_string()]).await;
        fs::remove_file(permit).and(promoted)
    }

    async fn detach(&self, resource: &Resource) -> io::Result<()> {
        self.drbdsetup(resource, &["down", &resource_name(resource)]).await?;
        fs::remove_dir_all(self.state_directory(resource))
    }

    /// A connected standby would mark its disk as outdated, and could then not be promoted even by an operator.
    async fn take_down(&self, resource: &Resource) -> io::Result<()> {
        if kernel_state(resource)?.is_some_and(|state| state.is_suspended) {
            return Err(io::Error::other(format!("I/O on {} is suspended", resource.name)));
        }
        self.mounter.unmount_within(resource.mount_point(), UNMOUNT_TIMEOUT).await?;
        if kernel_state(resource)?.is_some_and(|state| state.connection != Connection::StandAlone && !state.is_promoted)
        {
            self.disconnect(resource).await?;
        }
        self.detach(resource).await
    }

    async fn drbdsetup(&self, resource: &Resource, arguments: &[&str]) -> io::Result<()> {
        run_exclusively(&self.state_directory(resource), "drbdsetup", arguments).await
    }

    fn attachment(&self, resource: &Resource) -> io::Result<Attachment> {
        let attachment = Attachment::load(&self.state_directory(resource), resource)?;
        attachment.ok_or_else(|| io::Error::other("the copy is not attached"))
    }

    async fn apply(&self, resource: &Resource, action: Action) -> io::Result<()> {
        // A permit that a crash left behind would end the next suspension without a commit.
        if_present(fs::remove_file(self.state_directory(resource).join(handler::PERMIT)))?;
        let minor = resource.minor.to_string();
        match action {
            Action::Create => self.files(resource).create().await,
            Action::Attach { reset } => self.attach(resource, reset).await,
            Action::Connect { link, discard } => self.connect(resource, link, discard).await,
            Action::Disconnect => self.disconnect(resource).await,
            Action::Promote => self.promote(resource).await,
            Action::Resume => self.drbdsetup(resource, &["resume-io", &minor]).await,
            Action::Mount => self.mounter.mount(resource).await,
            Action::Unmount => self.mounter.unmount(resource.mount_point()).await,
            Action::Demote => self.drbdsetup(resource, &["secondary", &minor]).await,
            Action::Detach => self.detach(resource).await,
            Action::Start | Action::Stop | Action::Kill => Ok(()),
        }
    }
}

impl Driver for Drbd {
    fn observe<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<LocalCopy>> {
        Box::pin(async move { self.local_copy(resource) })
    }

    fn perform<'a>(&'a self, resource: &'a Resource, action: Action) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.apply(resource, action))
    }

    fn flush<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.mounter.flush(resource.mount_point()))
    }
}

impl Storage for Drbd {
    fn probe(&self) -> BoxFuture<'_, io::Result<u64>> {
        Box::pin(requirements::probe(&self.storage, self.volume_group.as_deref()))
    }

    fn maintain<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<Report>> {
        Box::pin(self.maintain_copy(resource))
    }

    fn read_metadata<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<Option<String>>> {
        let read = |root: &Path| if_present(fs::read_to_string(root.join(CALLER_METADATA)));
        Box::pin(self.mounter.while_mounted(resource.mount_point(), read))
    }

    fn write_metadata<'a>(&'a self, resource: &'a Resource, metadata: String) -> BoxFuture<'a, io::Result<()>> {
        let write =
            move |root: &Path| write_atomic(&root.join(CALLER_METADATA), metadata.as_bytes(), 0o600, Durability::Full);
        Box::pin(self.mounter.while_mounted(resource.mount_point(), write))
    }

    fn delete<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            match self.local_copy(resource)? {
                LocalCopy::Attached(_) => Err(io::Error::other("the copy is still attached")),
                LocalCopy::Missing | LocalCopy::Detached => self.files(resource).delete().await,
            }
        })
    }

    fn detach_all(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let mut result = Ok(());
            for resource in attachment::list(Path::new(RUNTIME))? {
                result = result.and(self.take_down(&resource).await);
            }
            result
        })
    }
}

/// The handler derives the minor number from this name.
fn resource_name(resource: &Resource) -> String {
    format!("jaco-{}", resource.minor)
}

fn kernel_state(resource: &Resource) -> io::Result<Option<KernelState>> {
    status::parse(&if_present(fs::read_to_string(PROC_DRBD))?.unwrap_or_default(), resource.minor)
}
