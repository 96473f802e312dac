//! Assigns separate domains to the routes of a preview (a temporary copy of a deployment). Does no I/O.

use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{DeploymentSpec, Domain, Route, UserError};

use super::rules_of;
use crate::error::PreviewError;

/// Moves each route to a subdomain of `previews.domain` or, if that is not set, of the same domain in the original
/// deployment. Routes that have no such subdomain are omitted.
pub(super) fn assign_subdomains(
    view: &View,
    spec: &mut DeploymentSpec,
    original: &DeploymentSpec,
    label: &str,
    notes: &mut Vec<String>,
) -> Result<(), UserError> {
    let base = rules_of(original).domain;
    let (wildcards, routes): (Vec<_>, Vec<_>) =
        std::mem::take(&mut spec.routes).into_iter().partition(|route| route.domain.wildcard_base().is_some());
    notes.extend(wildcards.iter().map(|route| format!("wildcard route {} is omitted", route.domain)));
    let primary = routes.first().map(|route| route.domain.clone());
    // Maps each preview domain to the domain declared in the manifest.
    let mut declared_domains: BTreeMap<String, Domain> = BTreeMap::new();
    for mut route in routes {
        let declared = &route.domain;
        let preview_domain = match &base {
            Some(base) if Some(declared) == primary.as_ref() => format!("{label}.{base}"),
            // Use one level below the base (`previews.domain`), so that one wildcard DNS record and one certificate
            // cover all routes.
            Some(base) => format!("{label}--{}.{base}", declared.as_str().split('.').next().unwrap_or_default()),
            None if original.routes.iter().any(|own| own.domain == *declared) => format!("{label}.{declared}"),
            None => {
                notes.push(format!(
                    "the route on {declared} is omitted because {} does not serve that domain",
                    original.name
                ));
                continue;
            }
        };
        if declared_domains.entry(preview_domain.clone()).or_insert_with(|| declared.clone()) != declared {
            notes.push(format!(
                "the route on {declared} is omitted because another route already maps to {preview_domain}"
            ));
            continue;
        }
        route.domain = Domain::new(&preview_domain)?;
        // A preview may override a wildcard route on the base domain, but not a wildcard route on the original's own
        // domains.
        let is_taken =
            |other: &Route| other.domain == route.domain || (base.is_none() && other.domain.covers(&route.domain));
        if view.list::<Route>().any(|other| other.deployment != spec.name && is_taken(other)) {
            return Err(PreviewError::DomainTaken(preview_domain).into());
        }
        spec.routes.push(route);
    }
    for redirect in spec.routes.iter_mut().filter_map(|route| route.options.redirect.as_mut()) {
        redirect.to = rewrite_redirect(&redirect.to, &declared_domains);
    }
    if spec.routes.is_empty() {
        notes.push("no URL is available; add `routes` to jaco.yaml to get one".to_owned());
    }
    Ok(())
}

/// Rewrites a redirect to one of the deployment's own domains, so that it does not send a tester to the original.
fn rewrite_redirect(url: &str, declared_domains: &BTreeMap<String, Domain>) -> String {
    let host = url.split_once("://").and_then(|(_, rest)| rest.split(['/', ':', '?', '#']).next()).unwrap_or_default();
    match declared_domains.iter().find(|(_, declared)| declared.as_str().eq_ignore_ascii_case(host)) {
        Some((preview_domain, _)) => url.replacen(&format!("://{host}"), &format!("://{preview_domain}"), 1),
        None => url.to_owned(),
    }
}
