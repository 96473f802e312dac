//! Defines the errors of repository operations. Each submodule covers one area and assigns the error codes and details.
//! Errors from restic itself are in `restic/failure.rs`, which classifies its output.

mod node;
mod restore;
mod setup;
mod staging;
mod task;

pub(crate) use node::{PartError, ProcessError};
pub(crate) use restore::{RestoreError, SecondDeploymentError};
pub(crate) use setup::{AccessError, AddressError, InitError, SettingsError};
pub(crate) use staging::with_settings_hint;
pub(crate) use task::{BackupError, TaskError};
