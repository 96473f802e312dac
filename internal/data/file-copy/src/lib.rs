//! Copies directory trees, preserving ownership and modes: to and from tar archives, into seeded volumes (those
//! initialized from project files, which `jaco apply` uploads), and between nodes.
//!
//! All code here is blocking. The daemon has no permission to read volumes, so it runs [`helper::serve`] as root in a
//! container that has no other writable mounts (docs/adr/0019).
//!
//! Invariants: nothing is written outside the given directory or through a link; no device node is created; a truncated
//! archive is an error.

mod directory;
mod disk_usage;
mod entry;
mod frames;
pub mod helper;
mod linux;
mod mirror;
mod restore;
mod seed;
mod sparse;
mod tarball;
#[cfg(test)]
mod tests;

pub use disk_usage::DiskUsage;
pub use entry::{Entry, EntryKind, at_path, walk};
pub use frames::{frame_length, read_frame};
pub use mirror::SyncPass;
pub use seed::{Seeded, changed_paths};
pub use tarball::Packer;

/// The name of the only entry in a single-file archive.
pub const SINGLE_FILE: &str = "file";
