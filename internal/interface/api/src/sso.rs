//! Serves `Sso`, and completes logins on the leader.

use std::time::Duration;

use jaco_proto::v1;
use jaco_proto::v1::sso_server::Sso;
use jaco_sso::Browser;
use jaco_types::{SsoProvider, UserError};
use tonic::Request;

use crate::caller::{LOCAL, identity, operator};
use crate::connections::tls_listener::TlsClient;
use crate::node_requests::NodeHandler;
use crate::request_id::request_id;
use crate::response_stream::{RpcResult, respond};
use crate::tokens::token_to_wire;
use crate::{Api, logins};

#[tonic::async_trait]
impl Sso for Api {
    async fn add(&self, request: Request<v1::AddSsoProviderRequest>) -> RpcResult<v1::SsoProvider> {
        let (actor, request) = (identity(&request)?, request.into_inner());
        respond(async { self.parts().sso()?.add(&request, &actor, request_id(request.request_id.clone())?).await })
            .await
    }

    async fn remove(&self, request: Request<v1::RemoveRequest>) -> RpcResult<v1::RemoveResponse> {
        let (actor, request) = (identity(&request)?, request.into_inner());
        respond(async {
            self.parts().sso()?.remove(&request.name, &actor, request_id(request.request_id)?).await?;
            Ok(v1::RemoveResponse { name: request.name, removed: true })
        })
        .await
    }

    async fn list(&self, request: Request<v1::ListRequest>) -> RpcResult<v1::SsoProviderList> {
        identity(&request)?;
        respond(async {
            let view = self.view()?;
            let providers = view.list::<SsoProvider>().map(|provider| jaco_sso::render(&view, provider)).collect();
            Ok(v1::SsoProviderList { providers })
        })
        .await
    }

    async fn allow(&self, request: Request<v1::SsoAllowRequest>) -> RpcResult<v1::SsoProvider> {
        let (requester, request) = (operator(&request)?.requester(), request.into_inner());
        respond(async {
            self.parts().sso()?.allow(&request, &requester, request_id(request.request_id.clone())?).await
        })
        .await
    }

    async fn disallow(&self, request: Request<v1::SsoDisallowRequest>) -> RpcResult<v1::SsoProvider> {
        let (actor, request) = (identity(&request)?, request.into_inner());
        respond(async { self.parts().sso()?.disallow(&request, &actor, request_id(request.request_id.clone())?).await })
            .await
    }

    async fn begin_login(&self, request: Request<v1::BeginSsoLoginRequest>) -> RpcResult<v1::BeginSsoLoginResponse> {
        respond(async {
            let (view, request) = (self.view()?, request.into_inner());
            let provider = jaco_sso::find_for_people(&view, &request.provider)?;
            let redirect_uri = jaco_sso::redirect_uri(&provider.name, None);
            let url = jaco_sso::authorization_url(provider, &request.verifier_hash, &redirect_uri)?;
            Ok(v1::BeginSsoLoginResponse { provider: provider.name.clone(), url, redirect_uri })
        })
        .await
    }

    async fn log_in(&self, request: Request<v1::SsoLoginRequest>) -> RpcResult<v1::SsoLogin> {
        let address = request.extensions().get::<TlsClient>().map_or(LOCAL.into(), |client| client.address.to_string());
        let login = v1::CompleteLoginRequest { login: Some(request.into_inner()), cookie_hash: String::new(), address };
        respond(self.complete_login(login)).await
    }
}

impl Api {
    /// Has the leader complete a login, and waits until this node knows the token, which the client uses next.
    pub(crate) async fn complete_login(&self, request: v1::CompleteLoginRequest) -> Result<v1::SsoLogin, UserError> {
        self.view()?;
        let login = self.call_leader(request).await?;
        self.linearizable_view().await?;
        Ok(login)
    }
}

impl NodeHandler for v1::CompleteLoginRequest {
    /// Longer than two requests to a provider that is down.
    const TIMEOUT: Duration = Duration::from_secs(45);

    async fn reply(self, api: &Api) -> Result<v1::SsoLogin, UserError> {
        let view = api.view()?;
        let browser = match self.cookie_hash.parse() {
            Ok(cookie) => Some(Browser { domain: logins::domain(&view)?.clone(), cookie }),
            Err(_) => None,
        };
        let login = self.login.unwrap_or_default();
        let token = Box::pin(api.parts().sso()?.log_in(&login, browser.as_ref(), &self.address)).await?;
        Ok(v1::SsoLogin {
            token: Some(token_to_wire(&token)),
            cluster_name: view.cluster().map(|cluster| cluster.name.clone()).unwrap_or_default(),
            ca_certificate: jaco_controlplane::ca_certificate_pem(&view)?,
        })
    }
}
