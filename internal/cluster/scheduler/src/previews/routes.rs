//! Assigns a preview's routes their own domains. Pure.

use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{DeploymentSpec, Domain, Route, UserError};

use super::rules_of;
use crate::error::PreviewError;

/// Moves each route to a subdomain of a domain that the original chose. Routes that have no such subdomain are omitted.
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
    let main = routes.first().map(|route| route.domain.clone());
    // Maps each preview domain to the domain declared in the manifest.
    let mut written_as: BTreeMap<String, Domain> = BTreeMap::new();
    for mut route in routes {
        let written = &route.domain;
        let moved = match &base {
            Some(base) if Some(written) == main.as_ref() => format!("{label}.{base}"),
            // Use one level below the base, so that one wildcard DNS record and one certificate cover all routes.
            Some(base) => format!("{label}--{}.{base}", written.as_str().split('.').next().unwrap_or_default()),
            None if original.routes.iter().any(|own| own.domain == *written) => format!("{label}.{written}"),
            None => {
                notes.push(format!(
                    "the route on {written} is omitted because {} does not serve that domain",
                    original.name
                ));
                continue;
            }
        };
        if written_as.entry(moved.clone()).or_insert_with(|| written.clone()) != written {
            notes.push(format!("the route on {written} is omitted because another route already maps to {moved}"));
            continue;
        }
        route.domain = Domain::new(&moved)?;
        // A preview may override a wildcard route on the base domain, but not a wildcard route on the original's own
        // domains.
        let is_taken =
            |other: &Route| other.domain == route.domain || (base.is_none() && other.domain.covers(&route.domain));
        if view.list::<Route>().any(|other| other.deployment != spec.name && is_taken(other)) {
            return Err(PreviewError::DomainTaken(moved).into());
        }
        spec.routes.push(route);
    }
    for redirect in spec.routes.iter_mut().filter_map(|route| route.options.redirect.as_mut()) {
        redirect.to = within_preview(&redirect.to, &written_as);
    }
    if spec.routes.is_empty() {
        notes.push("no URL is available; add `routes` to jaco.yaml to get one".to_owned());
    }
    Ok(())
}

/// Rewrites a redirect to one of the deployment's own domains, so that it does not send a tester to the original.
fn within_preview(url: &str, written_as: &BTreeMap<String, Domain>) -> String {
    let host = url.split_once("://").and_then(|(_, rest)| rest.split(['/', ':', '?', '#']).next()).unwrap_or_default();
    match written_as.iter().find(|(_, written)| written.as_str().eq_ignore_ascii_case(host)) {
        Some((moved, _)) => url.replacen(&format!("://{host}"), &format!("://{moved}"), 1),
        None => url.to_owned(),
    }
}
