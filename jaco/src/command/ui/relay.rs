//! Serves the browser on loopback, and proxies authorized requests to a node.

use std::convert::Infallible;
use std::io;

use futures_util::StreamExt;
use futures_util::future::select_all;
use futures_util::stream::FuturesUnordered;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use jaco_client::{Body, Client};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::gate::{Decision, Gate, redirect_page};

/// A browser opens six connections. Connections beyond this limit wait until one has been idle for 30 s.
const MAX_CONNECTIONS: usize = 64;

pub(super) struct Relay {
    client: Client,
    gate: watch::Sender<Gate>,
}

impl Relay {
    pub(super) fn new(client: Client) -> Relay {
        Relay { client, gate: watch::Sender::new(Gate::new()) }
    }

    /// Subscribes to the [`Gate`], which issues a new login link whenever the current one is used.
    pub(super) fn links(&self) -> watch::Receiver<Gate> {
        self.gate.subscribe()
    }

    /// Serves connections, and returns only when a listener fails.
    pub(super) async fn serve(&self, listeners: &[TcpListener]) -> io::Error {
        let mut connections = FuturesUnordered::new();
        loop {
            let accepted = select_all(listeners.iter().map(|listener| Box::pin(listener.accept())));
            tokio::select! {
                (accepted, ..) = accepted, if connections.len() < MAX_CONNECTIONS => match accepted {
                    Ok((stream, _)) => connections.push(self.serve_connection(stream)),
                    Err(error) => return error,
                },
                Some(()) = connections.next() => {}
            }
        }
    }

    async fn serve_connection(&self, stream: TcpStream) {
        drop(stream.set_nodelay(true));
        let service = service_fn(|request| async { Ok::<_, Infallible>(self.handle(request).await) });
        // A browser that leaves a page aborts its stream, which is not an error.
        drop(http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service).await);
    }

    async fn handle(&self, request: Request<Incoming>) -> Response<Body> {
        let (mut head, body) = request.into_parts();
        let mut decision = Decision::Pass;
        self.gate.send_if_modified(|gate| {
            decision = gate.decide(&head);
            matches!(decision, Decision::LogIn(_))
        });
        match decision {
            Decision::Reject(status, reason) => local_response(status, TEXT, reason.to_owned()),
            Decision::RedirectHome => local_response(StatusCode::OK, HTML, redirect_page("/")),
            Decision::LogIn(cookie) => {
                let mut response = local_response(StatusCode::OK, HTML, redirect_page("/"));
                response.headers_mut().extend(HeaderValue::try_from(cookie).map(|cookie| (header::SET_COOKIE, cookie)));
                response
            }
            Decision::Pass => {
                // Forward neither the cookie nor any credentials that the browser supplied.
                let accepted = head.headers.remove(header::ACCEPT);
                head.headers = accepted.map(|accepted| (header::ACCEPT, accepted)).into_iter().collect();
                let response = self.client.forward_to_dashboard(Request::from_parts(head, Body::new(body))).await;
                response.unwrap_or_else(|error| local_response(StatusCode::BAD_GATEWAY, TEXT, error.message))
            }
        }
    }
}

const TEXT: &str = "text/plain; charset=utf-8";
const HTML: &str = "text/html; charset=utf-8";

fn local_response(status: StatusCode, content_type: &'static str, text: String) -> Response<Body> {
    let mut response = Response::new(Body::new(text));
    *response.status_mut() = status;
    for (name, value) in [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
