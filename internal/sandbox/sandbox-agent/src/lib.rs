//! Runs processes and file operations inside a sandbox (a short-lived container for untrusted code) on behalf of the
//! daemon (`jacod`).
//!
//! The agent is PID 1 in the container. It has the same user and privileges as the processes that it starts, and holds
//! no cluster keys. It is therefore not a security boundary: the container is. The daemon authorizes every caller, and
//! treats the agent's replies as untrusted.
//!
//! A connection carries one [`Request`] at a time, each followed by its [`Reply`]s. Each connection has its own thread.

mod files;
mod main_process;
mod messages;
mod output;
mod ports;
mod processes;
mod server;
mod system;
mod uploads;
mod watches;
pub mod wire;

pub use messages::*;
pub use server::serve;
pub use uploads::STAGING_PREFIX;

/// The TCP port on which the agent listens. The clients of E2B, the hosted sandbox service whose API JACO implements,
/// expect this port.
pub const PORT: u16 = 49983;
