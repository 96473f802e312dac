//! Tests the client through its public interface, against servers on loopback.

mod downloads;
mod logins;
mod mock;
mod names;
mod pauses;
mod proxies;
mod redirects;
mod schemes;
