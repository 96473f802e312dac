//! Removes a safety rule from the protocol, by changing its inputs or its result.

use jaco_replication::{Action, Advice, Connection, Disk, Local, LocalCopy, Step, Workload, next_step};
use jaco_types::{CopyContent, NodeId, Pair, PairState};

/// A rule of `protocol.rs`, or a part of one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Rule {
    CheckVersion,
    CommitBeforeResuming,
    DisconnectBeforeAlone,
    TakeOverOnlyInSync,
    DisconnectBeforeTakeover,
    CheckDiskBeforeTakeover,
    SeePeerUpToDate,
    StateNamesAttachment,
    ConnectionNamesAttachment,
    CommitUnchangedPair,
    DistrustReattachedPrimary,
    KillBeforeResuming,
    OnlyStandbyDiscards,
    NeverPromoteRestoredCopy,
    ResetRestoredStandby,
    /// The driver's setting `on-no-data-accessible`.
    SuspendWithoutData,
}

/// Like [`next_step`], without the `removed` rule. The rules that are not part of that function are removed in
/// `cluster.rs` and `drbd.rs`.
pub(crate) fn step_without(removed: Option<Rule>, pair: Pair, node: NodeId, local: Local, advice: Advice) -> Step {
    let step = next_step(pair, node, local, advice);
    let Some(rule) = removed else { return step };
    let is_primary = pair.primary.node == node;
    let given_pair = |pair: Pair| next_step(pair, node, local, advice);
    let LocalCopy::Attached(device) = local.copy else {
        let mut intact = pair;
        intact.primary.content = CopyContent::Intact;
        let ignores_restore = rule == Rule::NeverPromoteRestoredCopy && pair.primary.content == CopyContent::Restored;
        return match step {
            Step::Commit(..) if rule == Rule::StateNamesAttachment && !is_primary && pair.state.is_in_sync() => {
                Step::Act(Action::Attach { reset: false })
            }
            _ if ignores_restore => given_pair(intact),
            _ => step,
        };
    };
    let given = |device| next_step(pair, node, Local { copy: LocalCopy::Attached(device), ..local }, advice);
    let is_ready_standby = !is_primary && device.disk == Disk::UpToDate;
    let mut changed = device;
    match (rule, step) {
        (Rule::CommitBeforeResuming, Step::Commit(_, Some(Action::Resume))) => return Step::Act(Action::Resume),
        (Rule::CommitUnchangedPair, Step::Commit(next, Some(action))) if next == pair => return Step::Act(action),
        (Rule::DisconnectBeforeAlone, Step::Act(Action::Disconnect)) if is_primary => {
            changed.connection = Connection::StandAlone;
        }
        (Rule::DisconnectBeforeTakeover, Step::Act(Action::Disconnect)) if !is_primary && !device.is_promoted => {
            changed.connection = Connection::StandAlone;
        }
        (Rule::TakeOverOnlyInSync, _) if is_ready_standby && pair.state == PairState::Syncing(device.attachment) => {
            return given_pair(Pair { state: PairState::InSync(device.attachment), ..pair });
        }
        (Rule::CheckDiskBeforeTakeover, _) if !is_primary => changed.disk = Disk::UpToDate,
        (Rule::SeePeerUpToDate, _) if is_primary && device.peer_disk == Disk::Inconsistent => {
            changed.peer_disk = Disk::UpToDate;
        }
        (Rule::StateNamesAttachment, _)
            if !is_primary && pair.state.is_in_sync() && device.disk == Disk::Consistent =>
        {
            (changed.attachment, changed.disk) = (pair.state.attachment().unwrap(), Disk::UpToDate);
        }
        (Rule::ConnectionNamesAttachment, _) if is_primary && pair.state.attachment().is_some() => {
            changed.link = pair.state.attachment();
        }
        (Rule::DistrustReattachedPrimary, _) if is_primary && device.disk == Disk::Consistent => {
            changed.disk = Disk::UpToDate;
        }
        (Rule::KillBeforeResuming, Step::Act(Action::Kill)) if device.is_suspended => {
            return next_step(pair, node, Local { workload: Workload::Gone, ..local }, advice);
        }
        (Rule::OnlyStandbyDiscards, Step::Commit(next, Some(Action::Connect { link, .. }))) => {
            return Step::Commit(next, Some(Action::Connect { link, discard: is_primary }));
        }
        (Rule::ResetRestoredStandby, _) => changed.is_reset = true,
        _ => {}
    }
    given(changed)
}
