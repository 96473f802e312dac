//! Resolves DNS names for this node's containers: cluster names from a table, and all others by forwarding to upstream
//! servers.

mod address_record;
pub(crate) mod answer;
mod batches;
mod cache;
pub(crate) mod forward;
mod misses;
mod queue;
mod quotas;
pub(crate) mod resolv_conf;
pub(crate) mod server;
pub(crate) mod table;
#[cfg(test)]
mod tests;
pub(crate) mod tracker;
