//! Serves requests to a deployment's sandbox domain: the API of E2B (a hosted sandbox service whose SDKs work with
//! JACO), and the ports of each sandbox.
//!
//! The ingress (JACO's reverse proxy) forwards the requests here over loopback, so TLS, HTTP/2 and client limits work
//! as on any route. The host determines the target:
//!
//! | Host | Purpose | Authorization |
//! |---|---|---|
//! | `api.<domain>` | Creates, lists and terminates sandboxes | An operator token; each call goes through the gRPC API's authorizer |
//! | `49983-<id>.<domain>` | Commands and files | The sandbox's access token, or a URL signed with it |
//! | `<port>-<id>.<domain>` | That port | None, or the URL token for a private sandbox |
//!
//! The gateway terminates the E2B protocol. The agent in the sandbox knows nothing about it, so a sandbox need not
//! restart when the protocol changes.

mod address;
mod connect;
mod control;
mod entries;
mod files;
mod ports;
mod processes;
mod response;
#[cfg(test)]
mod tests;
mod tokens;
mod transfer;

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use jaco_client::InProcessServices;
use jaco_sandboxes::{SandboxAccess, Sandboxes};
use jaco_types::DeploymentName;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::task::TaskTracker;

use address::Target;
use response::{Body, HttpError};

/// Returns this daemon's gRPC API for a client with this `Authorization` header and this address.
pub type Api = Arc<dyn Fn(HeaderValue, IpAddr) -> InProcessServices + Send + Sync>;

/// The gateway of one node. Cheap to clone.
#[derive(Clone)]
pub struct Gateway {
    sandboxes: Sandboxes,
    api: Api,
    /// The connections to sandbox ports. Each closes with its client connection.
    tasks: TaskTracker,
}

impl Gateway {
    /// Creates a gateway.
    pub fn new(sandboxes: Sandboxes, api: Api) -> Gateway {
        Gateway { sandboxes, api, tasks: TaskTracker::new() }
    }

    /// Serves requests from the ingress until the future is dropped or the listener fails.
    pub async fn serve(&self, listener: TcpListener) -> std::io::Result<Infallible> {
        let mut connections = JoinSet::new();
        loop {
            let (stream, _) = listener.accept().await?;
            drop(stream.set_nodelay(true));
            while connections.try_join_next().is_some() {}
            let gateway = self.clone();
            let service = hyper::service::service_fn(move |request| {
                let gateway = gateway.clone();
                Box::pin(async move {
                    Ok::<_, Infallible>(gateway.handle(request).await.unwrap_or_else(HttpError::into_response))
                })
            });
            let mut server = hyper::server::conn::http1::Builder::new();
            connections
                .spawn(server.timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service).with_upgrades());
        }
    }

    async fn handle(&self, request: Request<Incoming>) -> Result<Response<Body>, HttpError> {
        let (domain, target) = address::parse(request.headers())?;
        let deployment = self.sandboxes.deployment_for_domain(&domain);
        let deployment = deployment
            .ok_or_else(|| HttpError::new(StatusCode::NOT_FOUND, "no sandboxes are configured for this domain"))?;
        match target {
            Target::Api => control::api_response(&self.api, &deployment, request).await,
            Target::Port { id, port: jaco_sandbox_agent::PORT } => {
                self.handle_agent_request(&deployment, &id, request).await
            }
            Target::Port { id, port } => Ok(ports::response(self, &deployment, (&id, port), request).await),
        }
    }

    async fn handle_agent_request(
        &self,
        deployment: &DeploymentName,
        id: &str,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, HttpError> {
        let SandboxAccess { sandbox, tokens } =
            self.sandboxes.lookup_access(deployment, id).await.map_err(HttpError::from_sandbox_error)?;
        let handle = connect::SandboxHandle { sandboxes: self.sandboxes.clone(), sandbox };
        let method = request.method().clone();
        let path = request.uri().path().to_owned();
        if path == "/files" {
            tokens::check_file_request(&request, &tokens.access, jaco_text::now_ms())?;
            return transfer::response(&handle, request).await;
        }
        tokens::check_access(request.headers(), &tokens.access)?;
        if path == "/health" {
            handle.sandboxes.connect(&handle.sandbox).await.map_err(HttpError::from_sandbox_error)?;
            return Ok(response::empty(StatusCode::NO_CONTENT));
        }
        let call = |service: &str| if method == Method::POST { path.strip_prefix(service) } else { None };
        if let Some(name) = call("/process.Process/") {
            Ok(connect::serve_call(request, |call| processes::handle(&handle, name, call)).await)
        } else if let Some(name) = call("/filesystem.Filesystem/") {
            Ok(connect::serve_call(request, |call| files::handle(&handle, name, call)).await)
        } else {
            Err(HttpError::unsupported(&method, &path))
        }
    }
}
