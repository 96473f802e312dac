//! Counts and renders replicas. Performs no I/O.

use jaco_proto::v1;
use jaco_text::natural;
use jaco_types::{ReplicaState, Urgency, size_text};
use maud::{Markup, html};

use crate::components::{Row, Tone, formatted_message, outputs, relative_time, state, table, text, truncation_notice};

/// Maximum number of rows per service. Replicas that need attention are listed first.
const MAX_ROWS: usize = 30;

fn state_of(replica: &v1::Replica) -> ReplicaState {
    ReplicaState::try_from(replica.state()).unwrap_or(ReplicaState::Pending)
}

pub(super) fn urgency(replica: &v1::Replica) -> Urgency {
    Urgency::of(state_of(replica), replica.code.as_deref())
}

/// The numbers of running, failing and desired replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ReplicaCounts {
    pub(super) running: usize,
    pub(super) failing: usize,
    pub(super) desired: usize,
}

impl ReplicaCounts {
    pub(super) fn of<'a>(replicas: impl IntoIterator<Item = &'a v1::Replica>, unplaced: u32) -> ReplicaCounts {
        let counts = ReplicaCounts::with_extras(replicas.into_iter().filter(|replica| !replica.is_extra));
        ReplicaCounts { desired: counts.desired + unplaced as usize, ..counts }
    }

    /// Like [`Self::of`], but also counts standby replicas (temporary substitutes for replicas on unresponsive nodes)
    /// and the old containers of rescheduled replicas, because they run on a node too.
    pub(super) fn with_extras<'a>(replicas: impl IntoIterator<Item = &'a v1::Replica>) -> ReplicaCounts {
        let mut counts = ReplicaCounts::default();
        for urgency in replicas.into_iter().map(urgency).filter(|urgency| *urgency != Urgency::Stopping) {
            counts.desired += 1;
            counts.running += usize::from(urgency == Urgency::Running);
            counts.failing += usize::from(urgency == Urgency::Failing);
        }
        counts
    }

    pub(super) fn condition(self) -> (Tone, &'static str) {
        if self.desired == 0 {
            (Tone::Off, "no replicas")
        } else if self.failing > 0 {
            (Tone::Bad, "failing")
        } else if self.running < self.desired {
            (Tone::Busy, "starting")
        } else {
            (Tone::Good, "running")
        }
    }
}

impl std::fmt::Display for ReplicaCounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {}", self.running, self.desired)
    }
}

pub(super) fn render(mut replicas: Vec<&v1::Replica>, command: &str, now_ms: u64) -> Markup {
    replicas.sort_by(|a, b| urgency(a).cmp(&urgency(b)).then_with(|| natural(&a.id, &b.id)));
    let row = |(number, replica): (usize, &&v1::Replica)| {
        let tone = match urgency(replica) {
            Urgency::Failing => Tone::Bad,
            Urgency::Starting => Tone::Busy,
            Urgency::Running => Tone::Good,
            Urgency::Stopping => Tone::Off,
        };
        let label = if replica.on_trial && tone == Tone::Good { "verifying" } else { state_of(replica).as_str() };
        let cells = [
            text(&replica.id),
            state(tone, label),
            text(&replica.host),
            relative_time(if tone == Tone::Good { replica.started_at_ms } else { None }, now_ms),
            text(replica.restart_count),
            text(replica.revision),
        ];
        // The replicas of a service usually fail in the same way, so only the first shows its output.
        Row { cells, note: status_note(replica, number == 0, now_ms) }
    };
    let rows = replicas.iter().take(MAX_ROWS).enumerate().map(row);
    html! {
        (table(["Replica", "State", "Node", "Started", "Restarts", "Revision"], rows))
        (truncation_notice(replicas.len(), MAX_ROWS, command))
    }
}

/// Explains why the replica is not running, or how it last exited.
fn status_note(replica: &v1::Replica, with_outputs: bool, now_ms: u64) -> Option<Markup> {
    if let Some(reason) = replica.message.as_ref().or(replica.details.get("reason")).or(replica.code.as_ref()) {
        return Some(html! {
            p { strong { "Reason: " } (formatted_message(reason)) @if let Some(code) = replica.details.get("exit_code") { " (exit code " (code) ")" } }
            @if with_outputs { (outputs(&replica.details)) }
        });
    }
    if let Some(pull) = &replica.pull {
        return Some(
            html! { p { "Pulling the image: " (size_text(pull.bytes_done)) " of " (size_text(pull.bytes_total)) "." } },
        );
    }
    let last_exit = replica.last_ending.as_ref()?;
    let at = relative_time(last_exit.at_ms, now_ms);
    let description = match last_exit.exit_code {
        _ if last_exit.out_of_memory => html! { "OOM-killed " (at) "." },
        Some(code) => html! { "Exited " (at) " with code " (code) "." },
        None => html! { "Failed its health check " (at) "." },
    };
    Some(html! { p.faint { (description) } })
}
