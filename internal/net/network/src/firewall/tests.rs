use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use jaco_types::Ipv6Range;
use rustix::net::{AddressFamily, SocketFlags, SocketType};

use super::*;
use crate::redirects::Redirect;
use crate::testing::Namespace;

fn policy(scopes: u32) -> Policy {
    let bridge = |number: u32| {
        let remote_subnets = BTreeSet::from_iter((0..4).map(|node| (0x0a00_0000 + (number * 4 + node) * 64).into()));
        let ipv6 = remote_subnets.iter().map(|subnet| Ipv6Range::DEFAULT.address(*subnet)).collect();
        (
            format!("jaco-{number:010}"),
            Bridge {
                comment: format!("shop/n{number}"),
                internal: number == 0,
                remote_subnets,
                remote_ipv6_subnets: (number % 2 == 1).then_some(ipv6),
                workers: [[10, 16, 0, 9].into()].into(),
            },
        )
    };
    let protocol = jaco_types::Protocol::Udp;
    let targets = ["10.0.0.2:80", "10.0.0.3:80"].map(|target| target.parse().unwrap()).into();
    Policy {
        resets_untracked: false,
        workers: [([10, 16, 0, 9].into(), WorkerAccess { serves_ingress: false, ports: [7800].into() })].into(),
        sandboxes: Default::default(),
        ipv6_ranges: vec![Ipv6Range::DEFAULT.subnet("10.0.0.0/12".parse().unwrap())],
        cluster_ranges: ["10.0.0.0/12", "10.16.0.0/16", "172.28.0.0/24"].map(|range| range.parse().unwrap()).into(),
        mesh: "10.16.0.0/16".parse().unwrap(),
        dns_port: 653,
        bridges: (0..scopes).map(bridge).collect(),
        ports: vec![
            KernelPort { protocol, address: None, ports: 9000..=9000, targets: Vec::clone(&targets) },
            KernelPort { protocol, address: Some([192, 0, 2, 1].into()), ports: 10000..=20000, targets },
            KernelPort { protocol, address: None, ports: 9000..=9000, targets: vec!["[fd00::2]:80".parse().unwrap()] },
        ],
        masked_gateways: [([10, 0, 0, 1].into(), [10, 16, 0, 1].into())].into(),
        unmasked_containers: Default::default(),
    }
}

