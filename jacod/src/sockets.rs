//! Takes over the sockets that systemd passes to the process, and sends notifications to systemd.
//!
//! systemd binds the control socket (`jaco.socket`), and keeps the data plane's listening sockets in its file descriptor
//! store. A descriptor is identified only by its name.

use std::collections::BTreeMap;
use std::os::fd::{FromRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use jaco_data_plane::Sockets;
use sd_notify::NotifyState;

/// The names of the control socket among inherited descriptors: the unit's `FileDescriptorName=`, or its default.
const CONTROL: &[&str] = &["jaco.socket", "control"];
/// The names of the helpers' sockets.
const HELPERS: &[&str] = &["network-helper", "replication-helper"];
/// The control socket's mode: only its owner and group may use it.
const CONTROL_MODE: u32 = 0o660;
/// The group that may use the control socket.
const GROUP: &str = "jaco";

/// The file descriptors that systemd passed to this process.
#[derive(Debug, Default)]
pub(crate) struct Inherited {
    by_name: BTreeMap<String, Vec<OwnedFd>>,
}

/// Why a socket is not available.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SocketError {
    /// The control socket's directory cannot be created.
    #[error("cannot create the directory for the control socket {path}")]
    Directory {
        /// The socket.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// Another daemon is listening on the socket.
    #[error("{path} is in use by another jacod")]
    InUse {
        /// The socket.
        path: PathBuf,
    },
    /// The control socket cannot be bound.
    #[error("cannot bind the control socket {path}")]
    Control {
        /// The socket.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

impl Inherited {
    /// Takes ownership of the file descriptors that systemd passed, if any.
    ///
    /// Call this while the process has no descriptor of its own. If `LISTEN_FDS` counts one that was not passed, the
    /// call then fails, instead of taking over a descriptor that has reused the number.
    #[allow(unsafe_code)]
    pub(crate) fn take() -> std::io::Result<Inherited> {
        let mut inherited = Inherited::default();
        for (descriptor, name) in sd_notify::listen_fds_with_names()? {
            // Safety: systemd passed these descriptors to this process, the call above checked that they are meant for
            // this process ID, and each is taken exactly once, here.
            let owned = unsafe { OwnedFd::from_raw_fd(descriptor) };
            inherited.by_name.entry(name).or_default().push(owned);
        }
        Ok(inherited)
    }

    fn take_named(&mut self, names: &[&str]) -> Vec<OwnedFd> {
        names.iter().filter_map(|name| self.by_name.remove(*name)).flatten().collect()
    }

    /// Returns the inherited control socket, or binds it with mode 0660 and the group `jaco`, if that group exists.
    pub(crate) fn control(&mut self, path: &Path) -> Result<std::os::unix::net::UnixListener, SocketError> {
        if let Some(inherited) = self.take_named(CONTROL).pop() {
            return Ok(inherited.into());
        }
        bind_control(path)
    }

    pub(crate) fn helper(&mut self) -> Option<std::os::unix::net::UnixListener> {
        self.take_named(HELPERS).pop().map(Into::into)
    }

    /// Returns the sockets that an earlier daemon left in systemd's file descriptor store.
    pub(crate) fn into_data_plane_sockets(self) -> Sockets {
        Sockets::inherited(self.by_name)
    }
}

pub(crate) fn bind_control(path: &Path) -> Result<std::os::unix::net::UnixListener, SocketError> {
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir).map_err(|source| SocketError::Directory { path: path.to_owned(), source })?;
    }
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        return Err(SocketError::InUse { path: path.to_owned() });
    }
    let control = |source| SocketError::Control { path: path.to_owned(), source };
    jaco_fs::if_present(std::fs::remove_file(path)).map_err(control)?;
    let listener = std::os::unix::net::UnixListener::bind(path).map_err(control)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(CONTROL_MODE)).map_err(control)?;
    match nix::unistd::Group::from_name(GROUP) {
        Ok(Some(group)) => {
            nix::unistd::chown(path, None, Some(group.gid)).map_err(|error| control(error.into()))?;
        }
        Ok(None) | Err(_) => {
            tracing::warn!(socket = %path.display(), "group {GROUP} does not exist, so only root can use the control socket");
        }
    }
    Ok(listener)
}

/// Sends state notifications to systemd. Does nothing without systemd.
pub(crate) fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

#[cfg(test)]
mod tests;
