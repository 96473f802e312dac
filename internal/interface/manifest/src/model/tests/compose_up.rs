//! Tests what `reading: compose-up` changes in the spec.

use jaco_types::{DeploymentSpec, RestartMode};

use super::{Options, build_with, lines, tags, with_web};

const SOCKET: &str = "volumes: ['/var/run/docker.sock:/var/run/docker.sock']";

/// Returns the spec and the diagnostic tags.
pub(super) fn up_with(jaco: &str, compose: &str) -> (DeploymentSpec, Vec<String>) {
    let jaco = format!("deployment: shop\nreading: compose-up\n{jaco}");
    let (spec, diagnostics) = build_with(&jaco, compose, &Options::default());
    (spec.unwrap_or_else(|| panic!("{}", lines(&diagnostics))), Vec::from_iter(tags(&diagnostics)))
}

#[test]
fn only_a_service_without_restart_routes_and_ports_may_complete() {
    let restart = |jaco, keys| up_with(jaco, &with_web(keys)).0.services["web"].restart;
    assert_eq!(restart("", ""), RestartMode::UnlessCompleted);
    for keys in ["restart: always", "expose: [80]", "ports: [80]", "ports: ['8080:80']\nnetwork_mode: host"] {
        assert_eq!(restart("", keys), RestartMode::Always, "{keys}");
    }
    assert_eq!(restart("routes: [{domain: a.test, service: web, port: 80}]", ""), RestartMode::Always);
    assert_eq!(super::web("").restart, RestartMode::Always);
}

#[test]
fn legacy_limits_apply_beside_deploy_resources() {
    let keys = "cpuset: '0'\ncpu_shares: 512\ncpus: 2\ndeploy: {resources: {limits: {memory: 1k}}}";
    let (spec, tags) = up_with("", &with_web(keys));
    let limits = &spec.services["web"].container.resources;
    assert_eq!((limits.cpuset.as_deref(), limits.cpu_shares), (Some("0"), Some(512)));
    assert_eq!((limits.nano_cpus, limits.memory, tags.len()), (Some(2_000_000_000), Some(1024), 0));
    assert_eq!(super::web(keys).container.resources.cpuset, None);
}

#[test]
fn a_program_on_the_docker_socket_manages_the_labeled_services_or_else_all() {
    let managed = |proxy: &str, web: &str| {
        let compose = format!("services: {{proxy: {{image: a, {proxy}}}, web: {{image: a, {web}}}, db: {{image: a}}}}");
        let (spec, tags) = up_with("", &compose);
        let names = spec.services.iter().filter(|(_, service)| service.shares_engine).map(|(name, _)| name.to_string());
        Vec::from_iter(names.chain(tags.into_iter().filter(|tag| tag.contains("labels")))).join(" ")
    };
    let label = "labels: {traefik.enable: 'true'}";
    assert_eq!(managed(SOCKET, label), "proxy web note:labels.proxy");
    assert_eq!(managed(SOCKET, ""), "db proxy web note:labels.proxy");
    assert_eq!(managed(&format!("{SOCKET}, deploy: {{mode: global}}"), ""), "proxy");
    assert_eq!(managed("", label), "web note:labels.proxy_elsewhere");
    assert_eq!(managed("", "labels: {traefik.enable: 'false'}"), "");
}

#[test]
fn a_service_that_relies_on_traefiks_default_rule_gets_a_note() {
    for (proxy, labels, has_note) in [
        ("traefik:3", "", true),
        ("traefik:3", "traefik.enable: 'false'", false),
        ("watchtower", "", false),
        ("mine", "traefik.enable: 'true'", true),
        ("mine", "traefik.enable: 'true', traefik.http.routers.web.rule: 'Host(`a.test`)'", false),
    ] {
        let compose =
            format!("services: {{proxy: {{image: '{proxy}', {SOCKET}}}, web: {{image: a, labels: {{{labels}}}}}}}");
        let tags = up_with("", &compose).1;
        assert_eq!(tags.iter().any(|tag| tag == "note:traefik.default_rule"), has_note, "{proxy} {labels}");
    }
}

#[test]
fn jaco_yaml_can_consent_to_privileges() {
    let compose = with_web("privileged: true\nsecurity_opt: [apparmor=docker-default]");
    assert!(lines(&super::compose(&compose).1).contains("set `allow_privileged: true` in jaco.yaml"));
    let (spec, tags) = up_with("allow_privileged: true", &compose);
    assert!(tags.is_empty() && !spec.services["web"].container.lacks_privileged_label(), "{tags:?}");
    assert!(spec.services["db"].container.labels.is_empty());
}

