//! Sends requests to servers outside the cluster that an admin has named, such as the target of alerts.
//!
//! - A redirect is an answer like any other, and is never followed.
//! - No error contains more of a URL than its host, as the rest may be a secret.
//! - Every wait, and the size of every answer, has a limit.
//!
//! [`Client`] sends small requests. The registry and ACME clients open a [`Connection`] through it, and apply their own timeouts and limits.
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
