//! Mirrors a volume between two nodes with DRBD, and decides which of them may use it (docs/adr/0042).
//!
//! `protocol.rs` explains the protocol and its safety rules. An [`Agent`] runs it for one volume on one node, against
//! the cluster state, a [`Driver`] and the volume's [`Containers`]. [`Drbd`] is the driver for DRBD 8.4. It needs root,
//! so it runs in a [`helper`] process.
//!
//! No data passes through this crate, so a connected pair keeps working while the daemon is down.

mod advice;
mod agent;
mod drbd;
mod driver;
pub mod helper;
mod local;
mod protocol;
mod storage;

pub use agent::{Agent, Health};
pub use drbd::{Drbd, HangDetector};
pub use driver::{Containers, Driver, Resource};
pub use local::{Action, Connection, Device, Disk, Local, LocalCopy, Workload};
pub use protocol::{Advice, Status, Step, action_without_quorum, next_step};
pub use storage::{Report, Storage, Verification};
