//! Serves `Deploy.WatchStatus`: sends the status immediately, and again whenever it changes.

use std::hash::{DefaultHasher, Hasher};
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use jaco_proto::{to_status, v1};
use jaco_state::{Change, Event, WatchFrom, Watcher};
use jaco_task::PassLimiter;
use jaco_types::UserError;
use jaco_types::{Entity, Kind, ReplicaDesired, ReplicaObserved};
use prost::Message;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::Api;
use crate::access::quorum::stale_ms;
use crate::caller::Identity;
use crate::limits::per_identity::IdentityPermit;
use crate::read::non_empty;
use crate::response_stream::ResponseStream;

/// Changes within this window after the first one are coalesced into one message, because replicas that start together
/// cause a burst. The window also lets the nodes update their routes and DNS names, which a script may use as soon as
/// `--wait` returns. In a large cluster, the nodes' update interval is added.
const COALESCE_WINDOW: Duration = Duration::from_millis(50);

/// How often a watch checks whether this node has lost or regained its quorum, which changes no record.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a watch checks the problems, which also change with time, disk usage and requests.
const PROBLEM_CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl Api {
    /// Streams the current status, and then every change.
    ///
    /// Errors: those of `Status`, including later if the deployment is deleted; `request_too_large` if there are too
    /// many watches.
    pub(crate) async fn open_status_watch(
        &self,
        caller: &Identity,
        request: v1::StatusRequest,
    ) -> Result<ResponseStream<v1::StatusResponse>, UserError> {
        let permit = self.call_limits().watches.take(caller)?;
        let watcher = self.parts().store.watch_client(WatchFrom::Now);
        let mut watcher = watcher.map_err(|error| error.user_error())?;
        // Discard the watcher's first event, which is the current state. The status that is read below is at least as
        // recent.
        watcher.try_next();
        let mut first = self.read_status(&request, caller).await?;
        let sent = Digest::of(&mut first);
        let watch = StatusWatch {
            api: self.clone(),
            review_at_ms: review_at_ms(&first),
            request,
            caller: caller.clone(),
            watcher,
            sent,
            rendered_at: Instant::now(),
            problems_checked_at: Instant::now(),
            _permit: permit,
        };
        let updates = stream::try_unfold(watch, |mut watch| async move {
            let status = watch.next().await.map_err(|error| to_status(&error))?;
            Ok(status.map(|status| (status, watch)))
        });
        Ok(Box::pin(stream::iter([Ok(first)]).chain(updates)))
    }
}

/// One client's watch.
struct StatusWatch {
    api: Api,
    request: v1::StatusRequest,
    caller: Identity,
    watcher: Watcher,
    sent: Digest,
    rendered_at: Instant,
    problems_checked_at: Instant,
    /// When a deployment's outcome may change through the passage of time alone.
    review_at_ms: Option<u64>,
    _permit: IdentityPermit,
}

impl StatusWatch {
    /// Returns the next status that differs from the last one, or `None` if the store has stopped. The status is
    /// rendered only when the client is ready for it.
    async fn next(&mut self) -> Result<Option<v1::StatusResponse>, UserError> {
        while self.change().await.is_some() {
            let mut status = self.api.read_status(&self.request, &self.caller).await?;
            self.rendered_at = Instant::now();
            self.review_at_ms = review_at_ms(&status);
            let digest = Digest::of(&mut status);
            if std::mem::replace(&mut self.sent, digest) != digest {
                return Ok(Some(status));
            }
        }
        Ok(None)
    }

    /// Waits for a change that may affect the status, and for the changes that accompany it. Returns `None` if the
    /// store has stopped.
    async fn change(&mut self) -> Option<()> {
        let mut is_changed = false;
        let mut must_coalesce = false;
        while !is_changed {
            let until_review =
                self.review_at_ms.map(|at_ms| Duration::from_millis(at_ms.saturating_sub(self.api.now_ms())));
            if until_review == Some(Duration::ZERO) {
                return Some(());
            }
            let delay = until_review.unwrap_or(QUORUM_CHECK_INTERVAL).min(QUORUM_CHECK_INTERVAL);
            is_changed = match timeout(delay, self.watcher.next()).await {
                Ok(event) => {
                    let event = event?;
                    let affects_status = affects_status(&event, &self.request.deployment);
                    must_coalesce = affects_status && may_change_traffic(&event);
                    affects_status
                }
                Err(_) if stale_ms(&*self.api.parts().consensus).is_some() != self.sent.is_stale => true,
                Err(_) => self.have_problems_changed().await,
            };
        }
        while !must_coalesce
            && let Ok(event) = timeout_at(self.rendered_at + COALESCE_WINDOW, self.watcher.next()).await
        {
            let event = event?;
            must_coalesce = affects_status(&event, &self.request.deployment) && may_change_traffic(&event);
        }
        if must_coalesce {
            let replicas = self.api.parts().store.view().count::<ReplicaDesired>();
            sleep(COALESCE_WINDOW + PassLimiter::new(PassLimiter::MAX_ROUTING_INTERVAL).interval(replicas)).await;
            while self.watcher.try_next().is_some() {}
        }
        Some(())
    }

