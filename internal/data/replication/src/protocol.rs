//! Decides a node's next step for one replicated volume. Performs no I/O and uses no clock.
//!
//! DRBD writes every block to both copies before it acknowledges the write. When it loses the other copy, it holds all
//! I/O until it is told to resume. The [`Pair`] in the cluster state is the arbiter that decides who may continue:
//!
//! ```text
//!            standby attaches              primary sees both            primary cannot or
//!            and names itself              disks up to date             should not serve
//!    Alone ───────────────────▶ Syncing ───────────────────▶ InSync ───────────────────▶ Released
//!      ▲                           ▲                            │                            │
//!      │                           └──────── Detached ◀─────────┴────────────────────────────┤
//!      │                                        the standby has lost its attachment          │
//!      └─────────────────────────────────────────────────────────────────────────────────────┘
//!        from any state: the primary continues alone
//!        from InSync or Released: the standby takes over, and the roles are swapped
//! ```
//!
//! Each node repeats one loop: read the pair, observe its own side, call [`next_step`], commit with a check of the
//! version that it read, and act only if that commit succeeded. It keeps no other state, so it may crash at any point.
//!
//! # Safety rules
//!
//! Two nodes never both acknowledge writes, and a copy that lacks an acknowledged write is never promoted. The model in
//! `tests/model` checks this for every interleaving, under the assumptions in docs/adr/0042, and fails if any of these
//! rules is removed.
//!
//! 1. **Commit before continuing alone.** The primary disconnects, commits [`PairState::Alone`], and only then resumes
//!    I/O or promotes its device. No timeout ends a suspension.
//! 2. **Take over only while in sync.** The standby disconnects, checks that its disk is up to date, commits the swapped
//!    roles, and then promotes its device. Rules 1 and 2 compete for one version, so only one of them succeeds.
//! 3. **Only the primary commits [`PairState::InSync`]**, after it has first read the pair and then seen that the
//!    connected peer is up to date.
//! 4. **The state names the standby's attachment.** After a reboot or a disk failure, the standby has a new attachment,
//!    which cannot take over until it has been in sync.
//! 5. **The connection names that attachment too.** Otherwise the primary could mistake its dead connection to the
//!    previous attachment for one to the new attachment.
//! 6. **Commit even if the pair does not change.** A commit that timed out may still be applied. Another commit with
//!    the same version check rules that out, and precedes every connection and every step of rule 1.
//! 7. **A primary that has lost its attachment does not trust its copy.** Its disk may have failed while DRBD continued
//!    on the standby's. The standby takes over if it is in sync. Otherwise the copies connect, and DRBD finds the newer
//!    one. The state `Alone` makes that unnecessary.
//! 8. **Kill before resuming.** When a deposed primary ends the suspension to unmount the volume, the held writes
//!    succeed, and a running database would acknowledge them.
//! 9. **Only the standby discards its changes** if both copies have changed.
//! 10. **A copy that is not [intact](CopyContent::Intact) is never promoted, and gets a full resync.** DRBD cannot
//!     detect a disk snapshot, and would copy only the blocks that changed after the restore.
//!
//! [`Advice`] comes from timeouts and may be wrong. It affects only which safe step is taken.

use jaco_types::{AttachmentId, CopyContent, NodeId, Pair, PairMember, PairState};

use crate::local::{Action, Connection, Device, Disk, Local, LocalCopy, Workload};

/// What the rest of the cluster state suggests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Advice {
    /// Whether the leader has lost contact with the node that has the other copy.
    pub is_peer_down: bool,
    /// Whether that node reports that its disk hangs. Its kernel then stays connected.
    pub is_peer_hung: bool,
    /// Whether the primary should stop its containers and let the standby take over.
    pub should_hand_over: bool,
    /// Whether the standby should take over even from a connected primary, because that node cannot serve.
    pub should_take_over: bool,
    /// The node that the primary should replace the standby with.
    pub replacement: Option<NodeId>,
}

/// What a node does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Step {
    /// Performs the action.
    Act(Action),
    /// Commits the pair, and performs the action if the commit is known to have succeeded.
    Commit(Pair, Option<Action>),
    /// Does nothing.
    Wait(Status),
}

/// Why a node has nothing to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Status {
    /// The node is the primary, and its containers may run.
    Serving,
    /// The node is the standby.
    Standby,
    /// The node is neither primary nor standby.
    Unused,
    /// The primary waits for the standby to take over.
    AwaitsTakeover,
    /// The primary cannot tell whether its copy is the newer one until it is connected to the standby.
    AwaitsStandby,
    /// The primary's files are gone, and the standby is not in sync.
    Missing,
    /// The primary was restored from a snapshot, and the standby is not in sync.
    Restored,
}

