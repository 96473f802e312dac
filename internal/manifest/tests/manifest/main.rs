//! Tests the reader of manifests from outside: with real compose files, against its reference, and with the seeds of the fuzz targets.

// Test code: it may panic, and it says what it skips.
#![allow(clippy::unwrap_used, clippy::panic, clippy::print_stdout)]

mod beside_compose;
mod corpus;
mod docs;
mod fuzz_replay;
mod scheduling;
