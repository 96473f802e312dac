//! Replaces the replication helper on a lab host, whose kernel has no DRBD. It has DRBD's states and configured timeouts,
//! so it shows how long JACO takes to react. It shows nothing about the safety of the data.
//!
//! Both copies of a volume are one directory that all hosts share. Each host broadcasts its devices on the lab's
//! network, and holds writes by stopping the processes that have the directory mounted.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io};

use jaco_replication::{Action, Connection, Device, Disk, Driver, LocalCopy, Report, Resource, Storage, helper};
use jaco_state::BoxFuture;
use jaco_types::AttachmentId;
use rustix::mount::{UnmountFlags, mount_bind, unmount};
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::{UdpSocket, UnixListener};

const SOCKET: &str = "/run/jaco/replication.sock";
/// Has an empty file for each of the host's copies.
const COPIES: &str = "/var/lib/jaco-volumes";
const PORT: u16 = 7799;
const BEACON_INTERVAL: Duration = Duration::from_millis(100);
/// DRBD holds a write as soon as the peer does not confirm it, long before it gives up on the peer.
const HOLD_AFTER: Duration = Duration::from_millis(400);
/// The sum of `ping-int` and `ping-timeout`.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
const RESYNC_TIME: Duration = Duration::from_secs(1);

struct Attached {
    resource: Resource,
    device: Device,
    heard_at: Instant,
    connected_at: Instant,
    is_holding: bool,
}

struct StandIn {
    shared: PathBuf,
    attached: Mutex<BTreeMap<u32, Attached>>,
}

pub(crate) async fn run(shared: &Path) -> anyhow::Result<()> {
    let stand_in = Arc::new(StandIn { shared: shared.to_owned(), attached: Mutex::default() });
    let beacons = UdpSocket::bind(("0.0.0.0", PORT)).await?;
    beacons.set_broadcast(true)?;
    fs::create_dir_all(COPIES)?;
    let listener = UnixListener::bind(SOCKET)?;
    fs::set_permissions(SOCKET, fs::Permissions::from_mode(0o666))?;
    tokio::try_join!(helper::serve(listener, stand_in.clone(), Duration::MAX), stand_in.exchange(beacons))?;
    Ok(())
}

impl Attached {
    fn hear(&mut self, peer: Device) {
        let own = &mut self.device;
        if peer.attachment == own.attachment || peer.link != own.link || own.connection == Connection::StandAlone {
            return;
        }
        if peer.connection == Connection::StandAlone {
            return self.lose_peer(Connection::Connecting);
        }
        self.heard_at = Instant::now();
        if own.connection == Connection::Connecting {
            (own.connection, own.is_suspended, self.connected_at) = (Connection::Connected, false, self.heard_at);
        }
        own.peer_disk = peer.disk;
        if self.connected_at.elapsed() >= RESYNC_TIME {
            own.disk = Disk::UpToDate;
        }
    }

    fn lose_peer(&mut self, next: Connection) {
        let own = &mut self.device;
        if std::mem::replace(&mut own.connection, next) == Connection::Connected {
            own.is_suspended = own.is_promoted && own.peer_disk == Disk::UpToDate;
            own.peer_disk = Disk::Unknown;
        }
    }

    fn tick(&mut self) {
        let silence = self.heard_at.elapsed();
        if self.device.connection == Connection::Connected && silence >= PEER_TIMEOUT {
            self.lose_peer(Connection::Connecting);
        }
        let is_waiting = self.device.connection == Connection::Connected && silence >= HOLD_AFTER;
        let must_hold = self.device.is_mounted && (self.device.is_suspended || is_waiting);
        if std::mem::replace(&mut self.is_holding, must_hold) || must_hold {
            signal_users(&self.resource, if must_hold { Signal::STOP } else { Signal::CONT });
        }
    }
}

/// The name of a copy ends with its node.
fn volume_name(resource: &Resource) -> &str {
    resource.name.rsplit_once('.').map_or("", |(volume, _)| volume)
}

/// The host's own mount is of the parent directory, so it does not match.
fn signal_users(resource: &Resource, signal: Signal) {
    let source = format!("/{}/data ", volume_name(resource));
    let is_container_mount = |line: &str| line.contains(&source) && !line.contains("/var/lib/docker/");
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let mounts = fs::read_to_string(process.path().join("mountinfo")).unwrap_or_default();
        let pid = process.file_name().to_string_lossy().parse().ok().and_then(Pid::from_raw);
        if let Some(pid) = pid.filter(|_| mounts.lines().any(is_container_mount)) {
            // It may have exited.
            let _ = kill_process(pid, signal);
        }
    }
}

impl StandIn {
    fn attached(&self) -> MutexGuard<'_, BTreeMap<u32, Attached>> {
        self.attached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn directory(&self, resource: &Resource) -> PathBuf {
        self.shared.join(volume_name(resource))
    }

