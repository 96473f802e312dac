//! Identifies and authorises the caller of every call, before a handler runs and while an answer streams.
//!
//! The authorizer also enforces the caller's limits ([`CallLimits`]), before any of the request is read.
//!
//! - A call is judged by the node's newest view. A revocation that this node has applied takes effect with the next call.
//! - The caller of an open stream is judged again when the record of an operator or a node changes, every minute (certificates expire),
//!   and when this node has had no leader for five seconds (it may have missed a revocation).
//! - Streams on the control socket are exempt: access to it depends on file permissions, which the cluster does not revoke.
//! - A node that has been without a majority for five seconds refuses calls that need one at once, with `quorum_lost`, and marks every read
//!   as possibly old. Before that there may just be an election: such calls fail with `no_leader`, and clients try again.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{HeaderMap, header};
use jaco_identity::{OperatorToken, PeerIdentity};
use jaco_proto::{STALE_HEADER, from_status, to_status};
use jaco_state::{Clock, Leadership, ProposeError, Store, SystemClock, WatchFrom};
use jaco_types::{ErrorCode, Part, TRACE_TARGET, UserError};
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};
use tracing::Instrument;

use crate::access::call_limits::{CallLimits, CallPermit};
use crate::access::open_answer::{OpenAnswer, OpenStreams};
use crate::access::token_index::TokenIndex;
use crate::access::{self, Credentials, Need, Rule};
use crate::caller::{Caller, LoginCookie, Peer};
use crate::connections::tls_listener::TlsPeer;
use crate::daemon::Consensus;
use crate::limits::Limits;
use crate::scrape::{self, Page};

/// How long a node may have no contact with a majority before it counts as cut off: no election takes longer. Until then operators'
/// streams go on, and no read is marked as old.
pub const CUT_OFF_AFTER: Duration = Duration::from_secs(5);
/// How often the authorizer checks whether there is a leader.
const LEADER_CHECK: Duration = Duration::from_secs(1);
/// How often open streams are judged again even when nothing has changed.
const RECHECK: Duration = Duration::from_secs(60);

/// How long this node has been cut off, milliseconds; `None` when it is not. What it reads may then be old.
pub(crate) fn stale_ms(consensus: &dyn Consensus) -> Option<u64> {
    let silence = consensus.since_majority();
    (silence > CUT_OFF_AFTER).then(|| u64::try_from(silence.as_millis()).unwrap_or(u64::MAX))
}

/// The authorizer of one listener. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Authorizer {
    inner: Arc<Inner>,
    call_limits: Arc<CallLimits>,
}

struct Inner {
    store: Arc<dyn Store>,
    consensus: Arc<dyn Consensus>,
    clock: Arc<dyn Clock>,
    tokens: TokenIndex,
    streams: OpenStreams,
}

