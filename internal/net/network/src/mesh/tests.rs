use std::net::Ipv4Addr;

use jaco_types::NodeId;

use super::config::Peer;
use super::*;
use crate::testing::Namespace;

const OWN: Ipv4Addr = Ipv4Addr::new(10, 245, 0, 1);

/// Peer `n` has the block 10.244.n.0/24, and an MTU of 1400 + n.
fn config(peers: &[u8]) -> MeshConfig {
    let peer = |number: &u8| Peer {
        node: NodeId((*number).into()),
        key: [*number; 32],
        endpoint: ([192, 0, 2, *number], 51820).into(),
        address: [10, 245, 0, *number].into(),
        ranges: [format!("10.244.{number}.0/24").parse().unwrap()].into(),
        mtu: 1400 + u16::from(*number),
    };
    MeshConfig { address: OWN, listen: Ipv4Addr::UNSPECIFIED.into(), peers: peers.iter().map(peer).collect() }
}

#[test]
fn each_range_of_a_peer_is_routed_with_its_mtu_from_the_own_mesh_address() {
    let route = |to: &str, mtu| Route {
        to: to.parse().unwrap(),
        metric: MESH_METRIC,
        next: NextHop::Link { index: 7, source: Some(OWN), mtu: Some(mtu) },
    };
    let routes: Vec<Route> = routes_to_peers(&config(&[2, 3]), 7).collect();
    assert_eq!(routes, [route("10.244.2.0/24", 1402), route("10.244.3.0/24", 1403)]);
}

#[test]
fn tailscale_exit_node_receives_no_pool_traffic() {
    let Some(host) = Namespace::new("tailscale_exit_node") else { return };
    host.shell("ip link add tailscale0 up type veth peer name bridge0; ip link set bridge0 up");
    host.shell("ip rule add priority 5270 table 52; ip route add default dev tailscale0 table 52");
    host.shell("ip address add 10.244.0.1/26 dev bridge0");
    let mut mesh = Mesh::new(PathBuf::new(), 51820, false);
    for (pool, device) in [(&["10.244.0.0/16".parse().unwrap()][..], "bridge0"), (&[], "tailscale0")] {
        host.inside(|| mesh.apply(None, pool)).unwrap();
        assert!(host.shell("ip route get 10.244.0.2").contains(device), "{pool:?}");
    }
}

#[test]
fn the_pool_stays_unreachable_when_the_device_fails_and_when_it_is_gone() {
    let Some(host) = Namespace::new("the_pool_stays_unreachable_when_the_device_fails") else { return };
    let dir = tempfile::tempdir().unwrap();
    let key_file = dir.path().join("key");
    let mut mesh = Mesh::new(key_file.clone(), 51820, false);
    let mut apply = |config: Option<MeshConfig>| {
        let result = host.inside(|| mesh.apply(config.as_ref(), &["10.244.0.0/16".parse().unwrap()]));
        (result.is_ok(), host.shell("ip route show proto 74 | cut -d ' ' -f 1,2 | sort | xargs").trim().to_owned())
    };
    let unreachable_route = "unreachable 10.244.0.0/16";
    assert_eq!(apply(Some(config(&[2]))), (false, unreachable_route.to_owned()), "the key is missing");
    PrivateKey::load_or_create(&key_file).unwrap();
    assert_eq!(
        apply(Some(config(&[2, 3]))),
        (true, format!("10.244.2.0/24 dev 10.244.3.0/24 dev {unreachable_route}"))
    );
    host.shell("ip link delete jaco0");
    assert_eq!(apply(Some(config(&[3]))), (true, format!("10.244.3.0/24 dev {unreachable_route}")));
    assert_eq!(apply(None), (true, unreachable_route.to_owned()));
    assert!(!host.shell("ip link").contains(MESH));
}
