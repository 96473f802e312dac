//! Authenticates and authorizes the caller of every call, before the handler runs and while the response streams.
//!
//! The authorizer also enforces the caller's limits ([`CallLimits`]) before any of the request body is read.
//!
//! - A call is authorized against this node's current copy of the cluster state (its view), so a revocation takes
//!   effect on the first call after this node applies it.
//! - An open stream is reauthorized when an operator or node record changes, every minute (certificates expire), and
//!   when this node has had no leader for five seconds (it may have missed a revocation).
//! - Streams on the control socket are exempt: socket access depends on file permissions, which the cluster does not
//!   revoke.

use std::sync::Arc;
use std::time::Duration;

use jaco_proto::to_status;
use jaco_state::{Clock, Store, SystemClock, WatchFrom};
use jaco_types::{Component, ErrorCode, UserError};
use tonic::Status;
use tonic::body::Body;

use crate::access::call_limits::{CallLimits, CallPermit};
use crate::access::calls::{self, Requirement, Rule};
use crate::access::credentials::Credentials;
use crate::access::identify::identify;
use crate::access::open_response::{OpenResponse, OpenStreams};
use crate::access::permit::{is_served_by_clone, is_served_without_leader, permit, permit_on_worker, permit_scope};
use crate::access::quorum::Quorum;
use crate::access::token_index::TokenIndex;
use crate::caller::Caller;
use crate::connections::tls_listener::TlsClient;
use crate::daemon::Consensus;
use crate::limits::Limits;
use crate::scrape::ScrapeEndpoint;

/// The minimum interval between checks for whether this node is partitioned.
const PARTITION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often open streams are reauthorized even if nothing has changed.
const REAUTHORIZE_INTERVAL: Duration = Duration::from_secs(60);

/// The authorizer of one listener. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Authorizer {
    inner: Arc<Inner>,
    pub(super) call_limits: Arc<CallLimits>,
}

struct Inner {
    store: Arc<dyn Store>,
    consensus: Arc<dyn Consensus>,
    quorum: Quorum,
    clock: Arc<dyn Clock>,
    tokens: TokenIndex,
    streams: OpenStreams,
}

/// A call that passed authorization.
#[derive(Debug)]
pub(crate) struct Authorized {
    pub(crate) caller: Caller,
    credentials: Credentials,
    pub(super) rule: Rule,
    requirement: Requirement,
    streams_response: bool,
}

impl Authorizer {
    pub(crate) fn new(store: Arc<dyn Store>, consensus: Arc<dyn Consensus>) -> Authorizer {
        Authorizer::with_clock(store, consensus, Arc::new(SystemClock::default()))
    }

    pub(crate) fn with_clock(
        store: Arc<dyn Store>,
        consensus: Arc<dyn Consensus>,
        clock: Arc<dyn Clock>,
    ) -> Authorizer {
        let quorum = Quorum { store: Arc::clone(&store), consensus: Arc::clone(&consensus) };
        let inner =
            Inner { store, consensus, quorum, clock, tokens: TokenIndex::default(), streams: OpenStreams::default() };
        Authorizer { inner: Arc::new(inner), call_limits: Arc::new(CallLimits::new(&Limits::default())) }
    }

    /// Returns this authorizer with the limits that all listeners of a node share.
    pub(crate) fn with_limits(self, call_limits: Arc<CallLimits>) -> Authorizer {
        Authorizer { call_limits, ..self }
    }

    /// Reauthorizes open streams whenever a caller may have lost its permissions, until the store stops. Must run
    /// alongside the listener.
    pub(crate) async fn run(&self) {
        let mut watcher = self.inner.store.watch(WatchFrom::Now);
        let mut reauthorize_timer = tokio::time::interval(REAUTHORIZE_INTERVAL);
        let mut next_check = tokio::time::Instant::now();
        loop {
            let should_reauthorize = tokio::select! {
                event = watcher.next() => match event {
                    None => return,
                    Some(event) => event.wakes(Component::Access),
                },
                _ = reauthorize_timer.tick() => true,
                () = tokio::time::sleep_until(next_check) => {
                    next_check = tokio::time::Instant::now() + self.inner.quorum.time_until_partitioned().max(PARTITION_CHECK_INTERVAL);
                    self.inner.quorum.is_partitioned()
                }
            };
            if should_reauthorize {
                self.inner.streams.all().iter().for_each(|stream| self.close_if_unauthorized(stream));
            }
        }
    }

    /// Authorizes a call before it reaches its handler.
    pub(crate) fn authorize<B>(&self, request: &http::Request<B>) -> Result<Authorized, Status> {
        let path = request.uri().path();
        let is_page = ScrapeEndpoint::of(request).is_some() || jaco_web::serves(path);
        let rule = match calls::rule(path) {
            Some(rule) => rule,
            None if is_page => Rule::Read,
            None => return Err(Status::unimplemented(format!("unknown API method {path}"))),
        };
        self.authorize_call(request, rule).map_err(|error| {
            let from = request.extensions().get::<TlsClient>().map(|client| client.address);
            tracing::debug!(path, ?from, code = %error.code, "rejected an API call");
            to_status(&error)
        })
    }