/// A call that its caller may make.
#[derive(Debug)]
pub(crate) struct Authorized {
    pub(crate) caller: Caller,
    credentials: Credentials,
    rule: Rule,
    need: Need,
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
        let inner = Inner { store, consensus, clock, tokens: TokenIndex::default(), streams: OpenStreams::default() };
        Authorizer { inner: Arc::new(inner), call_limits: Arc::new(CallLimits::new(&Limits::default())) }
    }

    /// The same authorizer with the limits that all listeners of a node share.
    pub(crate) fn with_limits(self, call_limits: Arc<CallLimits>) -> Authorizer {
        Authorizer { call_limits, ..self }
    }

    /// Judges open streams again whenever a caller may have lost its rights, until the store stops. Must run beside the listener.
    pub(crate) async fn run(&self) {
        let mut watcher = self.inner.store.watch(WatchFrom::Now);
        let mut minute = tokio::time::interval(RECHECK);
        let mut second = tokio::time::interval(LEADER_CHECK);
        loop {
            let again = tokio::select! {
                event = watcher.next() => match event {
                    None => return,
                    Some(event) => event.wakes(Part::Access),
                },
                _ = minute.tick() => true,
                _ = second.tick() => self.is_cut_off(),
            };
            if again {
                self.inner.streams.all().iter().for_each(|stream| self.recheck(stream));
            }
        }
    }

    fn knows_leader(&self) -> bool {
        match self.inner.store.leadership() {
            Leadership::Leader { .. } | Leadership::Follower { leader: Some(_) } => true,
            Leadership::Follower { leader: None } => false,
        }
    }

    /// Whether there is a leader, and this node had contact with a majority a moment ago. Both are needed: a node that is cut off goes on
    /// naming the leader that it followed last.
    fn has_leader(&self) -> bool {
        self.knows_leader() && !self.is_cut_off()
    }

    fn is_cut_off(&self) -> bool {
        stale_ms(&*self.inner.consensus).is_some()
    }

    /// Judges a call before its handler sees it.
    pub(crate) fn authorize<B>(&self, request: &http::Request<B>) -> Result<Authorized, Status> {
        let path = request.uri().path();
        let is_page = Page::of(request).is_some() || jaco_web::serves(path);
        let rule = access::rule(path).or(is_page.then_some(Rule::Read));
        let rule = rule.ok_or_else(|| Status::unimplemented(format!("there is no call {path}")))?;
        let need = access::need(path, rule);
        let judged = credentials(request).and_then(|credentials| {
            let caller = self.judge(&credentials, rule)?;
            access::permit_limited(path, &caller)?;
            if let Some(original) =
                self.inner.consensus.original().filter(|_| !access::is_served_by_copy(path, &caller))
            {
                return Err(crate::marks::is_copy(&original));
            }
            self.check_majority(need)?;
            Ok(Authorized { caller, credentials, rule, need })
        });
        judged.map_err(|error| {
            let from = request.extensions().get::<TlsPeer>().map(|peer| peer.address);
            tracing::debug!(path, ?from, code = %error.code, "a call was refused");
            to_status(&error)
        })
    }

    /// Judges a call and counts it against its caller's limits, even when it is refused.
    fn enter<B>(&self, request: &http::Request<B>) -> Result<(Authorized, CallPermit), Status> {
        let authorized = self.authorize(request);
        let Some(peer) = request.extensions().get::<TlsPeer>() else { return Ok((authorized?, CallPermit::default())) };
        let caller = match &authorized {
            Ok(authorized) => authorized.caller.clone(),
            Err(_) => self.identify(request),
        };
        let permit = self.call_limits.enter(peer, &caller).map_err(|error| to_status(&error))?;
        Ok((authorized?, permit))
    }

    /// The caller of a refused call. With a wrong or revoked token it counts as anonymous.
    fn identify<B>(&self, request: &http::Request<B>) -> Caller {
        credentials(request).and_then(|credentials| self.caller_with(&credentials)).unwrap_or(Caller::Anonymous)
    }

    /// The caller with these credentials, by this node's newest view.
    fn caller_with(&self, credentials: &Credentials) -> Result<Caller, UserError> {
        let Inner { store, tokens, clock, .. } = &*self.inner;
        access::judge(&store.view(), tokens, credentials, clock.now_ms())
    }

    fn judge(&self, credentials: &Credentials, rule: Rule) -> Result<Caller, UserError> {
        // A certificate is not needed here, so a bad one is ignored: a removed node may join again with its old one.
        if rule == Rule::Anyone && matches!(credentials, Credentials::Certificate(_) | Credentials::Nothing) {
            return Ok(self.caller_with(credentials).unwrap_or(Caller::Anonymous));
        }
        let caller = self.caller_with(credentials)?;
        if let (Credentials::Certificate(identity), false) = (credentials, rule == Rule::Node)
            && matches!(**identity, PeerIdentity::Node { expired: true, .. })
        {
            let text = "this node's certificate has expired: it may renew it, and nothing else";
            return Err(UserError::new(ErrorCode::PermissionDenied, text));
        }
        access::permit(rule, &caller)?;
        if !access::is_answered_without_leader(rule, &caller) && !self.has_leader() {
            return Err(self.without_leader());
        }
        Ok(caller)
    }

    /// Refuses a call that needs a majority on a node that is cut off, before any work is done for it.
    fn check_majority(&self, need: Need) -> Result<(), UserError> {
        let may_begin = match need {
            Need::Nothing | Need::View => true,
            Need::Majority => self.inner.store.view().cluster().is_none() || !self.is_cut_off(),
        };
        if may_begin { Ok(()) } else { Err(ProposeError::QuorumLost.user_error()) }
    }

    /// Marks a read as possibly old, and corrects the error of a call that found no majority.
    fn finish(&self, need: Need, mut answer: http::Response<Body>) -> http::Response<Body> {
        match need {
            Need::Nothing => answer,
            Need::View => {
                if let Some(millis) = stale_ms(&*self.inner.consensus)
                    && self.inner.store.view().cluster().is_some()
                {
                    answer.headers_mut().insert(STALE_HEADER, millis.into());
                }
                answer
            }
            Need::Majority => {
                let refusal = Status::from_header_map(answer.headers()).map(|status| from_status(&status));
                match refusal.and_then(|error| corrected(&error, self.is_cut_off())) {
                    Some(error) => to_status(&error).into_http(),
                    None => answer,
                }
            }
        }
    }

    fn without_leader(&self) -> UserError {
        let code = if self.is_cut_off() { ErrorCode::QuorumLost } else { ErrorCode::NoLeader };
        UserError::new(
            code,
            "this node knows no leader, so it cannot tell whether this identity is still good: it shows its last state, and gives logs and all else only on its control socket",
        )
    }

    /// Judges the caller of an open stream again.
    fn judge_again(&self, credentials: &Credentials, rule: Rule) -> Result<(), UserError> {
        let caller = self.judge(credentials, rule)?;
        let operator = matches!(caller, Caller::Operator(_));
        if operator && self.is_cut_off() {
            // Not `no_leader`: the client would open the stream again and again, and each time it would end at once.
            return Err(UserError::new(
                ErrorCode::QuorumLost,
                "this node has lost its leader, so it cannot tell whether this identity is still good: the stream ends",
            ));
        }
        Ok(())
    }

    /// Ends a stream whose caller has lost the right to it.
    fn recheck(&self, answer: &OpenAnswer) {
        if let Err(reason) = self.judge_again(&answer.credentials, answer.rule) {
            answer.end(reason);
        }
    }
}