/// Returns the next step of `node`. `pair` must come from a linearizable read that precedes the observation of `local`.
pub fn next_step(pair: Pair, node: NodeId, local: Local, advice: Advice) -> Step {
    if node == pair.primary.node {
        primary(pair, local, advice)
    } else if node == pair.standby.node {
        standby(pair, local, advice)
    } else if let LocalCopy::Attached(device) = local.copy {
        Step::Act(tear_down(device, local.workload))
    } else {
        Step::Wait(Status::Unused)
    }
}

/// Returns the next action of a node that cannot read the pair. `is_held_too_long` is whether I/O has been suspended for
/// so long that the standby has probably taken over, in which case the containers would serve stale reads.
pub fn action_without_quorum(local: Local, is_held_too_long: bool) -> Option<Action> {
    let LocalCopy::Attached(device) = local.copy else { return None };
    if device.is_suspended {
        return (is_held_too_long && local.workload != Workload::Gone).then_some(Action::Kill);
    }
    // A connected pair needs no arbiter, because no write is acknowledged without the standby.
    let is_serving = device.is_mounted && device.connection == Connection::Connected;
    (is_serving && local.workload != Workload::Allowed).then_some(Action::Start)
}

fn primary(pair: Pair, local: Local, advice: Advice) -> Step {
    if let PairState::InSync(attachment) = pair.state
        && !matches!(local.copy, LocalCopy::Attached(device) if is_known_up_to_date(device))
    {
        return release(pair, attachment);
    }
    match (local.copy, pair.primary.content) {
        (LocalCopy::Attached(device), CopyContent::Restored) => Step::Act(tear_down(device, local.workload)),
        (LocalCopy::Attached(device), _) if device.disk == Disk::Failed => Step::Act(tear_down(device, local.workload)),
        (LocalCopy::Attached(device), _) if device.is_promoted => serve(pair, device, local.workload, advice),
        (LocalCopy::Attached(device), _) => promote(pair, device, advice),
        _ if pair.state.is_in_sync() => Step::Wait(Status::AwaitsTakeover),
        (_, CopyContent::Restored) => Step::Wait(Status::Restored),
        (LocalCopy::Missing, CopyContent::New) => Step::Act(Action::Create),
        (LocalCopy::Missing, CopyContent::Intact) => Step::Wait(Status::Missing),
        (LocalCopy::Detached, CopyContent::New | CopyContent::Intact) => Step::Act(Action::Attach { reset: false }),
    }
}

/// The primary's device is attached, but not promoted.
fn promote(pair: Pair, device: Device, advice: Advice) -> Step {
    let is_only_copy = pair.state == PairState::Alone || pair.primary.content == CopyContent::New;
    let is_usable = matches!(device.disk, Disk::Consistent | Disk::UpToDate);
    let is_current = is_known_up_to_date(device) || (is_only_copy && is_usable);
    match pair.state {
        PairState::InSync(attachment) if wants_handover(advice) => release(pair, attachment),
        PairState::Released(_) if !is_current || !advice.is_peer_down => Step::Wait(Status::AwaitsTakeover),
        _ if is_current && device.connection != Connection::StandAlone => Step::Act(Action::Disconnect),
        _ if is_current => Step::Commit(alone(pair, advice), Some(Action::Promote)),
        PairState::Alone
        | PairState::Detached
        | PairState::Syncing(_)
        | PairState::InSync(_)
        | PairState::Released(_) => follow_attachment(pair, device).unwrap_or(Step::Wait(Status::AwaitsStandby)),
    }
}

/// DRBD also reports a newly attached disk as up to date if its metadata says that the peer was outdated. That metadata
/// may be from before a disk failure.
fn is_known_up_to_date(device: Device) -> bool {
    device.disk == Disk::UpToDate && (device.is_promoted || device.peer_disk != Disk::Outdated)
}

