//! Starts a new incarnation of a cluster on one node, from a backup or from the node's own state. An incarnation is one
//! generation of a cluster: each restore or recovery begins a new one.
//!
//! This implements `jaco restore` and `jaco cluster recover`. Both work on a data directory whose daemon is stopped.
//! [`begin_incarnation`] computes the new state, [`FirstNode`] writes the node's files, and [`Staging`] moves
//! everything into place atomically.
//!
//! Invariants:
//! - The new incarnation has a new number, so nodes, watch cursors and certificates from the old one are never
//!   accepted.
//! - Its log continues at the old index + 2^32. Entries that the old cluster committed after the backup therefore
//!   cannot be confused with new ones, and every old request ID is rejected as too old.
//! - If the process dies at any point, the disk holds either the complete old state or the complete new state.
//!
//! [`begin_incarnation`]: new_incarnation::begin_incarnation
//! [`FirstNode`]: first_node::FirstNode

mod dry_run;
mod first_node;
mod from_backup;
mod new_incarnation;
mod recover;
mod staging;

pub use dry_run::dry_run_restore;
pub use from_backup::{Restore, precheck_empty, precheck_not_in_use};
pub use new_incarnation::{SourceRepository, decrypt_data_keys};
pub use recover::{Recovered, Recovery};
pub use staging::Staging;

#[cfg(test)]
mod tests;
