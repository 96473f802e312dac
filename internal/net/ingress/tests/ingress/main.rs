//! Tests the ingress on real loopback sockets, with replicas inside the test process.

// Helpers outside test functions fail a test in the same way as test functions do.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod balance;
mod http;
mod http2;
mod http2_support;
mod lifecycle;
mod limits;
mod parking;
mod ports;
mod route_feed;
mod route_options;
mod support;
mod tls;
mod uploads;
mod upstreams;
