//! Plans test runs and evaluates their logs. The library does no I/O; this crate's binary runs the commands.

pub mod catalogue;
pub mod outcome;
pub mod plan;
