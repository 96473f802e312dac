//! Mirrors a volume between two nodes with DRBD, and decides which of them may use it (docs/adr/0042).
//!
//! `protocol.rs` explains the protocol and its safety rules.

mod local;
mod protocol;

pub use local::{Action, Connection, Device, Disk, Local, LocalCopy, Workload};
pub use protocol::{Advice, Status, Step, action_without_quorum, next_step};
