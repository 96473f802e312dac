//! Shows `status -w` on a terminal, redrawing the status in place.

use jaco_client::Deadline;
use tokio::sync::watch;

use super::print_remarks;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::live::{REDRAW_INTERVAL, show, timed_out};
use crate::status_stream::StatusStream;
use crate::terminal::Screen;
use crate::view::status::Status;

/// Shows the status until the user quits, a signal arrives, or the deadline expires.
pub(super) async fn watch(invocation: &Invocation<'_>, mut statuses: StatusStream<'_>) -> Result<(), Failure> {
    let deadline = invocation.deadline_if_given();
    let connected = statuses.connection();
    // Read the first snapshot before taking over the terminal, so that an error is printed normally.
    let Some(first) = deadline.limit(statuses.next(None)).await else {
        return Err(timed_out(deadline.timeout(), false).into());
    };
    let first = Status::try_from(first?)?;
    print_remarks(invocation, &first.remarks);
    let (sender, states) = watch::channel(first);
    tokio::select! {
        result = follow(statuses, &sender, deadline) => result,
        result = show(states, connected, invocation, render) => result,
    }
}

/// Sends every new state to the screen.
async fn follow(
    mut statuses: StatusStream<'_>,
    states: &watch::Sender<Status>,
    deadline: Deadline,
) -> Result<(), Failure> {
    loop {
        let is_pulling = states.borrow().replicas.iter().any(|replica| replica.pull.is_some());
        let Some(snapshot) = deadline.limit(statuses.next(is_pulling.then_some(REDRAW_INTERVAL))).await else {
            return Err(timed_out(deadline.timeout(), statuses.is_connected()).into());
        };
        states.send_replace(Status::try_from(snapshot?)?);
    }
}

fn render(status: &Status, filter: &str, screen: &Screen) -> String {
    if filter.is_empty() {
        return status.problems_first(screen);
    }
    let matching = status.matching(filter);
    if matching.is_empty() { String::new() } else { matching.problems_first(screen) }
}
