//! Counts each route's responses before and after a deployment update, so that the leader can compare error rates.
//! Performs no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Deployment, DeploymentName, ReplicaDesired, ReplicaObserved, Rollout};

/// The period before an update consists of up to five windows of this length.
const HISTORY_WINDOW: Duration = Duration::from_mins(1);
const MAX_WINDOWS: usize = 5;
/// The final window before an update. If its error rate exceeds that of the whole history, the update is compared with
/// this window instead, because failing containers keep running for a while after a fix is applied.
const RECENT_WINDOW: Duration = Duration::from_secs(10);
/// How long a route is still reported after the last rollout of its deployment ends.
const REPORT_PERIOD: Duration = Duration::from_mins(1);

/// A route's response counts over some period.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) responses: u64,
    /// Responses with a 5xx status.
    pub(super) errors: u64,
}

impl Counts {
    fn since(self, earlier: Counts) -> Counts {
        Counts {
            responses: self.responses.saturating_sub(earlier.responses),
            errors: self.errors.saturating_sub(earlier.errors),
        }
    }

    /// Returns whether the error rate is higher than that of `other`.
    fn is_worse_than(self, other: Counts) -> bool {
        u128::from(self.errors) * u128::from(other.responses) > u128::from(other.errors) * u128::from(self.responses)
    }
}

/// A sample of a route's state.
#[derive(Debug, Clone, Copy)]
pub(super) struct RouteSample {
    /// Totals since the route was added to the ingress.
    counts: Counts,
    /// The deployment's attempt number, which every apply and rollback increments.
    attempt: u64,
    is_rolling_out: bool,
    /// Whether a service has stopped its old container and is not yet serving from the new one. Errors in this gap say
    /// nothing about the new revision.
    is_in_gap: bool,
}

impl RouteSample {
    /// Returns a sample with the deployment's state and zero counts, or `None` if the deployment no longer exists.
    pub(super) fn of(view: &View, deployment: &DeploymentName) -> Option<RouteSample> {
        let open_rollouts: Vec<&Rollout> =
            view.of_deployment::<Rollout>(deployment).filter(|rollout| rollout.is_open()).collect();
        let is_serving = |replica: &ReplicaDesired| {
            view.get::<ReplicaObserved>(replica.id.as_str()).is_some_and(|observed| observed.serving(replica).is_some())
        };
        let is_in_gap = open_rollouts.iter().any(|rollout| {
            rollout.step < rollout.total
                && !view
                    .replicas_of(deployment)
                    .any(|replica| replica.service == rollout.service && is_serving(replica))
        });
        let attempt = view.get::<Deployment>(deployment.as_str())?.attempt;
        Some(RouteSample { counts: Counts::default(), attempt, is_rolling_out: !open_rollouts.is_empty(), is_in_gap })
    }

    /// Returns the sample for a route of the same deployment.
    pub(super) fn with_counts(self, counts: Counts) -> RouteSample {
        RouteSample { counts, ..self }
    }
}

/// The tracked state of one route.
struct RouteHistory {
    last: RouteSample,
    /// Counts at the start of each window, oldest first.
    checkpoints: VecDeque<Checkpoint>,
    /// The counts sampled within [`RECENT_WINDOW`].
    recent_checkpoints: VecDeque<Checkpoint>,
    change: Option<DeploymentUpdate>,
}

struct Checkpoint {
    at: Instant,
    counts: Counts,
}

struct DeploymentUpdate {
    /// The responses in the period before the update.
    before: Counts,
    /// The counts when the update started, or when its services last resumed serving (see [`RouteSample::is_in_gap`]).
    start: Counts,
    /// When reporting stops.
    report_until: Instant,
}

#[derive(Default)]
pub(super) struct ResponseCounter(BTreeMap<String, RouteHistory>);

impl ResponseCounter {
    /// Records samples of all routes, and returns reports for those that were recently updated.
    pub(super) fn update(
        &mut self,
        samples: impl Iterator<Item = (String, RouteSample)>,
        now: Instant,
    ) -> BTreeMap<String, v1::RouteAnswers> {
        let mut previous = std::mem::take(&mut self.0);
        let mut reports = BTreeMap::new();
        for (name, last) in samples {
            let mut history = previous.remove(&name).unwrap_or(RouteHistory {
                last,
                checkpoints: VecDeque::new(),
                recent_checkpoints: VecDeque::new(),
                change: None,
            });
            reports.extend(history.update(last, now).map(|report| (name.clone(), report)));
            self.0.insert(name, history);
        }
        reports
    }
}

