//! Forwards requests for the dashboard domain from the ingress to the API.

use std::sync::{Arc, Mutex, PoisonError};

use jaco_api::{Api, Site};
use jaco_data_plane::DashboardConnection;
use jaco_ingress::MAX_DASHBOARD_REQUESTS;
use jaco_task::{OnExit, Supervisor, TaskContext};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::stop_order::DASHBOARD_SITE;

/// The task takes the receiver and drops it on exit, after which the ingress rejects requests immediately.
pub(crate) type Queue = Arc<Mutex<Option<mpsc::Receiver<DashboardConnection>>>>;

pub(crate) fn queue() -> (mpsc::Sender<DashboardConnection>, Queue) {
    let (sender, receiver) = mpsc::channel(MAX_DASHBOARD_REQUESTS as usize);
    (sender, Arc::new(Mutex::new(Some(receiver))))
}

pub(crate) fn spawn(supervisor: &Supervisor, api: &Api, queue: &Queue) {
    let (api, queue) = (api.clone(), Arc::clone(queue));
    supervisor.spawn_service(DASHBOARD_SITE, OnExit::StopNode, move |context: TaskContext| {
        let api = api.clone();
        let requests = queue.lock().unwrap_or_else(PoisonError::into_inner).take();
        async move {
            context
                .shutdown
                .run_until_cancelled(Box::pin(serve(api, requests.ok_or("the dashboard task cannot be restarted")?)))
                .await;
            Ok::<(), &str>(())
        }
    });
}

async fn serve(api: Api, mut requests: mpsc::Receiver<DashboardConnection>) {
    // Wait for the first request: most clusters have no dashboard domain and should not pay for one.
    let mut next = requests.recv().await;
    let site = Site::new(api);
    let serving = async {
        // The ingress limits the number of concurrent requests.
        let mut responses = JoinSet::new();
        while let Some(request) = next {
            while responses.try_join_next().is_some() {}
            let site = site.clone();
            responses.spawn(request.respond_with(move |request, client| Box::pin(site.clone().reply(request, client))));
            next = requests.recv().await;
        }
    };
    tokio::join!(serving, site.reauthorize_streams());
}
