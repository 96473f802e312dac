//! Limits the concurrent calls and streams of each caller on this node, across all listeners.
//!
//! A call counts until the client has read its response.

use std::sync::Arc;

use jaco_types::UserError;
use tokio::time::Instant;
use tonic::body::Body;

use crate::access::calls::Rule;
use crate::caller::Caller;
use crate::connections::permits::Holder;
use crate::connections::tls_listener::TlsClient;
use crate::connections::usage::Call;
use crate::limits::Limits;
use crate::limits::anonymous::{AnonymousCallers, ByteAccount};
use crate::limits::per_identity::{IdentityLimiter, IdentityPermit};
use crate::limits::request_body::{RequestBody, RequestLimits};
use crate::limits::request_stream::RequestStream;

/// The limits of one node, and the calls and streams that count against them.
pub(crate) struct CallLimits {
    limits: Limits,
    pub(crate) anonymous: Arc<AnonymousCallers>,
    calls: IdentityLimiter,
    /// Watches and `audit -f` streams.
    pub(crate) watches: IdentityLimiter,
    pub(crate) log_streams: IdentityLimiter,
    pub(crate) execs: IdentityLimiter,
}

impl CallLimits {
    pub(crate) fn new(limits: &Limits) -> CallLimits {
        CallLimits {
            anonymous: Arc::new(AnonymousCallers::new(limits.anonymous.clone())),
            calls: IdentityLimiter::new(limits.identity.calls, "calls"),
            watches: IdentityLimiter::new(limits.identity.watches, "watches"),
            log_streams: IdentityLimiter::new(limits.identity.log_streams, "log_streams"),
            execs: IdentityLimiter::new(limits.identity.execs, "exec_sessions").described_as(crate::limits::LONG_CALLS),
            limits: limits.clone(),
        }
    }

    /// Counts a network call against its connection, and against its identity or, for an anonymous caller, its address.
    ///
    /// Errors: `request_too_large`.
    pub(crate) fn enter(&self, client: &TlsClient, caller: &Caller) -> Result<CallPermit, UserError> {
        let holder = match caller {
            Caller::Operator(identity) => Some(Holder::Operator(identity.name.clone())),
            Caller::Node(node) => Some(Holder::Node(*node)),
            Caller::Anonymous => None,
        };
        let is_anonymous = holder.is_none();
        let max_calls = self.limits.anonymous.calls;
        let call = client.usage.as_ref().map(|usage| usage.begin_call(holder, max_calls)).transpose()?;
        if is_anonymous {
            self.anonymous.count_call(client.address, Instant::now())?;
        }
        let identity_permit = match caller {
            Caller::Operator(identity) => Some(self.calls.take(identity)?),
            Caller::Node(_) | Caller::Anonymous => None,
        };
        Ok(CallPermit {
            _call: call,
            _identity_permit: identity_permit,
            account: is_anonymous.then(|| self.anonymous.open_account()),
        })
    }

    /// Wraps a request body so that it fails if it exceeds the limits for calls with this rule.
    pub(crate) fn limit_body(&self, body: Body, rule: Rule, permit: &CallPermit) -> Body {
        let bytes = match rule {
            Rule::Anyone => self.limits.anonymous.request_bytes,
            Rule::Socket
            | Rule::Node
            | Rule::Nobody
            | Rule::Read
            | Rule::WithLeader
            | Rule::ReadOwn
            | Rule::OwnWithLeader
            | Rule::UseSandboxes
            | Rule::Deploy
            | Rule::Administer => self.limits.request_bytes,
        };
        let account = permit.account.clone();
        Body::new(RequestBody::new(body, RequestLimits { bytes, timeout: self.limits.request_timeout, account }))
    }

    /// Wraps a streaming request body so that it fails if any message exceeds the request size limit.
    pub(crate) fn limit_stream(&self, body: Body) -> Body {
        Body::new(RequestStream::new(body, self.limits.request_bytes, self.limits.request_timeout))
    }
}

/// The permits that a call holds until the client has read the response. Empty for the control socket, whose callers
/// control the node anyway.
#[derive(Default)]
pub(crate) struct CallPermit {
    _call: Option<Call>,
    _identity_permit: Option<IdentityPermit>,
    account: Option<Arc<ByteAccount>>,
}
