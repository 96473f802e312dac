//! Tests the client through its public interface, against servers on loopback.

mod logins;
mod mock;
mod names;
mod redirects;
mod schemes;
