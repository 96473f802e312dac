//! Prevents a deployment's sandboxes (short-lived containers for untrusted code) from conflicting with other
//! deployments over their domain, or over the network bridges that their `egress` rules use.

use std::collections::BTreeMap;

use jaco_state::{Transaction, View};
use jaco_types::{Claim, ClaimKind, DeploymentRevision, DeploymentSpec, Domain, Egress, Route};

use crate::error::ClaimError;

/// The subdomains to which clients send API keys. All other subdomains contain a sandbox id, which is unpredictable.
const FIXED_NAMES: [&str; 2] = ["api", "sandbox"];

/// Rejects a spec whose domains or egress rules conflict with another deployment's sandboxes, or vice versa.
pub(super) fn check(transaction: &mut Transaction, view: &View, spec: &DeploymentSpec) -> Result<(), ClaimError> {
    check_domains(view, spec)?;
    guard_domains(transaction, view, spec);
    check_egresses(view, spec)
}

fn parent(domain: &Domain) -> &str {
    domain.as_str().split_once('.').map_or("", |(_, rest)| rest)
}

/// Rejects a route that would receive requests for another deployment's sandboxes, including their keys. Also rejects
/// sandboxes whose requests another deployment's route would receive.
fn check_domains(view: &View, spec: &DeploymentSpec) -> Result<(), ClaimError> {
    // Within a spec, no other route has the same parent domain as the sandbox route.
    let own_by_parent = BTreeMap::from_iter(spec.routes.iter().map(|route| (parent(&route.domain), route)));
    for other in view.list::<Route>().filter(|route| route.deployment != spec.name) {
        let Some(own) = own_by_parent.get(parent(&other.domain)) else { continue };
        let other_is_for_sandboxes =
            view.active_spec(&other.deployment).is_some_and(|spec| spec.is_sandbox_template(&other.service));
        if other_is_for_sandboxes || spec.is_sandbox_template(&own.service) {
            return Err(ClaimError::SandboxDomain {
                domain: own.domain.clone(),
                other: other.domain.clone(),
                owner: other.deployment.clone(),
            });
        }
    }
    Ok(())
}

/// Makes the transaction fail if a concurrent apply claims a domain that `check_domains` would reject.
fn guard_domains(transaction: &mut Transaction, view: &View, spec: &DeploymentSpec) {
    let mut guard = |domain: String| {
        let key = Claim::key_of(ClaimKind::Domain, &domain);
        transaction.check_unchanged::<Claim>(key.as_str(), view.version::<Claim>(&key));
    };
    for route in &spec.routes {
        let (label, parent) = route.domain.as_str().split_once('.').unwrap_or_default();
        if spec.is_sandbox_template(&route.service) {
            FIXED_NAMES.iter().for_each(|name| guard(format!("{name}.{parent}")));
        } else if FIXED_NAMES.contains(&label) {
            guard(format!("*.{parent}"));
        }
    }
}

/// Rejects different egress rules with the same key, because they would share a bridge. The firewall would then allow
/// no traffic for either, which would cut off the existing sandboxes.
fn check_egresses(view: &View, spec: &DeploymentSpec) -> Result<(), ClaimError> {
    if spec.sandbox_templates().next().is_none() {
        return Ok(());
    }
    let stored_templates = view.list::<DeploymentRevision>().flat_map(|revision| revision.spec.sandbox_templates());
    let mut by_key =
        BTreeMap::from_iter(stored_templates.map(|(.., template)| (template.egress.key(), &template.egress)));
    let default_egress = Egress::default();
    by_key.insert(default_egress.key(), &default_egress);
    for (name, _, template) in spec.sandbox_templates() {
        if **by_key.entry(template.egress.key()).or_insert(&template.egress) != template.egress {
            return Err(ClaimError::EgressBridgeCollision(name.clone()));
        }
    }
    Ok(())
}
