//! Runs the drivers of two nodes on the real kernel, with namespaces as hosts and containers. `tests/kernel/run`
//! repeats this on a kernel with WireGuard.

use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use jaco_types::{Node, NodeId};

use super::*;
use crate::mesh::key::PrivateKey;
use crate::testing::{Namespace, TestCluster, scope};

const TEST: &str = "containers_on_two_nodes_connect_only_within_their_network";

struct Container(Namespace, Ipv4Addr);

fn container(cluster: &TestCluster, node: u64, host: &Namespace, network: &str) -> Container {
    let subnet = cluster.allocate(node, &scope(network), &Default::default()).unwrap();
    let (bridge, gateway, address) =
        (subnet.scope.bridge_name(), subnet.gateway(), subnet.cidr.hosts().nth(1).unwrap());
    let inner = Namespace::new(TEST).unwrap();
    host.shell(&format!(
        "ip link add {bridge} up type veth peer name eth0 netns {}; ip address add {gateway}/26 dev {bridge}",
        inner.path()
    ));
    inner.shell(&format!(
        "ip link set eth0 up; ip address add {address}/26 dev eth0; ip route add default via {gateway}"
    ));
    Container(inner, address)
}

/// Whether ICMP, TCP and UDP packets arrive, with their source address unchanged.
fn reaches(from: &Container, to: &Container) -> [bool; 3] {
    let (listener, receiver) =
        to.0.inside(|| (TcpListener::bind((to.1, 0)).unwrap(), UdpSocket::bind((to.1, 0)).unwrap()));
    receiver.set_nonblocking(true).unwrap();
    from.0.inside(|| {
        let _may_fail = UdpSocket::bind("0.0.0.0:0").unwrap().send_to(b"?", receiver.local_addr().unwrap());
        [
            crate::probe::ping(to.1).unwrap().is_some(),
            TcpStream::connect_timeout(&listener.local_addr().unwrap(), Duration::from_millis(500)).is_ok(),
            receiver.recv_from(&mut [0]).is_ok_and(|(_, source)| source.ip() == from.1),
        ]
    })
}

#[test]
fn containers_on_two_nodes_connect_only_within_their_network() {
    let Some(left) = Namespace::new(TEST) else { return };
    let right = Namespace::new(TEST).unwrap();
    let (cluster, dir) = (TestCluster::new(2, "10.244.0.0/16"), tempfile::tempdir().unwrap());
    left.shell(&format!("ip link add eth0 type veth peer name eth0 netns {}", right.path()));
    let start = |node| Host::new(Arc::new(Shared::new(cluster.options(node, dir.path()))));
    let [one, two] = [(1, &left), (2, &right)].map(|(node, host)| {
        host.shell(&format!(
            "ip link set eth0 up; ip address add 192.0.2.{node}/24 dev eth0; echo 1 >/proc/sys/net/ipv4/ip_forward"
        ));
        let started = start(node);
        cluster.join_mesh(node, PrivateKey::load_or_create(&started.shared.key_file()).unwrap().public(), &[]);
        started
    });
    let sync = |two: &Host| {
        for (host, namespace) in [(&one, &left), (two, &right)] {
            namespace.inside(|| host.pass(&mut host.drivers())).unwrap();
            assert_eq!(*host.shared.status.borrow(), Some(Default::default()));
        }
    };
    sync(&two);
    let device = one.device().unwrap();
    println!("the mesh device is {device:?}");
    let [near, far, foreign] = [(1, &left, "shop/a"), (2, &right, "shop/a"), (2, &right, "blog/a")]
        .map(|(node, host, network)| container(&cluster, node, host, network));
    let is_connected = || (0..8).any(|_| reaches(&near, &far) == [true; 3]) && reaches(&far, &near) == [true; 3];
    sync(&two);
    assert!(is_connected());
    assert_eq!([reaches(&near, &foreign), reaches(&foreign, &far)], [[false; 3]; 2]);
    let peers = one.peers.borrow().clone();
    assert_eq!(left.inside(|| crate::probe::measure(&peers)).unwrap()[&peers[0].address].mtu, 1420);

    two.close();
    assert_eq!(reaches(&near, &far), [device == DeviceKind::Kernel; 3], "while the daemon is stopped");
    right.shell("ip address flush dev eth0; ip address add 192.0.2.9/24 dev eth0");
    cluster.put(Node { address: "192.0.2.9".to_owned(), ..jaco_testkit::ready_node(2, "n2").node });
    let two = start(2);
    sync(&two);
    assert!(is_connected(), "after a restart with another address");

    // A third node keeps the device in place, so that only the peer is removed.
    cluster.put(Node { address: "192.0.2.3".to_owned(), ..jaco_testkit::ready_node(3, "n3").node });
    cluster.join_mesh(3, [9; 32], &[]);
    cluster.write(|transaction| transaction.delete::<Node>(NodeId(2).to_string()));
    left.inside(|| one.pass(&mut one.drivers())).unwrap();
    assert_eq!(reaches(&Container(right, peers[0].address), &near), [false; 3], "from a removed node");
}

#[test]
fn daemon_writes_no_rules_or_routes_if_the_resolver_port_is_in_use() {
    let Some(namespace) = Namespace::new("daemon_writes_no_rules_or_routes") else { return };
    let cluster = TestCluster::new(1, "10.244.0.0/16");
    let dir = tempfile::tempdir().unwrap();
    let bind_dns = Box::new(|| Err(io::ErrorKind::AddrInUse.into()));
    let host = Host::new(Arc::new(Shared::new(crate::Options { bind_dns, ..cluster.options(1, dir.path()) })));
    let error = jaco_types::UserError::from(namespace.inside(|| host.pass(&mut host.drivers())).unwrap_err());
    let text = "the DNS resolver cannot listen on port 653: address in use; stop the process that uses the port \
                (`ss -lntup sport = :653`), or set dns.port in jacod.yaml";
    assert_eq!(error, jaco_types::UserError::new(jaco_types::ErrorCode::IsolationUnavailable, text));
    assert_eq!(host.shared.status.borrow().as_ref().unwrap().problems[&NetworkProblem::Isolation], text);
    assert_eq!(namespace.shell("nft list tables; ip route show proto 74 2>/dev/null || true"), "");
}
