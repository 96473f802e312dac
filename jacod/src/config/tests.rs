use super::*;

fn host_environment() -> HostEnvironment {
    HostEnvironment {
        system_hostname: "node-a".into(),
        interfaces: vec![Interface { name: "eth0".into(), address: [192, 168, 1, 5].into() }],
        log_override: None,
    }
}

fn problems(text: &str) -> Vec<String> {
    Config::parse(text, &host_environment()).unwrap_err()
}

#[test]
fn a_missing_file_means_the_defaults() {
    let config = Config::load(Path::new("/nonexistent/jacod.yaml"), &host_environment()).unwrap();
    assert_eq!(config.data_dir, Path::new("/var/lib/jaco"));
    assert_eq!(config.listen_addr, "192.168.1.5:7000".parse().unwrap());
    assert_eq!(config.cluster_addr, "192.168.1.5:7001".parse().unwrap());
    assert_eq!(config.http_addr, "0.0.0.0:80".parse().unwrap());
    assert_eq!(config.hostname.as_str(), "node-a");
    assert_eq!(config.node_down_after, Duration::from_secs(10));
    assert_eq!(config.store_quota, 256 << 20);
}

#[test]
fn effective_configuration_round_trips() {
    let config = Config::parse(
        "hostname: other\nstore_quota: 2GiB\ndns:\n  forwarders: [9.9.9.9, '1.1.1.1:5353']\n\
         log_export: {url: 'https://loki.test/otlp/v1/logs', headers_file: /etc/headers}\n",
        &host_environment(),
    )
    .unwrap();
    assert_eq!(
        Config::parse(&config.to_yaml(), &host_environment()).unwrap(),
        Config { is_address_auto_selected: false, ..config }
    );
}

#[test]
fn each_rule_names_its_key() {
    for (text, key) in [
        ("data_dir: relative", "data_dir"),
        ("volume_group: /dev/vg0", "volume_group"),
        ("listen_addr: nonsense", "listen_addr"),
        ("listen_addr: 10.0.0.1:7000\ncluster_addr: 10.0.0.1:7000", "cluster_addr"),
        ("wg_port: 0", "wg_port"),
        ("wg_port: 65536", "wg_port"),
        ("log_level: loud", "log_level"),
        ("ipam_pool: 10.0.0.0/24", "ipam_pool"),
        ("ipam_pool: 10.1.2.3/16", "ipam_pool"),
        ("ipam_pool: 10.0.0.0/8", "mesh_cidr"),
        ("node_status_interval: 1s", "node_status_interval"),
        ("node_down_after: 1s", "node_down_after"),
        ("store_quota: 1000000", "store_quota"),
        ("store_quota: 15MiB", "store_quota"),
        ("store_quota: 17GiB", "store_quota"),
        ("log_export: {url: loki.test}", "log_export"),
        ("log_export: {url: 'http://loki.test/v1/logs', ca_file: ca.pem}", "log_export"),
        ("acme_ca: http://plain", "acme_ca"),
        ("dns: {forwarders: [127.0.0.11]}", "dns.forwarders"),
        ("dns: {forwarders: [10.244.3.1]}", "dns.forwarders"),
        ("dns: {forwarders: [somewhere]}", "dns.forwarders"),
        ("hostname: 'not a host'", "hostname"),
        ("metrics_addr: 0.0.0.0:9100", "metrics_addr"),
        ("allowed_binds: [relative]", "allowed_binds"),
        ("allowed_binds: [/srv/../etc]", "allowed_binds"),
        ("allowed_binds: [/]", "allowed_binds"),
        ("allowed_binds: [/var/lib]", "allowed_binds"),
        ("allowed_binds: [/var/lib/jaco/node]", "allowed_binds"),
        ("allowed_binds: [/run//docker.sock]", "allowed_binds"),
        ("data_dir: /srv/jaco\nallowed_binds: [/srv]", "allowed_binds"),
        ("allowed_binds: [/srv/media/films, /srv/media]", "allowed_binds"),
    ] {
        let found = problems(text);
        assert!(found.iter().any(|problem| problem.starts_with(&format!("{key}:"))), "{text}: {found:?}");
    }
}

#[test]
fn allowed_binds_are_normalized() {
    let config = Config::parse("allowed_binds: [/srv//media/, /srv/media-2]", &host_environment()).unwrap();
    assert_eq!(config.allowed_binds.iter().collect::<Vec<_>>(), ["/srv/media", "/srv/media-2"]);
    assert_eq!(
        Config::parse(&config.to_yaml(), &host_environment()).unwrap(),
        Config { is_address_auto_selected: false, ..config }
    );
}

