//! Explains why replicas are not running.
//!
//! An explanation contains the full reason, the last output of the health check and the container, and a command that
//! shows more.

use std::collections::BTreeMap;

use jaco_types::{ErrorCode, ReplicaState, Urgency};

use super::replica::Summary;
use crate::screen::{Screen, Tone, wrapped};
use crate::text::one_line;
use crate::wrap::wrap_with_indent;

/// The keys of a replica's details that contain process output, each with its heading.
const OUTPUTS: [(&str, &str); 2] = [("health_output", "health check output:"), ("last_log", "last log lines:")];

/// The number of trailing output lines to show.
const MAX_LINES: usize = 10;

/// The number of replicas to list by name; the rest are only counted.
const MAX_NAMES: usize = 3;

/// Explains every replica that has a status reason, most urgent first. Replicas of one service with the same reason
/// share an explanation.
pub fn explain<'r>(replicas: impl IntoIterator<Item = &'r Summary>, screen: Option<&Screen>) -> String {
    let mut groups: BTreeMap<(Urgency, &str, &str, String), Vec<&Summary>> = BTreeMap::new();
    for replica in replicas {
        let reason = replica.reason();
        if !reason.is_empty() {
            let key = (replica.urgency(), replica.deployment.as_str(), replica.service.as_str(), reason);
            groups.entry(key).or_default().push(replica);
        }
    }
    let explanation = |((urgency, _, _, reason), replicas): (&(Urgency, &str, &str, String), &Vec<&Summary>)| {
        let text = format!("{}: {reason}", names(replicas));
        if *urgency == Urgency::Failing
            && let Some(first) = replicas.first()
        {
            let next_command = wrapped(&format!("  more: {}\n", follow_up_command(first)), screen);
            return status_paragraph(true, &text, screen) + &outputs(&first.details, "  ") + &next_command;
        }
        status_paragraph(false, &text, screen)
    };
    groups.iter().map(explanation).collect()
}

fn names(replicas: &[&Summary]) -> String {
    let ids: Vec<&str> = replicas.iter().take(MAX_NAMES).map(|replica| replica.id.as_str()).collect();
    match replicas.len().saturating_sub(MAX_NAMES) {
        0 => ids.join(", "),
        omitted => format!("{} and {omitted} more", ids.join(", ")),
    }
}

/// Formats a paragraph that starts with a status symbol: a red cross for a failure.
pub fn status_paragraph(failed: bool, text: &str, screen: Option<&Screen>) -> String {
    let (symbol, tone) = if failed { ("✗", Tone::Bad) } else { ("…", Tone::Waiting) };
    let symbol = screen.map_or_else(|| symbol.to_owned(), |screen| screen.paint(tone, symbol));
    hanging_indent(&format!("{symbol} {}", one_line(text).trim()), 2, screen)
}

/// Returns the last output of the health check and the container, if the details contain any. It is never wrapped.
pub fn outputs(details: &BTreeMap<String, String>, indent: &str) -> String {
    let mut text = String::new();
    for (name, heading) in OUTPUTS {
        let Some(output) = details.get(name).filter(|output| !output.trim().is_empty()) else { continue };
        text += &format!("{indent}{heading}\n");
        let lines: Vec<&str> = output.trim_end().lines().collect();
        for line in lines.iter().skip(lines.len().saturating_sub(MAX_LINES)) {
            text += &format!("{indent}  {}\n", one_line(line));
        }
    }
    text
}

/// Returns the details without process output, which is printed separately.
pub fn without_outputs(details: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let is_output = |name: &str| OUTPUTS.iter().any(|(output, _)| *output == name);
    details.iter().filter(|(name, _)| !is_output(name)).map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns the line with a trailing newline. On a terminal it is wrapped, with a hanging indent of `indent` columns.
pub(super) fn hanging_indent(line: &str, indent: usize, screen: Option<&Screen>) -> String {
    screen.map_or_else(|| line.to_owned(), |screen| wrap_with_indent(line, indent, screen.text_width())) + "\n"
}

/// Returns the command that shows more: the logs if the container has run, or else the replica's history.
fn follow_up_command(replica: &Summary) -> String {
    let has_run = replica.state == ReplicaState::Degraded || replica.details.contains_key("exit_code");
    if !has_run && replica.code.as_deref() != Some(ErrorCode::RestartExhausted.as_str()) {
        return format!("jaco get replica {}", replica.id);
    }
    format!("jaco logs {}/{}", replica.deployment, replica.service)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{failing, map, replica};
    use jaco_proto::v1;

    fn summary(wire: v1::Replica) -> Summary {
        Summary::try_from(wire).unwrap()
    }

    #[test]
    fn a_failure_is_explained_with_its_reason_its_output_and_the_next_command() {
        let details = map(&[("exit_code", "1"), ("last_log", "one\ntwo\x1b[2J\n"), ("health_output", "refused\n")]);
        let failed = summary(v1::Replica { details, ..failing("shop-web-1") });
        assert_eq!(
            explain([&failed, &summary(replica("shop-web-0"))], None),
            "✗ shop-web-1: restart_exhausted: it ended three times in a row (exit 1)\n  \
               health check output:\n    refused\n  last log lines:\n    one\n    two [2J\n  \
               more: jaco logs shop/web\n"
        );
        let text = explain([&failed], Some(&Screen::plain(30, 24)));
        assert!(
            text.starts_with("✗ shop-web-1:\n  restart_exhausted: it ended\n  three times in a row (exit\n  1)\n"),
            "{text}"
        );
    }

    #[test]
    fn replicas_with_the_same_reason_share_one_explanation() {
        let many: Vec<Summary> = (0..30).map(|index| summary(failing(&format!("shop-web-{index}")))).collect();
        let text = explain(&many, None);
        assert!(text.starts_with("✗ shop-web-0, shop-web-1, shop-web-2 and 27 more: restart_exhausted: "), "{text}");
        assert_eq!(text.matches('✗').count(), 1);
    }

    #[test]
    fn the_output_of_a_container_is_not_wrapped() {
        let log = "a line that is much wider than this terminal";
        let failed = summary(v1::Replica { details: map(&[("last_log", log)]), ..failing("shop-web-1") });
        let text = explain([&failed], Some(&Screen::plain(30, 24)));
        assert!(text.contains(&format!("\n    {log}\n")), "{text}");
    }

    #[test]
    fn a_long_log_is_shown_from_its_end() {
        let log: String = (0..50).map(|line| format!("line {line}\n")).collect();
        let text = outputs(&map(&[("last_log", &log)]), "");
        assert!(text.lines().count() == MAX_LINES + 1 && text.ends_with("  line 49\n"), "{text}");
    }

    #[test]
    fn waiting_replica_is_not_a_failure() {
        let waiting = v1::Replica {
            state: v1::ReplicaState::Pending.into(),
            code: Some("depends_on_unmet".into()),
            message: Some("waits for db".into()),
            ..replica("shop-web-0")
        };
        assert_eq!(explain([&summary(waiting)], None), "… shop-web-0: depends_on_unmet: waits for db\n");
        let no_image = v1::Replica {
            state: v1::ReplicaState::Pending.into(),
            code: Some("image_pull_failed".into()),
            ..replica("shop-web-0")
        };
        let text = explain([&summary(no_image)], None);
        assert_eq!(text, "✗ shop-web-0: image_pull_failed\n  more: jaco get replica shop-web-0\n");
    }
}
