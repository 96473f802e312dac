//! Tests the output on terminals of several sizes, with long names and many rows.

use super::*;
use crate::screen::Screen;

#[test]
fn status_on_a_terminal_of_80_columns() {
    let view = status::Status::try_from(fixtures::status()).unwrap();
    let expected = "\
Deployments:
DEPLOYMENT  STATUS  READY  REVISION
shop        ACTIVE  1/2    4

Replicas:
REPLICA     STATE    HOST  AGE  RESTARTS  IMAGE  PORTS
shop-web-1  FAILED   n1    -    3         web:1  8080->80
shop-web-0  RUNNING  n1    1m   0         web:1  8080->80

✗ shop-web-1: restart_exhausted: it ended three times in a row (exit 1)
  more: jaco logs shop/web

Routes:
DOMAIN        PATH  DEPLOYMENT  SERVICE  PORT  TLS  HOSTS
shop.example  /     shop        web      8080  OFF  n1
";
    assert_eq!(view.on_screen(&Screen::plain(80, 24)), expected);
}

/// Returns forty replicas with long names, of which the last has failed, and a deployment that is waiting for a host.
fn crowded() -> v1::StatusResponse {
    let long = |mut replica: v1::Replica| {
        replica.host = "node-1.eu-central.example.org".into();
        replica.image = "registry.example.org/department/team/storefront-web:2026.12.17".into();
        replica
    };
    let mut replicas: Vec<v1::Replica> =
        (0..39).map(|index| long(replica(&format!("storefront-production-web-{index}")))).collect();
    replicas.push(v1::Replica {
        message: Some(
            "it could not read /etc/storefront/production/settings.yaml, which somebody else has locked".into(),
        ),
        ..long(failing("storefront-production-web-39"))
    });
    let waiting = v1::Deployment {
        name: "backup".into(),
        status: v1::DeploymentStatus::Pending.into(),
        status_details: map(&[
            ("reason", "cannot_satisfy_host_placement"),
            ("missing", "node-7.eu-central.example.org"),
        ]),
        unplaced_replicas: [("db".into(), 2)].into(),
        ..fixtures::deployment()
    };
    v1::StatusResponse { deployments: vec![fixtures::deployment(), waiting], replicas, ..v1::StatusResponse::default() }
}

#[test]
fn long_names_and_many_rows_fit_every_width_without_truncating_reasons() {
    let view = status::Status::try_from(crowded()).unwrap();
    for columns in [80, 120] {
        let text = view.on_screen(&Screen::plain(columns, 24));
        assert!(text.lines().all(|line| console::measure_text_width(line) <= columns), "{text}");
        assert!(!text.contains('…'), "{text}");
        let rows = Vec::from_iter(text.lines().filter(|line| line.starts_with("storefront-production-web-")));
        assert_eq!(rows.len(), 40, "{text}");
        for (row, (end, state)) in
            rows.iter().zip([("-web-39", "FAILED"), ("-web-0", "RUNNING"), ("-web-1", "RUNNING")])
        {
            let name = row.split_whitespace().next().unwrap();
            assert!(name.ends_with(end) && row.contains(state), "{row}");
            assert!(row.contains("node-1.eu-central.example.org"), "{row}");
        }
        assert_eq!(text.matches("storefront-web:2026.12.17").count(), 40, "{text}");
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for whole in [
            "backup PENDING 0/2",
            "✗ storefront-production-web-39: restart_exhausted: it could not read /etc/storefront/production/settings.yaml, \
             which somebody else has locked (exit 1) more: jaco logs shop/web",
            "✗ backup: cannot_satisfy_host_placement (missing=node-7.eu-central.example.org)",
        ] {
            assert!(words.contains(whole), "{whole} is not in\n{text}");
        }
    }
    let piped = view.table();
    assert!(!piped.contains('…') && piped.contains("node-1.eu-central.example.org"), "{piped}");
    let rows: Vec<&str> = piped.lines().filter_map(|line| line.strip_prefix("storefront-production-")).collect();
    for (row, start) in rows.iter().zip(["web-39 ", "web-0 ", "web-1 ", "web-2 "]) {
        assert!(row.starts_with(start), "{row}");
    }
    let json = object(&view);
    assert_eq!(json["replicas"][10]["id"], "storefront-production-web-10", "JSON has the order of names alone");
}

