//! Runs several hosts on one machine, to test clusters of real programs under faults.
//!
//! A host has its own network, mount, process, name, IPC and cgroup namespaces, its own `/etc`, `/run`, `/var/lib` and Docker engine, so
//! that default paths and ports work in each. All hosts are connected to a bridge, the switch, in a network namespace of its own. The
//! machine's firewall and engine are not touched, and the switch can drop frames between hosts without a signal to them.
//!
//! - [`Lab::start`] boots hosts, and dropping the lab ends them. [`Lab::attach`] finds the lab that `jaco-lab up` started.
//!   Labs with different names ([`lab_name`]) run side by side.
//! - [`Host`] runs programs. It can be killed, booted and frozen, and its disk can be filled; [`Host::jacod`] is its daemon.
//! - [`Network`] cuts links in one or both directions, isolates hosts, drops and delays frames, and undoes all of it.
//! - A [`Victim`] suffers a [`Fault`] for some time, while the client of [`pooled`] records what an application's users see.
//! - [`Capabilities`] reports what this machine supports, and what it lacks.
//! - [`Run`] runs the suites in `tests/lab/tests`. Their cases deploy a [`Project`], and send requests with [`get`] or [`Traffic`].
//!
//! A lab consists of these processes, all of them this crate's program:
//!
//! - The *keeper* runs in the switch's namespace, holds the lock of the lab's name, and removes everything when its owner ends.
//! - A *launcher* per host makes the host's namespaces and waits for its init.
//! - The *init* is process 1 of a host. Killing it ends the whole host at once.
//! - *enter* runs one command in a host as root, and *serve* runs the host's daemon as the systemd unit does ([`Unit`]).

pub mod agent;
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
mod program;
mod project;
mod settings;
mod state;
mod suite;
mod traffic;
mod unit;
mod wait;

pub use capabilities::{Capabilities, Capability, Cgroups, need};
pub use fault::{Fault, Victim};
pub use host::{Host, Jacod, NEWEST_PROGRAMS};
pub use http::{Reply, get, try_get};
pub use image::{WEB_IMAGE, WEB_IMAGE_CHANGES, pack_web_image};
pub use lab::{Lab, Timings};
pub use load::{Requests, change_under_load};
pub use network::Network;
pub use options::{DataDisk, JacodOptions, LabOptions, lab_name};
pub use process::{Output, Process, run as run_command};
pub use program::program;
pub use project::{Project, web_compose, web_jaco};
pub use settings::{repeats, seed, setting};
pub use state::LockError;
pub use suite::{Case, Run, Shared, skip};
pub use traffic::Traffic;
pub use unit::Unit;
pub use wait::{eventually, pause};

/// Prints a line for the user who runs the tests.
#[allow(clippy::print_stderr)] // A test harness reports on the terminal.
pub fn announce(text: &str) {
    eprintln!("{text}");
}