/// The right error for a call that found no majority: `quorum_lost` on a node that is cut off, `no_leader` before, when
/// there may just be an election. `None` when the error is right already. Pure.
fn corrected(error: &UserError, is_cut_off: bool) -> Option<UserError> {
    match (error.code, is_cut_off) {
        (ErrorCode::NoLeader, true) => Some(ProposeError::QuorumLost.user_error()),
        (ErrorCode::QuorumLost, false) => Some(ProposeError::NoLeader.user_error()),
        _ => None,
    }
}

/// The credentials of a request. A bearer token has precedence over a certificate, as it was given for this very call.
fn credentials<B>(request: &http::Request<B>) -> Result<Credentials, UserError> {
    if let Some(peer) = request.extensions().get::<Peer>() {
        return socket(peer);
    }
    if let Some(LoginCookie(hash)) = request.extensions().get() {
        return Ok(Credentials::Login(*hash));
    }
    let Some(peer) = request.extensions().get::<TlsPeer>() else { return Ok(Credentials::Nothing) };
    match bearer(request.headers())? {
        Some(token) => Ok(Credentials::Bearer(token.hash())),
        None if *peer.identity == PeerIdentity::None => Ok(Credentials::Nothing),
        None => Ok(Credentials::Certificate(peer.identity.clone())),
    }
}

fn socket(peer: &Peer) -> Result<Credentials, UserError> {
    match peer {
        Peer { over_limit: Some(limit), .. } => Err(UserError::new(
            ErrorCode::RequestTooLarge,
            format!("this node already serves {limit} sessions; end some of them first"),
        )
        .with("limit", limit)
        .with("unit", "sessions")),
        Peer { has_credentials: true, over_limit: None } => Ok(Credentials::Socket),
        Peer { has_credentials: false, over_limit: None } => {
            Err(UserError::new(ErrorCode::PermissionDenied, "the kernel does not say who is at the other end"))
        }
    }
}

