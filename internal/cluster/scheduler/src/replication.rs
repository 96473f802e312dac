//! Chooses the nodes of replicated volumes, and keeps their services on the primary's node.
//!
//! The two nodes of a volume decide a failover between themselves (see `jaco_replication`), and a node starts containers
//! only on a volume that it has mounted. Nothing here is therefore needed for safety:
//!
//! - `settings.rs` creates and changes the records when `jaco.yaml` is applied, or rejects the apply.
//! - `plan.rs` runs on the leader. It asks for switchovers and new standbys, and reschedules the replicas after the
//!   primary has changed.
//! - `commands.rs` handles `jaco volume move`, `use`, `start-empty` and `remove`, and drains.
//!
//! Each volume has its own record and fails over by itself. The volumes of a [group](group::Group) use the same two
//! nodes, so they normally do that together. If they do not, their services wait until a switchover has reunited them.

mod commands;
mod group;
mod plan;
mod settings;
mod warnings;

use jaco_state::{Transaction, View, Write};
use jaco_types::{
    CopyContent, Entity, NodeId, Pair, PairMember, PairState, ReplicatedVolume, ReplicationPhase, Stored,
};

pub(crate) use commands::{abandon, check_node_operation, follows_standby, not_in_sync, occupied};
pub use commands::{remove_copy, request_move, use_copy};
pub(crate) use plan::plan;
pub use settings::{Support, needs_support};
pub(crate) use settings::{is_replicated, record_apply};
pub use warnings::warnings;

use crate::error::ReplicationError;

/// With fewer, the loss of one node could also be the loss of the quorum that a failover needs.
pub(crate) const MIN_VOTERS: usize = 3;

fn put(transaction: &mut Transaction, view: &View, record: ReplicatedVolume) {
    transaction.check_unchanged::<ReplicatedVolume>(record.key(), view.version::<ReplicatedVolume>(&record.key()));
    transaction.put(record);
}

/// Adds a record under a number that neither the view nor the transaction uses.
fn create(transaction: &mut Transaction, view: &View, record: ReplicatedVolume) -> Result<(), ReplicationError> {
    let is_written = |number: u8| {
        let mut writes = transaction.writes.iter();
        writes.any(|write| matches!(write, Write::Put(Entity::ReplicatedVolume(other)) if other.number == number))
    };
    let is_free = |number: &u8| view.version::<ReplicatedVolume>(&number.to_string()).is_none() && !is_written(*number);
    let number = (0..=u8::MAX).find(is_free).ok_or_else(|| ReplicationError::TooMany { name: record.name() })?;
    put(transaction, view, ReplicatedVolume { number, id: view.index(), ..record });
    Ok(())
}

/// Ends `old`, and starts over with empty copies. The standby is chosen later.
fn start_over(
    transaction: &mut Transaction,
    view: &View,
    old: ReplicatedVolume,
    (phase, primary): (ReplicationPhase, NodeId),
) -> Result<(), ReplicationError> {
    let (request, destination, former_standby, diverged) = Default::default();
    let pair = Pair::new(primary, ReplicatedVolume::NO_NODE);
    create(
        transaction,
        view,
        ReplicatedVolume { phase, pair, request, destination, former_standby, diverged, ..old.clone() },
    )?;
    put(transaction, view, ReplicatedVolume { phase: ReplicationPhase::Removed, ..old });
    Ok(())
}

/// Returns the pair in which the copy on `node` is the only one.
fn alone_on(node: NodeId) -> Pair {
    let primary = PairMember { node, content: CopyContent::Intact };
    Pair { primary, standby: PairMember::new(ReplicatedVolume::NO_NODE), state: PairState::Alone }
}
