//! Runs several hosts on one machine, to test clusters of the real binaries under injected faults.
//!
//! Each host has its own network, mount, PID, UTS, IPC and cgroup namespaces, its own `/etc`, `/run` and `/var/lib`,
//! and its own Docker daemon, so default paths and ports work on every host. All hosts are attached to a bridge (the
//! *switch*) in a separate network namespace. The machine's firewall and Docker daemon are not touched, and the switch
//! can silently drop frames between hosts.
//!
//! - [`Lab::start`] boots the hosts, and dropping the lab stops them. [`Lab::attach`] finds the lab that `jaco-lab up`
//!   started. Labs with different names ([`lab_name`]) can run side by side.
//! - [`Host`] runs commands. It can be killed, booted and frozen, and its disk can be filled. [`Host::jacod`] returns
//!   its daemon.
//! - [`Network`] cuts links in one or both directions, isolates hosts, drops and delays frames, and reverts these
//!   faults.
//! - [`Victim`] injects a [`Fault`] into a host for some time, while the [`pooled`] client records what an
//!   application's users see.
//! - [`Capabilities`] reports which lab features this machine supports.
//! - [`Run`] runs the suites in `tests/lab/tests`. Their cases deploy a [`Project`], and send requests with [`get`] or
//!   [`Traffic`].
//!
//! A lab consists of the following processes, which all run this crate's binary:
//!
//! - The *keeper* runs in the switch's namespace, holds the lock on the lab name, and cleans up when the lab's owner
//!   exits.
//! - One *launcher* per host creates the host's namespaces and waits for its init.
//! - The *init* is PID 1 of a host. Killing it terminates the whole host immediately.
//! - *enter* runs one command on a host as root, and *serve* runs the host's daemon as the systemd unit does
//!   ([`Unit`]).

pub mod agent;
mod binary;
mod capabilities;
mod cgroup;
mod fault;
mod host;
mod http;
mod image;
mod lab;
mod load;
mod namespace;
mod network;
mod options;
pub mod pooled;
mod process;
mod project;
mod settings;
mod state;
mod suite;
mod traffic;
mod unit;
mod wait;

pub use binary::binary_path;
pub use capabilities::{Capabilities, Capability, Cgroups, need};
pub use fault::{Fault, Victim};
pub use host::{Host, Jacod, NEWEST_BIN_DIR};
pub use http::{Reply, get, try_get};
pub use image::{WEB_IMAGE, WEB_IMAGE_CHANGES, pack_web_image};
pub use lab::{Lab, Timings};
pub use load::{Requests, change_under_load};
pub use network::Network;
pub use options::{DataDisk, JacodOptions, LabOptions, lab_name};
pub use process::{Output, Process, run as run_command};
pub use project::{Project, web_compose, web_jaco};
pub use settings::{repeats, seed, setting};
pub use state::LockError;
pub use suite::{Case, Run, Shared, skip};
pub use traffic::Traffic;
pub use unit::Unit;
pub use wait::{eventually, pause};

/// Prints a progress line to standard error.
#[allow(clippy::print_stderr)] // A test harness reports to the terminal.
pub fn announce(text: &str) {
    eprintln!("{text}");
}
