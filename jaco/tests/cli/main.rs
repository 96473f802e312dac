//! Tests the real binary against a fake daemon.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test may fail loudly anywhere")]
#![allow(unreachable_pub, missing_docs, reason = "a test has no outside")]

mod backup;
mod debug;
mod drains;
mod errors;
mod exec;
mod fake;
mod fake_volumes;
mod local;
mod logins;
mod nodes;
mod operators;
mod readings;
mod reads;
mod run;
mod searches;
mod stale;
mod streams;
mod terminal;
mod tls;
mod typing;
mod volumes;
mod wrapping;
mod writes;