/// The token in `authorization: Bearer <64 hex>`.
fn bearer(headers: &HeaderMap) -> Result<Option<OperatorToken>, UserError> {
    let Some(value) = headers.get(header::AUTHORIZATION) else { return Ok(None) };
    let invalid = || {
        UserError::new(ErrorCode::TokenInvalid, "the authorization is not of the form: Bearer <64 hexadecimal digits>")
    };
    let text = value.to_str().map_err(|_| invalid())?;
    let (scheme, token) = text.split_once(' ').ok_or_else(invalid)?;
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err(invalid());
    }
    OperatorToken::parse(token).map(Some).map_err(|error| error.user_error())
}

impl<S> Layer<S> for Authorizer {
    type Service = AuthorizedService<S>;

    fn layer(&self, inner: S) -> AuthorizedService<S> {
        AuthorizedService { authorizer: self.clone(), inner }
    }
}

/// The services behind the authorizer.
#[derive(Clone)]
pub(crate) struct AuthorizedService<S> {
    authorizer: Authorizer,
    inner: S,
}

impl<S> Service<http::Request<Body>> for AuthorizedService<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = S::Error;
    type Future = Answer<S::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if request.method() != http::Method::HEAD {
            return self.answer(request);
        }
        // The server would send a body, which breaks the stream of HTTP/2.
        let answer = self.answer(request);
        Box::pin(async move { Ok(answer.await?.map(|_| Body::empty())) })
    }
}

type Answer<E> = Pin<Box<dyn Future<Output = Result<http::Response<Body>, E>> + Send>>;

impl<S> AuthorizedService<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    fn answer(&mut self, mut request: http::Request<Body>) -> Answer<S::Error> {
        let (authorized, permit) = match self.authorizer.enter(&request) {
            Ok(entered) => entered,
            Err(status) if jaco_web::serves(request.uri().path()) => {
                return Box::pin(std::future::ready(Ok(jaco_web::refusal(
                    request.uri().path(),
                    &from_status(&status),
                ))));
            }
            Err(status) if Page::of(&request).is_some() => {
                return Box::pin(std::future::ready(Ok(scrape::refusal(&from_status(&status)))));
            }
            Err(_) if request.method() != http::Method::POST => {
                return Box::pin(std::future::ready(Ok(scrape::no_such_page())));
            }
            Err(status) => return Box::pin(std::future::ready(Ok(status.into_http()))),
        };
        request.extensions_mut().insert(authorized.caller.clone());
        let span =
            tracing::info_span!(target: TRACE_TARGET, "call", otel.name = request.uri().path(), otel.kind = "server");
        let streams_answer = access::STREAMS.contains(&request.uri().path());
        let streams_request = access::UPLOADS.contains(&request.uri().path());
        let is_grpc = !jaco_web::serves(request.uri().path());
        let request = request.map(|body| {
            if !is_grpc {
                // These limits are for the frames of gRPC. The dashboard and the HTTP API have their own.
                body
            } else if streams_request {
                self.authorizer.call_limits.limit_stream(body)
            } else {
                self.authorizer.call_limits.limit(body, authorized.rule, &permit)
            }
        });
        let answer = self.inner.call(request).instrument(span);
        let authorizer = self.authorizer.clone();
        Box::pin(async move {
            let answer = authorizer.finish(authorized.need, answer.await?);
            if matches!(authorized.credentials, Credentials::Socket) {
                return Ok(answer);
            }
            let (head, body) = answer.into_parts();
            // A refusal is complete with its head, and must not get a second status.
            let is_stream = streams_answer && !http_body::Body::is_end_stream(&body);
            let open = OpenAnswer::new(authorized.credentials, authorized.rule, body, permit);
            if is_stream {
                authorizer.inner.streams.add(&open);
                // The caller may have lost its rights while the handler opened the stream.
                authorizer.recheck(&open);
            }
            Ok(http::Response::from_parts(head, open.into_body()))
        })
    }
}
