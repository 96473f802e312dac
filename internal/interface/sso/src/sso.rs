//! Serves admins' commands and completes logins, by connecting the provider, the rules and the store.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jaco_controlplane::Encryption;
use jaco_http_client::{Client, Proxies, printable};
use jaco_proto::v1;
use jaco_state::{Clock, RequestId, Retry, Store, UpdateError, View, update, update_once};
use jaco_types::{ErrorCode, Requester, SsoProvider, SsoRule, Token, UserError};
use jsonwebtoken::jwk::Jwk;
use tokio::sync::Semaphore;

use crate::id_token::{self, Verified};
use crate::logins::{Browser, Login};
use crate::remote::Remote;
use crate::{commands, flow, invalid, rejected};

/// How long a key that the provider has withdrawn is still accepted.
const KEYS_TTL: Duration = Duration::from_mins(5);
/// An unknown key causes a refresh, but strangers must not be able to flood the provider that way.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const MAX_LOGINS_IN_PROGRESS: usize = 32;

/// The dependencies of [`Sso`].
pub struct Parts {
    /// The replicated store.
    pub store: Arc<dyn Store>,
    /// This node's access to encrypted values.
    pub encryption: Encryption,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The proxies for requests to providers.
    pub proxies: Proxies,
}

/// A provider's signing keys, or why they are unavailable, and the monotonic time of that result.
type CachedKeys = Option<(Result<Vec<Jwk>, UserError>, Duration)>;

/// Manages the identity providers.
pub struct Sso {
    parts: Parts,
    http: Client,
    /// By URL. Each has its own lock, so that a provider that is down does not delay the others.
    keys: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<CachedKeys>>>>,
    logins: Semaphore,
}

/// Returns the provider for people with this name, or the only one if the name is empty.
///
/// Errors: `sso_provider_not_found`.
pub fn find_for_people<'a>(view: &'a View, name: &str) -> Result<&'a SsoProvider, UserError> {
    let all = Vec::from_iter(view.list::<SsoProvider>().filter(|provider| provider.client.is_some()));
    let found = all.iter().find(|provider| provider.name == name || (name.is_empty() && all.len() == 1));
    found.copied().ok_or_else(|| {
        let names = Vec::from_iter(all.iter().map(|provider| provider.name.as_str())).join(", ");
        let text = match names.is_empty() {
            true => "single sign-on is not set up; an admin can set it up with `jaco sso add`".to_owned(),
            false => format!("name one of the cluster's identity providers: {names}"),
        };
        UserError::new(ErrorCode::SsoProviderNotFound, text)
    })
}

fn find_for_ci<'a>(view: &'a View, name: &str, id_token: &str) -> Result<&'a SsoProvider, UserError> {
    let issuer = id_token::claimed_issuer(id_token)?;
    let is_meant =
        |provider: &&SsoProvider| if name.is_empty() { provider.issuer == issuer } else { provider.name == name };
    let found = view.list::<SsoProvider>().filter(|provider| provider.client.is_none()).find(is_meant);
    let issuer = printable(&issuer);
    found.ok_or_else(|| rejected(format!("the cluster has no such CI provider for {issuer}; see `jaco sso add --ci`")))
}

/// Renders a provider, without its client secret.
pub fn render(view: &View, provider: &SsoProvider) -> v1::SsoProvider {
    let rule = |rule: &SsoRule| v1::SsoRule {
        claims: rule.claims.clone(),
        role: v1::Role::from(rule.role).into(),
        allows_privileged: rule.allows_privileged,
        deployments: rule.deployments.entries(),
    };
    let origins = view.dashboard_domain().map(Some).into_iter().chain([None]).filter(|_| provider.client.is_some());
    v1::SsoProvider {
        name: provider.name.clone(),
        issuer: provider.issuer.clone(),
        audience: provider.audience.clone(),
        is_ci: provider.client.is_none(),
        redirect_uris: origins.map(|domain| flow::redirect_uri(&provider.name, domain)).collect(),
        rules: provider.rules.iter().map(rule).collect(),
        server_addresses: view.managers().take(3).map(|node| node.grpc_address.clone()).collect(),
        ca_fingerprint: jaco_controlplane::ca_fingerprint(view).unwrap_or_default(),
    }
}

impl Sso {
    /// Creates the manager. It contacts nobody until it is used.
    pub fn new(parts: Parts) -> Sso {
        let http = Client::new(parts.proxies.clone());
        Sso { parts, http, keys: Mutex::default(), logins: Semaphore::new(MAX_LOGINS_IN_PROGRESS) }
    }

    fn describe(&self, name: &str) -> Result<v1::SsoProvider, UserError> {
        let view = self.parts.store.view();
        Ok(render(&view, commands::find(&view, name)?))
    }

    /// Adds or updates a provider, after reading its configuration and keys.
    ///
    /// Errors: `validation_failed`, `provider_failed`, `name_conflict`, `version_incompatible`, `request_too_large`.
    pub async fn add(
        &self,
        request: &v1::AddSsoProviderRequest,
        identity: &str,
        id: Option<RequestId>,
    ) -> Result<v1::SsoProvider, UserError> {
        let Parts { store, encryption, .. } = &self.parts;
        commands::check_new(&store.linearizable_view().await.map_err(|error| error.user_error())?, request)?;
        let remote = Remote { http: &self.http, issuer: &request.issuer, ca_certificates: &request.ca_certificates };
        let found = remote.discover().await?;
        remote.keys(&found.jwks_uri).await?;
        update_once(&**store, id, |view| commands::add((view, encryption), request, &found, identity)).await?;
        self.describe(&request.name)
    }

