//! Deletes expired previews (temporary copies of a deployment), and removes their records once their data is gone. Does
//! no I/O.

use std::collections::BTreeSet;

use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, DeploymentName, Node, NodeId, NodeState, NodeStatus, Preview, RevisionCounter, Stored, VolumeCopy,
};

use crate::intent;

fn check_unchanged(transaction: &mut Transaction, view: &View, preview: &Preview) {
    transaction.check_unchanged::<Preview>(preview.key(), view.version::<Preview>(&preview.key()));
}

/// Returns the leader's next step for each preview that needs one. `now_ms` is the leader's wall clock time.
pub fn clean_up_previews(view: &View, term: u64, now_ms: u64) -> Vec<Transaction> {
    let step = |preview: &Preview| {
        let mut transaction =
            if preview.has_ended { delete_record(view, preview)? } else { expire(view, preview, now_ms)? };
        transaction.check_term(term);
        Some(transaction)
    };
    view.list::<Preview>().filter_map(step).collect()
}

/// Deletes a preview once the cluster time (the latest time that a majority of the voters' clocks have reached) has
/// passed its expiry, because a single wrong clock must not delete data. The cluster time advances only with a write,
/// so an expiry on the leader's clock first causes a no-op write.
fn expire(view: &View, preview: &Preview, now_ms: u64) -> Option<Transaction> {
    if view.branch_of_preview(&preview.name).is_some() {
        return None;
    }
    if view.now_ms() >= preview.expires_at_ms {
        let mut transaction = intent::delete(view, &preview.name, Actor::System.as_str()).ok()?.transaction;
        transaction.audit("preview_expired", [("deployment", preview.name.as_str())]);
        return Some(transaction);
    }
    if now_ms < preview.expires_at_ms {
        return None;
    }
    let mut noop_write = Transaction::new(Actor::System);
    check_unchanged(&mut noop_write, view, preview);
    noop_write.put(preview.clone());
    Some(noop_write)
}

/// Returns the nodes that may still have leftovers of a deleted preview.
pub(super) fn awaited_nodes<'v>(view: &'v View, preview: &Preview) -> Vec<&'v Node> {
    let copies = view.list::<VolumeCopy>().filter(|copy| view.is_preview_data(preview, copy));
    let with_leftovers = BTreeSet::from_iter(copies.map(|copy| copy.node).chain(view.nodes_of_preview(preview)));
    // A node may have an unrecorded volume, which only that node can see.
    let has_not_checked = |node: NodeId| {
        let is_ready = view.get::<NodeStatus>(&node.to_string()).is_some_and(|status| status.state == NodeState::Ready);
        is_ready && !preview.cleared_by.contains(&node)
    };
    view.list::<Node>().filter(|node| with_leftovers.contains(&node.id) || has_not_checked(node.id)).collect()
}

fn delete_record(view: &View, preview: &Preview) -> Option<Transaction> {
    if !awaited_nodes(view, preview).is_empty() {
        return None;
    }
    let mut transaction = Transaction::new(Actor::System);
    check_unchanged(&mut transaction, view, preview);
    transaction.delete::<Preview>(preview.key());
    // The next preview with this name must not wait for data that was on a removed node.
    for copy in view.list::<VolumeCopy>().filter(|copy| view.is_preview_data(preview, copy)) {
        transaction.delete::<VolumeCopy>(copy.key());
    }
    let name = preview.name.as_str();
    if let Some(counter) = view.get::<RevisionCounter>(name) {
        transaction.check_unchanged::<RevisionCounter>(name, view.version::<RevisionCounter>(name));
        transaction.put(RevisionCounter { data_nodes: Default::default(), ..counter.clone() });
    }
    Some(transaction)
}

/// Records that a node has no volume under a preview's name. Returns `None` if that is already recorded, or if the
/// preview has been deleted.
pub fn record_empty(view: &View, name: &DeploymentName, node: NodeId) -> Option<Transaction> {
    let stored = view.preview(name).filter(|preview| !preview.has_ended && !preview.began_empty_on.contains(&node))?;
    let mut transaction = Transaction::new(Actor::System);
    let mut updated = stored.clone();
    check_unchanged(&mut transaction, view, stored);
    updated.began_empty_on.insert(node);
    transaction.put(updated);
    Some(transaction)
}

/// Records that a node has deleted a preview's data. Returns `None` if that is already recorded, or if `preview` is no
/// longer the one awaiting cleanup.
pub fn record_cleared(view: &View, preview: &Preview, node: NodeId) -> Option<Transaction> {
    let stored = view.preview(&preview.name)?;
    if !stored.has_ended || stored.expires_at_ms != preview.expires_at_ms || stored.cleared_by.contains(&node) {
        return None;
    }
    let mut transaction = Transaction::new(Actor::System);
    let mut cleared = stored.clone();
    check_unchanged(&mut transaction, view, stored);
    cleared.cleared_by.insert(node);
    transaction.put(cleared);
    Some(transaction)
}
