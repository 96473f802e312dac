//! Sends HTTP requests to servers outside the cluster: alert targets, log collectors, registries and ACME CAs.
//!
//! - Redirects are returned like any other response, and are never followed.
//! - Errors contain only the host of a URL, because the rest may be a secret.
//! - Every operation has a timeout, and every response has a size limit.
//!
//! [`Client`] sends small requests. The registry and ACME clients open a [`Connection`] through it, and apply their own
//! timeouts and limits.
//! There is no support for client certificates.

mod client;
mod connection;
mod exchange;
mod proxy;
mod retry;
#[cfg(test)]
mod tests;
mod text;

pub use client::{Client, NoReply, REQUEST_TIMEOUT, Reply, Request};
pub use connection::{connect, host_and_port, parse_url, server_name, url_credentials, within};
pub use exchange::{Connection, Response};
pub use proxy::Proxies;
pub use retry::retry_after;
pub use text::{cause, printable};