    /// Removes a provider, and revokes its logins.
    pub async fn remove(&self, name: &str, identity: &str, id: Option<RequestId>) -> Result<(), UserError> {
        update_once(&*self.parts.store, id, |view| commands::remove(view, name, identity, self.now_ms())).await
    }

    /// Adds a rule, or replaces the one with the same claims.
    pub async fn allow(
        &self,
        request: &v1::SsoAllowRequest,
        requester: &Requester,
        id: Option<RequestId>,
    ) -> Result<v1::SsoProvider, UserError> {
        update_once(&*self.parts.store, id, |view| commands::allow(view, request, requester, self.now_ms())).await?;
        self.describe(&request.provider)
    }

    /// Removes a rule, and revokes the provider's logins.
    pub async fn disallow(
        &self,
        request: &v1::SsoDisallowRequest,
        identity: &str,
        id: Option<RequestId>,
    ) -> Result<v1::SsoProvider, UserError> {
        update_once(&*self.parts.store, id, |view| commands::disallow(view, request, identity, self.now_ms())).await?;
        self.describe(&request.provider)
    }

    fn now_ms(&self) -> u64 {
        self.parts.clock.now_ms()
    }

    /// Completes a login, and returns its token. Works only on the leader, which accepts no forwarded write from an
    /// identity that does not exist yet.
    ///
    /// Errors: `token_invalid`; `permission_denied` without a matching rule; `provider_failed`; `request_too_large`.
    pub async fn log_in(
        &self,
        request: &v1::SsoLoginRequest,
        browser: Option<&Browser>,
        address: &str,
    ) -> Result<Token, UserError> {
        let _permit = self.logins.try_acquire().map_err(|_| {
            let text = format!("{MAX_LOGINS_IN_PROGRESS} logins are already in progress; retry in a moment");
            UserError::new(ErrorCode::RequestTooLarge, text).with("unit", "calls")
        })?;
        let token =
            request.token_hash.parse().map_err(|error| invalid("token_hash", format!("token_hash: {error}")))?;
        let store = &*self.parts.store;
        let view = store.view();
        let (provider, verified) = if request.id_token.is_empty() {
            let provider = find_for_people(&view, &request.provider)?;
            (provider, self.redeem(&view, provider, request, browser).await?)
        } else {
            let provider = find_for_ci(&view, &request.provider, &request.id_token)?;
            (provider, self.verify(provider, &request.id_token, None).await?)
        };
        let login = Login { provider, verified, token, browser, address };
        let issued = update(store, Retry::default(), |view: &View| login.plan(view, self.now_ms())).await;
        issued.map_err(UpdateError::into_user_error)?;
        store.view().get::<Token>(&login.identity()).cloned().ok_or_else(|| rejected("the token has been deleted"))
    }

    fn remote<'a>(&'a self, provider: &'a SsoProvider) -> Remote<'a> {
        Remote { http: &self.http, issuer: &provider.issuer, ca_certificates: &provider.ca_certificates }
    }

    async fn redeem(
        &self,
        view: &View,
        provider: &SsoProvider,
        request: &v1::SsoLoginRequest,
        browser: Option<&Browser>,
    ) -> Result<Verified, UserError> {
        let client = provider.client.as_ref().ok_or_else(|| rejected("the provider is for CI jobs"))?;
        let code = flow::code_of(&request.callback_query, &request.verifier, &provider.issuer)?;
        let keyring = self.parts.encryption.keyring(view)?;
        let secret = client.secret.as_ref().map(|secret| keyring.decrypt_text(provider, secret)).transpose();
        let secret = secret.map_err(|error| UserError::internal("cannot decrypt the client secret", error))?;
        let redirect_uri = flow::redirect_uri(&provider.name, browser.map(|browser| &browser.domain));
        let grant = [("code", code.as_str()), ("code_verifier", &request.verifier), ("redirect_uri", &redirect_uri)];
        let remote = self.remote(provider);
        let tokens = remote.redeem((provider, client), secret.as_ref().map(|secret| secret.reveal()), grant).await?;
        let mut verified = self.verify(provider, &tokens.id_token, Some(&flow::nonce(&request.verifier))).await?;
        // Many providers leave the groups out of the ID token. Claims only grant access, so a failure here is safe.
        if let Some((endpoint, access_token)) = client.userinfo_endpoint.as_ref().zip(tokens.access_token)
            && let Ok(mut claims) = remote.userinfo(endpoint, &access_token).await
            && claims.get("sub") == verified.claims.get("sub")
        {
            claims.append(&mut verified.claims);
            verified.claims = claims;
        }
        Ok(verified)
    }

    async fn verify(&self, provider: &SsoProvider, token: &str, nonce: Option<&str>) -> Result<Verified, UserError> {
        let header = id_token::header(token)?;
        let slot = {
            let mut slots = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(slots.entry(provider.jwks_uri.clone()).or_default())
        };
        let mut cached = slot.lock().await;
        let usable = cached.take().filter(|(keys, fetched_at)| {
            let has_key = keys.as_ref().is_ok_and(|keys| id_token::candidates(keys, &header).next().is_some());
            self.parts.clock.monotonic().saturating_sub(*fetched_at)
                < if has_key { KEYS_TTL } else { MIN_REFRESH_INTERVAL }
        });
        let (keys, _) = cached.insert(match usable {
            Some(usable) => usable,
            None => (self.remote(provider).keys(&provider.jwks_uri).await, self.parts.clock.monotonic()),
        });
        id_token::verify(token, provider, keys.as_ref().map_err(UserError::clone)?, nonce, self.now_ms())
    }
}
