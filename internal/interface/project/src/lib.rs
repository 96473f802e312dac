//! Reads a project's files on the operator's machine, decides whether each mounted path becomes read-only files, a
//! volume or a secret in the cluster, and packs the files for upload. Also lists build contexts.
//!
//! The crate is independent of the CLI and the API. All of its I/O is blocking.
//!
//! Invariants:
//! - Nothing outside the project is read unless the operator allows it, and secret files are never packed with a
//!   directory.
//! - A directory that looks like live data, such as a database's files, is uploaded only if the operator explicitly
//!   requests it.

mod base_images;
mod branch;
mod builds;
mod context;
mod digests;
mod dockerignore;
mod error;
mod ignore_file;
mod local;
mod plan;
mod preview;
mod project_dirs;
mod scan;
mod tree;

pub use branch::Branch;
pub use builds::{BuildFiles, BuildOptions, build_secrets, contexts};
pub use context::Context;
pub use local::{LocalMounts, local_mounts};
pub use plan::{Choices, PlanEntry, ProjectScan, Representation, ScannedPath};
pub use preview::withhold;
pub use scan::{Project, scan};
pub use tree::Blob;