#[test]
fn an_unknown_key_is_named() {
    assert!(problems("data_dri: /x").join(" ").contains("data_dri"));
    assert!(problems("dns: {forwarder: []}").join(" ").contains("forwarder"));
}

#[test]
fn all_problems_are_reported_at_once() {
    let found = problems("advertise_ip: x\nacme_ca: x\nlog_quota: x\nlog_level: loud\nwg_port: 0\ndata_dir: x");
    let keys = Vec::from_iter(found.iter().map(|problem| problem.split(':').next().unwrap()));
    assert_eq!(keys, ["data_dir", "wg_port", "log_level", "log_quota", "acme_ca", "advertise_ip"]);
}

#[test]
fn a_duration_of_zero_means_the_default() {
    let config = |text| Config::parse(text, &host_environment()).unwrap();
    let zero = config("node_status_interval: '0'\ndns: {forwarder_timeout: 0s}");
    assert_eq!([zero.node_status_interval, zero.dns_forwarder_timeout].map(|value| value.as_secs()), [30, 2]);
    assert_eq!(zero, config("# no key"));
}

#[test]
fn explicit_host_of_one_address_applies_to_the_other() {
    let config = Config::parse("cluster_addr: 10.0.0.9:7001", &host_environment()).unwrap();
    assert_eq!(config.listen_addr, "10.0.0.9:7000".parse().unwrap());
    assert!(!config.is_address_auto_selected);
}

#[test]
fn the_environment_overrides_the_level() {
    let mut environment = host_environment();
    environment.log_override = Some("debug".into());
    assert_eq!(Config::parse("log_level: error", &environment).unwrap().log_level, LogLevel::Debug);
}

#[test]
fn private_lan_before_overlay_and_never_public() {
    let interface = |name: &str, address: [u8; 4]| Interface { name: name.into(), address: address.into() };
    let choose = |list: &[Interface]| choose_address(list, PreviousAddress::Nothing);
    assert_eq!(
        choose(&[
            interface("tailscale0", [100, 100, 1, 1]),
            interface("eth1", [10, 0, 0, 2]),
            interface("eth0", [10, 0, 0, 1])
        ]),
        Some([10, 0, 0, 1].into())
    );
    assert_eq!(choose(&[interface("wg0", [10, 9, 0, 1])]), Some([10, 9, 0, 1].into()));
    assert_eq!(choose(&[interface("eth0", [8, 8, 8, 8]), interface("lo", [127, 0, 0, 1])]), None);
    assert_eq!(choose(&[interface("docker0", [172, 17, 0, 1]), interface("jaco0", [10, 243, 0, 1])]), None);
    assert_eq!(choose(&[interface("eth0", [169, 254, 1, 1])]), None);
}

#[test]
fn missing_address_error_names_the_keys_to_set() {
    let environment = HostEnvironment { interfaces: Vec::new(), ..host_environment() };
    let found = Config::parse("", &environment).unwrap_err();
    assert!(found[0].contains("listen_addr and cluster_addr"), "{found:?}");
    assert!(Config::parse("listen_addr: 127.0.0.1:7000", &environment).is_ok());
}

#[test]
fn public_only_address_error_includes_the_two_lines_that_select_it() {
    let interface = |name: &str, address: [u8; 4]| Interface { name: name.into(), address: address.into() };
    let interfaces = vec![
        interface("lo", [127, 0, 0, 1]),
        interface("docker0", [172, 17, 0, 1]),
        interface("eth0", [203, 0, 113, 5]),
    ];
    let environment = HostEnvironment { interfaces, ..host_environment() };
    let found = Config::parse("listen_addr: 0.0.0.0:9000", &environment).unwrap_err();
    assert!(found[0].contains("203.0.113.5 (eth0)"), "{found:?}");
    let lines = found[0].split_once('\n').unwrap().1;
    assert_eq!(lines, "listen_addr: 203.0.113.5:9000\ncluster_addr: 203.0.113.5:7001");
    let config = Config::parse(lines, &environment).unwrap();
    assert_eq!(config.cluster_addr, "203.0.113.5:7001".parse().unwrap());
}