#[test]
fn networks_change_set_elements_but_no_rules() {
    let Some(namespace) = Namespace::new("networks_change_set_elements_but_no_rules") else { return };
    let mut firewall = namespace.inside(Firewall::open).unwrap();
    // The handles of the table and its rules change when it is replaced.
    let rules = || namespace.shell("nft --terse --handle list table inet jaco");
    firewall.apply(policy(1000)).unwrap();
    let before = rules();
    for scopes in (0..100).chain([1000, 2]) {
        firewall.apply(policy(scopes)).unwrap();
        assert!(!firewall.has_drifted(), "{scopes}");
    }
    namespace.inside(Firewall::open).unwrap().apply(policy(2)).unwrap();
    assert_eq!(rules(), before);
    assert!(
        namespace.shell("nft list set inet jaco scope").contains(r#""jaco-0000000001" . 10.0.1.0 comment "shop/n1""#)
    );
}

#[test]
fn every_external_change_is_detected_and_repaired() {
    let Some(namespace) = Namespace::new("every_external_change_is_detected_and_repaired") else { return };
    let mut firewall = namespace.inside(Firewall::open).unwrap();
    firewall.apply(policy(2)).unwrap();
    namespace.shell("nft 'table inet other { chain forward { accept; }; }'");
    for change in [
        "flush ruleset",
        "flush chain inet jaco to_inside",
        "insert rule inet jaco forward accept",
        "add rule inet jaco srcnat accept",
        "add chain inet jaco more",
        "add chain inet jaco input { policy drop; }",
        "add table inet jaco { flags dormant; }",
        r#"add element inet jaco scope { "jaco-0000000001" . 10.9.0.0 }"#,
        "flush set inet jaco internal",
        "flush set inet jaco inside",
        "flush set inet jaco inside6",
        "flush set inet jaco dual_stack",
    ] {
        assert!(!firewall.has_drifted(), "before {change}");
        namespace.shell(&format!("nft '{change}'"));
        assert!(firewall.has_drifted(), "{change}");
        firewall.apply(policy(2)).unwrap();
    }
}

/// Returns a node with a bridge, and a peer at the other end of its mesh.
fn node_and_peer(test: &str) -> Option<(Namespace, Namespace)> {
    let (node, peer) = (Namespace::new(test)?, Namespace::new(test)?);
    node.shell(&format!(
        "ip link add jaco0 type veth peer eth0 netns {}; ip link add jaco-0000000001 type veth peer container
         for link in jaco0 jaco-0000000001 container; do ip link set $link up; done
         ip address add 10.16.0.1/16 dev jaco0; ip address add 10.9.0.1/26 dev jaco-0000000001
         echo 1 >/proc/sys/net/ipv4/ip_forward",
        peer.path()
    ));
    peer.shell("ip link set eth0 up; ip address add 10.16.0.2/16 dev eth0; ip route add default via 10.16.0.1");
    Some((node, peer))
}

#[test]
fn probed_connection_to_a_missing_container_is_reset_after_a_boot() {
    const TEST: &str = "probed_connection_to_a_missing_container_is_reset_after_a_boot";
    let Some((node, peer)) = node_and_peer(TEST) else { return };
    node.shell("ip address add 10.9.0.2/32 dev lo");
    let listener = node.inside(|| TcpListener::bind("10.9.0.2:80")).unwrap();
    let idle = peer.inside(|| TcpStream::connect("10.9.0.2:80")).unwrap();
    let _accepted = listener.accept().unwrap();
    // The kernel does not forward a packet for which it has found a local socket.
    node.shell("ip address delete 10.9.0.2/32 dev lo; echo 0 >/proc/sys/net/ipv4/tcp_early_demux");
    let mut firewall = node.inside(Firewall::open).unwrap();
    assert!(firewall.is_after_boot());
    firewall.apply(Policy { resets_untracked: true, ..policy(2) }).unwrap();
    assert!(!firewall.is_after_boot());
    peer.inside(|| reset::trigger_challenge_acks(|_| true)).unwrap();
    assert_eq!(idle.take_error().unwrap().map(|error| error.kind()), Some(io::ErrorKind::ConnectionReset));
}

#[test]
fn a_worker_reaches_only_its_replication_port_and_containers_only_with_the_ingress() {
    const TEST: &str = "a_worker_reaches_only_its_replication_port_and_containers_only_with_the_ingress";
    let Some((node, peer)) = node_and_peer(TEST) else { return };
    let mut firewall = node.inside(Firewall::open).unwrap();
    let _listeners = node.inside(|| [7800, 7801].map(|port| TcpListener::bind(("10.16.0.1", port)).unwrap()));
    let connects = |target: &str| {
        peer.inside(|| TcpStream::connect_timeout(&target.parse().unwrap(), Duration::from_millis(300))).is_ok()
    };
    for serves_ingress in [false, true] {
        let workers = [([10, 16, 0, 2].into(), WorkerAccess { serves_ingress, ports: [7800].into() })].into();
        firewall.apply(Policy { workers, ..policy(2) }).unwrap();
        assert_eq!(["10.16.0.1:7800", "10.16.0.1:7801", "10.9.0.2:80"].map(connects), [true, false, false]);
        assert_eq!(firewall.attempts().unwrap()[0].forwarded > 0, serves_ingress);
    }
}

#[test]
fn a_worker_can_report_a_missing_container_only_to_its_own_networks() {
    const TEST: &str = "a_worker_can_report_a_missing_container_only_to_its_own_networks";
    let Some(((node, peer), container)) = node_and_peer(TEST).zip(Namespace::new(TEST)) else { return };
    node.shell(&format!("ip link set container netns {}; ip route add 10.0.1.0/26 via 10.16.0.2", container.path()));
    container
        .shell("ip link set container up; ip address add 10.9.0.2/26 dev container; ip route add default via 10.9.0.1");
    peer.shell("echo 1 >/proc/sys/net/ipv4/ip_forward; ip route add unreachable 10.0.1.0/26");
    let (mut firewall, worker) = (node.inside(Firewall::open).unwrap(), Ipv4Addr::new(10, 16, 0, 2));
    for (bridge, expected) in
        [("jaco-0000000001", io::ErrorKind::HostUnreachable), ("jaco-0000000000", io::ErrorKind::TimedOut)]
    {
        let mut policy = Policy { workers: [(worker, WorkerAccess::default())].into(), ..policy(2) };
        policy.bridges.get_mut(bridge).unwrap().workers.insert(worker);
        firewall.apply(policy).unwrap();
        let timeout = Duration::from_secs(if expected == io::ErrorKind::TimedOut { 1 } else { 10 });
        let attempt = container.inside(|| TcpStream::connect_timeout(&"10.0.1.2:80".parse().unwrap(), timeout));
        assert_eq!(attempt.unwrap_err().kind(), expected);
    }
}

#[test]
fn drops_by_another_firewall_are_distinguished_from_our_own() {
    const TEST: &str = "drops_by_another_firewall_are_distinguished_from_our_own";
    let Some((node, peer)) = node_and_peer(TEST) else { return };
    let mut firewall = node.inside(Firewall::open).unwrap();
    firewall.apply(policy(2)).unwrap();
    let after_attempt = |target: &str| {
        let attempt = || TcpStream::connect_timeout(&target.parse().unwrap(), Duration::from_millis(500));
        peer.inside(attempt).unwrap_err();
        let Attempts { allowed, forwarded } = firewall.attempts().unwrap()[0];
        (allowed, forwarded)
    };
    assert_eq!(after_attempt("10.16.0.1:1").0, 0, "it is not forwarded");
    node.shell("ip route add 192.0.2.0/24 dev container");
    assert_eq!(after_attempt("192.0.2.1:80"), (0, 0), "the mesh is no way out");
    assert_eq!(after_attempt("10.9.0.2:80"), (1, 1));
    node.shell("nft 'table inet other { chain forward { type filter hook forward priority 0; policy drop; }; }'");
    assert_eq!(after_attempt("10.9.0.2:80"), (2, 1));
    assert!(!firewall.has_drifted());
}

#[test]
fn queries_that_another_firewall_drops_are_counted() {
    const TEST: &str = "queries_that_another_firewall_drops_are_counted";
    let (Some(node), Some(container)) = (Namespace::new(TEST), Namespace::new(TEST)) else { return };
    node.shell(&format!(
        "ip link add jaco-0 up type veth peer eth0 netns {}; ip address add 10.9.0.1/26 dev jaco-0",
        container.path()
    ));
    container.shell("ip link set eth0 up; ip address add 10.9.0.2/26 dev eth0");
    let mut firewall = node.inside(Firewall::open).unwrap();
    firewall.apply(policy(0)).unwrap();
    let after_query = || {
        let socket = container.inside(|| std::net::UdpSocket::bind("0.0.0.0:0")).unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
        socket.connect(("10.9.0.1", policy(0).dns_port)).and_then(|()| socket.send(b"?")).unwrap();
        socket.recv(&mut [0]).unwrap_err();
        firewall.attempts().unwrap()[2]
    };
    assert_eq!(after_query(), Attempts { allowed: 1, forwarded: 1 });
    node.shell("nft 'table inet other { chain input { type filter hook input priority 0; policy drop; }; }'");
    assert_eq!(after_query(), Attempts { allowed: 2, forwarded: 1 });
}

/// The container has two networks, and the subnet of its stale address no longer belongs to the second.
#[test]
fn the_rules_of_a_container_redirect_new_connections_and_running_flows() {
    const TEST: &str = "the_rules_of_a_container_redirect_new_connections_and_running_flows";
    let Some(client) = Namespace::new(TEST) else { return };
    let others = Namespace::new(TEST).unwrap();
    for (link, own) in [("eth0", "10.0.0.2"), ("eth1", "10.0.1.2")] {
        client.shell(&format!(
            "ip link add {link} up type veth peer name {link} netns {}; ip address add {own}/26 dev {link}",
            others.path()
        ));
    }
    others.shell("ip link set eth0 up; ip link set eth1 up; ip address add 10.0.0.1/26 dev eth0");
    others.shell("ip address add 10.0.1.3/26 dev eth1; ip address add 10.0.1.4/26 dev eth1");
    client.shell("ip route add default via 10.0.0.1");
    let address = |text: &str| text.parse::<Ipv4Addr>().unwrap();
    let has_one_address = std::cell::Cell::new(false);
    let apply = |redirects: &[(&str, &str)]| {
        let rules = container::ContainerRules {
            own: address("10.0.0.2"),
            gateway: address("10.0.0.1"),
            has_one_address: has_one_address.get(),
            redirects: redirects.iter().map(|(stale, to)| (address(stale), Redirect::To(address(to)))).collect(),
            lost: BTreeSet::new(),
            in_doubt: BTreeSet::new(),
            inside: vec!["10.0.0.0/16".parse().unwrap()],
            ipv6_ranges: BTreeSet::new(),
        };
        client.inside(|| rules.apply()).unwrap();
    };
    let udp = |namespace: &Namespace, at: &str| {
        let socket = namespace.inside(|| UdpSocket::bind(at)).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        socket
    };
    let round_trip = |from: &UdpSocket, to: &UdpSocket| {
        from.send(b"?").unwrap();
        let (_, source) = to.recv_from(&mut [0]).unwrap();
        to.send_to(b"!", source).unwrap();
        from.recv(&mut [0]).unwrap();
        source.ip().to_string()
    };
    apply(&[]);
    let query = udp(&client, "0.0.0.0:0");
    query.connect("127.0.0.11:53").unwrap();
    assert_eq!(round_trip(&query, &udp(&others, "10.0.0.1:53")), "10.0.0.2");

    let listener = others.inside(|| TcpListener::bind("0.0.0.0:80")).unwrap();
    let connect = |to: &str| {
        let to = (address(to), 80).into();
        let stream = client.inside(|| TcpStream::connect_timeout(&to, Duration::from_secs(5))).unwrap();
        let (accepted, from) = listener.accept().unwrap();
        (format!("{} {}", from.ip(), accepted.local_addr().unwrap().ip()), stream, accepted)
    };
    let (old, new, flow) = (udp(&others, "10.0.1.3:9"), udp(&others, "10.0.1.4:9"), udp(&client, "0.0.0.0:0"));
    flow.connect("10.0.1.3:9").unwrap();
    round_trip(&flow, &old);
    apply(&[("10.0.1.3", "10.0.1.4"), ("10.0.9.9", "10.0.1.4")]);
    let (path, mut stream, mut accepted) = connect("10.0.1.3");
    assert_eq!([path, connect("10.0.9.9").0], ["10.0.1.2 10.0.1.4"; 2]);
    round_trip(&flow, &new);

    apply(&[]);
    assert_eq!(connect("10.0.1.3").0, "10.0.1.2 10.0.1.3");
    round_trip(&flow, &old);
    stream.write_all(b"?").unwrap();
    accepted.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    assert_eq!(accepted.read(&mut [0]).unwrap(), 1, "an open connection stays with its container");

    client.shell("ip link delete eth1");
    has_one_address.set(true);
    apply(&[("10.0.9.9", "10.0.0.1")]);
    assert_eq!(connect("10.0.9.9").0, "10.0.0.2 10.0.0.1");
    assert!(!client.shell("nft list ruleset").contains("masquerade"));
}

/// The slow replica ignores ARP requests, so a SYN waits in the client's neighbor queue until that replica sends a
/// packet.
#[test]
fn a_redirect_lets_a_handshake_finish_and_moves_one_that_gets_no_response() {
    const TEST: &str = "a_redirect_lets_a_handshake_finish_and_moves_one_that_gets_no_response";
    let Some(client) = Namespace::new(TEST) else { return };
    let replicas = Namespace::new(TEST).unwrap();
    let [gateway, own, dead, slow, successor] = [1, 2, 3, 4, 5].map(|last| Ipv4Addr::new(10, 0, 0, last));
    client.shell(&format!(
        "ip link add eth0 up type veth peer name eth0 address 02:00:00:00:00:01 netns {}
        ip address add {own}/26 dev eth0
        ip neighbour add {successor} lladdr 02:00:00:00:00:01 dev eth0
        ip neighbour add {dead} lladdr 02:00:00:00:00:02 dev eth0
        echo 600 >/proc/sys/net/ipv4/neigh/eth0/mcast_solicit",
        replicas.path()
    ));
    replicas.shell(&format!(
        "ip link set eth0 up; ip address add {slow}/26 dev eth0; ip address add {successor}/26 dev eth0
        echo 8 >/proc/sys/net/ipv4/conf/eth0/arp_ignore"
    ));
    let listener = replicas.inside(|| TcpListener::bind("0.0.0.0:80")).unwrap();
    let timeout = Some(Duration::from_secs(20));
    rustix::net::sockopt::set_socket_timeout(&listener, rustix::net::sockopt::Timeout::Recv, timeout).unwrap();

    let retire = |addresses: &[Ipv4Addr]| {
        let redirects = addresses.iter().map(|address| (*address, Redirect::To(successor))).collect();
        let (lost, in_doubt, inside, ipv6_ranges) = Default::default();
        let rules = container::ContainerRules {
            own,
            gateway,
            has_one_address: true,
            redirects,
            lost,
            in_doubt,
            inside,
            ipv6_ranges,
        };
        client.inside(|| rules.apply()).unwrap();
    };
    let send_syn = |to| {
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let open = || rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, flags, None);
        let socket = client.inside(open).unwrap();
        assert_eq!(rustix::net::connect(&socket, &SocketAddrV4::new(to, 80)), Err(rustix::io::Errno::INPROGRESS));
        socket
    };
    let accepted_at = || listener.accept().ok().map(|(stream, _)| stream.local_addr().unwrap().ip());

    retire(&[]);
    let _to_dead = send_syn(dead);
    retire(&[dead]);
    assert_eq!(accepted_at(), Some(successor.into()));

    // On a busy host, the next steps may take longer than the one-second timeout.
    let setting = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_syn_sent";
    client.shell(&format!("echo 600 >{setting}"));
    let _to_slow = send_syn(slow);
    retire(&[dead, slow]);
    replicas.shell("ip neighbour flush dev eth0");
    replicas.inside(|| UdpSocket::bind((slow, 0))).unwrap().send_to(b"?", (own, 9)).unwrap();
    assert_eq!(accepted_at(), Some(slow.into()));
    assert_eq!(client.inside(|| std::fs::read_to_string(setting)).unwrap(), "600\n", "a service's own value is kept");
}

