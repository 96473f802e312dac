//! Serves the requests that the ingress receives for the dashboard domain.
//!
//! Pages and the HTTP API go through the same authorizer as on the API port. No request here reaches a gRPC service
//! directly.

mod gate;
mod sso;

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::Full;
use jaco_identity::{LoginCode, RemoteIdentity, TokenHash};
use jaco_proto::DASHBOARD_PREFIX;
use jaco_state::View;
use jaco_types::{CLUSTER_KEY, DashboardLogin, DashboardSite, ErrorCode, SsoProvider, UserError};
use jaco_web::login::{self, HasSession};
use tonic::body::Body;
use tonic::service::Routes;
use tower::{Layer, ServiceExt};

use crate::access::authorizer::Authorizer;
use crate::caller::LoginCookie;
use crate::connections::tls_listener::TlsClient;
use crate::dashboard::Dashboard;
use crate::{Api, logins, serve};
use gate::{RequestKind, with_cookie};

/// The dashboard as served through the ingress. Cheap to clone.
#[derive(Clone)]
pub struct Site {
    api: Api,
    authorizer: Authorizer,
    services: Routes,
}

impl Site {
    /// Creates the site. [`Site::reauthorize_streams`] must run while it serves requests.
    pub fn new(api: Api) -> Site {
        Site { authorizer: serve::authorizer(&api), services: serve::services(&api), api }
    }

    /// Closes the streams of callers that have lost their permissions, until the store stops.
    pub async fn reauthorize_streams(&self) {
        self.authorizer.run().await;
    }

    /// Returns the gRPC API as seen by a client that connected through the ingress with this `Authorization` header.
    pub fn services_for(&self, authorization: HeaderValue, client: IpAddr) -> jaco_client::InProcessServices {
        let with_credentials = move |mut call: Request<Body>| {
            call.extensions_mut().insert(client_at(client));
            call.headers_mut().insert(header::AUTHORIZATION, authorization.clone());
            call
        };
        jaco_client::InProcessServices::new(self.authorizer.layer(self.services.clone()).map_request(with_credentials))
    }

    /// Serves a request that arrived over HTTPS from this address.
    pub async fn reply(self, request: Request<Bytes>, client: IpAddr) -> Response<Body> {
        let (head, body) = request.into_parts();
        if let Some(asset) = jaco_web::asset(head.uri.path()) {
            return asset;
        }
        let view = self.api.parts().store.view();
        let serves_api = view.get::<DashboardSite>(CLUSTER_KEY).is_some_and(|site| site.serves_api);
        let path = head.uri.path().to_owned();
        let result = match gate::classify(&head, serves_api) {
            Ok(RequestKind::HttpApi) => Ok(self.forward(Request::from_parts(head, body), client).await),
            Ok(RequestKind::Page(cookie)) => self.serve_page(head, body, client, cookie).await,
            Ok(RequestKind::LoginPage) => Ok(self.login_page().blank(StatusCode::OK, None)),
            Ok(RequestKind::LogIn) => {
                Ok(self.log_in(&body, client).await.unwrap_or_else(|error| self.login_page().with_error(&error)))
            }
            Ok(RequestKind::LogOut(cookie)) => self.log_out(cookie, client).await,
            Ok(RequestKind::SsoLogin(provider)) => {
                Ok(sso::begin(&view, &provider).unwrap_or_else(|error| self.login_page().with_error(&error)))
            }
            Ok(RequestKind::SsoCallback(provider)) => {
                let completed = Box::pin(sso::complete(&self.api, provider, &head, client)).await;
                Ok(completed.unwrap_or_else(|error| self.login_page().with_error(&error)))
            }
            Ok(RequestKind::Webhook(name)) => {
                Ok(jaco_web::webhook_response(self.webhook(name, &head, &body, client).await))
            }
            Err(error) => Err(error),
        };
        result.unwrap_or_else(|error| jaco_web::error_response(&path, &error))
    }

