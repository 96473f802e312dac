//! Renders problems, each root cause with its symptoms and a suggested fix. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use jaco_proto::v1::Problem;
use maud::{Markup, html};

use crate::address;
use crate::parts::{Tone, left_out, prose, state, when};

const MOST_CAUSES: usize = 30;
const MOST_EFFECTS: usize = 5;

pub(super) struct Cause<'a> {
    pub(super) problem: &'a Problem,
    effects: Vec<&'a Problem>,
}

/// Groups problems by root cause, with critical ones first.
pub(super) fn causes(problems: &[Problem]) -> Vec<Cause<'_>> {
    let id = |problem: &Problem| format!("{}:{}", problem.kind, problem.subject);
    let ids = BTreeSet::from_iter(problems.iter().map(id));
    let (effects, roots): (Vec<_>, Vec<_>) = problems.iter().partition(|problem| ids.contains(&problem.cause));
    let mut by_cause: BTreeMap<&str, Vec<&Problem>> = BTreeMap::new();
    for effect in effects {
        by_cause.entry(&effect.cause).or_default().push(effect);
    }
    let cause = |problem| Cause { problem, effects: by_cause.remove(id(problem).as_str()).unwrap_or_default() };
    let mut causes = Vec::from_iter(roots.into_iter().map(cause));
    causes.sort_by_key(|cause| !cause.problem.is_critical);
    causes
}

/// Renders the problems. `shown_deployment` is the deployment whose page is being rendered, or empty.
pub(super) fn render(causes: &[Cause<'_>], shown_deployment: &str, now_ms: u64) -> Markup {
    html! {
        div.problems {
            @for Cause { problem, effects } in causes.iter().take(MOST_CAUSES) {
                @let (tone, severity) = if problem.is_critical { (Tone::Bad, "critical") } else { (Tone::Warning, "warning") };
                article class={ "problem " (tone.class()) } {
                    p.facts { (state(tone, severity)) @if problem.since_ms.is_some() { span.faint { "started " (when(problem.since_ms, now_ms)) } } }
                    h2 { (prose(&problem.what)) }
                    @if !effects.is_empty() {
                        ul { @for effect in effects.iter().take(MOST_EFFECTS) { li { "Symptom: " (prose(&effect.what)) } } }
                        (left_out(effects.len(), MOST_EFFECTS, "jaco status"))
                    }
                    p { strong { "Suggested fix: " } (prose(&problem.advice)) }
                    p.buttons { (links(problem, shown_deployment)) }
                }
            }
            (left_out(causes.len(), MOST_CAUSES, "jaco status"))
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
        @if let Some((address, name)) = section { a.button href=(address) { (name) } }
        @if !deployment.is_empty() {
            @if deployment != shown_deployment { a.button href=(address::deployment(deployment)) { "Open " (deployment) } }
            a.button href=(address::logs(deployment, service)) { "Logs" }
        }
    }
}