impl RouteHistory {
    fn update(&mut self, sample: RouteSample, now: Instant) -> Option<v1::RouteAnswers> {
        let last = std::mem::replace(&mut self.last, sample);
        if sample.attempt != last.attempt {
            let counts_since = |checkpoints: &VecDeque<Checkpoint>| {
                checkpoints.front().map_or(Counts::default(), |oldest| last.counts.since(oldest.counts))
            };
            let long_term = counts_since(&self.checkpoints);
            let recent = counts_since(&self.recent_checkpoints);
            let before = if recent.is_worse_than(long_term) { recent } else { long_term };
            self.change = Some(DeploymentUpdate { before, start: last.counts, report_until: now + REPORT_PERIOD });
        }
        if self.checkpoints.back().is_none_or(|checkpoint| now.duration_since(checkpoint.at) >= HISTORY_WINDOW) {
            self.checkpoints.push_back(Checkpoint { at: now, counts: sample.counts });
            self.checkpoints.drain(..self.checkpoints.len().saturating_sub(MAX_WINDOWS));
        }
        self.recent_checkpoints.retain(|checkpoint| now.duration_since(checkpoint.at) < RECENT_WINDOW);
        self.recent_checkpoints.push_back(Checkpoint { at: now, counts: sample.counts });
        let change = self.change.as_mut()?;
        if sample.is_rolling_out {
            change.report_until = now + REPORT_PERIOD;
        }
        if sample.is_in_gap || last.is_in_gap {
            change.start = sample.counts;
        }
        if now >= change.report_until {
            return None;
        }
        let Counts { responses, errors } = sample.counts.since(change.start);
        let Counts { responses: answers_before, errors: errors_before } = change.before;
        Some(v1::RouteAnswers { attempt: sample.attempt, answers_before, errors_before, answers: responses, errors })
    }
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{
        cluster_store, deployed, deployment_name, deployment_spec, ready_node, replica_desired, replica_observed,
        service,
    };
    use jaco_types::{OutgoingContainer, ReplicaState, RolloutState};

    use super::*;

    #[test]
    fn a_gap_is_an_unfinished_rollout_of_a_service_that_no_replica_serves() {
        let cluster = cluster_store(&["a"]);
        let shop = deployed(deployment_spec("shop", [("web", service("web:1", 1))]));
        let desired = replica_desired(&shop.revision, "web", 0, &ready_node(1, "a").node);
        let read = |state, step, has_old_container: bool| {
            let rollout = Rollout {
                deployment: desired.deployment.clone(),
                service: desired.service.clone(),
                target_revision: 1,
                target_hash: desired.spec_hash.clone(),
                state,
                step,
                total: 1,
                reason: String::new(),
                details: BTreeMap::new(),
                worked_before: true,
                started_at_ms: 1,
                batch_ended_at_ms: None,
                more_errors: None,
                aborted_by: None,
            };
            let old = || OutgoingContainer { generation: 0, container_id: "old".to_owned(), endpoints: Vec::new() };
            let observed = ReplicaObserved {
                outgoing: has_old_container.then(old),
                ..replica_observed(&desired, ReplicaState::Pulling)
            };
            let written = cluster.write(|transaction| {
                shop.put_into(transaction);
                transaction.put(desired.clone()).put(observed).put(rollout);
            });
            written.unwrap();
            let sample = RouteSample::of(&cluster.store.view(), &desired.deployment).unwrap();
            (sample.is_rolling_out, sample.is_in_gap)
        };
        assert_eq!(read(RolloutState::InProgress, 0, false), (true, true));
        assert_eq!(read(RolloutState::InProgress, 0, true), (true, false), "the old container serves");
        assert_eq!(read(RolloutState::InProgress, 1, false), (true, false), "every replica was replaced");
        assert_eq!(read(RolloutState::Completed, 0, false), (false, false));
        assert!(RouteSample::of(&cluster.store.view(), &deployment_name("gone")).is_none());
    }

    #[test]
    fn a_change_is_compared_with_the_minutes_before_it_without_its_gap() {
        let mut counter = ResponseCounter::default();
        let begun = Instant::now();
        let mut read = |second: u64, errors, attempt, is_in_gap| {
            let sample = RouteSample {
                counts: Counts { responses: second * 10, errors },
                attempt,
                is_rolling_out: second < 1100,
                is_in_gap,
            };
            let reports = counter.update([("a".to_owned(), sample)].into_iter(), begun + Duration::from_secs(second));
            reports.get("a").map(|report| [report.answers_before, report.errors_before, report.answers, report.errors])
        };
        assert!((0..=960).all(|second| read(second, if second < 100 { 0 } else { 500 }, 1, false).is_none()));
        assert_eq!(read(961, 503, 2, false), Some([2400, 0, 10, 3]));
        assert_eq!([read(962, 513, 2, true), read(963, 518, 2, false)], [Some([2400, 0, 0, 0]); 2]);
        assert_eq!(read(1099, 520, 2, false), Some([2400, 0, 1360, 2]));
        assert!(read(1158, 520, 2, false).is_some() && read(1159, 520, 2, false).is_none());
        assert!((1160..1180).all(|second| read(second, 520 + (second - 1159) * 10, 2, false).is_none()));
        assert_eq!(
            read(1180, 730, 3, false),
            Some([90, 90, 10, 10]),
            "a repair inherits the errors of the last seconds"
        );
    }
}
