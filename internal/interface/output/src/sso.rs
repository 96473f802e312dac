//! Formats the output of the `sso` subcommands and of `login`.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_types::{Role, UserError};
use serde::Serialize;

use super::simple::{Listing, Sentence};
use super::token::{role, scope_cell};
use crate::text::{one_line, timestamp, timestamp_seconds};

#[derive(Serialize)]
pub struct SsoRule {
    pub claims: BTreeMap<String, String>,
    pub role: Role,
    pub allows_privileged: bool,
    /// Empty for all deployments.
    pub deployments: Vec<String>,
}

#[derive(Serialize)]
pub struct SsoProvider {
    pub name: String,
    pub issuer: String,
    pub audience: String,
    pub ci: bool,
    pub redirect_uris: Vec<String>,
    pub rules: Vec<SsoRule>,
    pub login_command: String,
}

#[derive(Serialize)]
pub struct SsoProviders {
    pub providers: Vec<SsoProvider>,
}

#[derive(Serialize)]
pub struct RemovedSsoProvider {
    pub name: String,
}

#[derive(Serialize)]
pub struct SsoLogin {
    pub identity: String,
    pub role: Role,
    pub deployments: Vec<String>,
    pub expires_at: String,
    /// The context that has the token. `None` for a CI job.
    pub context: Option<String>,
    /// Only for a CI job.
    pub token: Option<String>,
}

impl TryFrom<v1::SsoProvider> for SsoProvider {
    type Error = UserError;

    fn try_from(wire: v1::SsoProvider) -> Result<Self, UserError> {
        let rule = |v1::SsoRule { claims, role: value, allows_privileged, deployments }| {
            Ok(SsoRule { claims, role: role(value)?, allows_privileged, deployments })
        };
        let v1::SsoProvider { name, issuer, audience, is_ci, redirect_uris, rules, .. } = wire;
        let login_command =
            format!("jaco login --server {} --ca-fingerprint {}", wire.server_addresses.join(","), wire.ca_fingerprint);
        let rules = rules.into_iter().map(rule).collect::<Result<_, UserError>>()?;
        Ok(SsoProvider { name, issuer, audience, ci: is_ci, redirect_uris, rules, login_command })
    }
}

pub fn list(wire: v1::SsoProviderList) -> Result<Listing, UserError> {
    let providers = wire.providers.into_iter().map(SsoProvider::try_from).collect::<Result<Vec<_>, _>>()?;
    let rule_row = |name: &str, rule: &SsoRule| {
        let claims = Vec::from_iter(rule.claims.iter().map(|(name, value)| format!("{name}={value}"))).join(" ");
        let privileged = if rule.allows_privileged { "yes" } else { "no" }.to_owned();
        [name.to_owned(), claims, super::upper(rule.role.as_str()), privileged, scope_cell(&rule.deployments)]
    };
    let rules = providers.iter().flat_map(|provider| provider.rules.iter().map(|rule| rule_row(&provider.name, rule)));
    let rules = Vec::from_iter(rules);
    let login = providers.first().map(|provider| (false, format!("to log in, run `{}`", provider.login_command)));
    let row = |provider: SsoProvider| {
        let kind = if provider.ci { "CI" } else { "people" }.to_owned();
        let cells = [provider.name.clone(), kind, provider.issuer.clone(), provider.audience.clone()];
        (provider, cells)
    };
    let headings = ["NAME", "FOR", "ISSUER", "AUDIENCE"];
    let listing = Listing::new(|providers| SsoProviders { providers }, headings, providers.into_iter().map(row));
    Ok(listing
        .with_table(["PROVIDER", "CLAIMS", "ROLE", "PRIVILEGED", "DEPLOYMENTS"], rules.into_iter())
        .with_notes(login.into_iter()))
}

pub fn added(provider: &SsoProvider) -> Sentence {
    let SsoProvider { name, audience, .. } = provider;
    let (setup, example) = if provider.ci {
        (format!("Jobs must request ID tokens for the audience {audience}"), "--claim repository_id=ID …")
    } else {
        let uris = provider.redirect_uris.join("\n  ");
        let login = &provider.login_command;
        (
            format!("Register these redirect URIs with the provider:\n  {uris}\nPeople log in with:\n  {login}"),
            "--group GROUP --role ROLE",
        )
    };
    let next = format!("\nNobody can log in until you add a rule: jaco sso allow {name} {example}");
    let next = if provider.rules.is_empty() { next.as_str() } else { "" };
    Sentence::new(format!("Stored the identity provider {name}.\n{setup}{next}"), name, provider)
}

/// Returns the result of a login. For a CI job, the text is only the token, for use in a command substitution.
pub fn logged_in(
    wire: v1::OperatorToken,
    context: Option<String>,
    token: Option<String>,
) -> Result<Sentence, UserError> {
    let expires_at_ms = wire.expires_at_ms.unwrap_or_default();
    let (identity, role, deployments) = (wire.identity, role(wire.role)?, wire.deployments);
    let scope = if deployments.is_empty() { String::new() } else { format!(" of {}", deployments.join(", ")) };
    let text = one_line(&format!(
        "Logged in as {identity} ({role}{scope}) until {}. The current context is {}.",
        timestamp_seconds(expires_at_ms),
        context.as_deref().unwrap_or_default()
    ));
    let (text, subject) = token.clone().map_or_else(|| (text, identity.clone()), |token| (token.clone(), token));
    let login = SsoLogin { identity, role, deployments, expires_at: timestamp(expires_at_ms), context, token };
    Ok(Sentence::new(text, subject, &login))
}
