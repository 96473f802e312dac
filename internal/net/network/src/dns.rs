//! Resolves DNS names for this node's containers: cluster names from a table, and all others by forwarding to upstream
//! servers. The resolver runs in the data plane process, and `link` connects it to the daemon.

mod address_record;
pub(crate) mod answer;
mod batches;
mod cache;
pub(crate) mod forward;
pub(crate) mod link;
mod misses;
mod names;
mod queue;
mod quotas;
pub(crate) mod resolv_conf;
pub(crate) mod server;
pub(crate) mod table;
#[cfg(test)]
mod tests;
pub(crate) mod tracker;
