//! Sends alerts for persistent problems: once when they fire, with their root cause, and again when they resolve
//! (docs/adr/0032).
//!
//! The lifecycle of an alert, on the leader:
//!
//! 1. The `tracker` polls the list of problems every few seconds. A root cause *fires* an alert once it has lasted for
//!    its pending period. The problems that result from it are its *symptoms*, and fire no alerts of their own.
//! 2. The tracker records which notifications each *target* (such as a Slack channel) has received. The outstanding
//!    ones become the target's next `message`.
//! 3. The `outbox` sends each target one message at a time, at the rate that the target's service allows.
//! 4. The alert *resolves* once its problem and symptoms have been absent for the resolve delay. It is deleted when
//!    every target has been notified of the resolution.
//!
//! Invariants:
//! - Delivery is at least once: a notification is recorded only after the target responds. A new leader therefore loses
//!   no message, but may repeat one.
//! - The leader works on an in-memory copy of the state, so it keeps sending while the store rejects writes, as on a
//!   full disk.
//! - An alert does not resolve while the node that reports it is unresponsive.
//! - A target's URL is encrypted in the store. No part of the URL, or of a response body, appears in a log or an error.
//!
//! A node without a quorum runs a second, in-memory tracker that alerts only on the loss of quorum.

mod commands;
mod error;
mod list;
mod message;
mod notifier;
mod outbox;
mod sending;
mod silence;
mod target;
#[cfg(test)]
mod tests;
mod timing;
mod tracker;

pub use commands::Command;
pub use list::list;
pub use message::Message;
pub use notifier::{DeliveryError, NetworkNotifier, Notifier};
pub use sending::{Alerts, Parts};
pub use target::Target;
