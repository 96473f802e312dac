//! Counts each route's responses before and after the latest update of its deployment, for the leader. Performs no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Deployment, DeploymentName, ReplicaDesired, ReplicaObserved, Rollout};

/// The period before an update consists of up to five windows of this length.
const SPAN: Duration = Duration::from_mins(1);
const SPANS: usize = 5;
/// If the error rate was higher in this final window before the update, that rate is used, because failing containers
/// keep running for a while after a fix is applied.
const LATELY: Duration = Duration::from_secs(10);
/// How long a route is still reported after the last rollout of its deployment ends.
const AFTERWARDS: Duration = Duration::from_mins(1);

/// A route's response counts over some period.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) answers: u64,
    /// Responses with a 5xx status.
    pub(super) errors: u64,
}

impl Counts {
    fn since(self, earlier: Counts) -> Counts {
        Counts {
            answers: self.answers.saturating_sub(earlier.answers),
            errors: self.errors.saturating_sub(earlier.errors),
        }
    }

    /// Returns whether the error rate is higher than that of `other`.
    fn is_worse_than(self, other: Counts) -> bool {
        u128::from(self.errors) * u128::from(other.answers) > u128::from(other.errors) * u128::from(self.answers)
    }
}

/// A sample of a route's state.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    /// Totals since the route was added to the ingress.
    counts: Counts,
    /// The deployment's attempt number.
    attempt: u64,
    is_rolling: bool,
    /// Whether a service has stopped its old container and is not yet serving from the new one. Errors in this gap say
    /// nothing about the new revision.
    is_in_gap: bool,
}

impl Reading {
    /// Returns a sample with the deployment's state and zero counts, or `None` if the deployment no longer exists.
    pub(super) fn of(view: &View, deployment: &DeploymentName) -> Option<Reading> {
        let open: Vec<&Rollout> =
            view.of_deployment::<Rollout>(deployment).filter(|rollout| rollout.is_open()).collect();
        let serves = |replica: &ReplicaDesired| {
            view.get::<ReplicaObserved>(replica.id.as_str()).is_some_and(|observed| observed.serving(replica).is_some())
        };
        let is_in_gap = open.iter().any(|rollout| {
            rollout.step < rollout.total
                && !view.replicas_of(deployment).any(|replica| replica.service == rollout.service && serves(replica))
        });
        let attempt = view.get::<Deployment>(deployment.as_str())?.attempt;
        Some(Reading { counts: Counts::default(), attempt, is_rolling: !open.is_empty(), is_in_gap })
    }

    /// Returns the sample for a route of the same deployment.
    pub(super) fn with(self, counts: Counts) -> Reading {
        Reading { counts, ..self }
    }
}

/// The tracked state of one route.
struct Tracked {
    last: Reading,
    /// Counts at the start of each window, oldest first.
    marks: VecDeque<Mark>,
    /// The counts sampled within [`LATELY`].
    late_marks: VecDeque<Mark>,
    change: Option<Change>,
}

struct Mark {
    at: Instant,
    counts: Counts,
}

struct Change {
    /// The responses in the period before the update.
    before: Counts,
    /// The counts when the update started, or when its last gap ended.
    start: Counts,
    /// When reporting stops.
    until: Instant,
}

#[derive(Default)]
pub(super) struct AnswerCounter(BTreeMap<String, Tracked>);

impl AnswerCounter {
    /// Records samples of all routes, and returns reports for those that were recently updated.
    pub(super) fn follow(
        &mut self,
        readings: impl Iterator<Item = (String, Reading)>,
        now: Instant,
    ) -> BTreeMap<String, v1::RouteAnswers> {
        let mut known = std::mem::take(&mut self.0);
        let mut reports = BTreeMap::new();
        for (name, last) in readings {
            let mut tracked = known.remove(&name).unwrap_or(Tracked {
                last,
                marks: VecDeque::new(),
                late_marks: VecDeque::new(),
                change: None,
            });
            reports.extend(tracked.follow(last, now).map(|report| (name.clone(), report)));
            self.0.insert(name, tracked);
        }
        reports
    }
}

impl Tracked {
    fn follow(&mut self, reading: Reading, now: Instant) -> Option<v1::RouteAnswers> {
        let last = std::mem::replace(&mut self.last, reading);
        if reading.attempt != last.attempt {
            let counts_since = |marks: &VecDeque<Mark>| {
                marks.front().map_or(Counts::default(), |oldest| last.counts.since(oldest.counts))
            };
            let usual = counts_since(&self.marks);
            let late = counts_since(&self.late_marks);
            let before = if late.is_worse_than(usual) { late } else { usual };
            self.change = Some(Change { before, start: last.counts, until: now + AFTERWARDS });
        }
        if self.marks.back().is_none_or(|mark| now.duration_since(mark.at) >= SPAN) {
            self.marks.push_back(Mark { at: now, counts: reading.counts });
            self.marks.drain(..self.marks.len().saturating_sub(SPANS));
        }
        self.late_marks.retain(|mark| now.duration_since(mark.at) < LATELY);
        self.late_marks.push_back(Mark { at: now, counts: reading.counts });
        let change = self.change.as_mut()?;
        if reading.is_rolling {
            change.until = now + AFTERWARDS;
        }
        if reading.is_in_gap || last.is_in_gap {
            change.start = reading.counts;
        }
        if now >= change.until {
            return None;
        }
        let Counts { answers, errors } = reading.counts.since(change.start);
        let Counts { answers: answers_before, errors: errors_before } = change.before;
        Some(v1::RouteAnswers { attempt: reading.attempt, answers_before, errors_before, answers, errors })
    }
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{
        cluster_store, deployed, deployment_name, deployment_spec, ready_node, replica_desired, replica_observed,
        service,
    };
    use jaco_types::{Outgoing, ReplicaState, RolloutState};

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
            let old = || Outgoing { generation: 0, container_id: "old".to_owned(), endpoints: Vec::new() };
            let observed = ReplicaObserved {
                outgoing: has_old_container.then(old),
                ..replica_observed(&desired, ReplicaState::Pulling)
            };
            let written = cluster.write(|transaction| {
                shop.put_into(transaction);
                transaction.put(desired.clone()).put(observed).put(rollout);
            });
            written.unwrap();
            let reading = Reading::of(&cluster.store.view(), &desired.deployment).unwrap();
            (reading.is_rolling, reading.is_in_gap)
        };
        assert_eq!(read(RolloutState::InProgress, 0, false), (true, true));
        assert_eq!(read(RolloutState::InProgress, 0, true), (true, false), "the old container serves");
        assert_eq!(read(RolloutState::InProgress, 1, false), (true, false), "every replica was replaced");
        assert_eq!(read(RolloutState::Completed, 0, false), (false, false));
        assert!(Reading::of(&cluster.store.view(), &deployment_name("gone")).is_none());
    }

    #[test]
    fn a_change_is_compared_with_the_minutes_before_it_without_its_gap() {
        let mut counter = AnswerCounter::default();
        let begun = Instant::now();
        let mut read = |second: u64, errors, attempt, is_in_gap| {
            let reading = Reading {
                counts: Counts { answers: second * 10, errors },
                attempt,
                is_rolling: second < 1100,
                is_in_gap,
            };
            let reports = counter.follow([("a".to_owned(), reading)].into_iter(), begun + Duration::from_secs(second));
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
