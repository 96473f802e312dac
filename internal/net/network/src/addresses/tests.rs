use proptest::prelude::*;

use super::*;
use crate::testing::{TestCluster, fixed_network, scope};

fn range(cluster: &TestCluster, node: u64, network: &str) -> String {
    let taken = cluster.allocate(node, &scope(&format!("shop/{network}")), &NetworkSpec::default());
    taken.map_or_else(|error| error.to_string(), |subnet| subnet.cidr.to_string())
}

#[test]
fn default_pool_fits_16_nodes_with_64_networks_of_61_containers() {
    let cluster = TestCluster::new(16, "10.244.0.0/16");
    for (network, node) in (0..64).flat_map(|network| (1..=16).map(move |node| (network, node))) {
        assert!(range(&cluster, node, &network.to_string()).ends_with("/26"));
    }
    assert!(range(&cluster, 1, "more").starts_with("subnet_pool_exhausted"));
    let subnet = cluster.view().list::<Subnet>().next().unwrap().clone();
    let mut used = BTreeSet::new();
    while let Some(address) = free_addresses(&subnet, subnet.cidr, &used, u32::MAX - 7).pop() {
        assert!(used.insert(address) && subnet.cidr.contains(&address) && address != subnet.gateway());
    }
    assert_eq!(used.len(), 61);
}

#[test]
fn concurrent_block_allocations_do_not_collide() {
    let cluster = TestCluster::new(20, "10.244.0.0/16");
    // The fifth network needs a second block.
    for network in 1..=5 {
        let scope = scope(&format!("shop/n{network}"));
        let plan = |node| cluster.plan(node, |addresses| addresses.allocate(&scope, &NetworkSpec::default(), &[]));
        for transaction in Vec::from_iter((1..=20).map(plan)) {
            cluster.0.commit(transaction.unwrap().unwrap()).unwrap();
        }
    }
    assert_eq!(cluster.view().count::<AddressBlock>(), 40);
}

#[test]
fn host_route_is_avoided_by_all_nodes_and_reported_when_the_pool_is_exhausted() {
    let cluster = TestCluster::new(2, "10.244.0.0/23");
    assert_eq!(range(&cluster, 1, "a"), "10.244.0.0/26");
    cluster.join_mesh(2, [2; 32], &["10.244.0.0/24", "10.244.1.0/25", "10.0.0.0/8"]);
    assert_eq!(["a", "b"].map(|network| range(&cluster, 1, network)), ["10.244.1.128/26", "10.244.1.192/26"]);
    assert_eq!(cluster.view().count::<AddressBlock>(), 1);
    assert!(range(&cluster, 1, "c").contains("(10.244.0.0/24, 10.244.1.0/25)"));
}

#[test]
fn a_subnet_of_an_older_version_is_replaced_only_if_its_block_is_shared() {
    let cluster = TestCluster::new(2, "10.244.0.0/16");
    let upgraded = cluster.view().cluster().unwrap().clone();
    cluster.put(ClusterMeta { feature_level: 2, ..upgraded.clone() });
    assert_eq!([1, 2].map(|node| range(&cluster, node, "a")), ["10.244.0.0/26", "10.244.0.64/26"]);
    assert_eq!((cluster.view().count::<Claim>(), cluster.view().count::<AddressBlock>()), (2, 0));
    cluster.put(upgraded);
    assert_eq!([1, 2].map(|node| range(&cluster, node, "a")), ["10.244.2.0/26", "10.244.0.64/26"]);
    assert_eq!(cluster.view().count::<AddressBlock>(), 2);
}

#[test]
fn pre_mesh_subnet_releases_its_claim_when_it_is_replaced() {
    let cluster = TestCluster::new(2, "10.244.0.0/16");
    let claimed = || -> Vec<String> { cluster.view().list::<Claim>().map(|claim| claim.key.clone()).collect() };
    let upgraded = cluster.view().cluster().unwrap().clone();
    cluster.put(ClusterMeta { feature_level: 2, ..upgraded.clone() });
    assert_eq!([1, 2].map(|node| range(&cluster, node, "a")), ["10.244.0.0/26", "10.244.0.64/26"]);

    let avoid: [Ipv4Net; 1] = ["10.244.0.0/26".parse().unwrap()];
    let replacement =
        cluster.plan(1, |addresses| addresses.allocate(&scope("shop/a"), &NetworkSpec::default(), &avoid));
    cluster.0.commit(replacement.unwrap().unwrap()).unwrap();
    assert_eq!(claimed(), ["10.244.0.128/26", "10.244.0.64/26"]);

    cluster.put(upgraded);
    assert_eq!([1, 2].map(|node| range(&cluster, node, "a")), ["10.244.2.0/26", "10.244.0.64/26"]);
    assert_eq!(claimed(), ["10.244.0.64/26"]);
}

