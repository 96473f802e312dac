//! Lets a project use the external network that has the name of one of its own, as Docker Compose reuses an existing
//! network. A proxy's project typically declares the network that other projects join.

use jaco_proto::v1::{self, remark::Severity};
use jaco_state::View;
use jaco_types::{DeploymentSpec, ErrorCode, ExternalNetwork, NetworkName, NetworkSpec, UserError};

/// Returns a remark for each network that it replaces.
pub(crate) fn join(view: &View, spec: &mut DeploymentSpec) -> Vec<v1::Remark> {
    let existing = |(key, name): (&NetworkName, String)| Some((key.clone(), view.get::<ExternalNetwork>(&name)?));
    let mut remarks = Vec::new();
    for (key, ExternalNetwork { name, ipv6 }) in Vec::from_iter(spec.shareable_networks().filter_map(existing)) {
        let external = NetworkSpec { external: Some(name.clone()), ..NetworkSpec::default() };
        let wants_ipv6 = spec.networks.insert(key.clone(), external).is_some_and(|own| own.ipv6.is_some());
        for attachment in spec.services.values_mut().filter_map(|service| service.container.networks.get_mut(&key)) {
            attachment.external = Some(name.clone());
        }
        let active = view.active_spec(&spec.name).and_then(|active| active.networks.get(&key));
        let (severity, lack) = match wants_ipv6 && !ipv6 {
            true => (Severity::Warning, ", and has no IPv6 because it was created without `--ipv6`"),
            false if active.is_some_and(|active| active.external.is_none()) => (Severity::Warning, "; it was private"),
            false => (Severity::Note, ""),
        };
        let text = format!("network {key} is the external network {name}, which any deployment can join{lack}");
        remarks.push(jaco_proto::remark_to_wire(severity, UserError::new(ErrorCode::ValidationFailed, text)));
    }
    remarks
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::cluster_store;

    use super::*;

    #[test]
    fn only_a_plain_network_in_compose_up_joins_the_external_network_with_its_name() {
        let cluster = cluster_store(&["a"]);
        let edge = ExternalNetwork { name: NetworkName::new("edge").unwrap(), ipv6: false };
        cluster.write(|transaction| _ = transaction.put(edge)).unwrap();
        for (reading, network, expected) in [
            ("compose-up", "name: edge", Some(Severity::Note)),
            ("compose-up", "name: edge, enable_ipv6: true", Some(Severity::Warning)),
            ("compose-up", "name: edge, internal: true", None),
            ("compose-up", "name: other", None),
            ("compose", "name: edge", None),
        ] {
            let jaco = format!("deployment: shop\nreading: {reading}");
            let compose = format!("services: {{web: {{image: a, networks: [net]}}}}\nnetworks: {{net: {{{network}}}}}");
            let resolved = jaco_manifest::resolve(&jaco, &compose, &Default::default(), &Default::default());
            let mut spec = resolved.spec.unwrap();
            let remarks = join(&cluster.store.view(), &mut spec);
            assert_eq!(remarks.first().map(v1::Remark::severity), expected, "{reading} {network}");
            let scope = spec.networks_of(&spec.services["web"]).remove(0).scope;
            assert_eq!(scope.engine_name() == "jaco__edge", expected.is_some(), "{reading} {network}");
        }
    }
}
