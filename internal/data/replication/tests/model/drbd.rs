//! Models the hosts and DRBD 8.4, after `drbd_state.c`, `drbd_receiver.c` and `drbd_nl.c` in Linux 6.1.
//!
//! The model has no blocks. It tracks only whether a copy lacks an acknowledged write, so it is finite without a limit
//! on the number of writes. DRBD's metadata changes together with its state, unless the disk has failed. The exchange of
//! bitmaps is part of connecting, and a connected peer learns of a disk failure before the next write is acknowledged.
//! The kernel does not guarantee the latter (docs/adr/0042).

use jaco_replication::{Action, Connection, Device, Disk, Local, LocalCopy, Workload};
use jaco_types::AttachmentId;

use crate::rules::Rule;

pub(crate) const HOSTS: usize = 2;

/// What DRBD's generation UUIDs say about a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Generation {
    Blank,
    /// The same as at the end of the last resync.
    Shared,
    /// The same, but the copy was the source of that resync and has not learned that it finished. It keeps tracking
    /// changes, and does not start a new generation.
    Unfinished,
    /// The copy has continued without its peer.
    Own,
}

/// The files of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Files {
    lacks_write: bool,
    /// Whether the copy differs from the other in blocks that no bitmap records.
    has_untracked_blocks: bool,
    disk: Disk,
    generation: Generation,
    is_crashed_primary: bool,
    is_peer_outdated: bool,
}

