//! The labels from which a proxy on the Docker socket learns a container's service and network.

use std::collections::BTreeMap;

use jaco_types::{DeploymentSpec, JoinedNetwork, ReplicaDesired, ServiceSpec};

use crate::files::host_paths::{COMPOSE_PROJECT, COMPOSE_SERVICE};

const TRAEFIK_NETWORK: &str = "traefik.docker.network";
const CADDY_NETWORK: &str = "caddy_ingress_network";

/// Adds the two labels by which Traefik recognizes the replicas of one service. Without them, it drops their router.
///
/// The project has a prefix, so that `docker compose down` in the project's directory removes no replica.
pub(super) fn name_service(replica: &ReplicaDesired, labels: &mut BTreeMap<String, String>) {
    labels.insert(COMPOSE_PROJECT.to_owned(), format!("jaco_{}", replica.deployment));
    labels.insert(COMPOSE_SERVICE.to_owned(), replica.service.to_string());
}

/// Replaces Docker Compose's name for a network with JACO's.
pub(super) fn translate(spec: &DeploymentSpec, service: &ServiceSpec, labels: &mut BTreeMap<String, String>) {
    let networks = spec.networks_of(service);
    for (_, value) in labels.iter_mut().filter(|(key, _)| [TRAEFIK_NETWORK, CADDY_NETWORK].contains(&key.as_str())) {
        if let Some(network) = networks.iter().find(|network| spec.compose_network_name(&network.key) == *value) {
            *value = network.scope.engine_name();
        }
    }
    // Without the label, Traefik uses the network in its own settings. It would not find that, and pick any.
    let has_proxy = |network: &&JoinedNetwork| {
        let mut proxies = spec.services.values().filter(|other| other.mounts_engine_socket());
        proxies.any(|proxy| proxy.container.networks.contains_key(&network.key))
    };
    let is_external = |network: &&JoinedNetwork| network.attachment.external.is_some();
    if labels.keys().any(|key| key.starts_with("traefik."))
        && let Some(network) = networks.iter().find(has_proxy).or_else(|| networks.iter().find(is_external))
    {
        labels.entry(TRAEFIK_NETWORK.to_owned()).or_insert_with(|| network.scope.engine_name());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn traefik_gets_dockers_name_for_the_network() {
        let json = r#"{"networks": {"back": {}, "front": {"external": "edge"}}}"#;
        let web = ServiceSpec { container: serde_json::from_str(json).unwrap(), ..testing::service("image") };
        let mut spec = testing::deployment("shop", [("web", web.clone())]);
        spec.networks.entry("front".parse().unwrap()).or_default().external = Some("edge".parse().unwrap());
        let edge = jaco_types::NetworkScope::external(&"edge".parse().unwrap()).engine_name();
        for (key, value, expected) in [
            (TRAEFIK_NETWORK, "shop_back", Some("jaco_shop_back")),
            (TRAEFIK_NETWORK, "edge", Some(&edge)),
            (TRAEFIK_NETWORK, "other", Some("other")),
            ("traefik.enable", "true", Some(&edge)),
            ("other", "edge", None),
        ] {
            let mut labels = [(key.to_owned(), value.to_owned())].into();
            translate(&spec, &web, &mut labels);
            assert_eq!(labels.get(TRAEFIK_NETWORK).map(String::as_str), expected, "{key}={value}");
        }
    }
}
