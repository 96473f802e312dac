//! Deploys from Git: the leader polls each source's repository, and runs `jaco apply` on each new commit (docs/adr/0046).
//!
//! 1. `repository` lists the branches with the real `git`. A webhook only makes this happen sooner.
//! 2. `plan` compares the listing with the latest *run* of each deployment, and returns one step.
//! 3. To deploy a commit, the `follower` checks it out, and `runs` records a run together with a temporary token.
//! 4. `apply` starts `jaco apply` with that token. The rollout is then the scheduler's job, as after any apply.
//!
//! Invariants:
//! - A commit is applied only if it differs from that of the latest run, whatever that run's result. A bad commit is
//!   therefore not retried, and a manual rollback holds.
//! - A new leader deletes the token of an interrupted run before it decides whether to repeat the run.
//! - A preview is deleted only after a complete listing that has the source's own branch, but not the preview's.
//! - A checkout has no link that leads out of it, and `jaco apply` gets none of the daemon's environment.

mod apply;
mod commands;
mod follower;
mod plan;
mod process;
mod render;
mod repository;
mod runs;
mod secrets;
mod settings;
mod sources;
#[cfg(test)]
mod tests;
mod tree;
mod webhook;

pub use apply::{Applier, ApplyError, JacoApply, Job};
pub use process::Log;
pub use render::{render_run, run_of_revision};
pub use sources::{GitSources, Parts};
