//! Starts the tasks that serve operator requests: the API, the dashboard domain, and the sandbox gateway.

use jaco_api::{Api, PortLimits, serve_tls, serve_unix};
use jaco_task::OnExit;
use tokio::net::UnixListener;

use super::{duplicate, duplicate_tcp};
use crate::daemon::parts::{ClusterParts, Parts};
use crate::stop_order::{API, API_TLS};
use crate::{dashboard_site, sandboxes};

pub(in crate::daemon) fn start(parts: &Parts, api: &Api) {
    spawn_control_socket(parts, api);
    let Some(cluster) = parts.cluster.as_ref().filter(|cluster| !cluster.trust.record.is_worker) else { return };
    let Parts { base, frontend, .. } = parts;
    spawn_api_tls(parts, cluster, api);
    crate::delivery::spawn(&base.supervisor, &cluster.git, api);
    dashboard_site::spawn(&base.supervisor, api, &frontend.dashboard_requests);
    sandboxes::spawn_gateway(&base.supervisor, &cluster.sandboxes, api, &frontend.gateway);
}

fn spawn_control_socket(Parts { base, control_socket, .. }: &Parts, api: &Api) {
    let api = api.clone();
    let listener = control_socket.try_clone();
    base.supervisor.spawn_service(API, OnExit::StopNode, move |context| {
        let api = api.clone();
        let listener = duplicate(&listener, std::os::unix::net::UnixListener::try_clone, UnixListener::from_std);
        async move { serve_unix(api, listener?, context.shutdown).await.map_err(|error| error.to_string()) }
    });
}

/// Serves the API over TLS, for operators and joining nodes.
fn spawn_api_tls(Parts { base, listeners, .. }: &Parts, cluster: &ClusterParts, api: &Api) {
    let api = api.clone();
    let acceptor = cluster.trust.api_acceptor().map_err(|error| error.to_string());
    let listener = listeners.api.try_clone();
    base.supervisor.spawn_service(API_TLS, OnExit::StopNode, move |context| {
        let (api, acceptor) = (api.clone(), acceptor.clone());
        let listener = duplicate_tcp(&listener);
        async move {
            Box::pin(serve_tls(api, listener?, acceptor?, PortLimits::default(), context.shutdown))
                .await
                .map_err(|error| error.to_string())
        }
    });
}
