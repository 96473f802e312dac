//! Tests the replicated store through its public interface: alone, as an in-memory cluster, when it is killed, and on
//! failing disks.

// Test code may panic, and prints what it skips.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)]

mod cluster;
mod crash;
mod disk;
mod store;
mod support;