    fn authorize_call<B>(&self, request: &http::Request<B>, rule: Rule) -> Result<Authorized, UserError> {
        let path = request.uri().path();
        let credentials = Credentials::of(request)?;
        let caller = self.authorize_caller(&credentials, rule)?;
        permit_scope(path, &caller)?;
        if let Some(original) = self.inner.consensus.cloned_from()
            && !is_served_by_clone(path, &caller)
        {
            return Err(crate::clone_status::clone_error(&original));
        }
        if self.inner.consensus.is_worker() {
            permit_on_worker(path)?;
        }
        let requirement = calls::requirement(path, rule);
        self.inner.quorum.check(requirement)?;
        Ok(Authorized { caller, credentials, rule, requirement, streams_response: calls::STREAMS.contains(&path) })
    }

    /// Authenticates the caller and checks it against the rule.
    fn authorize_caller(&self, credentials: &Credentials, rule: Rule) -> Result<Caller, UserError> {
        // `Rule::Anyone` requires no certificate, so an invalid one is ignored: a removed node may present its old one
        // when it rejoins.
        if rule == Rule::Anyone && matches!(credentials, Credentials::Certificate(_) | Credentials::Nothing) {
            return Ok(self.identify_caller(credentials).unwrap_or(Caller::Anonymous));
        }
        let caller = self.identify_caller(credentials)?;
        if credentials.is_expired_node_certificate() && rule != Rule::Node {
            let text = "the node certificate has expired and can only be used to request a new one";
            return Err(UserError::new(ErrorCode::PermissionDenied, text));
        }
        permit(rule, &caller)?;
        if !is_served_without_leader(rule, &caller) && !self.inner.quorum.has_leader() {
            return Err(self.inner.quorum.no_leader_error());
        }
        Ok(caller)
    }

    /// Looks up the caller with these credentials in this node's latest view.
    fn identify_caller(&self, credentials: &Credentials) -> Result<Caller, UserError> {
        let Inner { store, tokens, clock, .. } = &*self.inner;
        identify(&store.view(), tokens, credentials, clock.now_ms())
    }

    /// Authorizes a call and counts it against its caller's limits, even if it is rejected.
    pub(super) fn enter<B>(&self, request: &http::Request<B>) -> Result<(Authorized, CallPermit), Status> {
        let authorized = self.authorize(request);
        let Some(client) = request.extensions().get::<TlsClient>() else {
            return Ok((authorized?, CallPermit::default()));
        };
        let caller = match &authorized {
            Ok(authorized) => authorized.caller.clone(),
            Err(_) => self.rejected_caller(request),
        };
        let permit = self.call_limits.enter(client, &caller).map_err(|error| to_status(&error))?;
        Ok((authorized?, permit))
    }

    /// Returns the caller of a rejected call. A caller with an invalid or revoked token counts as anonymous.
    fn rejected_caller<B>(&self, request: &http::Request<B>) -> Caller {
        Credentials::of(request).and_then(|credentials| self.identify_caller(&credentials)).unwrap_or(Caller::Anonymous)
    }

    /// Wraps a handler's response. Over the network, the response counts against the caller's limits until the client
    /// has read it, and a stream is closed when its caller is no longer authorized.
    pub(super) fn guard_response(
        &self,
        call: Authorized,
        permit: CallPermit,
        response: http::Response<Body>,
    ) -> http::Response<Body> {
        let response = self.inner.quorum.finish(call.requirement, response);
        if matches!(call.credentials, Credentials::Socket) {
            return response;
        }
        let (head, body) = response.into_parts();
        // Do not track a response without a body. It is an error whose status is in the headers, and closing it would
        // send a second status.
        let is_stream = call.streams_response && !http_body::Body::is_end_stream(&body);
        let open_response = OpenResponse::new(call.credentials, call.rule, body, permit);
        if is_stream {
            self.inner.streams.add(&open_response);
            // Check again, because the caller may have lost its permissions while the handler was opening the stream.
            self.close_if_unauthorized(&open_response);
        }
        http::Response::from_parts(head, open_response.into_body())
    }

    /// Reauthorizes the caller of an open stream.
    fn reauthorize(&self, credentials: &Credentials, rule: Rule) -> Result<(), UserError> {
        let caller = self.authorize_caller(credentials, rule)?;
        let is_operator = matches!(caller, Caller::Operator(_));
        if is_operator && self.inner.quorum.is_partitioned() {
            // Return `quorum_lost`. After `no_leader`, the client would keep reopening the stream, only to have it
            // closed immediately.
            return Err(UserError::new(
                ErrorCode::QuorumLost,
                "closing the stream: this node lost contact with the leader and cannot verify that this identity is \
                 still valid",
            ));
        }
        Ok(())
    }

    /// Closes a stream if its caller is no longer authorized.
    fn close_if_unauthorized(&self, response: &OpenResponse) {
        if let Err(reason) = self.reauthorize(&response.credentials, response.rule) {
            response.abort(reason);
        }
    }
}
