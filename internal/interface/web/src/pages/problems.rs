//! Renders problems, each root cause with its symptoms and a suggested fix. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use jaco_proto::v1::Problem;
use maud::{Markup, html};

use crate::components::{Tone, formatted_message, relative_time, state, truncation_notice};
use crate::urls;

const MAX_ROOT_CAUSES: usize = 30;
const MAX_SYMPTOMS: usize = 5;

pub(super) struct RootCause<'a> {
    pub(super) problem: &'a Problem,
    symptoms: Vec<&'a Problem>,
}

/// Groups problems by root cause, with critical ones first.
pub(super) fn causes(problems: &[Problem]) -> Vec<RootCause<'_>> {
    let id = |problem: &Problem| format!("{}:{}", problem.kind, problem.subject);
    let ids = BTreeSet::from_iter(problems.iter().map(id));
    let (symptoms, roots): (Vec<_>, Vec<_>) = problems.iter().partition(|problem| ids.contains(&problem.cause));
    let mut by_cause: BTreeMap<&str, Vec<&Problem>> = BTreeMap::new();
    for symptom in symptoms {
        by_cause.entry(&symptom.cause).or_default().push(symptom);
    }
    let cause = |problem| RootCause { problem, symptoms: by_cause.remove(id(problem).as_str()).unwrap_or_default() };
    let mut causes = Vec::from_iter(roots.into_iter().map(cause));
    causes.sort_by_key(|cause| !cause.problem.is_critical);
    causes
}

/// Renders the problems. `shown_deployment` is the deployment whose page is being rendered, or empty.
pub(super) fn render(causes: &[RootCause<'_>], shown_deployment: &str, now_ms: u64) -> Markup {
    html! {
        div.problems {
            @for RootCause { problem, symptoms } in causes.iter().take(MAX_ROOT_CAUSES) {
                @let (tone, severity) = if problem.is_critical { (Tone::Bad, "critical") } else { (Tone::Warning, "warning") };
                article class={ "problem " (tone.class()) } {
                    p.facts { (state(tone, severity)) @if problem.since_ms.is_some() { span.faint { "started " (relative_time(problem.since_ms, now_ms)) } } }
                    h2 { (formatted_message(&problem.what)) }
                    @if !symptoms.is_empty() {
                        ul { @for symptom in symptoms.iter().take(MAX_SYMPTOMS) { li { "Symptom: " (formatted_message(&symptom.what)) } } }
                        (truncation_notice(symptoms.len(), MAX_SYMPTOMS, "jaco status"))
                    }
                    p { strong { "Suggested fix: " } (formatted_message(&problem.advice)) }
                    p.buttons { (links(problem, shown_deployment)) }
                }
            }
            (truncation_notice(causes.len(), MAX_ROOT_CAUSES, "jaco status"))
        }
    }
}

fn links(problem: &Problem, shown_deployment: &str) -> Markup {
    let section = match problem.kind.as_str() {
        "no_majority" | "node_down" | "node_impaired" | "node_flapping" => Some(("/nodes", "Nodes")),
        "disk_full" => Some(("/charts", "Node charts")),
        "certificate" => Some(("/routes", "Routes")),
        "backup" => Some(("/backups", "Backups")),
        "alert_target" => Some(("/alerts", "Alerts")),
        _ => None,
    };
    let deployment = problem.deployment.as_str();
    let service = problem.subject.strip_prefix(deployment).and_then(|rest| rest.strip_prefix('/')).unwrap_or_default();
    html! {
        @if let Some((url, name)) = section { a.button href=(url) { (name) } }
        @if !deployment.is_empty() {
            @if deployment != shown_deployment { a.button href=(urls::deployment(deployment)) { "Open " (deployment) } }
            a.button href=(urls::logs(deployment, service)) { "Logs" }
        }
    }
}
