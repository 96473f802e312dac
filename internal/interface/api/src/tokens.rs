//! Serves `Tokens`: issues, lists and revokes operator tokens and client certificates, and issues dashboard login
//! links.
//!
//! The client generates the secrets. This node receives only hashes and certificate signing requests.

use std::collections::BTreeSet;

use jaco_controlplane::NewToken;
use jaco_identity::{CertificateRequest, TokenHash};
use jaco_proto::v1;
use jaco_proto::v1::tokens_server::Tokens;
use jaco_state::{Clock, Retry, SystemClock, Transaction, UpdateError, View, update};
use jaco_types::{DashboardLogin, DeploymentLimit, ErrorCode, OperatorName, Role, Token, UserError};
use tonic::Request;

use crate::caller::{Identity, identity, operator};
use crate::request_id::request_id;
use crate::response_stream::{RpcResult, respond};
use crate::{Api, logins};

fn invalid(field: &str, reason: impl std::fmt::Display) -> UserError {
    UserError::new(ErrorCode::ValidationFailed, format!("{field}: {reason}")).with("field", field)
}

/// Validates the name of a new identity.
///
/// Errors: `reserved_identity`, `validation_failed`.
fn operator_name(text: &str) -> Result<OperatorName, UserError> {
    if OperatorName::is_reserved(text) {
        return Err(UserError::new(
            ErrorCode::ReservedIdentity,
            format!("the name {text:?} is reserved for the system; choose a different name that contains no colon"),
        )
        .with("identity", text));
    }
    OperatorName::new(text)
        .map_err(|error| UserError::new(ErrorCode::ValidationFailed, error.to_string()).with("field", "identity"))
}

/// Validates the request for a new token.
fn new_token(request: &v1::IssueTokenRequest) -> Result<(NewToken, Option<CertificateRequest>), UserError> {
    let identity = operator_name(&request.identity)?;
    let hash: TokenHash = request.token_hash.parse().map_err(|error| invalid("token_hash", error))?;
    let (role, deployments) = match &request.limit {
        Some(limit) => (limit.role(), DeploymentLimit::to(&limit.deployments)?),
        None => (request.role(), DeploymentLimit::NONE),
    };
    let role = Role::try_from(role).map_err(|error| invalid("role", error))?;
    let csr = match request.certificate_request.as_slice() {
        [] => None,
        der => Some(CertificateRequest::from_der(der).map_err(|error| error.user_error())?),
    };
    let token = NewToken {
        identity,
        hash: hash.to_string(),
        role,
        allows_privileged: request.allows_privileged,
        deployments,
        certificate_keys: BTreeSet::new(),
    };
    Ok((token, csr))
}

impl Api {
    async fn issue(
        &self,
        request: v1::IssueTokenRequest,
        caller: &Identity,
    ) -> Result<v1::IssueTokenResponse, UserError> {
        let id = request_id(request.request_id.clone())?;
        let issued = async {
            let (token, csr) = new_token(&request)?;
            let role = token.role;
            let enrollment = self.parts().enrollment()?;
            let (issued_at_ms, certificate) =
                enrollment.issue_token(token, csr.as_ref(), &caller.requester(), id).await?;
            Ok(v1::IssueTokenResponse {
                identity: request.identity.clone(),
                issued_at_ms,
                role: v1::Role::from(role).into(),
                certificate,
                ca_certificate: jaco_controlplane::ca_certificate_pem(&self.parts().store.view())?,
            })
        };
        issued.await
    }

    /// Commits a change to dashboard sessions, which `plan` builds from a view and the current time.
    pub(crate) async fn commit_login(
        &self,
        mut plan: impl FnMut(&View, u64) -> Result<Option<Transaction>, UserError>,
    ) -> Result<(), UserError> {
        let plan = |view: &View| plan(view, SystemClock::default().now_ms());
        update(&*self.parts().store, Retry::default(), plan).await.map(drop).map_err(UpdateError::into_user_error)
    }

