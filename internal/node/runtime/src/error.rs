//! Defines this crate's errors, and maps each to an error code and details for users.
//!
//! Each topic has a module with its variants and their conversion to `UserError`. Errors from the cluster state or the
//! store of project files arrive as `UserError` and pass through. Docker errors are in `engine::error`, step errors in
//! `act::error`, and errors of interactive commands in `interactive::error`.

mod containers;
mod files;
mod replication;
mod volumes;

pub(crate) use containers::{HookError, OneOffError, SandboxError};
pub(crate) use files::{FileError, HelperError, SecretError};
pub(crate) use replication::ReplicationError;
pub(crate) use volumes::{FreezeError, MissingData, UnusableVolume, VolumeError};
