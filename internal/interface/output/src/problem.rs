//! Formats the list of cluster problems.

use std::time::Duration;

use jaco_proto::v1;
use serde::Serialize;

use super::explain::{hanging_indent, status_paragraph};
use crate::screen::Screen;
use crate::text::{age, one_line, timestamp_seconds};

/// The number of symptoms (problems that result from another problem) per root cause that are listed on a terminal.
const MAX_SYMPTOMS: usize = 3;

/// A condition that needs an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    pub kind: String,
    pub subject: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub deployment: String,
    /// `critical` or `warning`.
    pub severity: &'static str,
    pub what: String,
    pub advice: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The ID of the root cause: `<kind>:<subject>`, where the subject is the affected object, such as a node or a
    /// service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cause: String,
    #[serde(skip)]
    since_seconds: Option<u64>,
}

impl From<v1::Problem> for Problem {
    fn from(
        v1::Problem { kind, subject, deployment, is_critical, what, advice, since_ms, cause }: v1::Problem,
    ) -> Self {
        let severity = if is_critical { "critical" } else { "warning" };
        let since = since_ms.map(timestamp_seconds);
        let since_seconds = since_ms.map(|ms| ms / 1000);
        Problem { kind, subject, deployment, severity, what, advice, since, cause, since_seconds }
    }
}

/// Formats each root cause with its symptoms and advice. Piped output omits nothing.
pub fn text(problems: &[Problem], screen: Option<&Screen>) -> String {
    let id = |problem: &Problem| format!("{}:{}", problem.kind, problem.subject);
    let ids = std::collections::BTreeSet::from_iter(problems.iter().map(id));
    let mut text = String::new();
    for root in problems.iter().filter(|problem| !ids.contains(&problem.cause)) {
        let since = match screen.zip(root.since_seconds) {
            Some((screen, since)) => {
                Some(format!("for {}", age(Duration::from_secs((screen.now_ms / 1000).saturating_sub(since)))))
            }
            None => root.since.as_ref().map(|time| format!("since {time}")),
        };
        let annotation = Vec::from_iter([root.severity.to_owned()].into_iter().chain(since)).join(", ");
        text += &status_paragraph(true, &format!("{} ({annotation})", root.what), screen);
        let root_id = id(root);
        let symptoms = Vec::from_iter(problems.iter().filter(|problem| problem.cause == root_id));
        let shown_count = if screen.is_some() { MAX_SYMPTOMS.min(symptoms.len()) } else { symptoms.len() };
        for symptom in symptoms.iter().take(shown_count) {
            text += &hanging_indent(&one_line(&format!("  symptom: {}", symptom.what)), 4, screen);
        }
        if symptoms.len() > shown_count {
            text += &format!("  and {} more\n", symptoms.len() - shown_count);
        }
        text += &hanging_indent(&one_line(&format!("  fix: {}", root.advice)), 4, screen);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symptoms_are_listed_under_their_root_cause() {
        let down = v1::Problem {
            kind: "node_down".into(),
            subject: "c".into(),
            what: "c is down".into(),
            advice: "start it".into(),
            since_ms: Some(1_700_000_000_000),
            ..Default::default()
        };
        let symptom = |number| v1::Problem {
            what: format!("s{number} lacks"),
            cause: "node_down:c".into(),
            ..Default::default()
        };
        let problems = Vec::from_iter((0..5).map(symptom).chain([down]).map(Problem::from));
        assert_eq!(
            text(&problems, Some(&Screen::plain(80, 24))),
            "✗ c is down (warning, for 1m)\n  symptom: s0 lacks\n  symptom: s1 lacks\n  symptom: s2 lacks\n  \
             and 2 more\n  fix: start it\n"
        );
        let piped = text(&problems, None);
        assert!(
            piped.starts_with("✗ c is down (warning, since 2023-11-14T22:13:20Z)\n") && piped.contains("s4"),
            "{piped}"
        );
        assert!(text(&problems[..1], None).starts_with("✗ s0 lacks (warning)\n"), "its cause is not shown");
    }
}