#[test]
fn two_nodes_never_get_one_mesh_address_and_a_removed_node_holds_none() {
    let cluster = TestCluster::new(2, "10.244.0.0/24");
    let join = |node| {
        cluster.plan(node, |addresses| addresses.join_mesh(String::new(), 1, Vec::new(), false)).unwrap().unwrap()
    };
    assert_eq!([join(1), join(2)].map(|transaction| cluster.0.commit(transaction).is_ok()), [true, false]);
    let only_block = range(&cluster, 1, "a");
    cluster.write(|transaction| transaction.delete::<Node>(NodeId(1).to_string()));
    cluster.0.commit(join(2)).unwrap();
    assert_eq!((cluster.view().count::<MeshPeer>(), range(&cluster, 2, "b")), (1, only_block));
}

fn blocks(cluster: &TestCluster) -> Vec<String> {
    cluster.view().list::<AddressBlock>().map(|block| block.cidr.to_string()).collect()
}

#[test]
fn node_keeps_its_mesh_address_and_writes_only_changes() {
    let cluster = TestCluster::new(2, "10.244.0.0/16");
    cluster.join_mesh(1, [1; 32], &["10.245.0.2/31"]);
    cluster.join_mesh(2, [2; 32], &[]);
    cluster.join_mesh(2, [3; 32], &[]);
    let record = cluster.view().on_node::<MeshPeer>(NodeId(2)).next().unwrap().clone();
    assert_eq!(record.address, Ipv4Addr::new(10, 245, 0, 4), "the first node routes .2 and .3 elsewhere");
    assert_eq!((cluster.view().count::<MeshPeer>(), &record.public_key), (2, &crate::mesh::key::encode(&[3; 32])));
    assert!(
        cluster
            .plan(2, |addresses| addresses.join_mesh(record.public_key, record.port, Vec::new(), false))
            .unwrap()
            .is_none()
    );
}

#[test]
fn exhausted_mesh_range_and_pool_errors_suggest_a_fix() {
    let cluster = TestCluster::new(3, "10.244.0.0/24");
    let meta = cluster.view().cluster().unwrap().clone();
    cluster.put(ClusterMeta { mesh_cidr: "10.245.0.0/30".parse().unwrap(), ..meta });
    cluster.join_mesh(1, [1; 32], &[]);
    cluster.join_mesh(2, [2; 32], &[]);
    let error = cluster.plan(3, |addresses| addresses.join_mesh(String::new(), 1, Vec::new(), false)).unwrap_err();
    assert_eq!(
        jaco_types::UserError::from(error).to_string(),
        "subnet_pool_exhausted: no free address left in mesh_cidr 10.245.0.0/30; remove a node"
    );
    range(&cluster, 1, "a");
    assert_eq!(
        range(&cluster, 2, "a"),
        "subnet_pool_exhausted: address pool 10.244.0.0/24 has no free subnet for network shop/a; delete \
         deployments, or add a pool with `jaco cluster set extra_ipam_pools=RANGE`"
    );
}

#[test]
fn an_added_pool_is_allocated_routed_and_isolated_like_the_first() {
    let cluster = TestCluster::new(2, "10.244.0.0/24");
    let (meta, added) = (cluster.view().cluster().unwrap().clone(), "10.80.0.0/20".parse().unwrap());
    assert_eq!(range(&cluster, 1, "a"), "10.244.0.0/26");
    cluster.put(ClusterMeta { extra_ipam_pools: vec![added], ..meta });
    assert_eq!([range(&cluster, 1, "a"), range(&cluster, 2, "a")], ["10.244.0.0/26", "10.80.0.0/26"]);
    (1..=2).for_each(|node| cluster.join_mesh(node, [node as u8; 32], &[]));
    let desired = cluster.world(&Default::default());
    assert!(desired.policy.cluster_ranges.contains(&added) && desired.unreachable.contains(&added.into()));
    assert_eq!(desired.policy.bridges.values().next().unwrap().remote_subnets.len(), 1);
    assert!(desired.mesh.unwrap().peers[0].ranges.contains(&"10.80.0.0/24".parse().unwrap()));
}

#[test]
fn a_network_becomes_internal_also_while_its_subnet_cannot_be_replaced() {
    let cluster = TestCluster::new(2, "10.244.0.0/24");
    assert_eq!(["a", "b", "c", "d"].map(|network| range(&cluster, 1, network))[0], "10.244.0.0/26");
    cluster.join_mesh(2, [2; 32], &["10.244.0.0/28"]);
    let subnet =
        cluster.allocate(1, &scope("shop/a"), &NetworkSpec { internal: true, ..NetworkSpec::default() }).unwrap();
    assert_eq!((subnet.cidr.to_string().as_str(), subnet.internal), ("10.244.0.0/26", true));
}

