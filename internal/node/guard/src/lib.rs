//! Fences a node: stops its exclusive containers (replicas that must never run twice) when the node's lease expires,
//! even if the daemon (`jacod`) cannot. The lease is the leader's time-limited permission to run them.
//!
//! The guard is a separate watchdog process, so it keeps working while the daemon is killed, paused or being upgraded.
//!
//! The daemon writes a [`GuardSpec`] to a directory that does not survive a reboot ([`GuardDir`]). This spec contains
//! the lease expiry, on the boot-time clock, and the containers that depend on the lease. The guard ([`run`]) reads the
//! spec at every change and at every deadline. Each container must exit by its stop deadline: the lease expiry plus a
//! grace period. When the lease expires, the guard asks Docker to stop the container. Shortly before the stop deadline,
//! the guard finds the remaining processes by cgroup and kills them itself. It keeps scanning for processes until the
//! lease is renewed or the daemon clears the spec. If the daemon is gone, the guard exits once it has found no process
//! for a minute and Docker confirms that the containers have exited.
//!
//! A guard survives an upgrade, so its version may differ from the daemon's:
//!
//! | Spec | Guard behavior |
//! |---|---|
//! | In the guard's format or an older one | Enforces it |
//! | In a newer format | Exits immediately; the daemon that wrote it starts a guard of its own version within a second |
//! | Unreadable | Enforces the last readable spec, whose lease is no longer renewed |
//! | Unreadable when the guard starts | Exits immediately, so that the daemon sees that it has no guard |
//!
//! After a downgrade, a daemon may be unable to read its predecessor's spec. It leaves the spec unchanged until it has
//! determined which containers are running, so the running guard keeps enforcing it. No exclusive container is
//! therefore unguarded for longer than the lease allows.
//!
//! Invariants:
//! - There is one guard per directory. It holds a lock there while it runs, which is how the daemon detects it.
//! - The guard kills only processes in the cgroups of the containers in the spec.
//! - The guard needs nothing from the daemon except the spec, and kills processes without waiting for Docker.
//!
//! Not covered: a hung kernel, a virtual machine that is paused and resumed, and a guard that is killed together with
//! the daemon.
//!
//! The freezer ([`freeze`]), which pauses containers for a backup, is in this crate because it must also work without
//! the daemon: it unpauses the containers even if the daemon dies.

mod engine;
mod freezer;
mod journal;
mod processes;
mod run;
mod spec;

pub use freezer::freeze;
pub use processes::{ControlGroups, Processes};
pub use run::{GuardOptions, RunError, run, run_with};
pub use spec::{GuardDir, GuardDirError, GuardSpec, GuardedContainer, boot_time};
