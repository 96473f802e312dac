//! Follows a repository operation to completion and shows its progress.

use std::collections::BTreeMap;

use jaco_client::Events;
use jaco_proto::v1::BackupEvent;
use jaco_proto::v1::backup_event::{Done, Event, Progress};
use jaco_types::{ErrorCode, UserError, size_text};

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::progress::Meter;
use crate::text::one_line;
use crate::view::repository::Report;

/// Selects the progress reports to show on the single progress line.
#[derive(Default)]
struct ProgressLine {
    /// The latest activity of each subject. A subject names what the operation is working on, such as `cluster state`
    /// or `repository`.
    activities: BTreeMap<String, String>,
    /// The subject currently shown.
    subject: String,
    /// That subject's byte count, as displayed.
    amount: String,
}

impl ProgressLine {
    /// Returns whether to show a report. Several nodes report concurrently, so the line keeps showing one subject until
    /// another subject starts a new activity.
    fn should_show(&mut self, Progress { subject, doing, bytes }: &Progress) -> bool {
        let is_new = self.activities.insert(subject.clone(), doing.clone()).as_ref() != Some(doing);
        let amount = size_text(*bytes);
        // If the output cannot be redrawn, the meter would otherwise repeat the same line every few seconds.
        let has_advanced = *subject == self.subject && amount != self.amount;
        if !is_new && !has_advanced {
            return false;
        }
        self.amount = amount;
        self.subject.clone_from(subject);
        true
    }
}

/// Reads events until the operation is done. Passes events other than progress and completion to `on_event`, which may
/// print them.
pub async fn follow(
    mut events: Events<BackupEvent>,
    name: &str,
    invocation: &Invocation<'_>,
    mut on_event: impl FnMut(Event),
) -> Result<Done, UserError> {
    let mut meter = Meter::new(name, invocation);
    let mut line = ProgressLine::default();
    loop {
        let next = events.next().await?;
        let closed_error = || {
            UserError::new(
                ErrorCode::Unreachable,
                "the connection closed before the operation finished; check `jaco backup status`",
            )
        };
        match next.ok_or_else(closed_error)?.event {
            Some(Event::Progress(progress)) => {
                if !line.should_show(&progress) {
                    continue;
                }
                meter.show(&format!("{}: {}", progress.subject, progress.doing), progress.bytes);
            }
            Some(Event::Done(done)) => {
                if !line.subject.is_empty() {
                    meter.show("done", 0);
                }
                done.remarks.iter().for_each(|remark| invocation.warn(&one_line(&remark.message)));
                return Ok(done);
            }
            Some(event @ (Event::Listed(_) | Event::Plan(_))) => {
                on_event(event);
                invocation.other_lines().mark();
            }
            None => {}
        }
    }
}

/// Follows an operation and prints its final summary.
pub async fn report(events: Events<BackupEvent>, name: &str, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let lines = follow(events, name, invocation, drop).await?.lines;
    invocation.printer().show(&Report { lines })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_shown_only_if_it_changes_the_line() {
        let mut line = ProgressLine::default();
        for (subject, doing, bytes, is_shown) in [
            ("shop on a", "sending", 0, true),
            ("shop on a", "sending", 0, false),
            ("shop on a", "sending", 40_000_000, true),
            ("shop on a", "sending", 40_000_001, false),
            ("shop on b", "sending", 40_000_001, true),
            ("shop on a", "sending", 90_000_000, false),
            ("shop on b", "sending", 90_000_000, true),
        ] {
            let report = Progress { subject: subject.into(), doing: doing.into(), bytes };
            assert_eq!(line.should_show(&report), is_shown, "{report:?}");
        }
    }
}
