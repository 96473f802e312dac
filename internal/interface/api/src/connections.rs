//! Accepts network connections, and keeps each one open only while it is in use.

pub(crate) mod closing;
pub(crate) mod control_socket;
pub(crate) mod listening;
pub(crate) mod permits;
pub(crate) mod tls_listener;
pub(crate) mod usage;
