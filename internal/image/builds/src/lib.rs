//! Builds images on this node: receives the changed files of a build context, and runs `docker build` on them.
//!
//! The context is normally passed as a directory, so that Docker reads only the files that changed since its last
//! build. It is piped in as a tar archive only if its links or file modes, or the file system's coarse timestamps, rule
//! that out (see `tree.rs`). In those cases an additional context is rejected. Docker fetches a URL context itself.
//!
//! Invariants:
//! - A node runs one build at a time, and aborts it if its client disconnects, it times out, or memory or disk space
//!   runs low.
//! - A path from the client never refers to anything outside its context's directory, and no user input passes through
//!   a shell.
//! - Secrets and registry credentials are stored only in in-memory files, and only while their build runs.
//! - A deployment cannot access another deployment's files, cached steps or build results.

mod arguments;
mod builder;
mod cache;
mod choice;
mod docker;
mod engine_cache;
mod error;
mod job;
mod listing;
mod reserve;
mod run;
mod tarball;
mod transfer;
mod tree;

pub use builder::{Builder, Options, STATUS_TIMEOUT};
pub use choice::{Candidate, architecture_for, choose, eligible_nodes};
pub use engine_cache::CacheCleanup;
pub use job::{Events, Job, Login, RequiredFeatures};
pub use reserve::Memory;
