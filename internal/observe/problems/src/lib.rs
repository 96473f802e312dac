//! Detects the cluster's problems: what is wrong, since when, and what to do. `jaco status`, the metrics and the alerts
//! all use this one list.
//!
//! [`find`] is a pure function of a view of the cluster state and of the nodes' health data (`v1::Vitals`). Health data
//! is node-local information, such as free disk space. A [`ProblemDetector`] collects it.
//!
//! - A problem that results from another one is a *symptom*, and refers to its *root cause*. A root cause has no cause
//!   itself.
//! - A problem is *expected* while it is a normal part of a change, such as a replica that is starting. It is not shown
//!   and fires no alert, but it keeps a firing alert from resolving.
//! - A problem's texts do not change merely because time passes, so that watching the status produces no spurious
//!   updates.

mod alert_targets;
mod backups;
mod certificates;
mod deployments;
mod detector;
mod disks;
mod failover;
mod git;
mod node_health;
mod nodes;
mod problem;
mod reboots;
mod replicas;
mod replication;
mod routes;
mod sandboxes;
#[cfg(test)]
mod tests;
mod volumes;

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{AlertState, CLUSTER_KEY, Deployment, NodeId};

pub use detector::{Findings, ProblemDetector, Sources};
pub use disks::{Disk, DiskForecasters, Disks};
pub use node_health::{DiskForecaster, RecentResponses};
pub use problem::{Kind, Problem};
pub use replication::replicated_volumes;

/// The inputs that [`find`] needs in addition to the view.
#[derive(Debug, Clone, Default)]
pub struct DetectionInputs {
    /// Milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// The health data of the nodes that responded recently.
    pub vitals: BTreeMap<NodeId, v1::Vitals>,
}

/// Selects which problems to return.
#[derive(Debug, Clone, Copy, Default)]
pub struct Selection<'a> {
    /// Only the problems of this deployment, with their root causes.
    pub deployment: Option<&'a str>,
    /// Whether the caller has a scoped token, and may see only the deployments in the view, without node details.
    pub is_scoped: bool,
}

/// Returns the problems, including expected ones. Critical problems come first, and root causes precede symptoms within
/// each severity.
pub fn find(view: &View, inputs: &DetectionInputs, selection: Selection<'_>) -> Vec<Problem> {
    let is_selected = |name: &str| selection.deployment.is_none_or(|selected| selected == name);
    let mut problems = nodes::down(view);
    if !selection.is_scoped {
        problems.extend(nodes::impaired(view, inputs));
        problems.extend(nodes::flapping(view, inputs.now_ms));
    }
    let node_problem_count = problems.len();
    for deployment in view.list::<Deployment>().filter(|deployment| is_selected(deployment.name.as_str())) {
        let found = deployments::find(view, inputs, deployment, problems.get(..node_problem_count).unwrap_or_default());
        problems.extend(found);
    }
    problems.extend(git::find(view));
    problems.extend(volumes::find(view));
    problems.extend(replication::find(view, inputs));
    problems.extend(sandboxes::find(view, inputs));
    problems.extend(routes::find(view, inputs, &problems));
    problems.extend(certificates::find(view, inputs.now_ms));
    problems.extend(backups::find(view, inputs.now_ms, selection.is_scoped, &problems));
    if !selection.is_scoped {
        problems.extend(alert_targets::find(view));
        problems.extend(failover::find(view));
        problems.extend(reboots::find(view, inputs));
    }
    if selection.deployment.is_some() {
        let is_in_selection =
            |problem: &Problem| problem.deployment.as_ref().is_some_and(|name| is_selected(name.as_str()));
        let causes = Vec::from_iter(
            problems
                .iter()
                .filter(|problem| is_in_selection(problem))
                .filter_map(|problem_in_selection| problem_in_selection.cause.clone()),
        );
        problems.retain(|problem| is_in_selection(problem) || causes.contains(&problem.id()));
    }
    for problem in &mut problems {
        apply_alert_start_time(view, problem);
        problem.is_critical &= !problem.affects_preview(view);
    }
    problems.sort_by_key(|problem| (!problem.is_critical, problem.cause.is_some(), problem.kind));
    problems
}

/// Backdates the problem to the start time of its firing alert. The records may not show when it began: they keep only
/// the latest failures of a replica or job, and node status details have no timestamp.
fn apply_alert_start_time(view: &View, problem: &mut Problem) {
    let alerts = view.get::<AlertState>(CLUSTER_KEY).into_iter().flat_map(|state| state.alerts.values());
    let mut firing = alerts.filter(|alert| alert.ended_at_ms.is_none());
    if let Some(alert) = firing.find(|alert| alert.kind == problem.kind.as_str() && alert.subject == problem.subject) {
        problem.since_ms = Some(problem.since_ms.map_or(alert.since_ms, |since_ms| since_ms.min(alert.since_ms)));
    }
}
