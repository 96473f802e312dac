//! Defines this crate's interface to Docker (the *engine*).
//!
//! [`DockerEngine`] talks to a real Docker daemon, and `FakeEngine` replaces it in tests. [`Engine`] combines one trait
//! per topic. Each topic has a file of the same name here, in `docker` and in `fake`.
//!
//! Requests and responses use this crate's types. Only the driver in `docker` depends on the Docker client library, so
//! upgrading the library affects nothing else.
//!
//! Invariants: every call has a timeout, and no response causes a panic. An error distinguishes a failed connection,
//! a rejected call and a missing object, because the reconciler handles each differently.

mod commands;
mod containers;
mod counters;
mod docker;
mod error;
mod events;
#[cfg(any(test, feature = "fake"))]
pub mod fake;
mod files;
mod images;
mod logs;
mod mount;
mod networks;
mod new_container;
#[cfg(test)]
mod tests;
mod volumes;

use std::collections::BTreeSet;
use std::fmt;

use futures_util::future::BoxFuture;

pub use commands::{EngineCommands, ExecCommand, ExecInput, StartedExec, TerminalSize};
pub use containers::{Container, ContainerFiles, EngineContainers, Health, ProcessState};
pub use counters::Counters;
pub use docker::DockerEngine;
pub use error::EngineError;
pub use events::{ContainerEvent, EngineEvents, EngineHistory, SentSignal};
pub use files::EngineFiles;
pub use images::{EngineImages, Image, ProgressSink, PullProgress, Registries, RegistryAuth};
pub(crate) use logs::MAX_LOG_MESSAGE_BYTES;
pub use logs::{EngineLogs, LogOptions, OutputChunk, OutputStream};
pub use mount::{MountSource, NewMount, Propagation};
pub use networks::{EngineNetworks, Network, NewNetwork};
pub use new_container::{
    CgroupNamespace, Endpoint, FileSystems, HealthCheck, HostSettings, LogSettings, Namespaces, NetworkSettings,
    NewContainer, Privileges,
};
pub use volumes::{EngineVolumes, NewVolume, Volume};

/// A Docker Engine API version, compared numerically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ApiVersion(
    /// Major number.
    pub u32,
    /// Minor number.
    pub u32,
);

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// The versions of Docker and of its API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineVersion {
    /// The Docker version, such as `20.10.24`.
    pub engine: String,
    /// The API version in use: the newest that both sides support.
    pub api: ApiVersion,
}

/// The future that a Docker call returns.
type Call<'a, T> = BoxFuture<'a, Result<T, EngineError>>;

/// The calls that this crate makes to Docker. Dropping a future abandons the call, but Docker may still execute it.
///
/// A `dyn Engine` provides the methods of all its supertraits. With a concrete engine, the trait that defines the
/// method must be in scope.
pub trait Engine:
    EngineContainers
    + EngineCommands
    + EngineEvents
    + EngineFiles
    + EngineImages
    + EngineLogs
    + EngineNetworks
    + EngineVolumes
    + Send
    + Sync
    + 'static
{
    /// Reconnects and negotiates the API version.
    fn version(&self) -> Call<'_, EngineVersion>;
    /// Checks that Docker responds.
    fn ping(&self) -> Call<'_, ()>;
    /// Whether Docker confines its containers with SELinux.
    fn has_selinux(&self) -> Call<'_, bool> {
        Box::pin(std::future::ready(Ok(false)))
    }
    /// Returns the names of the installed OCI runtimes, such as `runc` and `runsc`.
    fn runtimes(&self) -> Call<'_, BTreeSet<String>> {
        Box::pin(std::future::ready(Ok(BTreeSet::new())))
    }
}