fn cluster(config: &Config) -> jaco_types::ClusterMeta {
    jaco_types::ClusterMeta {
        cluster_id: "id".into(),
        name: "name".into(),
        incarnation: 1,
        feature_level: 1,
        created_at_ms: 0,
        ipam_pool: config.ipam_pool,
        extra_ipam_pools: Vec::new(),
        mesh_cidr: config.mesh_cidr,
        node_down_after_ms: 30_000,
        serves_ipv6: false,
    }
}

#[test]
fn keys_that_differ_from_the_cluster_are_reported() {
    let config = Config::parse("node_down_after: 30s", &host_environment()).unwrap();
    let mut cluster = cluster(&config);
    assert!(config.mismatches(&cluster).is_empty());
    cluster.node_down_after_ms = 10_000;
    cluster.ipam_pool = "10.0.0.0/12".parse().unwrap();
    let found = config.mismatches(&cluster);
    assert_eq!(found.len(), 2);
    assert!(found[0].starts_with("ipam_pool: 10.244.0.0/16 in the file"), "{found:?}");
}

#[test]
fn cluster_wide_settings_override_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::parse("http_addr: 127.0.0.1:8080", &host_environment()).unwrap();
    assert_eq!(ClusterSettings::read(dir.path()).unwrap(), None, "no cluster yet");
    std::fs::create_dir(dir.path().join("node")).unwrap();
    cluster::save(dir.path(), &cluster(&config), None).unwrap();
    assert_eq!(ClusterSettings::read(dir.path()).unwrap(), None, "not joined");
    let join = |id: &str| {
        let text = format!(r#"{{"format":1,"cluster_id":"{id}","hostname":"first-name"}}"#);
        std::fs::write(dir.path().join("node/join.json"), text).unwrap();
    };
    join("another");
    assert_eq!(ClusterSettings::read(dir.path()).unwrap(), None, "left over from another cluster");
    join("id");
    let membership = ClusterSettings::read(dir.path()).unwrap().unwrap();
    let text = config.to_effective_yaml(&membership);
    assert!(text.starts_with("# node_down_after: 10s in the file, but 30s in the cluster\n# hostname: "), "{text}");
    let read = Config::parse(&text, &host_environment()).unwrap();
    assert_eq!((read.node_down_after, read.hostname.as_str()), (Duration::from_secs(30), "first-name"));
    assert_eq!(read.http_addr, config.http_addr);
}

#[test]
fn a_node_keeps_its_address_while_it_has_it() {
    let interface = |name: &str, address: &str| Interface { name: name.into(), address: address.parse().unwrap() };
    let chosen = |list: &[Interface], previous| choose_address(list, previous).unwrap().to_string();
    let droplet = [interface("eth0", "203.0.113.5"), interface("eth0", "10.17.0.5"), interface("eth1", "10.114.0.2")];
    let floating = [interface("eth0", "10.0.0.9"), interface("eth0", "10.0.0.2")];
    let with_bridge = [interface("lxdbr0", "10.9.0.1"), interface("tailscale0", "100.64.0.7")];
    assert_eq!(
        [&droplet[..], &floating, &with_bridge].map(|list| chosen(list, PreviousAddress::Nothing)),
        ["10.114.0.2", "10.0.0.9", "100.64.0.7"]
    );

    let directory = tempfile::tempdir().unwrap();
    let previous = || PreviousAddress::read(directory.path());
    std::fs::create_dir(directory.path().join("node")).unwrap();
    std::fs::write(directory.path().join("node/join.json"), "").unwrap();
    assert_eq!(chosen(&floating, previous()), "10.0.0.2", "an upgrade changes no address");
    PreviousAddress::save(directory.path(), "10.17.0.5".parse().unwrap(), &droplet).unwrap();
    assert_eq!([chosen(&droplet, previous()), chosen(&floating, previous())], ["10.17.0.5", "10.0.0.9"]);
}

#[test]
fn a_node_behind_nat_binds_one_address_and_announces_another() {
    let config = Config::parse("advertise_ip: 203.0.113.5\nlog_level: INFO", &host_environment()).unwrap();
    let node = crate::node_record::local_node_record(&config, jaco_types::NodeId(1), 0);
    assert_eq!(
        [node.address, node.grpc_address, node.cluster_address],
        ["203.0.113.5", "203.0.113.5:7000", "203.0.113.5:7001"]
    );
    assert_eq!(config.cluster_addr.to_string(), "192.168.1.5:7001");
    assert!(problems("advertise_ip: 203.0.113.5:7000")[0].contains("without a port"));
}