#[test]
fn a_subnet_in_conflict_with_a_host_stays_when_the_pool_has_no_other() {
    let cluster = TestCluster::new(2, "10.244.0.0/24");
    assert_eq!(["a", "b", "c", "d"].map(|network| range(&cluster, 1, network))[0], "10.244.0.0/26");
    cluster.join_mesh(2, [2; 32], &["10.244.0.0/28"]);
    assert_eq!(range(&cluster, 1, "a"), "10.244.0.0/26");
    cluster.0.commit(cluster.plan(1, |addresses| addresses.free(&scope("shop/c"))).unwrap()).unwrap();
    assert_eq!(range(&cluster, 1, "a"), "10.244.0.128/26");
}

#[test]
fn block_is_freed_with_its_last_subnet_and_a_static_subnet_needs_none() {
    let cluster = TestCluster::new(1, "10.244.0.0/16");
    assert_eq!(["a", "b"].map(|network| range(&cluster, 1, network)), ["10.244.0.0/26", "10.244.0.64/26"]);
    let free = |name| cluster.plan(1, |addresses| addresses.free(&scope(name)));
    cluster.0.commit(free("shop/a").unwrap()).unwrap();
    assert!(free("shop/a").is_none());
    assert_eq!(blocks(&cluster), ["10.244.0.0/24"]);
    let fixed = cluster.allocate(1, &scope("shop/b"), &fixed_network("172.28.0.0/24")).unwrap();
    assert_eq!((fixed.cidr.to_string().as_str(), blocks(&cluster).len()), ("172.28.0.0/24", 0));
    assert_eq!(range(&cluster, 1, "b"), "10.244.0.0/26", "without `ipam` it returns to the pool");
}

#[test]
fn a_network_that_becomes_internal_keeps_its_range() {
    let cluster = TestCluster::new(1, "10.244.0.0/16");
    range(&cluster, 1, "a");
    let before = range(&cluster, 1, "b");
    let after =
        cluster.allocate(1, &scope("shop/b"), &NetworkSpec { internal: true, ..NetworkSpec::default() }).unwrap();
    assert_eq!((after.cidr.to_string(), after.internal), (before, true));
}

#[test]
fn free_addresses_wrap_around_and_skip_reserved_ones() {
    let subnet = Subnet::new(scope("shop/a"), NodeId(1), "172.28.0.0/16".parse().unwrap());
    let used = [Ipv4Addr::new(172, 28, 0, 3)].into();
    let free = free_addresses(&subnet, "172.28.0.0/29".parse().unwrap(), &used, 6);
    assert_eq!(free, [6, 7, 2, 4, 5].map(|last| Ipv4Addr::new(172, 28, 0, last)));
    assert_eq!(free_addresses(&subnet, subnet.cidr, &used, 6).len(), 256);
}

proptest! {
    /// Transactions are planned first, and committed later in any order.
    #[test]
    fn no_address_has_two_owners_and_none_leaks(steps in prop::collection::vec((0..5_u8, 1..=3_u64, 0..8_usize), 0..150)) {
        let cluster = TestCluster::new(3, "10.244.0.0/22");
        let mut planned: Vec<Transaction> = Vec::new();
        for (action, node, number) in steps {
            let scope = scope(&format!("shop/n{number}"));
            let take = |avoid: &[Ipv4Net]| cluster.plan(node, |addresses| addresses.allocate(&scope, &NetworkSpec::default(), avoid)).ok().flatten();
            match action {
                0 => planned.extend(take(&[])),
                1 => planned.extend(take(&[format!("10.244.{}.0/25", number % 4).parse().unwrap()])),
                2 => planned.extend(cluster.plan(node, |addresses| addresses.free(&scope))),
                _ if planned.is_empty() => {}
                _ => drop(cluster.0.commit(planned.remove(number % planned.len()))),
            }
            let view = cluster.view();
            let ranges: BTreeSet<_> = view.list::<Subnet>().map(|subnet| subnet.cidr).collect();
            prop_assert_eq!(ranges.len(), view.count::<Subnet>());
            let needed: BTreeSet<_> = view.list::<Subnet>().map(|subnet| (AddressBlock::containing(subnet.cidr), subnet.node)).collect();
            prop_assert_eq!(needed, view.list::<AddressBlock>().map(|block| (block.cidr, block.node)).collect());
        }
    }
}
