//! Runs alerting on this node. The node sends the cluster's alerts while it is the leader, and its own no-quorum alert
//! while it has no quorum.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use jaco_controlplane::Encryption;
use jaco_problems::{Findings, ProblemDetector, Selection};
use jaco_proto::v1;
use jaco_state::{
    BoxFuture, Clock, Leadership, RequestId, Retry, Store, Transaction, View, commit, update, update_once,
};
use jaco_types::{Actor, AlertState, AlertTarget, CLUSTER_KEY, Hostname, UserError};
use tokio::time::{Instant, sleep_until};

use crate::commands::{Command, record_tests};
use crate::error::AlertError;
use crate::message::{Message, Notice, cluster_name, is_restored};
use crate::notifier::{DeliveryError, Notifier};
use crate::outbox::{Delivery, Outbox};
use crate::silence::Silences;
use crate::target::{Service, Target};
use crate::tracker::{Now, Tracker};

/// The time between two checks for problems.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The dependencies of [`Alerts`].
pub struct Parts {
    /// This node.
    pub hostname: Hostname,
    /// Holds the targets, the silences and the alert state.
    pub store: Arc<dyn Store>,
    /// Decrypts the targets' settings.
    pub encryption: Encryption,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Detects the problems.
    pub detector: Arc<ProblemDetector>,
    /// Delivers the messages.
    pub notifier: Arc<dyn Notifier>,
}

/// The alerting service of one node. Cheap to clone.
#[derive(Clone)]
pub struct Alerts(Arc<Parts>);

/// A set of alerts and their delivery state.
#[derive(Default)]
struct Pipeline {
    tracker: Tracker,
    outbox: Outbox,
}

impl Pipeline {
    /// Waits until the next check is due or a delivery finishes. Returning early lets the caller store a successful
    /// notification immediately.
    async fn wait(&mut self, clock: &dyn Clock, until: Instant) {
        tokio::select! {
            () = sleep_until(until) => {}
            (outgoing, outcome) = self.outbox.next() => {
                self.outbox.record_result(&outgoing, &outcome, clock.now_ms());
                if outcome.is_ok() {
                    self.tracker.mark_notified(&outgoing.target, &outgoing.notices, clock.now_ms());
                }
            }
        }
    }
}

fn is_heartbeat(target: &AlertTarget) -> bool {
    Service::parse(&target.service) == Some(Service::Heartbeat)
}

impl Alerts {
    /// Creates the service. The caller must run [`Alerts::run`].
    pub fn new(parts: Parts) -> Alerts {
        Alerts(Arc::new(parts))
    }

    /// Sends alerts. Never returns, and must not run twice concurrently. While no target is configured, it only checks
    /// whether one was added.
    pub async fn run(&self) {
        tokio::join!(self.run_cluster_alerts(), self.run_node_alerts());
    }

    async fn run_cluster_alerts(&self) {
        let mut pipeline = Pipeline::default();
        let mut pipeline_term = None;
        loop {
            let next_check = Instant::now() + CHECK_INTERVAL;
            let view = self.0.store.view();
            let has_work = view.count::<AlertTarget>() > 0 || view.count::<AlertState>() > 0;
            drop(view);
            if let (Leadership::Leader { term }, true) = (self.0.store.leadership(), has_work) {
                if pipeline_term != Some(term)
                    && let Ok(view) = self.0.store.linearizable_view().await
                {
                    let AlertState { alerts, failures, tests } = view.get(CLUSTER_KEY).cloned().unwrap_or_default();
                    (pipeline, pipeline_term) =
                        (Pipeline { tracker: Tracker::new(alerts), outbox: Outbox::new(failures, tests) }, Some(term));
                }
                if pipeline_term == Some(term) {
                    self.check_as_leader(&mut pipeline, term).await;
                }
            } else if !has_work {
                pipeline_term = None;
            }
            pipeline.wait(&*self.0.clock, next_check).await;
        }
    }

    async fn check_as_leader(&self, pipeline: &mut Pipeline, term: u64) {
        let view = self.0.store.view();
        let findings = self.0.detector.detect(&view, Selection::default()).await;
        for target in view.list::<AlertTarget>() {
            if let Some(test) = &target.last_test {
                pipeline.outbox.record_test(&target.id(), test, self.0.clock.now_ms());
            }
        }
        self.dispatch(pipeline, &view, &findings, view.list::<AlertTarget>().collect());
        let has_targets = view.count::<AlertTarget>() > 0;
        if has_targets && !pipeline.tracker.is_dirty && !pipeline.outbox.is_dirty {
            return;
        }
        let mut transaction = Transaction::new(Actor::System);
        transaction.check_term(term);
        if has_targets {
            let (failures, tests) = (pipeline.outbox.failures.clone(), pipeline.outbox.tests.clone());
            transaction.put(AlertState { alerts: pipeline.tracker.alerts.clone(), failures, tests });
        } else {
            transaction.delete::<AlertState>(CLUSTER_KEY);
        }
        match commit(&*self.0.store, transaction).await {
            Ok(_) => (pipeline.tracker.is_dirty, pipeline.outbox.is_dirty) = (false, false),
            // The next check retries. The cause, such as a full disk, is reported as a problem of its own.
            Err(error) => tracing::debug!(%error, "cannot store the alert state"),
        }
    }