    async fn link_for(&self, caller: &Identity, code_hash: &str) -> Result<v1::IssueLinkResponse, UserError> {
        let code: TokenHash = code_hash.parse().map_err(|error| invalid("code_hash", error))?;
        self.commit_login(|view, now_ms| logins::issue_link(view, caller, &code, now_ms)).await?;
        let view = self.parts().store.view();
        let domain = logins::domain(&view)?;
        let statuses = jaco_certificates::statuses(&view, SystemClock::default().now_ms());
        let unissued = statuses.into_iter().find(|status| status.domain == domain && status.issued.is_none());
        let problem =
            unissued.map(|status| status.message.unwrap_or_else(|| "the certificate order is in progress".to_owned()));
        Ok(v1::IssueLinkResponse { domain: domain.to_string(), certificate_problem: problem.unwrap_or_default() })
    }
}

pub(crate) fn token_to_wire(token: &Token) -> v1::OperatorToken {
    v1::OperatorToken {
        identity: token.identity.to_string(),
        role: v1::Role::from(token.role).into(),
        issued_at_ms: token.issued_at_ms,
        revoked_at_ms: token.revoked_at_ms,
        expires_at_ms: token.expires_at_ms,
        allows_privileged: token.allows_privileged,
        deployments: token.deployments.entries(),
    }
}

#[tonic::async_trait]
impl Tokens for Api {
    async fn issue(&self, request: Request<v1::IssueTokenRequest>) -> RpcResult<v1::IssueTokenResponse> {
        let caller = operator(&request)?;
        respond(async {
            self.view()?;
            Api::issue(self, request.into_inner(), &caller).await
        })
        .await
    }

    async fn revoke(&self, request: Request<v1::RevokeTokenRequest>) -> RpcResult<v1::RevokeTokenResponse> {
        let actor = identity(&request)?;
        respond(async {
            self.view()?;
            let request = request.into_inner();
            let id = request_id(request.request_id)?;
            let enrollment = self.parts().enrollment()?;
            let revoked = enrollment.revoke_token(&request.identity, &actor, id).await;
            let revoked_at_ms = revoked?;
            Ok(v1::RevokeTokenResponse { identity: request.identity, revoked_at_ms })
        })
        .await
    }

    async fn get_own(&self, request: Request<v1::GetOwnTokenRequest>) -> RpcResult<v1::OperatorToken> {
        let caller = operator(&request)?;
        respond(async {
            Ok(v1::OperatorToken {
                identity: caller.name.to_string(),
                role: v1::Role::from(caller.role).into(),
                issued_at_ms: self.view()?.get::<Token>(&caller.name).map_or(0, |token| token.issued_at_ms),
                revoked_at_ms: None,
                expires_at_ms: self.view()?.get::<Token>(&caller.name).and_then(|token| token.expires_at_ms),
                allows_privileged: caller.allows_privileged,
                deployments: caller.deployments.entries(),
            })
        })
        .await
    }

    async fn issue_link(&self, request: Request<v1::IssueLinkRequest>) -> RpcResult<v1::IssueLinkResponse> {
        let caller = operator(&request)?;
        respond(async {
            self.view()?;
            self.link_for(&caller, &request.get_ref().code_hash).await
        })
        .await
    }

    async fn end_logins(&self, request: Request<v1::EndLoginsRequest>) -> RpcResult<v1::EndLoginsResponse> {
        let caller = identity(&request)?;
        respond(async {
            self.view()?;
            let mut ended = 0;
            let plan = |view: &View, now_ms| {
                let caller_logins =
                    Vec::from_iter(view.list::<DashboardLogin>().filter(|login| *login.identity == *caller));
                ended = caller_logins.iter().filter(|login| !login.is_link && now_ms < login.expires_at_ms).count();
                Ok(logins::log_out(view, &caller_logins))
            };
            self.commit_login(plan).await?;
            Ok(v1::EndLoginsResponse { ended: u32::try_from(ended).unwrap_or(u32::MAX) })
        })
        .await
    }

    async fn list(&self, request: Request<v1::ListTokensRequest>) -> RpcResult<v1::ListTokensResponse> {
        identity(&request)?;
        respond(async {
            let view = self.view()?;
            let tokens = view.list::<Token>().filter(|token| !token.has_expired(self.now_ms()));
            Ok(v1::ListTokensResponse { tokens: tokens.map(token_to_wire).collect() })
        })
        .await
    }
}
