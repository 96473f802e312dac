//! Stores the requests that the ingress has answered with a status of 500 or more, among the logs of their services.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use jaco_ingress::FailedRequest;
use jaco_logs::{Logs, Subject};
use jaco_state::{Store, View};
use jaco_task::{Backoff, OnExit, Supervisor, TaskContext};
use jaco_types::{Deployment, LogLine, LogStream, ReplicaDesired, ReplicaId, ReplicaObserved};
use serde::Serialize;
use tokio::sync::{Mutex, mpsc};

use crate::stop_order::FAILED_REQUESTS;

const QUEUED: usize = 256;

/// Each run of the task takes it in turn.
pub(crate) type Queue = Arc<Mutex<mpsc::Receiver<FailedRequest>>>;

pub(crate) fn queue() -> (mpsc::Sender<FailedRequest>, Queue) {
    let (sender, receiver) = mpsc::channel(QUEUED);
    (sender, Arc::new(Mutex::new(receiver)))
}

pub(crate) fn spawn(supervisor: &Supervisor, store: &Arc<dyn Store>, logs: &Logs, queue: &Queue) {
    let parts = (Arc::clone(store), logs.clone(), Arc::clone(queue));
    supervisor.spawn_service(FAILED_REQUESTS, OnExit::Restart(Backoff::default()), move |context: TaskContext| {
        let (store, logs, queue) = parts.clone();
        async move {
            let mut queue = queue.lock().await;
            while let Some(Some(failed)) = context.shutdown.run_until_cancelled(queue.recv()).await {
                let (subject, line) = line_of(&store.view(), failed);
                if let Err(error) = logs.record(subject, vec![line]).await {
                    tracing::debug!(%error, "a failed request is not stored");
                }
            }
            Ok::<(), std::convert::Infallible>(())
        }
    });
}

/// Users search by these keys.
#[derive(Serialize)]
struct Fields<'a> {
    status: u16,
    method: &'a str,
    path: &'a str,
    route: &'a str,
    replica: Option<&'a ReplicaId>,
    answered_by: &'static str,
    duration_ms: u128,
    #[serde(skip_serializing_if = "Option::is_none")]
    omitted_before: Option<u64>,
}

fn line_of(view: &View, failed: FailedRequest) -> (Subject, LogLine) {
    let (replica, revision) = failed.container.as_deref().and_then(|container| replica_of(view, container)).unzip();
    let active =
        || view.get::<Deployment>(failed.deployment.as_str()).map_or(0, |deployment| deployment.active_revision);
    let revision = revision.unwrap_or_else(active);
    let fields = Fields {
        status: failed.status,
        method: &failed.method,
        path: &failed.path,
        route: &failed.route,
        replica: replica.as_ref(),
        answered_by: if failed.is_from_container { "replica" } else { "ingress" },
        duration_ms: failed.duration.as_millis(),
        omitted_before: Some(failed.omitted).filter(|omitted| *omitted > 0),
    };
    let time_ns =
        failed.time.duration_since(UNIX_EPOCH).map_or(0, |time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    let line =
        LogLine { time_ns, stream: LogStream::Ingress, text: serde_json::to_string(&fields).unwrap_or_default() };
    (Subject { deployment: failed.deployment, service: failed.service, replica, revision }, line)
}

/// The replica under whose id a container's lines are stored, and the revision that it serves; 0 if that is not known.
fn replica_of(view: &View, container: &str) -> Option<(ReplicaId, u64)> {
    let is_outgoing =
        |replica: &ReplicaObserved| replica.outgoing.as_ref().is_some_and(|old| old.container_id == container);
    let is_current = |replica: &ReplicaObserved| replica.container_id.as_deref() == Some(container);
    let replica = view.list::<ReplicaObserved>().find(|replica| is_outgoing(replica) || is_current(replica))?;
    let revision = view.get::<ReplicaDesired>(replica.id.as_str()).and_then(|desired| {
        let is_replaced = is_outgoing(replica) || replica.generation != desired.generation;
        if is_replaced { desired.outgoing_revision } else { Some(desired.revision) }
    });
    let successor =
        view.list::<ReplicaDesired>().find(|desired| desired.id.old_copy().is_ok_and(|old| old == replica.id));
    Some((successor.map_or(&replica.id, |desired| &desired.id).clone(), revision.unwrap_or(0)))
}
