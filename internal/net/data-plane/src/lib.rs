//! Runs the ingress, the published ports and the DNS resolver in their own process.

mod frame;
mod sockets;

pub use sockets::{SocketName, Sockets};
