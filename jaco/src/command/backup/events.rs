//! Follows a call on the repository to its end, and shows its progress.

use std::collections::BTreeMap;

use jaco_client::Events;
use jaco_proto::v1::BackupEvent;
use jaco_proto::v1::backup_event::{Done, Event, Progress};
use jaco_types::{ErrorCode, UserError};

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::progress::Meter;
use crate::text::one_line;
use crate::view::repository::Report;

/// `other` gets the events that are neither progress nor the end, and may print them.
pub async fn follow(
    mut events: Events<BackupEvent>,
    name: &str,
    invocation: &Invocation<'_>,
    mut other: impl FnMut(Event),
) -> Result<Done, UserError> {
    let mut meter = Meter::new(name, invocation);
    let mut doings = BTreeMap::new();
    let mut shown = String::new();
    loop {
        let next = events.next().await?;
        let ended =
            || UserError::new(ErrorCode::Unreachable, "the connection has ended too early; see `jaco backup status`");
        match next.ok_or_else(ended)?.event {
            Some(Event::Progress(Progress { subject, doing, bytes })) => {
                // Several nodes report at once. The line stays with one until another does something new.
                let is_new = doings.insert(subject.clone(), doing.clone()).as_ref() != Some(&doing);
                if is_new || subject == shown {
                    meter.show(&format!("{subject}: {doing}"), bytes);
                    shown = subject;
                }
            }
            Some(Event::Done(done)) => {
                if !shown.is_empty() {
                    meter.show("done", 0);
                }
                done.remarks.iter().for_each(|remark| invocation.warn(&one_line(&remark.message)));
                return Ok(done);
            }
            Some(event @ (Event::Listed(_) | Event::Plan(_))) => {
                other(event);
                invocation.other_lines().mark();
            }
            None => {}
        }
    }
}

/// Prints the sentences with which a call ends.
pub async fn report(events: Events<BackupEvent>, name: &str, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let lines = follow(events, name, invocation, drop).await?.lines;
    invocation.printer().show(&Report { lines })
}
