//! Defines the control plane's errors, with one enum per area.
//!
//! Each variant carries the relevant data, and its text is the user-facing message. The `From` impl next to each enum
//! adds the error code and details. Scheduler rejections and write errors arrive as a [`jaco_types::UserError`] and
//! pass through unchanged.

mod internal;
mod rejections;
mod writes;

pub(crate) use internal::{InternalError, Step, decrypt_error};
pub(crate) use rejections::{ClusterError, DeploymentError, RestoreError, SecretError, UpgradeError};
pub(crate) use writes::WriteRejection;
