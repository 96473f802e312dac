//! Translates the labels that tell a proxy on the Docker socket through which network to reach a container. They contain
//! Docker Compose's name for the network, and JACO gives it another one.

use std::collections::BTreeMap;

use jaco_types::{DeploymentSpec, JoinedNetwork, ServiceSpec};

const TRAEFIK_NETWORK: &str = "traefik.docker.network";
const CADDY_NETWORK: &str = "caddy_ingress_network";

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