const BLANK: Files = Files {
    lacks_write: true,
    has_untracked_blocks: true,
    disk: Disk::Inconsistent,
    generation: Generation::Blank,
    is_crashed_primary: false,
    is_peer_outdated: false,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Host {
    pub(crate) files: Option<Files>,
    pub(crate) device: Option<Device>,
    pub(crate) workload: Workload,
    discards: bool,
    /// Whether a running container waits for a write that only the local disk has received.
    has_held_write: bool,
}

/// A working TCP connection. When it breaks, each side notices on its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Session {
    resync: Option<Resync>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Resync {
    source: usize,
    target: usize,
    is_full: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Violation {
    StaleCopyPromoted,
    TwoNodesAcknowledge,
    NewerCopyOverwritten,
    /// DRBD would reject the action in a way that the protocol does not expect.
    InvalidAction,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Hosts {
    pub(crate) hosts: [Host; HOSTS],
    session: Option<Session>,
    last_promoted: Option<usize>,
    pub(crate) next_attachment: u64,
    pub(crate) violation: Option<Violation>,
    removed: Option<Rule>,
}

impl Host {
    pub(crate) fn local(&self) -> Local {
        let detached = if self.files.is_some() { LocalCopy::Detached } else { LocalCopy::Missing };
        Local { copy: self.device.map_or(detached, LocalCopy::Attached), workload: self.workload }
    }
}

impl Hosts {
    pub(crate) fn new(removed: Option<Rule>) -> Hosts {
        let (files, device, workload) = (None, None, Workload::Gone);
        let host = Host { files, device, workload, discards: false, has_held_write: false };
        Hosts { hosts: [host; HOSTS], session: None, last_promoted: None, next_attachment: 0, violation: None, removed }
    }

    fn device(&mut self, host: usize) -> &mut Device {
        self.hosts[host].device.as_mut().unwrap()
    }

    fn files(&mut self, host: usize) -> &mut Files {
        self.hosts[host].files.as_mut().unwrap()
    }

    fn session_peer(&self, host: usize) -> Option<usize> {
        self.session.map(|_| 1 - host)
    }

    fn check(&mut self, holds: bool, violation: Violation) {
        self.violation = self.violation.or((!holds).then_some(violation));
    }

    pub(crate) fn act(&mut self, host: usize, action: Action) {
        let Some(device) = self.hosts[host].device else { return self.act_while_detached(host, action) };
        let is_stand_alone = device.connection == Connection::StandAlone;
        match action {
            Action::Create | Action::Attach { .. } => self.check(false, Violation::InvalidAction),
            Action::Connect { link, discard } => {
                self.check(is_stand_alone, Violation::InvalidAction);
                self.hosts[host].discards = discard;
                *self.device(host) = Device { link: Some(link), connection: Connection::Connecting, ..device };
            }
            Action::Disconnect => self.lose_connection(host, Connection::StandAlone),
            Action::Promote if matches!(device.disk, Disk::Consistent | Disk::UpToDate) => {
                let files = *self.files(host);
                self.check(!files.lacks_write, Violation::StaleCopyPromoted);
                *self.device(host) =
                    Device { is_promoted: true, disk: Disk::UpToDate, peer_disk: Disk::Outdated, ..device };
                self.start_generation(host);
                self.last_promoted = Some(host);
            }
            Action::Promote => {}
            Action::Resume => self.resume(host),
            Action::Mount => self.device(host).is_mounted = device.is_promoted,
            Action::Start => {
                self.check(device.is_mounted, Violation::InvalidAction);
                self.hosts[host].workload = Workload::Allowed;
            }
            Action::Stop | Action::Kill => {
                (self.hosts[host].workload, self.hosts[host].has_held_write) = (Workload::Gone, false);
            }
            // An unmount blocks while I/O is suspended.
            Action::Unmount => self.device(host).is_mounted = device.is_suspended,
            Action::Demote if device.is_suspended => {}
            Action::Demote => self.device(host).is_promoted = false,
            Action::Detach => {
                self.check(is_stand_alone && !device.is_mounted, Violation::InvalidAction);
                self.hosts[host].device = None;
            }
        }
    }

    fn act_while_detached(&mut self, host: usize, action: Action) {
        if action == Action::Create {
            self.check(self.hosts[host].files.is_none(), Violation::InvalidAction);
            let (disk, generation) = (Disk::Consistent, Generation::Own);
            let lacks_write = self.last_promoted.is_some();
            self.hosts[host].files =
                Some(Files { lacks_write, has_untracked_blocks: false, disk, generation, ..BLANK });
            return;
        }
        let Action::Attach { reset } = action else { return self.check(false, Violation::InvalidAction) };
        if reset {
            let lacks_write = self.hosts[host].files.is_none_or(|files| files.lacks_write);
            self.hosts[host].files = Some(Files { lacks_write, ..BLANK });
        }
        let files = *self.files(host);
        let is_up_to_date = files.disk == Disk::Consistent && files.is_peer_outdated;
        self.next_attachment += 1;
        self.hosts[host].device = Some(Device {
            attachment: AttachmentId(self.next_attachment),
            is_reset: reset,
            link: None,
            is_promoted: false,
            connection: Connection::StandAlone,
            disk: if is_up_to_date { Disk::UpToDate } else { files.disk },
            peer_disk: if files.is_peer_outdated { Disk::Outdated } else { Disk::Unknown },
            is_suspended: false,
            is_mounted: false,
        });
    }

    /// A container writes a block.
    pub(crate) fn write(&mut self, host: usize) {
        let Some(device) = self.hosts[host].device else { return };
        if self.hosts[host].workload == Workload::Gone || !device.is_mounted || device.is_suspended {
            return;
        }
        let local = (device.disk != Disk::Failed).then_some(host);
        if let Some(peer) = self.session_peer(host) {
            let remote = (self.device(peer).disk != Disk::Failed).then_some(peer);
            self.acknowledge(host, [local, remote]);
        } else if device.connection == Connection::Connected && device.peer_disk != Disk::Failed {
            self.hosts[host].has_held_write |= local.is_some();
        } else if local.is_some() {
            self.acknowledge(host, [local, None]);
        }
    }

    fn acknowledge(&mut self, host: usize, written_to: [Option<usize>; 2]) {
        self.check(self.last_promoted == Some(host), Violation::TwoNodesAcknowledge);
        for other in (0..HOSTS).filter(|other| !written_to.contains(&Some(*other))) {
            self.hosts[other].files.iter_mut().for_each(|files| files.lacks_write = true);
        }
    }

    fn complete_held_write(&mut self, host: usize, resent_to: Option<usize>) {
        if std::mem::take(&mut self.hosts[host].has_held_write) {
            self.acknowledge(host, [Some(host), resent_to]);
        }
    }

    fn resume(&mut self, host: usize) {
        if std::mem::take(&mut self.device(host).is_suspended) {
            self.start_generation(host);
            self.complete_held_write(host, None);
        }
    }

    fn start_generation(&mut self, host: usize) {
        if self.device(host).disk == Disk::UpToDate && self.files(host).generation != Generation::Unfinished {
            self.files(host).generation = Generation::Own;
        }
    }

    /// The network fails, without either side noticing yet.
    pub(crate) fn cut(&mut self) {
        self.session = None;
    }

    /// The kernel notices a broken connection.
    pub(crate) fn time_out(&mut self, host: usize) {
        let is_connected = self.hosts[host].device.is_some_and(|device| device.connection == Connection::Connected);
        if is_connected && self.session_peer(host).is_none() {
            self.lose_connection(host, Connection::Connecting);
        }
    }

    fn lose_connection(&mut self, host: usize, next: Connection) {
        self.session = None;
        let suspends_without_data = self.removed != Some(Rule::SuspendWithoutData);
        let device = self.device(host);
        if std::mem::replace(&mut device.connection, next) != Connection::Connected {
            return;
        }
        if device.peer_disk != Disk::Inconsistent {
            device.peer_disk = Disk::Unknown;
        }
        let is_fenced = device.peer_disk == Disk::Unknown;
        device.is_suspended =
            device.is_promoted && if device.disk == Disk::Failed { suspends_without_data } else { is_fenced };
        if !device.is_suspended {
            self.complete_held_write(host, None);
        }
    }

    /// Two kernels that are waiting for each other connect.
    pub(crate) fn connect(&mut self) {
        let (a, b) = (0, 1);
        let Some((first, second)) = self.hosts[a].device.zip(self.hosts[b].device) else { return };
        let is_waiting = first.connection == Connection::Connecting && second.connection == Connection::Connecting;
        let is_authenticated = first.link == second.link || self.removed == Some(Rule::ConnectionNamesAttachment);
        if !is_waiting {
            return;
        }
        let Some(resync) = self.negotiate(a, b).ok().filter(|_| is_authenticated) else {
            return [a, b].into_iter().for_each(|host| self.lose_connection(host, Connection::StandAlone));
        };
        for (host, peer) in [(a, second), (b, first)] {
            // "Can not thaw IO with an only Consistent peer": the kernel completes the held writes, and disconnects.
            if resync.is_none() && peer.disk == Disk::Consistent && self.device(host).is_suspended {
                return self.resume(host);
            }
        }
        for host in [a, b] {
            let device = self.device(host);
            device.connection = Connection::Connected;
            if resync.is_some_and(|resync| resync.target == host) {
                device.disk = Disk::Inconsistent;
            } else if matches!(device.disk, Disk::Consistent | Disk::Outdated) {
                device.disk = Disk::UpToDate;
            }
            self.hosts[host].discards = false;
        }
        if let Some(Resync { source, target, .. }) = resync {
            let is_safe = !self.files(source).lacks_write || self.files(target).lacks_write;
            self.check(is_safe, Violation::NewerCopyOverwritten);
            self.files(source).generation = Generation::Own;
        }
        for (host, peer) in [(a, b), (b, a)] {
            let peer_disk = self.device(peer).disk;
            self.device(host).peer_disk = peer_disk;
            if peer_disk == Disk::Failed && (first.is_promoted || second.is_promoted) {
                self.start_generation(host);
            }
            self.device(host).is_suspended = false;
            self.complete_held_write(host, (peer_disk != Disk::Failed).then_some(peer));
        }
        self.session = Some(Session { resync });
    }

    /// Compares the copies, and fails if DRBD would drop the connection.
    fn negotiate(&mut self, a: usize, b: usize) -> Result<Option<Resync>, ()> {
        let (first, second) = (*self.device(a), *self.device(b));
        let is_usable = |device: Device| !matches!(device.disk, Disk::Failed | Disk::Inconsistent);
        let has_promoted = first.is_promoted || second.is_promoted;
        if (first.is_promoted && second.is_promoted) || (has_promoted && !is_usable(first) && !is_usable(second)) {
            return Err(());
        }
        let (ours, theirs) = (*self.files(a), *self.files(b));
        if first.disk == Disk::Failed || second.disk == Disk::Failed {
            // A promoted device without a disk accepts only the generation that it last used.
            let rejects = |device: Device, files: Files| {
                device.is_promoted && device.disk == Disk::Failed && files.generation == Generation::Own
            };
            return if rejects(first, ours) || rejects(second, theirs) { Err(()) } else { Ok(None) };
        }
        let is_a_source = match (ours.generation, theirs.generation) {
            _ if !is_usable(first) && !is_usable(second) => return Err(()),
            _ if is_usable(first) != is_usable(second) => is_usable(first),
            (Generation::Own, Generation::Own) if self.hosts[a].discards == self.hosts[b].discards => return Err(()),
            (Generation::Own, Generation::Own) => self.hosts[b].discards,
            (Generation::Own, _) => true,
            (_, Generation::Own) => false,
            (Generation::Unfinished, _) => true,
            (_, Generation::Unfinished) => false,
            _ if !ours.is_crashed_primary && !theirs.is_crashed_primary => return Ok(None),
            _ if has_promoted => first.is_promoted,
            _ => ours.is_crashed_primary,
        };
        let (source, target) = if is_a_source { (a, b) } else { (b, a) };
        let is_full = self.files(target).generation == Generation::Blank;
        if self.device(target).is_promoted { Err(()) } else { Ok(Some(Resync { source, target, is_full })) }
    }

    /// The target of a resync finishes it, or the source learns of that afterward.
    pub(crate) fn advance_resync(&mut self) {
        let Some(Session { resync: Some(Resync { source, target, is_full }) }) = self.session else { return };
        if self.device(target).disk == Disk::Inconsistent {
            let has_untracked_blocks = self.files(target).has_untracked_blocks && !is_full;
            let lacks_write = self.files(source).lacks_write || has_untracked_blocks;
            *self.files(target) = Files { lacks_write, has_untracked_blocks, generation: Generation::Shared, ..BLANK };
            self.device(target).disk = Disk::UpToDate;
            self.files(source).generation = Generation::Unfinished;
        } else {
            let files = self.files(source);
            (files.generation, files.is_crashed_primary) = (Generation::Shared, false);
            self.device(source).peer_disk = Disk::UpToDate;
            self.session = Some(Session { resync: None });
        }
    }

    /// Whether the host has the only copy of a write, although DRBD gives both copies the same generation. That follows
    /// a connection failure at the very end of a resync. If this disk then failed, the kernel would reconnect and serve
    /// the other copy. No protocol outside the kernel can prevent that, and the volume is not in sync at the time.
    pub(crate) fn has_unlabeled_writes(&self, host: usize) -> bool {
        let mut copies = self.hosts.iter().flat_map(|host| host.files);
        self.hosts[host].files.is_some_and(|files| files.generation == Generation::Unfinished)
            && copies.any(|files| files.lacks_write && files.generation == Generation::Shared)
    }

    /// The disk fails before DRBD can update the metadata. It works again when it is next attached.
    pub(crate) fn fail_disk(&mut self, host: usize) {
        let Some(device) = self.hosts[host].device.filter(|device| device.disk != Disk::Failed) else { return };
        self.files(host).is_crashed_primary |= device.is_promoted;
        let has_remote_data = device.connection == Connection::Connected && device.peer_disk == Disk::UpToDate;
        let is_suspended = device.is_promoted && (device.is_suspended || !has_remote_data);
        *self.device(host) = Device { disk: Disk::Failed, is_suspended, ..device };
        let Some(peer) = self.session_peer(host) else { return };
        self.session = Some(Session { resync: None });
        let other = self.device(peer);
        other.peer_disk = Disk::Failed;
        other.is_suspended |= other.is_promoted && other.disk != Disk::UpToDate;
        if other.is_promoted || device.is_promoted {
            self.start_generation(peer);
        }
    }

    pub(crate) fn fail_power(&mut self, host: usize) {
        if self.hosts[host].device.is_some_and(|device| device.is_promoted) {
            self.files(host).is_crashed_primary = true;
        }
        self.session = None;
        self.hosts[host] = Host { files: self.hosts[host].files, ..Hosts::new(None).hosts[host] };
    }

    /// Replaces a disk with a snapshot that was taken while its copy was in sync, or while it was a primary alone.
    pub(crate) fn restore(&mut self, host: usize, was_alone: bool) {
        let generation = if was_alone { Generation::Own } else { Generation::Shared };
        let snapshot = Files { disk: Disk::Consistent, generation, is_peer_outdated: was_alone, ..BLANK };
        self.fail_power(host);
        self.hosts[host].files = Some(snapshot);
    }

    pub(crate) fn swap(&mut self) {
        self.hosts.reverse();
        self.last_promoted = self.last_promoted.map(|host| 1 - host);
        if let Some(Session { resync: Some(resync) }) = &mut self.session {
            (resync.source, resync.target) = (resync.target, resync.source);
        }
    }

    /// Whether two connected copies are up to date.
    pub(crate) fn is_repaired(&self) -> bool {
        let is_up_to_date = |host: usize| self.hosts[host].device.is_some_and(|device| device.disk == Disk::UpToDate);
        self.session.is_some_and(|session| session.resync.is_none() && (0..HOSTS).all(is_up_to_date))
    }

    /// Writes the metadata of the working disks, and clears what can no longer have an effect.
    pub(crate) fn settle(&mut self) {
        for host in &mut self.hosts {
            if host.device.is_none_or(|device| device.connection == Connection::StandAlone) {
                host.discards = false;
            }
            let Some((device, files)) = host.device.zip(host.files.as_mut()) else { continue };
            if device.disk != Disk::Failed {
                files.disk = if device.disk == Disk::UpToDate { Disk::Consistent } else { device.disk };
                files.is_peer_outdated = matches!(device.peer_disk, Disk::Outdated | Disk::Inconsistent);
            }
        }
    }
}
