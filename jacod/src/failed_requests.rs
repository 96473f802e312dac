//! Stores the requests that the ingress responded to with a 5xx status in the logs of their services.

use std::sync::Arc;

use jaco_ingress::{FailedRequest, FailureLine, failure_line};
use jaco_logs::{Logs, Subject};
use jaco_state::Store;
use jaco_task::{Backoff, OnExit, Supervisor, TaskContext};
use tokio::sync::{Mutex, mpsc};

use crate::stop_order::FAILED_REQUESTS;

const QUEUE_CAPACITY: usize = 256;

/// The queue outlives each run of the task, which locks it.
pub(crate) type Queue = Arc<Mutex<mpsc::Receiver<FailedRequest>>>;

pub(crate) fn queue() -> (mpsc::Sender<FailedRequest>, Queue) {
    let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
    (sender, Arc::new(Mutex::new(receiver)))
}

pub(crate) fn spawn(supervisor: &Supervisor, store: &Arc<dyn Store>, logs: &Logs, queue: &Queue) {
    let parts = (Arc::clone(store), logs.clone(), Arc::clone(queue));
    supervisor.spawn_service(FAILED_REQUESTS, OnExit::Restart(Backoff::default()), move |context: TaskContext| {
        let (store, logs, queue) = parts.clone();
        async move {
            let mut queue = queue.lock().await;
            while let Some(Some(failed)) = context.shutdown.run_until_cancelled(queue.recv()).await {
                let FailureLine { service, replica, revision, line } = failure_line(&store.view(), &failed);
                let subject = Subject { deployment: failed.deployment, service, replica, revision };
                if let Err(error) = logs.record(subject, vec![line]).await {
                    tracing::debug!(%error, "cannot store a failed request in the logs");
                }
            }
            Ok::<(), std::convert::Infallible>(())
        }
    });
}