#[test]
fn only_bridge_changes_yield_an_element_diff() {
    let counts = |after: &Policy| {
        let changes = after.changed_elements(&policy(2))?;
        Some([changes.removed, changes.added].map(|sets| sets.iter().map(|set| set.elements.len()).sum::<usize>()))
    };
    assert_eq!(counts(&policy(2)), Some([0, 0]));
    assert_eq!([counts(&policy(1)), counts(&policy(3))], [Some([11, 0]), Some([0, 6])]);
    let mut changed = policy(2);
    let bridge = changed.bridges.get_mut("jaco-0000000001").unwrap();
    bridge.internal = true;
    bridge.remote_subnets.pop_first();
    assert_eq!(counts(&changed), Some([1, 1]));
    for other in [
        Policy { dns_port: 1, ..policy(2) },
        Policy { ports: Vec::new(), ..policy(2) },
        Policy { cluster_ranges: Vec::new(), ..policy(2) },
        Policy { mesh: Default::default(), ..policy(2) },
        Policy { sandboxes: SandboxPolicy { limits_connections: true, ..Default::default() }, ..policy(2) },
    ] {
        assert_eq!(counts(&other), None, "{other:?}");
    }
}

#[test]
fn flows_are_counted_and_deleted_within_their_own_namespace() {
    let tracking = || {
        let namespace = Namespace::new("flows_are_counted_and_deleted_within_their_own_namespace")?;
        let mut firewall = namespace.inside(Firewall::open).unwrap();
        firewall.apply(policy(1)).unwrap();
        Some((namespace, firewall.socket))
    };
    let (Some((busy, busy_socket)), Some((_quiet, quiet_socket))) = (tracking(), tracking()) else { return };
    let sender = busy.inside(|| UdpSocket::bind("127.0.0.1:0")).unwrap();
    sender.send_to(b"x", sender.local_addr().unwrap()).unwrap();
    sender.recv(&mut [0]).unwrap();
    assert_eq!([&busy_socket, &quiet_socket].map(conntrack::count), [Some(1), Some(0)]);

    let deleted = |socket| {
        let checked = std::cell::Cell::new(0);
        let is_stale = |_: &conntrack::Flow| {
            checked.update(|checked| checked + 1);
            true
        };
        conntrack::delete_flows(socket, is_stale).unwrap();
        checked.get()
    };
    assert_eq!([&quiet_socket, &busy_socket, &busy_socket].map(deleted), [0, 1, 0]);
}
