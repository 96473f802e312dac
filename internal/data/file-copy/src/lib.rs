//! Copies directory trees with their owners and modes: as tar archives, as seeds of volumes, and from node to node.
//!
//! All code here blocks. The daemon may not read volumes, so it runs [`helper::serve`] as root in a container that mounts nothing else
//! writable (docs/adr/0019).
//!
//! Invariants: nothing is written outside of the given directory or through a link; no device is created; an archive that is cut off is an
//! error.

mod directory;
mod entry;
mod frames;
pub mod helper;
mod linux;
mod mirror;
mod restore;
mod room;
mod seed;
mod sparse;
mod tarball;
#[cfg(test)]
mod tests;

pub use entry::{Entry, EntryKind, at_path, walk};
pub use frames::{frame_length, read_frame};
pub use mirror::Round;
pub use room::Room;
pub use seed::{Seeded, changed_paths};
pub use tarball::Packer;

/// The name of the only entry in the archive of a single file.
pub const SINGLE_FILE: &str = "file";
