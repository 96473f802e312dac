//! Tests the real binary against a fake daemon.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test may fail loudly anywhere")]
#![allow(unreachable_pub, missing_docs, reason = "a test has no outside")]

mod backup;
mod credentials;
mod debug;
mod drains;
mod errors;
mod examples;
mod exec;
mod fake;
mod fake_volumes;
mod local;
mod nodes;
mod operators;
mod parsing_modes;
mod reads;
mod run;
mod searches;
mod stale;
mod streams;
mod terminal;
mod tls;
mod usage;
mod volumes;
mod wrapping;
mod writes;
