//! Emulates the systemd file descriptor store, which keeps a daemon's sockets open while it restarts.
//!
//! Like systemd for a unit with `FileDescriptorStoreMax=` and a socket, the emulator listens on `NOTIFY_SOCKET`, stores
//! the descriptors that the process sends, and passes them to the next process.

use std::io::IoSliceMut;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::{UnixDatagram, UnixListener};
use std::time::Duration;

use jaco_lab::{Host, JacodOptions, eventually};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};

use crate::support::hosts::bind_socket;

const NOTIFY_SOCKET: &str = "/run/notify.sock";

/// The lowest number for duplicated descriptors, so that they do not collide with the numbers that the child uses.
const MIN_DUPLICATE_FD: i32 = 100;

/// The stand-in for systemd.
pub(super) struct Manager {
    notify: UnixDatagram,
    control: UnixListener,
    stored: Vec<(String, OwnedFd)>,
    notifications: Vec<String>,
}

impl Manager {
    /// Binds the control socket and a notification socket on the host.
    pub(super) fn new(host: &Host) -> anyhow::Result<Manager> {
        let notify = bind_socket(host, NOTIFY_SOCKET, UnixDatagram::bind)?;
        let control = bind_socket(host, "/run/jaco/jaco.sock", UnixListener::bind)?;
        notify.set_nonblocking(true)?;
        Ok(Manager { notify, control, stored: Vec::new(), notifications: Vec::new() })
    }

    /// Returns options that start the daemon with the control socket and all stored descriptors, as systemd would.
    ///
    /// A shell renumbers the descriptors, sets LISTEN_PID to its own PID, and then execs the daemon, so this process
    /// needs no code between fork and exec. Keep the returned duplicates open until the daemon has started.
    pub(super) fn pass_sockets(&self, options: JacodOptions) -> anyhow::Result<(JacodOptions, Vec<OwnedFd>)> {
        let mut duplicates = Vec::new();
        let mut names = Vec::new();
        let control = [("jaco.socket", self.control.as_fd())];
        let stored = self.stored.iter().map(|(name, descriptor)| (name.as_str(), descriptor.as_fd()));
        for (name, descriptor) in control.into_iter().chain(stored) {
            let copy = rustix::io::fcntl_dupfd_cloexec(descriptor, MIN_DUPLICATE_FD)?;
            rustix::io::fcntl_setfd(&copy, rustix::io::FdFlags::empty())?;
            duplicates.push(copy);
            names.push(name);
        }
        // One `exec` for each redirection: bash saves a redirected descriptor as 10 or above, and closes that number
        // after the command, even if a later redirection of the same command has assigned it.
        let moves: String = duplicates
            .iter()
            .enumerate()
            .map(|(index, descriptor)| format!("exec {}<&{1}; exec {1}<&-; ", index + 3, descriptor.as_raw_fd()))
            .collect();
        let options = options
            .before_exec(&format!("{moves}export LISTEN_PID=$$"))
            .env("LISTEN_FDS", &names.len().to_string())
            .env("LISTEN_FDNAMES", &names.join(":"))
            .env("NOTIFY_SOCKET", NOTIFY_SOCKET);
        Ok((options, duplicates))
    }

    /// Waits until the unit has sent this line, such as `READY=1`. Stores any descriptors that it sends meanwhile.
    pub(super) fn wait_for(&mut self, line: &str, timeout: Duration) -> anyhow::Result<()> {
        eventually(timeout, &format!("the unit says {line}"), || {
            self.receive().map_err(|error| error.to_string())?;
            match self.notifications.iter().any(|notification| notification == line) {
                true => Ok(()),
                false => Err(format!("it said {:?}", self.notifications)),
            }
        })
    }

    /// Clears all notifications, in preparation for the next start.
    pub(super) fn clear_notifications(&mut self) {
        self.notifications.clear();
    }

    /// Returns the names of the stored descriptors.
    pub(super) fn stored(&self) -> Vec<&str> {
        self.stored.iter().map(|(name, _)| name.as_str()).collect()
    }

    fn receive(&mut self) -> anyhow::Result<()> {
        loop {
            let mut bytes = [0_u8; 4096];
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(32))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let message = match recvmsg(
                &self.notify,
                &mut [IoSliceMut::new(&mut bytes)],
                &mut control,
                RecvFlags::CMSG_CLOEXEC,
            ) {
                Ok(message) => message,
                Err(rustix::io::Errno::AGAIN) => return Ok(()),
                Err(error) => return Err(error.into()),
            };
            let text = String::from_utf8_lossy(bytes.get(..message.bytes).unwrap_or_default()).into_owned();
            let lines: Vec<String> = text.lines().map(str::to_owned).collect();
            let name = lines.iter().find_map(|line| line.strip_prefix("FDNAME=")).unwrap_or("stored").to_owned();
            let stores = lines.iter().any(|line| line == "FDSTORE=1");
            for part in control.drain() {
                if let (RecvAncillaryMessage::ScmRights(descriptors), true) = (part, stores) {
                    self.store(&name, descriptors);
                }
            }
            self.notifications.extend(lines);
        }
    }

    /// Stores these descriptors. Like systemd, drops a second descriptor for the same open file.
    fn store(&mut self, name: &str, descriptors: impl Iterator<Item = OwnedFd>) {
        for descriptor in descriptors {
            let same = |stored: &OwnedFd| match (rustix::fs::fstat(stored), rustix::fs::fstat(&descriptor)) {
                (Ok(a), Ok(b)) => (a.st_dev, a.st_ino) == (b.st_dev, b.st_ino),
                (Ok(_) | Err(_), _) => false,
            };
            if !self.stored.iter().any(|(_, stored)| same(stored)) {
                self.stored.push((name.to_owned(), descriptor));
            }
        }
    }
}
