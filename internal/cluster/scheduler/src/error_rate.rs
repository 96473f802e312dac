//! Finds rollouts during which a route's error rate has increased. Does no I/O.
//!
//! A new container can pass its health check and still fail every real request.

use std::collections::BTreeMap;

use jaco_state::{Transaction, View};
use jaco_types::{
    ClusterMeta, Deployment, DeploymentRevision, ErrorRateIncrease, RevisionKind, Rollout, RolloutState, Route, Stored,
};

use crate::draft;
use crate::usage::{RouteResponseStats, Usage};

/// Fewer errors than this may be random noise.
const MIN_ERRORS: u64 = 5;
/// An error rate has increased if it doubled and grew by at least the first value, or if it grew by the second. Both
/// are in permille.
const INCREASE_PERMILLE: (u32, u32) = (5, 100);
/// A recorded increase is rewritten when the rate has grown by this many permille.
const REWRITE_THRESHOLD_PERMILLE: u32 = 100;

/// Returns the transactions that record each increase on the rollouts that may have caused it.
pub fn record_error_rate_increases(view: &View, term: u64, usage: &Usage) -> Vec<Transaction> {
    if !view.cluster().is_some_and(ClusterMeta::has_probes) {
        return Vec::new();
    }
    let mut updated: BTreeMap<String, Rollout> = BTreeMap::new();
    for (name, responses) in &usage.responses {
        let Some(route) = view.get::<Route>(name) else { continue };
        let Some(deployment) = view.get::<Deployment>(route.deployment.as_str()) else { continue };
        // During a rollback, the errors come from the revision being replaced, and there is nothing further to roll
        // back to.
        let active =
            view.get::<DeploymentRevision>(&DeploymentRevision::key_of(&deployment.name, deployment.active_revision));
        let aborted = deployment.outcomes.last_abort.as_ref().map(|abort| abort.target_revision);
        if aborted > Some(deployment.active_revision)
            || active.is_some_and(|revision| revision.kind == RevisionKind::Rollback)
        {
            continue;
        }
        let Some(increase) = detect_increase(route, deployment, *responses) else { continue };
        // The route's own service may be a proxy, so the cause can be any service of the deployment.
        let is_part_of_update = |rollout: &&Rollout| {
            rollout.target_revision == deployment.active_revision && rollout.state != RolloutState::Aborted
        };
        for rollout in view.of_deployment::<Rollout>(&deployment.name).filter(is_part_of_update) {
            let recorded = updated.get(&rollout.key()).unwrap_or(rollout).more_errors.as_ref();
            if recorded.is_none_or(|recorded| is_worse(&increase, recorded)) {
                updated.insert(rollout.key(), Rollout { more_errors: Some(increase.clone()), ..rollout.clone() });
            }
        }
    }
    updated.into_values().map(|rollout| transaction(view, term, rollout)).collect()
}

fn detect_increase(route: &Route, deployment: &Deployment, responses: RouteResponseStats) -> Option<ErrorRateIncrease> {
    let before_permille = responses.before.permille();
    let permille = responses.since.permille();
    let crosses_limit =
        route.options.max_5xx_permille.is_some_and(|limit| before_permille <= limit && limit < permille);
    let has_increased =
        crosses_limit || permille >= before_permille + before_permille.clamp(INCREASE_PERMILLE.0, INCREASE_PERMILLE.1);
    (has_increased && responses.since.errors >= MIN_ERRORS).then(|| ErrorRateIncrease {
        route: route.key(),
        attempt: deployment.attempt,
        before_permille,
        permille,
        is_over_limit: route.options.max_5xx_permille.is_some_and(|limit| permille > limit),
    })
}

fn is_worse(increase: &ErrorRateIncrease, recorded: &ErrorRateIncrease) -> bool {
    increase.attempt != recorded.attempt
        || (increase.is_over_limit, increase.permille)
            >= (recorded.is_over_limit, recorded.permille + REWRITE_THRESHOLD_PERMILLE)
}

fn transaction(view: &View, term: u64, rollout: Rollout) -> Transaction {
    let key = rollout.key();
    let mut transaction = draft::begin(view, term, &rollout.deployment);
    transaction.check_unchanged::<Rollout>(key.clone(), view.version::<Rollout>(&key));
    let is_first = view.get::<Rollout>(&key).is_some_and(|stored| stored.more_errors.is_none());
    if is_first && let Some(increase) = &rollout.more_errors {
        let subject = [("deployment", rollout.deployment.to_string()), ("service", rollout.service.to_string())];
        transaction.audit("rollout_more_errors", subject.into_iter().chain([("reason", increase.to_string())]));
    }
    transaction.put(rollout);
    transaction
}
