//! Tests the client through its public interface, against servers on loopback.

mod auth;
mod downloads;
mod mock;
mod names;
mod proxies;
mod redirects;
mod retries;
mod schemes;
