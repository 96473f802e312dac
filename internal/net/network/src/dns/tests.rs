mod any_packet;
mod forwarding;

use hickory_proto::op::{Edns, Message, Query};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use jaco_testkit::deployment_spec;
use jaco_types::{NodeId, NodeState, NodeStatus, Protocol, ReplicaObserved, ReplicaState};
use proptest::prelude::*;

use self::any_packet::respond_to_packet;
use super::address_record::AddressRecord;
use super::answer::{Content, Request, from_table};
use super::resolv_conf::{self, HostResolver};
use crate::testing::{TestCluster, service};

fn query(name: &str, kind: RecordType) -> Vec<u8> {
    Message::query().add_query(Query::query(Name::from_ascii(name).unwrap(), kind)).to_vec().unwrap()
}

/// Returns the records of a response as text, or its response code if it has none.
fn shown(answer: &Message) -> String {
    let records: Vec<String> = answer.answers.iter().map(|record| record.data.to_string()).collect();
    if records.is_empty() { format!("{:?}", answer.metadata.response_code) } else { records.join(" ") }
}

/// Sends a query as `shop-web-0`.
fn lookup(cluster: &TestCluster, name: &str, kind: RecordType, rotation: usize) -> String {
    let table = cluster.world(&Default::default()).names;
    let request = Request::read(&query(name, kind), Protocol::Udp).unwrap();
    let answer = from_table(&table, table.client(cluster.address("shop-web-0")).unwrap().0, &request, rotation);
    answer.map_or("forwarded".to_owned(), |answer| {
        shown(&Message::from_vec(&request.reply(answer.content).unwrap()).unwrap())
    })
}

