//! Detects routes that return 5xx responses. Does no I/O.

use jaco_proto::v1::vitals::Minute;
use jaco_state::View;
use jaco_types::{Route, Stored, service_key};

use crate::DetectionInputs;
use crate::node_health::{MINUTES, is_failing};
use crate::problem::{Kind, Problem, first_root_cause};

/// The number of minutes with errors at which a route is reported. A transient burst, as from a node failure or a
/// stop-first rollout, spans at most two minutes.
const MIN_FAILING_MINUTES: usize = 3;

/// Returns the route problems. `candidates` contains the possible root causes.
pub(crate) fn find(view: &View, inputs: &DetectionInputs, candidates: &[Problem]) -> Vec<Problem> {
    view.list::<Route>().filter_map(|route| route_problem(view, inputs, route, candidates)).collect()
}

fn route_problem(view: &View, inputs: &DetectionInputs, route: &Route, candidates: &[Problem]) -> Option<Problem> {
    let name = route.key();
    let reports = inputs.vitals.values().filter_map(|vitals| vitals.routes.get(&name));
    let mut minutes = [Minute::default(); MINUTES];
    for report in reports.clone() {
        for (sum, minute) in minutes.iter_mut().zip(&report.minutes) {
            sum.requests = sum.requests.saturating_add(minute.requests);
            sum.errors = sum.errors.saturating_add(minute.errors);
        }
    }
    let still_fails = minutes.iter().find(|minute| minute.requests > 0).is_some_and(is_failing);
    if !still_fails || minutes.iter().filter(|minute| is_failing(minute)).count() < MIN_FAILING_MINUTES {
        return None;
    }
    let spec = view.active_spec(&route.deployment)?.services.get(&route.service)?;
    if spec.sandbox.is_some() {
        // Ignore errors on a sandbox route, because they come from the sandbox owners' own applications.
        return None;
    }
    let service = service_key(&route.deployment, &route.service);
    let service_problems = candidates.iter().filter(|problem| problem.subject == service);
    let what = format!("more than 5 % of the responses for {name} are 5xx");
    let advice = format!("check `jaco logs {service} --source ingress,containers --since 10m`");
    Some(Problem {
        deployment: Some(route.deployment.clone()),
        is_critical: true,
        since_ms: reports.filter_map(|report| report.failing_since_ms).min(),
        cause: first_root_cause(service_problems),
        is_expected: spec.stopped.is_some() || (spec.replicas == 0 && spec.autoscaling().is_none()),
        ..Problem::new(Kind::RouteErrors, name.clone(), &what, &advice)
    })
}
