//! Tests the manifest parser through its public API, with real compose files and against the reference documentation.

// Test code may panic, and prints which tests it skips.
#![allow(clippy::unwrap_used, clippy::panic, clippy::print_stdout)]

mod compose_parity;
mod corpus;
mod docs;
mod scheduling;
mod schema;