/// The primary's device is promoted, and its disk works.
fn serve(pair: Pair, device: Device, workload: Workload, advice: Advice) -> Step {
    let is_connected = device.connection == Connection::Connected;
    // In these cases, DRBD continues or waits without a suspension.
    let has_lost_standby =
        device.peer_disk == Disk::Failed || advice.is_peer_hung || (advice.is_peer_down && !is_connected);
    if device.is_suspended || advice.replacement.is_some() || (has_lost_standby && pair.state != PairState::Alone) {
        return match device.connection {
            Connection::StandAlone => Step::Commit(alone(pair, advice), device.is_suspended.then_some(Action::Resume)),
            Connection::Connecting | Connection::Connected => Step::Act(Action::Disconnect),
        };
    }
    if let Some(step) = follow_attachment(pair, device) {
        return step;
    }
    match pair.state {
        PairState::Syncing(attachment) if is_connected && device.peer_disk == Disk::UpToDate => {
            Step::Commit(Pair { state: PairState::InSync(attachment), ..pair }, None)
        }
        PairState::InSync(_) if wants_handover(advice) => Step::Act(match workload {
            Workload::Allowed | Workload::Lingering => Action::Stop,
            Workload::Gone if device.is_mounted => Action::Unmount,
            Workload::Gone => Action::Demote,
        }),
        _ if !device.is_mounted => Step::Act(Action::Mount),
        _ if workload != Workload::Allowed => Step::Act(Action::Start),
        PairState::Alone
        | PairState::Detached
        | PairState::Syncing(_)
        | PairState::InSync(_)
        | PairState::Released(_) => Step::Wait(Status::Serving),
    }
}

/// Returns the step that points the primary's connection at the attachment in the pair, unless it already does.
fn follow_attachment(pair: Pair, device: Device) -> Option<Step> {
    let attachment = pair.state.attachment();
    if device.connection != Connection::StandAlone {
        return (device.link != attachment).then_some(Step::Act(Action::Disconnect));
    }
    Some(Step::Commit(pair, Some(Action::Connect { link: attachment?, discard: false })))
}

fn standby(pair: Pair, local: Local, advice: Advice) -> Step {
    let needs_reset = pair.standby.content != CopyContent::Intact;
    let device = match local.copy {
        LocalCopy::Attached(device) => device,
        LocalCopy::Missing if !needs_reset => return Step::Commit(pair.with_unusable_standby(CopyContent::New), None),
        LocalCopy::Missing | LocalCopy::Detached => {
            return withdraw_before(pair, Action::Attach { reset: needs_reset });
        }
    };
    let is_named = pair.state.attachment() == Some(device.attachment);
    let is_spent = device.is_promoted || (device.link.is_some() && !is_named);
    let is_damaged = device.disk == Disk::Failed || (pair.state.is_in_sync() && device.disk != Disk::UpToDate);
    if is_spent || is_damaged || (needs_reset && !device.is_reset) {
        return withdraw_before(pair, tear_down(device, local.workload));
    }
    if !is_named {
        let standby = PairMember { content: CopyContent::Intact, ..pair.standby };
        return Step::Commit(Pair { standby, state: PairState::Syncing(device.attachment), ..pair }, None);
    }
    // A primary that only misses heartbeats is still connected, and keeps its role.
    let has_lost_primary = advice.is_peer_down && device.connection != Connection::Connected;
    let is_wanted = matches!(pair.state, PairState::Released(_)) || has_lost_primary || advice.should_take_over;
    let takes_over = is_wanted && pair.state.is_in_sync();
    match device.connection {
        Connection::StandAlone if takes_over => {
            let swapped = Pair { primary: pair.standby, standby: pair.primary, state: PairState::Alone };
            Step::Commit(swapped, Some(Action::Promote))
        }
        Connection::StandAlone => {
            let discard = !pair.state.is_in_sync();
            Step::Commit(pair, Some(Action::Connect { link: device.attachment, discard }))
        }
        Connection::Connecting | Connection::Connected if takes_over => Step::Act(Action::Disconnect),
        Connection::Connecting | Connection::Connected => Step::Wait(Status::Standby),
    }
}

/// A standby that cannot take over says so first, because the primary may be waiting for it.
fn withdraw_before(pair: Pair, action: Action) -> Step {
    if pair.state.is_in_sync() {
        Step::Commit(Pair { state: PairState::Detached, ..pair }, None)
    } else {
        Step::Act(action)
    }
}

fn tear_down(device: Device, workload: Workload) -> Action {
    if workload != Workload::Gone {
        Action::Kill
    } else if device.connection != Connection::StandAlone {
        Action::Disconnect
    } else if device.is_suspended {
        Action::Resume
    } else if device.is_mounted {
        Action::Unmount
    } else {
        Action::Detach
    }
}

fn wants_handover(advice: Advice) -> bool {
    advice.should_hand_over && !advice.is_peer_down
}

fn release(pair: Pair, attachment: AttachmentId) -> Step {
    Step::Commit(Pair { state: PairState::Released(attachment), ..pair }, None)
}

fn alone(pair: Pair, advice: Advice) -> Pair {
    let primary = PairMember { content: CopyContent::Intact, ..pair.primary };
    Pair { primary, standby: advice.replacement.map_or(pair.standby, PairMember::new), state: PairState::Alone }
}
