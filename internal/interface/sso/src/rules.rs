//! Validates rules, and matches claims against them. Does no I/O.

use std::collections::BTreeSet;

use jaco_proto::v1;
use jaco_types::{DeploymentLimit, ErrorCode, Permissions, Requester, Role, SsoProvider, SsoRule, UserError};
use serde_json::Value;

use crate::id_token::Claims;
use crate::invalid;

const MAX_CLAIMS: usize = 8;
const MAX_CLAIM_BYTES: usize = 255;
/// Anyone can run a job with these issuers, and their `sub` has names, which others can take over after a rename.
const PUBLIC_CI_ISSUERS: [&str; 2] = ["https://token.actions.githubusercontent.com", "https://gitlab.com"];

/// What a login may do.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) permissions: Permissions,
    pub(crate) deployments: DeploymentLimit,
}

pub(crate) fn check(given: &v1::SsoRule, provider: &SsoProvider, requester: &Requester) -> Result<SsoRule, UserError> {
    let is_text = |text: &str| (1..=MAX_CLAIM_BYTES).contains(&text.len()) && !text.chars().any(char::is_control);
    let is_valid = given.claims.iter().all(|(name, value)| is_text(name) && is_text(value));
    if !(1..=MAX_CLAIMS).contains(&given.claims.len()) || !is_valid {
        let text =
            format!("a rule needs 1 to {MAX_CLAIMS} claims with a value; pass --group NAME or --claim NAME=VALUE");
        return Err(invalid("claims", text));
    }
    let rule = SsoRule {
        claims: given.claims.clone(),
        role: Role::try_from(given.role()).map_err(|error| invalid("role", error.to_string()))?,
        allows_privileged: given.allows_privileged,
        deployments: given.deployments.clone().try_into()?,
    };
    let permissions = Permissions { role: rule.role, allows_privileged: rule.allows_privileged };
    if !requester.permissions.covers(permissions) {
        let text = format!("{} cannot grant permissions that it does not have", requester.identity);
        return Err(UserError::new(ErrorCode::PermissionDenied, text));
    }
    if rule.role == Role::Sandbox {
        return Err(invalid("role", "the role must be viewer, deployer or admin"));
    }
    if rule.deployments.is_limited() && permissions.has_host_access() {
        return Err(invalid("deployments", "a rule for certain deployments cannot grant admin or --allow-privileged"));
    }
    if provider.client.is_none() {
        check_for_ci(&rule, provider).map_err(|text| invalid("claims", text))?;
    }
    Ok(rule)
}

fn check_for_ci(rule: &SsoRule, provider: &SsoProvider) -> Result<(), &'static str> {
    let has_any = |names: &[&str]| names.iter().any(|name| rule.claims.contains_key(*name));
    if !rule.deployments.is_limited() {
        return Err("a rule for CI jobs requires --deployment or --previews-of");
    }
    if has_any(&["sub"]) && !PUBLIC_CI_ISSUERS.contains(&provider.issuer.as_str()) {
        return Ok(());
    }
    if !has_any(&["repository_id", "project_id"]) {
        return Err(
            "a rule for CI jobs requires --claim repository_id=ID (GitHub) or --claim project_id=ID (GitLab), \
                    because others can take over a name; for other CI systems, use --claim sub=SUBJECT",
        );
    }
    let changes_deployment = rule.role == Role::Deployer && rule.deployments.names().next().is_some();
    if changes_deployment && !has_any(&["ref", "ref_protected", "environment"]) {
        return Err("this rule would let every branch deploy; add --claim ref=…, ref_protected=true or environment=…");
    }
    Ok(())
}

fn has_value(claim: &Value, wanted: &str) -> bool {
    match claim {
        Value::String(text) => text == wanted,
        Value::Bool(flag) => wanted.parse() == Ok(*flag),
        Value::Number(number) => number.to_string() == wanted,
        Value::Array(values) => values.iter().any(|value| has_value(value, wanted)),
        Value::Null | Value::Object(_) => false,
    }
}

/// Some providers let people choose any address.
pub(crate) fn has_verified_email(claims: &Claims) -> bool {
    claims.get("email_verified").is_some_and(|claim| has_value(claim, "true"))
}

fn matches(rule: &SsoRule, claims: &Claims) -> bool {
    let has_all =
        rule.claims.iter().all(|(name, wanted)| claims.get(name).is_some_and(|claim| has_value(claim, wanted)));
    has_all && !rule.claims.is_empty() && (!rule.claims.contains_key("email") || has_verified_email(claims))
}

/// Returns the highest role of the matching rules, for the deployments of the rules that grant that role.
pub(crate) fn grant(rules: &[SsoRule], claims: &Claims) -> Result<Option<Grant>, UserError> {
    let mut matching = Vec::from_iter(rules.iter().filter(|rule| matches(rule, claims)));
    let Some(role) = matching.iter().map(|rule| rule.role).max() else { return Ok(None) };
    matching.retain(|rule| rule.role == role);
    let entries = BTreeSet::from_iter(matching.iter().flat_map(|rule| rule.deployments.entries()));
    let is_limited = matching.iter().all(|rule| rule.deployments.is_limited());
    Ok(Some(Grant {
        permissions: Permissions { role, allows_privileged: matching.iter().any(|rule| rule.allows_privileged) },
        deployments: if is_limited { DeploymentLimit::to(&Vec::from_iter(entries))? } else { DeploymentLimit::NONE },
    }))
}