    fn login_page(&self) -> login::Page {
        let view = self.api.parts().store.view();
        let for_people = view.list::<SsoProvider>().filter(|provider| provider.client.is_some());
        let link =
            |provider: &SsoProvider| (provider.name.clone(), format!("{}{}", jaco_sso::LOGIN_PATH, provider.name));
        login::Page { providers: for_people.map(link).collect() }
    }

    async fn webhook(&self, name: String, head: &Parts, body: &[u8], client: IpAddr) -> Result<(), UserError> {
        self.api.call_limits().anonymous.count_call(client, tokio::time::Instant::now())?;
        self.api.parts().git()?.check_webhook(&self.api.view()?, &name, &head.headers, body)?;
        self.api.call_leader(jaco_proto::v1::PollGitRequest { name }).await.map(drop)
    }

    async fn forward(&self, mut request: Request<Bytes>, client: IpAddr) -> Response<Body> {
        request.extensions_mut().insert(client_at(client));
        let dashboard = Dashboard::new(self.authorizer.clone()).layer(self.services.clone());
        let request = request.map(|body| Body::new(Full::new(body)));
        let reply: Result<_, Infallible> = self.authorizer.layer(dashboard).oneshot(request).await;
        reply.unwrap_or_else(|never| match never {})
    }

    async fn serve_page(
        &self,
        head: Parts,
        body: Bytes,
        client: IpAddr,
        cookie: Option<TokenHash>,
    ) -> Result<Response<Body>, UserError> {
        let Some(cookie) = cookie else {
            return Ok(self.login_page().blank(StatusCode::UNAUTHORIZED, Some(&head.uri)));
        };
        let address = head.uri.path_and_query().map_or("/", |address| address.as_str());
        let mut request = Request::builder().method(head.method).uri(format!("{DASHBOARD_PREFIX}{address}"));
        if let Some(accepted) = head.headers.get(header::ACCEPT) {
            request = request.header(header::ACCEPT, accepted);
        }
        let request = request.extension(LoginCookie(cookie)).extension(HasSession).body(body);
        let invalid_page = || UserError::new(ErrorCode::Usage, "invalid page URL");
        let request = request.map_err(|_| invalid_page())?;
        // The cookie must grant access to pages only.
        if !jaco_web::serves(request.uri().path()) {
            return Err(invalid_page());
        }
        let reply = self.forward(request, client).await;
        if reply.status() == StatusCode::UNAUTHORIZED {
            return Ok(self
                .login_page()
                .with_error(&UserError::new(ErrorCode::TokenInvalid, "your session has ended")));
        }
        Ok(reply)
    }

    async fn log_in(&self, form: &[u8], client: IpAddr) -> Result<Response<Body>, UserError> {
        self.api.call_limits().anonymous.count_call(client, tokio::time::Instant::now())?;
        let code = LoginCode::parse(&login::parse_code(form)).ok_or_else(logins::invalid_link)?.hash();
        let cookie = jaco_client::secrets::new_token()?;
        self.api
            .commit_login(|view, now_ms| logins::log_in(view, &code, &cookie.hash(), client, now_ms).map(Some))
            .await?;
        Ok(with_cookie(jaco_web::see_other("/"), &cookie.reveal(), logins::SESSION_TTL.as_secs()))
    }

    async fn log_out(&self, cookie: Option<TokenHash>, client: IpAddr) -> Result<Response<Body>, UserError> {
        let plan = |view: &View| {
            let login = view.get::<DashboardLogin>(&cookie?.to_string())?;
            logins::token_of(view, login).ok()?;
            logins::log_out(view, &[login])
        };
        self.api.call_limits().anonymous.count_call(client, tokio::time::Instant::now())?;
        self.api.commit_login(|view, _| Ok(plan(view))).await?;
        Ok(with_cookie(jaco_web::see_other("/login"), "", 0))
    }
}

fn client_at(address: IpAddr) -> TlsClient {
    TlsClient { identity: Arc::new(RemoteIdentity::None), address, usage: None }
}
