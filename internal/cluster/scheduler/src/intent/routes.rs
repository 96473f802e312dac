//! Replaces a deployment's routes and published ports with those of another spec.

use std::collections::BTreeMap;

use jaco_state::{Transaction, View};
use jaco_types::{
    ClusterMeta, DeploymentName, DeploymentSpec, PortRoute, Route, RouteOptions, RouteSpec, RouteTls, Stored,
    is_ingress_port,
};

use crate::error::MissingFeature;

/// Rejects routes and ports that a node running an older version would serve incorrectly.
pub(super) fn check_feature_level(view: &View, spec: &DeploymentSpec) -> Result<(), MissingFeature> {
    let needs_https_level = |route: &RouteSpec| {
        matches!(route.tls, RouteTls::Internal | RouteTls::Passthrough)
            || route.domain.wildcard_base().is_some()
            || route.options != RouteOptions::default()
    };
    let needs_https = spec.routes.iter().any(needs_https_level)
        || ports_of(view, spec).iter().any(|port| is_ingress_port(port.protocol, port.host_port));
    if needs_https && !view.cluster().is_some_and(ClusterMeta::has_https) {
        return Err(MissingFeature::Https);
    }
    Ok(())
}

/// Writes the routes and ports of `spec`, and deletes the deployment's other routes and ports. Deletes all of them if
/// `spec` is `None`.
pub(super) fn replace(
    transaction: &mut Transaction,
    view: &View,
    deployment: &DeploymentName,
    spec: Option<&DeploymentSpec>,
) {
    let routes = view.list::<Route>().filter(|route| route.deployment == *deployment);
    replace_records(transaction, routes, spec.map(routes_of).unwrap_or_default());
    let ports = view.list::<PortRoute>().filter(|port| port.deployment == *deployment);
    replace_records(transaction, ports, spec.map(|spec| ports_of(view, spec)).unwrap_or_default());
}

fn routes_of(spec: &DeploymentSpec) -> Vec<Route> {
    let route = |route: &RouteSpec| Route {
        domain: route.domain.clone(),
        path: route.path.clone(),
        deployment: spec.name.clone(),
        service: route.service.clone(),
        port: route.port,
        tls: route.tls,
        strip_path: route.strip_path,
        options: route.options.without_secrets(),
    };
    spec.routes.iter().map(route).collect()
}

fn ports_of(view: &View, spec: &DeploymentSpec) -> Vec<PortRoute> {
    let services = spec.services.iter();
    services
        .flat_map(|(name, service)| {
            service.ports.iter().filter(|port| !super::claims::is_port_skipped(view, &spec.name, port)).map(|port| {
                PortRoute {
                    protocol: port.protocol,
                    host_port: port.host_port,
                    deployment: spec.name.clone(),
                    service: name.clone(),
                    target: port.target,
                    binding: port.binding.clone(),
                }
            })
        })
        .collect()
}

fn replace_records<'a, T: Stored + Clone + PartialEq + 'a>(
    transaction: &mut Transaction,
    before: impl Iterator<Item = &'a T>,
    after: Vec<T>,
) {
    let mut after: BTreeMap<String, T> = after.into_iter().map(|record| (record.key(), record)).collect();
    for record in before {
        let key = record.key();
        match after.remove(&key) {
            Some(desired) if desired == *record => {}
            Some(desired) => {
                transaction.put(desired);
            }
            None => {
                transaction.delete::<T>(key);
            }
        }
    }
    for record in after.into_values() {
        transaction.put(record);
    }
}
