//! Parses `jaco.yaml`, the compose file and the files that they reference, and builds the deployment spec.
//!
//! The client reads a project with [`check`] (or [`read_project`]) and sends two self-contained YAML documents to the
//! daemon. The daemon builds the spec from them with [`resolve`]. Both use the same [`model`] module to build and
//! validate the spec.
//!
//! The crate opens no sockets and does not read the process environment: variables come from files and from the
//! request. It accesses the disk only through [`Disk`], an implementation of [`Files`]. It never panics on any input,
//! and its time and memory use are bounded.

mod diagnostic;
pub mod diff;
pub mod envfile;
#[cfg(test)]
mod fuzz_tests;
pub mod interpolate;
pub mod jaco_yaml;
mod merge;
pub mod model;
pub mod project_paths;
pub mod reading;
mod resolve;
mod source;
#[cfg(test)]
mod test_cpu_time;
pub mod yaml;

pub use diagnostic::{Diagnostic, Diagnostics, Severity};
pub use resolve::{CheckedProject, Resolution, SourceNames, check, chooses_mode, resolve, seed_choices};
pub use source::{
    COMPOSE_NAMES, COMPOSE_VARIABLES, Disk, Files, MAX_TEXT_BYTES, MapFiles, PREVIEW_SUFFIX, PROJECT_VARIABLE,
    ParsingMode, Project, ProjectRequest, ReadError, client_comments, empty_comment, read_project, with_leave_marker,
    with_mode_marker,
};
pub use yaml::{Entry, MergeTag, Node, Position, Scalar, Value};
