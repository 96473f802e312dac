//! Connects the sandboxes to the other nodes and the ingress, and runs their tasks.

pub(crate) mod machine;

use std::net::{Ipv4Addr, TcpListener};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use jaco_api::{Api, Site};
use jaco_proto::v1;
use jaco_sandbox_gateway::Gateway;
use jaco_sandboxes::{Peers, Sandboxes};
use jaco_state::BoxFuture;
use jaco_task::{Backoff, OnExit, Supervisor, TaskContext};
use jaco_types::{Node, UserError};

use crate::other_nodes::OtherDaemons;
use crate::stop_order::{SANDBOX_GATEWAY, SANDBOXES};

/// Timeout for asking another node to start a sandbox. The caller applies its own, shorter timeout.
const OFFER_TIMEOUT: Duration = Duration::from_secs(30);

impl Peers for OtherDaemons {
    fn offer<'a>(
        &'a self,
        node: &'a Node,
        request: v1::OfferSandboxRequest,
    ) -> BoxFuture<'a, Result<v1::OfferSandboxResponse, UserError>> {
        Box::pin(jaco_api::call_node(self, node, request, OFFER_TIMEOUT))
    }
}

/// Binds the listener to which the ingress forwards sandbox requests. They wait in its queue until the sandbox gateway,
/// which passes them to the sandboxes, runs.
pub(crate) fn gateway_listener() -> std::io::Result<TcpListener> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    rustix::net::listen(&listener, 4096)?;
    Ok(listener)
}

pub(crate) fn spawn(supervisor: &Supervisor, sandboxes: &Sandboxes) {
    let sandboxes = sandboxes.clone();
    supervisor.spawn_service(SANDBOXES, OnExit::Restart(Backoff::default()), move |context: TaskContext| {
        let sandboxes = sandboxes.clone();
        async move {
            context.shutdown.run_until_cancelled(Box::pin(sandboxes.run())).await;
            Ok::<(), String>(())
        }
    });
}

pub(crate) fn spawn_gateway(supervisor: &Supervisor, sandboxes: &Sandboxes, api: &Api, listener: &Arc<TcpListener>) {
    // Initialize lazily: most clusters have no sandboxes and should not pay for them.
    let site = OnceLock::new();
    let api = api.clone();
    let listener = Arc::clone(listener);
    let services =
        move |authorization, client| site.get_or_init(|| Site::new(api.clone())).services_for(authorization, client);
    let gateway = Gateway::new(sandboxes.clone(), Arc::new(services));
    supervisor.spawn_service(SANDBOX_GATEWAY, OnExit::Restart(Backoff::default()), move |context: TaskContext| {
        let (gateway, listener) = (gateway.clone(), listener.try_clone());
        async move {
            let serve = gateway.serve(tokio::net::TcpListener::from_std(listener?)?);
            context.shutdown.run_until_cancelled(Box::pin(serve)).await.transpose().map(drop)
        }
    });
}