    async fn run_node_alerts(&self) {
        let mut pipeline = Pipeline::default();
        loop {
            let next_check = Instant::now() + CHECK_INTERVAL;
            let problem = self.0.detector.no_quorum_problem();
            let view = self.0.store.view();
            let has_quorum = problem.is_none();
            let stored = view.get::<AlertState>(CLUSTER_KEY);
            let should_notify = |target: &&AlertTarget| {
                let is_gone =
                    stored.and_then(|state| state.failures.get(&target.id())).is_some_and(|failure| failure.is_final);
                // Once quorum is back, notify only the targets that received this node's alert. For the other targets,
                // the leader has already reported the outage.
                let was_notified = pipeline.tracker.alerts.values().any(|alert| alert.told.contains_key(&target.id()));
                !is_heartbeat(target)
                    && !is_gone
                    && (!has_quorum || was_notified || pipeline.outbox.is_sending_to(&target.id()))
            };
            let targets = view.list::<AlertTarget>().filter(should_notify).collect();
            self.dispatch(
                &mut pipeline,
                &view,
                &Findings { problems: Vec::from_iter(problem), ..Findings::default() },
                targets,
            );
            drop(view);
            pipeline.wait(&*self.0.clock, next_check).await;
        }
    }

    /// Updates the alerts, and starts the deliveries that are due.
    fn dispatch(&self, pipeline: &mut Pipeline, view: &View, findings: &Findings, targets: Vec<&AlertTarget>) {
        let now = Now { wall_ms: self.0.clock.now_ms(), monotonic: self.0.clock.monotonic() };
        let silences = Silences::of(view, now.wall_ms);
        let recipients =
            BTreeSet::from_iter(targets.iter().filter(|target| !is_heartbeat(target)).map(|target| target.id()));
        let problems = findings.problems.iter().filter(|problem| !problem.affects_preview(view)).cloned().collect();
        pipeline.tracker.update(
            &Findings { problems, unobserved_nodes: findings.unobserved_nodes.clone() },
            &silences,
            &recipients,
            now,
        );
        pipeline.outbox.retain(&targets.iter().map(|target| target.id()).collect());
        for target in targets {
            let id = target.id();
            if !pipeline.outbox.is_ready_for(&id) {
                continue;
            }
            let notices =
                if is_heartbeat(target) { Vec::new() } else { pipeline.tracker.due(&id, &silences, now.wall_ms) };
            // A cluster that was restored from a backup sends no heartbeats. If it is only a test, they would hide an
            // outage of the real cluster.
            if (is_heartbeat(target) && !is_restored(view)) || !notices.is_empty() {
                let delivery = self.deliver(view, target, notices.clone());
                pipeline.outbox.send(Delivery { target: id, notices }, delivery);
            }
        }
    }

    fn deliver(
        &self,
        view: &View,
        target: &AlertTarget,
        notices: Vec<Notice>,
    ) -> BoxFuture<'static, Result<(), DeliveryError>> {
        let decrypted = || {
            let text = self.0.encryption.keyring(view).ok()?.decrypt_text(target, &target.settings).ok()?;
            serde_json::from_str::<Target>(text.reveal()).ok()
        };
        let Some(decrypted) = decrypted() else {
            let reason = format!("{} cannot decrypt the target's settings", self.0.hostname);
            return Box::pin(std::future::ready(Err(DeliveryError::Retryable(reason, None))));
        };
        let sender = self.0.hostname.to_string();
        let message = Message { cluster: cluster_name(view), is_restored: is_restored(view), sender, notices };
        self.0.notifier.deliver(decrypted, message)
    }

    /// Sends a test message from this node to one target, or to all targets if `name` is empty. The leader reads the
    /// results from the store.
    ///
    /// Errors: `alert_target_not_found`.
    pub async fn test(&self, view: &View, name: &str, identity: &str) -> Result<v1::TestAlertsResponse, UserError> {
        let targets =
            Vec::from_iter(view.list::<AlertTarget>().filter(|target| name.is_empty() || target.name == name));
        if targets.is_empty() {
            let error = if name.is_empty() { AlertError::NoTargets } else { AlertError::NoSuchTarget(name.to_owned()) };
            return Err(error.into());
        }
        let outcomes = join_all(targets.iter().map(|target| self.deliver(view, target, Vec::new()))).await;
        let reasons = outcomes.iter().map(|outcome| outcome.as_ref().err().map(|error| error.reason().to_owned()));
        let results = Vec::from_iter(targets.into_iter().zip(reasons));
        let plan = |view: &View| Ok::<_, UserError>(record_tests(view, identity, &results));
        // The operator must receive the results even if the store rejects the write.
        if let Err(error) = update(&*self.0.store, Retry::default(), plan).await {
            tracing::warn!(%error, "cannot store the alert test result");
        }
        let failures =
            results.into_iter().map(|(target, reason)| (target.name.clone(), reason.unwrap_or_default())).collect();
        Ok(v1::TestAlertsResponse { failures, hostname: self.0.hostname.to_string() })
    }

    /// Commits an operator's command. Idempotent for a given request ID.
    ///
    /// Errors: those of [`Command`], and `version_incompatible` below [`jaco_types::ClusterMeta::ALERTS_LEVEL`].
    pub async fn commit(&self, command: &Command, identity: &str, request: Option<RequestId>) -> Result<(), UserError> {
        let plan = |view: &View| command.plan(view, &self.0.encryption, identity, self.0.clock.now_ms());
        update_once(&*self.0.store, request, plan).await
    }
}