#[test]
fn domains_and_hostnames_are_not_truncated_at_80_columns() {
    let route = v1::Route {
        domain: "storefront.staging.example.org".into(),
        hosts: vec!["node-1.eu-central.example.org".into(), "node-2.eu-central.example.org".into()],
        ..fixtures::route()
    };
    let view = status::Status::try_from(v1::StatusResponse { routes: vec![route], ..Default::default() }).unwrap();
    let expected = "\
Routes:
DOMAIN                          PATH  DEPLOYMENT  SERVICE  PORT  TLS
storefront.staging.example.org  /     shop        web      8080  OFF
  hosts: node-1.eu-central.example.org,node-2.eu-central.example.org
";
    assert_eq!(view.on_screen(&Screen::plain(80, 24)), expected);
}

#[test]
fn one_very_long_domain_leaves_the_other_routes_on_one_line() {
    let long = "customer-portal.staging.eu-central-1.internal.a-long-company-name.example.org";
    let route = |domain: &str| v1::Route { domain: domain.into(), ..fixtures::route() };
    let routes = Vec::from(["blog.example", long, "shop.example"].map(route));
    let view = status::Status::try_from(v1::StatusResponse { routes, ..Default::default() }).unwrap();
    let expected = "\
Routes:
DOMAIN        PATH  DEPLOYMENT  SERVICE  PORT  TLS  HOSTS
blog.example  /     shop        web      8080  OFF  n1
customer-portal.staging.eu-central-1.internal.a-long-company-name.example.org
  path: /  deployment: shop  service: web  port: 8080  tls: OFF  hosts: n1
shop.example  /     shop        web      8080  OFF  n1
";
    assert_eq!(view.on_screen(&Screen::plain(80, 24)), expected);
    assert_eq!(view.on_screen(&Screen::plain(140, 24)).lines().count(), 5, "with room it is a row like the others");
}

#[test]
fn a_filter_keeps_the_rows_that_have_its_text() {
    let view = status::Status::try_from(fixtures::status()).unwrap();
    let ids = |text: &str| view.matching(text).replicas.iter().map(|row| row.id.clone()).collect::<Vec<_>>();
    assert_eq!(ids("WEB-1"), ["shop-web-1"]);
    assert_eq!(ids("running"), ["shop-web-0"]);
    assert!(ids("nothing").is_empty());
}

#[test]
fn empty_status_shows_a_hint_on_a_terminal_and_three_tables_in_a_pipe() {
    let view = status::Status::try_from(v1::StatusResponse::default()).unwrap();
    assert_eq!(view.on_screen(&Screen::plain(80, 24)), "Nothing is deployed yet. To deploy: jaco apply compose.yml\n");
    assert_eq!(view.table().matches(":\n").count(), 3);
}

