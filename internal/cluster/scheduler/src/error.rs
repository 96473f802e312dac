//! Defines the errors for rejected requests, with one enum per topic.
//!
//! Each variant carries the details, and its `Display` text is the message that the user sees. The `From`
//! implementation next to each enum adds the error code and details. Functions that other crates call return
//! [`jaco_types::UserError`], because most of them can fail with errors from several enums.

mod claims;
mod deployments;
mod host_access;
mod images;
mod levels;
mod networks;
mod nodes;
mod previews;
mod reboots;
mod replication;
mod scopes;
mod tokens;
mod volumes;

pub(crate) use claims::ClaimError;
pub(crate) use deployments::{DeploymentError, RolloutError, ServiceError};
pub(crate) use host_access::{DeniedService, ExecError, HostAccessError};
pub(crate) use images::{ArchitectureMismatch, ImageError};
pub(crate) use levels::MissingFeature;
pub(crate) use networks::{NetworkError, RangeOwner};
pub(crate) use nodes::{JoinError, NodeError, UnmovableReplicas};
pub(crate) use previews::{Forbidden, PreviewError};
pub(crate) use reboots::RebootError;
pub(crate) use replication::{FailoverObstacle, ReplicationError};
pub(crate) use scopes::{ImageViolation, ScopeViolation};
pub(crate) use tokens::TokenError;
pub(crate) use volumes::{CopyError, DuplicateDatabase, MoveError, MoveObstacle, OneOffError, SplitDatabase};