    async fn exchange(&self, beacons: UdpSocket) -> io::Result<()> {
        let (mut ticks, mut buffer) = (tokio::time::interval(BEACON_INTERVAL), [0; 8192]);
        loop {
            tokio::select! {
                biased;
                length = beacons.recv(&mut buffer) => {
                    let devices: Vec<(u32, Device)> = serde_json::from_slice(buffer.split_at(length?).0)?;
                    for (minor, peer) in devices {
                        self.attached().get_mut(&minor).into_iter().for_each(|own| own.hear(peer));
                    }
                }
                _ = ticks.tick() => {
                    self.attached().values_mut().for_each(Attached::tick);
                    let devices = Vec::from_iter(self.attached().iter().map(|(minor, own)| (*minor, own.device)));
                    // The link may be down.
                    let _ = beacons.send_to(&serde_json::to_vec(&devices)?, ("255.255.255.255", PORT)).await;
                }
            }
        }
    }

    fn local_copy(&self, resource: &Resource) -> LocalCopy {
        let exists = Path::new(COPIES).join(&resource.name).exists();
        let detached = if exists { LocalCopy::Detached } else { LocalCopy::Missing };
        self.attached().get(&resource.minor).map_or(detached, |own| LocalCopy::Attached(own.device))
    }

    fn attach(&self, resource: &Resource, is_reset: bool) -> io::Result<()> {
        let device = Device {
            attachment: AttachmentId(rand::random()),
            is_reset,
            link: None,
            is_promoted: false,
            connection: Connection::StandAlone,
            disk: if is_reset { Disk::Inconsistent } else { Disk::Consistent },
            peer_disk: Disk::Unknown,
            is_suspended: false,
            is_mounted: false,
        };
        let (heard_at, connected_at) = (Instant::now(), Instant::now());
        let attached = Attached { resource: resource.clone(), device, heard_at, connected_at, is_holding: false };
        self.attached().insert(resource.minor, attached);
        fs::write(Path::new(COPIES).join(&resource.name), "")
    }

    fn apply(&self, resource: &Resource, action: Action) -> io::Result<()> {
        if action == Action::Create {
            fs::create_dir_all(self.directory(resource).join("data"))?;
            return fs::write(Path::new(COPIES).join(&resource.name), "");
        }
        if let Action::Attach { reset } = action {
            return self.attach(resource, reset);
        }
        let mut attached = self.attached();
        let own = attached.get_mut(&resource.minor).ok_or(io::ErrorKind::NotFound)?;
        let device = &mut own.device;
        match action {
            Action::Connect { link, .. } => (device.link, device.connection) = (Some(link), Connection::Connecting),
            Action::Disconnect => own.lose_peer(Connection::StandAlone),
            Action::Promote => (device.is_promoted, device.disk) = (true, Disk::UpToDate),
            Action::Demote => device.is_promoted = false,
            Action::Resume => device.is_suspended = false,
            Action::Mount => {
                fs::create_dir_all(resource.mount_point())?;
                mount_bind(self.directory(resource), resource.mount_point())?;
                device.is_mounted = true;
            }
            Action::Unmount => {
                unmount(resource.mount_point(), UnmountFlags::empty())?;
                device.is_mounted = false;
            }
            Action::Detach => drop(attached.remove(&resource.minor)),
            Action::Create | Action::Attach { .. } | Action::Start | Action::Stop | Action::Kill => {}
        }
        Ok(())
    }
}

fn ready<'a, T: Send + 'a>(result: io::Result<T>) -> BoxFuture<'a, io::Result<T>> {
    Box::pin(std::future::ready(result))
}

impl Driver for StandIn {
    fn observe<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<LocalCopy>> {
        ready(Ok(self.local_copy(resource)))
    }

    fn perform<'a>(&'a self, resource: &'a Resource, action: Action) -> BoxFuture<'a, io::Result<()>> {
        ready(self.apply(resource, action))
    }

    fn flush<'a>(&'a self, _: &'a Resource) -> BoxFuture<'a, io::Result<()>> {
        ready(Ok(()))
    }
}

impl Storage for StandIn {
    fn probe(&self) -> BoxFuture<'_, io::Result<u64>> {
        ready(rustix::fs::statvfs(COPIES).map(|disk| disk.f_bavail * disk.f_frsize).map_err(Into::into))
    }

    fn maintain<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<Report>> {
        ready(Ok(Report { exists: self.local_copy(resource) != LocalCopy::Missing, ..Report::default() }))
    }

    fn read_metadata<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<Option<String>>> {
        ready(Ok(fs::read_to_string(self.directory(resource).join("state")).ok()))
    }

    fn write_metadata<'a>(&'a self, resource: &'a Resource, metadata: String) -> BoxFuture<'a, io::Result<()>> {
        ready(fs::write(self.directory(resource).join("state"), metadata))
    }

    fn delete<'a>(&'a self, resource: &'a Resource) -> BoxFuture<'a, io::Result<()>> {
        let copy = Path::new(COPIES).join(&resource.name);
        ready(if copy.exists() { fs::remove_file(copy) } else { Ok(()) })
    }

    fn detach_all(&self) -> BoxFuture<'_, io::Result<()>> {
        let attached = std::mem::take(&mut *self.attached());
        let mut mounted = attached.values().filter(|own| own.device.is_mounted);
        ready(mounted.try_for_each(|own| Ok(unmount(own.resource.mount_point(), UnmountFlags::empty())?)))
    }
}