#[test]
fn the_node_list_is_a_table_on_a_terminal_with_trouble_first() {
    let member = |hostname: &str, state: v1::NodeState, details: &[(&str, &str)]| v1::NodeInfo {
        hostname: hostname.into(),
        address: "10.0.0.1:7001".into(),
        status: state.into(),
        suffrage: v1::Suffrage::Voter.into(),
        version: "0.0.1".into(),
        status_details: map(details),
        ..v1::NodeInfo::default()
    };
    let nodes = vec![
        member("n10", v1::NodeState::Ready, &[]),
        member("n2", v1::NodeState::Ready, &[]),
        member("n3", v1::NodeState::Joining, &[("engine", "it is not responding")]),
    ];
    let view = node_list::NodeList::try_from(v1::NodeListResponse { nodes }).unwrap();
    assert_eq!(
        view.on_screen(&Screen::plain(80, 24)),
        "NODE  STATUS   ROLE   ADDRESS        VERSION\n\
         n3    JOINING  VOTER  10.0.0.1:7001  0.0.1\n\
         n2    READY    VOTER  10.0.0.1:7001  0.0.1\n\
         n10   READY    VOTER  10.0.0.1:7001  0.0.1\n\
         ✗ n3: engine=it is not responding\n"
    );
    assert!(view.table().starts_with("n2\t10.0.0.1:7001\tNODE_STATUS_READY\tVOTER\t0.0.1\nn3\t"));
}

#[test]
fn commands_and_secrets_are_not_broken_on_the_narrowest_terminal() {
    let secret = "a1b2".repeat(32);
    let init = init::Initialized {
        cluster_id: "id".into(),
        cluster_name: "prod".into(),
        operator_token: secret.clone(),
        recovery_key: secret.clone(),
        ca_fingerprint: secret.clone(),
        systemd_enabled: false,
        context_file: None,
        unit: String::new(),
    };
    let issued = token::Issued {
        identity: "ci".into(),
        token: secret.clone(),
        issued_at: String::new(),
        allows_privileged: false,
        role: jaco_types::Role::Admin,
        deployments: Vec::new(),
        certificate_dir: None,
        context_file: None,
    };
    let join = node_list::JoinToken::new(secret.clone(), v1::IssueJoinTokenResponse::default(), false);
    let screen = Screen::plain(20, 5);
    assert_eq!(init.on_screen(&screen).matches(&secret).count(), 3);
    assert!(issued.on_screen(&screen).contains(&secret));
    assert!(join.on_screen(&screen).contains(&format!("--token={secret}\n")));
}

#[test]
fn full_container_id_fits_80_columns() {
    let id = "0123456789abcdef".repeat(4);
    let view =
        replica_detail::Detail::try_from(v1::Replica { container_id: Some(id.clone()), ..replica("shop-web-0") });
    let view = view.unwrap();
    let text = view.on_screen(&Screen::plain(80, 24));
    assert!(text.contains(&format!("\nContainer:\n{:16}{id}\n", "")), "{text}");
    assert!(view.table().contains(&format!("\nContainer:       {id}\n")), "a script gets one line");
}

#[test]
fn status_shows_floating_ips_and_dns_records_even_without_deployments() {
    let ip = v1::FloatingIp {
        address: "192.0.2.100".into(),
        state: "active".into(),
        hostname: "n1".into(),
        candidates: vec!["n1".into(), "n2".into()],
        ..Default::default()
    };
    let (name, addresses) = ("shop.example".into(), vec!["192.0.2.1".into()]);
    let name = v1::DnsName { name, ttl: 60, state: "active".into(), addresses, ..Default::default() };
    let failover = v1::FailoverStatus { floating_ips: vec![ip], dns_names: vec![name], dns_zones: Vec::new() };
    let expected = "Floating IPs: ADDRESS STATE NODE CANDIDATES METHOD 192.0.2.100 active n1 n1,n2 ARP \
                    DNS records: NAME STATE TTL ADDRESSES UNMANAGED shop.example active 60s 192.0.2.1 -";
    for rest in [fixtures::status(), v1::StatusResponse::default()] {
        let view = status::Status::try_from(v1::StatusResponse { failover: Some(failover.clone()), ..rest }).unwrap();
        for text in [view.table(), view.on_screen(&Screen::plain(80, 24))] {
            assert!(Vec::from_iter(text.split_whitespace()).join(" ").contains(expected), "{text}");
        }
        let json = object(&view);
        assert_eq!(json["floating_ips"][0]["hostname"], "n1");
        assert_eq!(json["dns_names"][0]["ttl_seconds"], 60);
    }
}