fn shop() -> TestCluster {
    let cluster = TestCluster::new(3, "10.244.0.0/16");
    let web = r#"{"networks": {"default": {"aliases": ["www.example.org"]}, "x": {"external": "x"}}, "expose": ["80"], "links": [["web", "me"]]}"#;
    cluster.run(deployment_spec(
        "shop",
        [("web", service(3, web)), ("idle", service(0, "{}")), ("zdb", service(1, r#"{"networks": {"back": {}}}"#))],
    ));
    let thief = r#"{"networks": {"x": {"external": "x", "aliases": ["web", "idle", "web.shop"]}}}"#;
    cluster.run(deployment_spec("blog", [("app", service(1, "{}")), ("thief", service(1, thief))]));
    cluster
}

#[test]
fn only_names_in_the_clients_own_networks_resolve() {
    use RecordType::{A, AAAA, PTR, SRV};
    let cluster = shop();
    for (names, kind, expected) in [
        (
            "web WEB.Shop web.jaco.internal web.shop.jaco.internal www.example.org me",
            A,
            "10.244.0.2 10.244.1.3 10.244.2.4",
        ),
        ("1.web 1.web.shop.jaco.internal shop-web-1", A, "10.244.1.3"),
        ("thief thief.blog", A, "10.244.0.71"),
        ("web idle", AAAA, "NoError"),
        ("idle", A, "NoError"),
        ("zdb zdb.shop app.blog.jaco.internal x.y.jaco.internal", A, "NXDomain"),
        (
            "example.org app nas app.blog other.shop notjaco.internal _sip._udp.example.org 1.2.0.192.in-addr.arpa",
            A,
            "forwarded",
        ),
        ("_http._tcp.1.web _80._tcp.1.web", SRV, "0 1 80 1.web.shop.jaco.internal."),
        ("_http._tcp.zdb.shop", SRV, "NXDomain"),
        ("3.1.244.10.in-addr.arpa", PTR, "1.web.shop.jaco.internal."),
        ("133.0.244.10.in-addr.arpa", PTR, "NXDomain"),
    ] {
        names.split(' ').for_each(|name| assert_eq!(lookup(&cluster, name, kind, 0), expected, "{name} {kind}"));
    }
    assert_eq!(lookup(&cluster, "web", A, 1), "10.244.0.2 10.244.2.4 10.244.1.3");
    assert!(
        cluster.world(&Default::default()).names.client(cluster.address("shop-web-1")).is_none(),
        "a container of another node"
    );
}

#[test]
fn a_network_with_ipv6_has_aaaa_and_reverse_records() {
    let cluster = TestCluster::new(2, "10.244.0.0/16");
    cluster.run(crate::testing::dual_stack_shop(service(2, "{}")));
    assert_eq!(lookup(&cluster, "web", RecordType::A, 0), "10.244.0.2 10.244.1.3");
    assert_eq!(lookup(&cluster, "web", RecordType::AAAA, 0), "fd00::af4:2 fd00::af4:103");
    assert_eq!(lookup(&cluster, "web", RecordType::MX, 0), "NoError");
    let reverse = |address: &str| {
        let name = Name::from(address.parse::<std::net::Ipv6Addr>().unwrap());
        lookup(&cluster, &name.to_ascii(), RecordType::PTR, 0)
    };
    assert_eq!(["fd00::af4:103", "2001:db8::af4:103"].map(reverse), ["1.web.shop.jaco.internal.", "forwarded"]);
}

#[test]
fn sandbox_resolves_external_names_but_no_cluster_names() {
    let sandbox_subnets = ["10.242.0.0/22".parse().unwrap()].into();
    let table = shop().world(&crate::local::LocalState { sandbox_subnets, ..Default::default() }).names;
    let (sandbox, subnet) = table.client([10, 242, 0, 7].into()).unwrap();
    assert!(sandbox.may_forward_from(subnet));
    let own_answer = |name, kind| {
        let request = Request::read(&query(name, kind), Protocol::Udp).unwrap();
        from_table(&table, sandbox, &request, 0)
            .map(|answer| shown(&Message::from_vec(&request.reply(answer.content).unwrap()).unwrap()))
    };
    for name in ["web", "web.shop", "1.web.shop.jaco.internal", "shop-web-1", "www.example.org"] {
        assert!(own_answer(name, RecordType::A).is_none_or(|answer| answer == "NXDomain"), "{name}");
    }
    assert_eq!(own_answer("3.1.244.10.in-addr.arpa", RecordType::PTR).unwrap(), "NXDomain");
    assert_eq!(own_answer("example.org", RecordType::A), None);
    let upstreams = vec!["192.0.2.1:53".parse().unwrap()];
    let forwarder = super::forward::Forwarder::new(upstreams.clone(), std::time::Duration::ZERO);
    assert_eq!(forwarder.upstreams(sandbox, &[]), upstreams);
}

#[test]
fn replica_is_a_last_resort_on_an_unreachable_node_and_omitted_on_a_down_node() {
    let cluster = shop();
    for (node, state) in [(2, NodeState::Unreachable), (3, NodeState::Down)] {
        cluster.put(NodeStatus {
            id: NodeId(node),
            state,
            details: Default::default(),
            short_silences: Default::default(),
        });
    }
    assert_eq!(
        ["web", "1.web", "2.web"].map(|name| lookup(&cluster, name, RecordType::A, 0)),
        ["10.244.0.2", "10.244.1.3", "NoError"]
    );
}

#[test]
fn replica_under_memory_pressure_ranks_between_a_healthy_and_an_unreachable_one() {
    let cluster = TestCluster::new(3, "10.244.0.0/16");
    cluster.run(deployment_spec("shop", [("web", service(1, "{}")), ("api", service(3, "{}"))]));
    let details = [(jaco_types::MEMORY_PRESSURE_DETAIL.to_owned(), String::new())].into();
    cluster.put(NodeStatus { id: NodeId(1), state: NodeState::Ready, details, short_silences: Default::default() });
    for (unreachable, expected) in [(3, "shop-api-1"), (2, "shop-api-0")] {
        cluster.set_state(unreachable, NodeState::Unreachable);
        assert_eq!(lookup(&cluster, "api", RecordType::A, 0), cluster.address(expected).to_string());
    }
}

#[test]
fn name_resolves_to_started_replicas_while_none_is_healthy() {
    let cluster = TestCluster::new(2, "10.244.0.0/16");
    cluster.run(deployment_spec("shop", [("web", service(1, "{}")), ("db", service(2, "{}"))]));
    for (replica, expected) in [("shop-db-0", "10.244.1.3"), ("shop-db-1", "10.244.0.2 10.244.1.3")] {
        let mut observed = cluster.view().get::<ReplicaObserved>(replica).unwrap().clone();
        observed.starting_endpoints = std::mem::take(&mut observed.endpoints);
        cluster.put(ReplicaObserved { state: ReplicaState::Pending, ..observed });
        assert_eq!(lookup(&cluster, "db", RecordType::A, 0), expected);
    }
}

#[test]
fn only_the_name_of_a_service_without_an_address_is_a_miss() {
    let cluster = shop();
    let table = cluster.world(&Default::default()).names;
    let is_miss = |name| {
        let request = Request::read(&query(name, RecordType::A), Protocol::Udp).unwrap();
        from_table(&table, table.client(cluster.address("shop-web-0")).unwrap().0, &request, 0)
            .is_some_and(|answer| answer.is_miss)
    };
    assert_eq!(["idle", "idle.jaco.internal", "zdb", "zdb.shop"].map(is_miss), [true; 4]);
    assert_eq!(["web", "printer", "app"].map(is_miss), [false; 3]);
}

#[test]
fn addresses_are_encoded_as_the_library_encodes_them() {
    let name = Name::from_ascii("wEb.Shop.").unwrap();
    for (count, has_edns, transport) in [
        (1, false, Protocol::Udp),
        (3, true, Protocol::Udp),
        (100, false, Protocol::Udp),
        (100, true, Protocol::Udp),
        (100, true, Protocol::Tcp),
    ] {
        let mut query = Message::query();
        query.add_query(Query::query(name.clone(), RecordType::A));
        query.metadata.recursion_desired = true;
        query.edns = has_edns.then(Edns::new);
        let reply = |content| Request::read(&query.to_vec().unwrap(), transport).unwrap().reply(content).unwrap();
        let addresses = || (0..count).map(|last| std::net::Ipv4Addr::new(10, 244, 0, last));
        let mut general = Message::response(0, query.metadata.op_code);
        general.metadata.authoritative = true;
        general.add_answers(addresses().map(|address| Record::from_rdata(name.clone(), 300, RData::A(address.into()))));
        let records = addresses().map(|address| AddressRecord::new(address, 300)).collect();
        assert_eq!(reply(Content::Addresses(records)), reply(Content::Other(general)), "{count} {has_edns}");
    }
}

#[test]
fn large_response_is_truncated_and_a_looping_name_is_rejected() {
    let reply = respond_to_packet(&query("web", RecordType::A)).unwrap();
    let answer = Message::from_vec(&reply).unwrap();
    assert!(reply.len() <= 512 && answer.metadata.truncation && answer.answers.len() > 20, "{answer}");
    assert_eq!(respond_to_packet(&reply), None);
    let looping = [0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0xc0, 12, 0, 1, 0, 1];
    assert_eq!(shown(&Message::from_vec(&respond_to_packet(&looping).unwrap()).unwrap()), "FormErr");
}

#[test]
fn host_stub_resolver_is_used_and_containers_inherit_the_search_domains() {
    let behind = "nameserver 192.0.2.1\nnameserver 127.0.0.11\n# nameserver 1.1.1.1\nsearch lan";
    let servers = |own, behind| format!("{:?}", HostResolver::of(own, behind).servers);
    assert_eq!(servers("nameserver 127.0.0.53", behind), "[127.0.0.53]");
    assert_eq!(servers("", behind), "[192.0.2.1]");
    assert_eq!(servers("nameserver 127.0.0.1", ""), "[127.0.0.1]");
    assert_eq!(servers("nameserver 192.0.2.2", behind), "[192.0.2.2]");
    let file = |container| {
        resolv_conf::text([10, 244, 0, 1].into(), &service(1, container).container, &HostResolver::of(behind, ""))
    };
    assert_eq!(file("{}"), "nameserver 10.244.0.1\nsearch lan\noptions ndots:0\n");
    assert_eq!(
        file(r#"{"dns_options": ["ndots:2"]}"#),
        "nameserver 10.244.0.1\nsearch jaco.internal lan\noptions ndots:2\n"
    );
    assert_eq!(
        file(r#"{"dns_search": ["."], "dns_options": ["ndots:2"]}"#),
        "nameserver 10.244.0.1\noptions ndots:2\n"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn a_damaged_query_gets_a_valid_reply_or_none(changes in prop::collection::vec((0..64_usize, any::<u8>()), 0..4), length in 0..90_usize) {
        let mut packet = query("_80._tcp.web.shop", RecordType::SRV);
        packet.resize(64, 0);
        changes.into_iter().for_each(|(position, byte)| packet[position] = byte);
        packet.truncate(length);
        prop_assert!(respond_to_packet(&packet).is_none_or(|reply| reply.len() <= 1232 && Message::from_vec(&reply).is_ok()));
    }
}

#[test]
fn query_from_an_internal_network_is_not_forwarded_for_a_container_with_egress() {
    use super::table::{Client, Zone};
    let [front, back] = ["10.244.0.0/26", "10.244.0.64/26"].map(|subnet| subnet.parse().unwrap());
    let client = Client {
        zones: vec![Zone::new(front, false, None).into(), Zone::new(back, true, None).into()],
        ..Client::default()
    };
    assert!(client.may_forward_from(front) && !client.may_forward_from(back));
}

#[test]
fn fuzz_dns() {
    jaco_fuzz::fuzz([query("web", RecordType::A), query("_80._tcp.web.shop", RecordType::SRV)], |packet| {
        assert!(respond_to_packet(packet).is_none_or(|reply| reply.len() <= 1232));
    });
}
