//! Converts admins' commands into transactions. Pure, except for the encryption nonce.

use std::collections::{BTreeMap, BTreeSet};

use jaco_controlplane::Encryption;
use jaco_proto::v1;
use jaco_state::{Growth, Transaction, View};
use jaco_types::{ClusterMeta, ErrorCode, Requester, SsoClient, SsoProvider, Stored, UserError};

use crate::remote::{Discovery, secure_url};
use crate::{invalid, logins, rules};

const MAX_PROVIDERS: usize = 8;
const MAX_RULES: usize = 100;
const MAX_SETTINGS_BYTES: usize = 32 << 10;

pub(crate) fn find<'a>(view: &'a View, name: &str) -> Result<&'a SsoProvider, UserError> {
    let text = || format!("identity provider {name:.80?} not found; see `jaco sso list`");
    view.get::<SsoProvider>(name).ok_or_else(|| UserError::new(ErrorCode::SsoProviderNotFound, text()))
}

fn too_many(what: &str, limit: usize) -> UserError {
    UserError::new(ErrorCode::RequestTooLarge, format!("there can be at most {limit} {what}")).with("limit", limit)
}

/// Checks what can be checked before the provider is contacted.
pub(crate) fn check_new(view: &View, request: &v1::AddSsoProviderRequest) -> Result<(), UserError> {
    let v1::AddSsoProviderRequest { name, issuer, client_id, client_secret, scopes, ca_certificates, .. } = request;
    if !view.cluster().is_some_and(ClusterMeta::has_delivery) {
        let text = "a node runs a version that does not support single sign-on; upgrade all nodes first";
        return Err(UserError::new(ErrorCode::VersionIncompatible, text));
    }
    if !(1..=32).contains(&name.len()) || !name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-')) {
        return Err(invalid("name", "a provider's name has up to 32 lower-case letters, digits and hyphens"));
    }
    secure_url(issuer)?;
    let texts = [client_id, client_secret, ca_certificates].into_iter().chain(scopes);
    if texts.map(String::len).sum::<usize>() > MAX_SETTINGS_BYTES {
        return Err(too_many("bytes in a provider's settings", MAX_SETTINGS_BYTES));
    }
    let is_same = |old: &SsoProvider| {
        old.issuer.trim_end_matches('/') == issuer.trim_end_matches('/') && old.client.is_none() == client_id.is_empty()
    };
    match view.get::<SsoProvider>(name) {
        // The rules were written for the claims of the other issuer.
        Some(old) if !is_same(old) => {
            let text =
                format!("{name} is another provider; choose another name, or run `jaco sso remove {name}` first");
            Err(UserError::new(ErrorCode::NameConflict, text))
        }
        None if view.count::<SsoProvider>() >= MAX_PROVIDERS => Err(too_many("identity providers", MAX_PROVIDERS)),
        Some(_) | None => Ok(()),
    }
}

fn changing(view: &View, name: &str, identity: &str) -> Transaction {
    let mut transaction = Transaction::new(identity);
    transaction.check_unchanged::<SsoProvider>(name, view.version::<SsoProvider>(name));
    transaction
}

pub(crate) fn add(
    (view, encryption): (&View, &Encryption),
    request: &v1::AddSsoProviderRequest,
    found: &Discovery,
    identity: &str,
) -> Result<Transaction, UserError> {
    check_new(view, request)?;
    let name = &request.name;
    let mut transaction = changing(view, name, identity);
    let mut client = (!request.client_id.is_empty()).then(|| client(request, found)).transpose()?;
    if let Some(client) = client.as_mut().filter(|_| !request.client_secret.is_empty()) {
        let keyring = encryption.keyring_for(&mut transaction, view)?;
        let secret = keyring.encrypt_text::<SsoProvider>(name, &request.client_secret.clone().into());
        client.secret = Some(secret.map_err(|error| UserError::internal("cannot encrypt the client secret", error))?);
    }
    // With the cluster ID as the audience, another service that receives a job's token cannot use it here.
    let cluster_audience = || format!("jaco:{}", view.cluster().map_or("", |cluster| &cluster.cluster_id));
    transaction.within_quota(Growth::default());
    transaction.audit("sso_provider_add", [("provider", name), ("issuer", &found.issuer)]).put(SsoProvider {
        name: name.clone(),
        issuer: found.issuer.clone(),
        audience: if client.is_some() { request.client_id.clone() } else { cluster_audience() },
        jwks_uri: found.jwks_uri.clone(),
        ca_certificates: request.ca_certificates.clone(),
        client,
        rules: view.get::<SsoProvider>(name).map(|old| old.rules.clone()).unwrap_or_default(),
    });
    Ok(transaction)
}