    async fn have_problems_changed(&mut self) -> bool {
        if self.problems_checked_at.elapsed() < PROBLEM_CHECK_INTERVAL {
            return false;
        }
        self.problems_checked_at = Instant::now();
        let Ok(view) = self.api.view_for(&self.caller) else { return false };
        let problems = self.api.problems(&view, non_empty(&self.request.deployment), &self.caller).await;
        Digest::of_problems(&problems) != self.sent.problems
    }
}

fn review_at_ms(status: &v1::StatusResponse) -> Option<u64> {
    status.deployments.iter().filter_map(|deployment| deployment.outcome.as_ref()?.review_at_ms).min()
}

/// Returns whether the event may change the status of this deployment. An empty name means all deployments.
fn affects_status(event: &Event, deployment: &str) -> bool {
    let batch = match event {
        Event::Snapshot(_) => return true,
        Event::Batch(batch) => batch,
    };
    batch.changes.iter().any(|change| {
        let records = [&change.before, &change.after].into_iter().flatten();
        matches!(
            change.known_kind(),
            Some(
                Kind::Node
                    | Kind::NodeStatus
                    | Kind::BackupSettings
                    | Kind::BackupResult
                    | Kind::ManagedCertificate
                    | Kind::CustomCertificate
                    | Kind::AcmeSettings
                    | Kind::FloatingIp
                    | Kind::DnsName
            )
        ) || records
            .filter_map(|record| record.entity.as_ref().and_then(Entity::deployment))
            .any(|name| deployment.is_empty() || name.as_str() == deployment)
    })
}

/// Returns whether the event may change where requests are routed. The report that an old container is gone, which
/// completes most changes, does not.
fn may_change_traffic(event: &Event) -> bool {
    let keeps_traffic = |change: &Change| match (change.before::<ReplicaObserved>(), change.after::<ReplicaObserved>())
    {
        (Some(before), Some(after)) => ReplicaObserved { details: after.details.clone(), ..before.clone() } == *after,
        (Some(removed), None) => removed.endpoints.is_empty() && removed.outgoing.is_none(),
        (None, _) => false,
    };
    match event {
        Event::Snapshot(_) => true,
        Event::Batch(batch) => !batch.changes.iter().all(keeps_traffic),
    }
}

/// A hash of a status. A watch stores this instead of a copy, which may be megabytes in size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Digest {
    content: u64,
    problems: u64,
    is_stale: bool,
}

impl Digest {
    /// Hashes a status. The log index and the time without a quorum are excluded, because they grow while the
    /// deployments stay the same.
    fn of(status: &mut v1::StatusResponse) -> Digest {
        let index = std::mem::take(&mut status.index);
        let stale_ms = status.stale_ms.take();
        let problems = std::mem::take(&mut status.problems);
        let mut hasher = DefaultHasher::new();
        hasher.write(&status.encode_to_vec());
        (status.index, status.stale_ms, status.problems) = (index, stale_ms, problems);
        Digest {
            content: hasher.finish(),
            problems: Digest::of_problems(&status.problems),
            is_stale: stale_ms.is_some(),
        }
    }

    /// Hashes the problems without their timestamps, because the time of a lost quorum varies by a millisecond between
    /// checks.
    fn of_problems(problems: &[v1::Problem]) -> u64 {
        let mut hasher = DefaultHasher::new();
        problems.iter().for_each(|problem| hasher.write(problem.what.as_bytes()));
        hasher.finish()
    }
}

#[cfg(test)]
mod tests {
    use jaco_state::{Store, Transaction};
    use jaco_testkit::{
        cluster_store, deployed, deployment_spec, ready_node, replica_desired, replica_observed, service,
    };
    use jaco_types::{Endpoint, NetworkName, OLD_CONTAINER_DETAIL, ReplicaState};

    use super::*;

    #[test]
    fn only_removing_a_container_that_serves_no_requests_leaves_traffic_unchanged() {
        let shop = deployed(deployment_spec("shop", [("web", service("web:1", 1))]));
        let desired = replica_desired(&shop.revision, "web", 0, &ready_node(1, "a").node);
        let changes_traffic = |before: &ReplicaObserved, after: Option<&ReplicaObserved>| {
            let store = cluster_store(&["a"]);
            store.commit(Transaction::new("test").put(before.clone()).clone()).unwrap();
            let mut watcher = store.watch(WatchFrom::Now);
            watcher.try_next();
            let mut report = Transaction::new("test");
            match after {
                Some(after) => report.put(after.clone()),
                None => report.delete::<ReplicaObserved>(desired.id.as_str()),
            };
            store.commit(report).unwrap();
            may_change_traffic(&watcher.try_next().unwrap())
        };
        let endpoints =
            vec![Endpoint { network: NetworkName::new("default").unwrap(), address: [10, 244, 0, 2].into() }];
        let running = ReplicaObserved { endpoints, ..replica_observed(&desired, ReplicaState::Running) };
        let details = [(OLD_CONTAINER_DETAIL.to_owned(), "c1".to_owned())].into();
        let stopped = replica_observed(&desired, ReplicaState::Stopped);
        assert!(!changes_traffic(&ReplicaObserved { details, ..running.clone() }, Some(&running)));
        assert!(!changes_traffic(&stopped, None));
        assert!(changes_traffic(&stopped, Some(&running)));
        assert!(changes_traffic(&running, None));
    }
}