#[test]
fn other_spellings_of_supported_settings_are_accepted() {
    let relative_device = "volumes: {data: {driver_opts: {type: none, o: bind, device: ./files}}}";
    for (keys, expected) in [
        ("network_mode: bridge, ports: ['8080:80']", r#""networks":{"bridge":{}}"#),
        ("network_mode: 'container:vpn'", r#""network_mode":{"service":"db"}"#),
        ("devices: [nvidia.com/gpu=all]", r#"{"driver":"cdi","device_ids":["nvidia.com/gpu=all"]}"#),
        ("volumes: ['/srv/a/../b:/b']", r#""source":"/srv/b""#),
        ("volumes: ['data:/d']", r#""type":"project","source":"./files""#),
        ("logging: {driver: syslog}", r#""driver":"syslog""#),
        ("ports: ['0:80']", r#""expose":["80/tcp"]"#),
    ] {
        let compose = format!(
            "services: {{db: {{image: a, container_name: vpn}}, web: {{image: a, {keys}}}}}\n{relative_device}"
        );
        let json = serde_json::to_string(&up_with("", &compose).0.services["web"]).unwrap();
        assert!(json.contains(expected), "{keys}: {json}");
    }
}

#[test]
fn each_port_gets_its_addresses_and_forwarding() {
    let proxied = "services: [{name: web, keep_client_address: false}]";
    for (jaco, keys, expected) in [
        ("", "ports: ['8080:80', '443:443']", "443 [] Direct, 8080 [] Direct, note:ports.ingress"),
        (proxied, "ports: ['8080:80', '25:25']", "25 [] Proxy, 8080 [] Proxy"),
        ("", "ports: ['25:2525', '2525:587', '25:25/udp']", "25 [] DirectOnly, 2525 [] DirectOnly, 25 [] Direct"),
        ("", "ports: ['25:25', '587:587']\nlabels: {jaco.io/proxy-protocol: '25'}", "25 [] Proxy, 587 [] DirectOnly"),
        ("", "ports: ['127.0.0.1:8080:80', '[::1]:8080:80']", "8080 [127.0.0.1, ::1] Proxy"),
        ("", "ports: ['127.0.0.1:8080:80', '8080:80', '192.0.2.1:8080:80']", "8080 [] Direct"),
        ("", "ports: ['127.0.0.1:8080:81', '8080:80']", "8080 [] Direct, warning:ports.host_ip"),
        ("", "ports: ['127.0.0.1:80:80']", "80 [127.0.0.1] Proxy, note:ports.ingress"),
        ("", "ports: ['0.0.0.0:8080:80']", "8080 [] Direct, note:ports.wildcard"),
        ("", "ports: ['192.0.2.1:80:80']", "80 [192.0.2.1] DirectOnly, note:ports.ingress_address"),
        (proxied, "ports: ['10000-20000:10000-20000/udp']", "10000-20000 [] DirectOnly"),
    ] {
        let (spec, tags) = up_with(jaco, &with_web(keys));
        let ports = spec.services["web"].ports.iter().map(|port| {
            let (suffix, binding) = (port.binding.range_suffix(), &port.binding);
            format!("{}{suffix} {:?} {:?}", port.host_port, binding.addresses, binding.forwarding)
        });
        assert_eq!(Vec::from_iter(ports.chain(tags)).join(", "), expected, "{keys}");
    }
}

#[test]
fn of_the_high_ports_only_a_wide_range_requires_host_access() {
    for (port, is_required) in [("2000-3000:2000-3000", true), ("192.0.2.1:5432:25", false), ("2525:25", false)] {
        let (spec, _) = up_with("", &with_web(&format!("ports: ['{port}']")));
        let access = jaco_types::HostAccess::of(&spec.services["web"], &spec, &Default::default());
        assert_eq!(!access.is_empty(), is_required, "{port}");
    }
}

#[test]
fn a_change_of_mode_replaces_only_the_containers_with_proxy_labels() {
    let compose = "services: {web: {image: a, labels: {traefik.enable: 'true'}}, db: {image: a}}";
    let older = build_with("deployment: shop\n", compose, &Options::default()).0.unwrap();
    let (spec, _) = up_with("", compose);
    assert_ne!(spec.services["web"].hash(), older.services["web"].hash());
    assert_eq!(spec.services["db"].hash(), older.services["db"].hash());
}

#[test]
fn a_network_gets_its_own_ipv6_subnet_or_the_default_range() {
    let default = "fd6a:6163:6f00::/96";
    let both = "ipam: {config: [{subnet: 172.28.0.0/24}, {subnet: 'fd00:1::/64'}]}";
    let only = |subnet| format!("enable_ipv6: true, ipam: {{config: [{{subnet: '{subnet}'}}]}}");
    for (network, address, expected) in [
        ("enable_ipv6: false".to_owned(), "", String::new()),
        ("enable_ipv6: true".to_owned(), "", default.to_owned()),
        (only("2001:db8:1::/64"), "", "2001:db8:1::/64".to_owned()),
        (only("fd00:1::/112"), "", format!("{default} warning:network.ipam.ipv6")),
        (only("fe80::/64"), "", format!("{default} warning:network.ipam.ipv6")),
        (only("::/0"), "", format!("{default} warning:network.ipam.ipv6")),
        (only("fd00::/8"), "", format!("{default} warning:network.ipam.ipv6")),
        (
            format!("enable_ipv6: true, {both}"),
            "fd00:1::",
            "fd00:1::/64 note:network.ipam warning:networks.ipv6_address".to_owned(),
        ),
        (both.to_owned(), "", "note:network.ipam note:network.ipam.ipv6".to_owned()),
        (format!("enable_ipv6: true, {both}"), "fd00:1::5", "fd00:1::/64 fd00:1::5 note:network.ipam".to_owned()),
        (only("fd00:1::/64"), "fd00:1::5", "fd00:1::/64 warning:networks.ipv6_address".to_owned()),
    ] {
        let attachment = if address.is_empty() { String::new() } else { format!("ipv6_address: '{address}'") };
        let compose = format!(
            "services: {{web: {{image: a, networks: {{net: {{{attachment}}}}}}}}}\nnetworks: {{net: {{{network}}}}}"
        );
        let (spec, tags) = up_with("", &compose);
        let range = spec.networks["net"].ipv6.map(|range| range.0.to_string());
        let address = spec.services["web"].container.networks["net"].ipv6_address.map(|own| own.to_string());
        assert_eq!(Vec::from_iter(range.into_iter().chain(address).chain(tags)).join(" "), expected, "{network}");
    }
}
