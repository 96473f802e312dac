//! Tests the issuer against Pebble and a real ingress on loopback, with a clock that the tests control.

// Helpers outside test functions fail a test in the same way as test functions do.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)]

mod acme;
mod ca;
mod commands;
mod faulty_ca;
mod leader;
mod other_sources;
mod races;