fn client(request: &v1::AddSsoProviderRequest, found: &Discovery) -> Result<SsoClient, UserError> {
    let endpoint = |url: &Option<String>| {
        let missing = || invalid("issuer", "the provider has no login page; if it is a CI system, pass --ci");
        secure_url(url.as_ref().ok_or_else(missing)?).map(String::from)
    };
    // Some providers reject a scope that they do not know.
    let is_known = |scope: &&str| found.scopes_supported.iter().any(|supported| supported == scope);
    let defaults = ["openid", "email", "profile"].into_iter().chain(Some("groups").filter(is_known));
    let scopes = BTreeSet::from_iter(defaults.chain(request.scopes.iter().map(String::as_str)));
    let methods = found.token_endpoint_auth_methods_supported.as_ref();
    Ok(SsoClient {
        authorization_endpoint: endpoint(&found.authorization_endpoint)?,
        token_endpoint: endpoint(&found.token_endpoint)?,
        userinfo_endpoint: endpoint(&found.userinfo_endpoint).ok(),
        scope: Vec::from_iter(scopes).join(" "),
        secret: None,
        posts_secret: methods.is_some_and(|methods| !methods.iter().any(|method| method == "client_secret_basic")),
    })
}

pub(crate) fn remove(view: &View, name: &str, identity: &str, now_ms: u64) -> Result<Transaction, UserError> {
    find(view, name)?;
    let mut transaction = changing(view, name, identity);
    logins::revoke_all(&mut transaction, view, name, now_ms);
    transaction.audit("sso_provider_remove", [("provider", name)]).delete::<SsoProvider>(name);
    Ok(transaction)
}

fn claims_text(claims: &BTreeMap<String, String>) -> String {
    Vec::from_iter(claims.iter().map(|(name, value)| format!("{name}={value}"))).join(" ")
}

pub(crate) fn allow(
    view: &View,
    request: &v1::SsoAllowRequest,
    requester: &Requester,
    now_ms: u64,
) -> Result<Transaction, UserError> {
    let mut provider = find(view, &request.provider)?.clone();
    let rule = rules::check(&request.rule.clone().unwrap_or_default(), &provider, requester)?;
    let mut transaction = changing(view, &provider.name, &requester.identity);
    // The replaced rule may have granted more.
    if provider.rules.iter().any(|old| old.claims == rule.claims && *old != rule) {
        logins::revoke_all(&mut transaction, view, &provider.name, now_ms);
    }
    provider.rules.retain(|old| old.claims != rule.claims);
    if provider.rules.len() >= MAX_RULES {
        return Err(too_many("rules for a provider", MAX_RULES));
    }
    let fields = [
        ("provider", provider.key()),
        ("claims", claims_text(&rule.claims)),
        ("role", rule.role.to_string()),
        ("allows_privileged", rule.allows_privileged.to_string()),
        ("deployments", rule.deployments.to_string()),
    ];
    provider.rules.push(rule);
    transaction.within_quota(Growth::default()).audit("sso_rule_add", fields).put(provider);
    Ok(transaction)
}

pub(crate) fn disallow(
    view: &View,
    request: &v1::SsoDisallowRequest,
    identity: &str,
    now_ms: u64,
) -> Result<Transaction, UserError> {
    let mut provider = find(view, &request.provider)?.clone();
    if provider.rules.extract_if(.., |rule| rule.claims == request.claims).count() == 0 {
        let text = format!("{} has no rule with exactly these claims; see `jaco sso list`", provider.name);
        return Err(UserError::new(ErrorCode::SsoProviderNotFound, text));
    }
    let mut transaction = changing(view, &provider.name, identity);
    logins::revoke_all(&mut transaction, view, &provider.name, now_ms);
    let fields = [("provider", provider.key()), ("claims", claims_text(&request.claims))];
    transaction.audit("sso_rule_remove", fields).put(provider);
    Ok(transaction)
}
