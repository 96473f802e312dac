use jaco_runtime::engine::{EngineContainers, EngineNetworks};
use std::collections::BTreeSet;

use jaco_runtime::container;
use jaco_runtime::engine::fake::FakeEngine;
use jaco_state::SystemClock;
use jaco_testkit::deployment_spec;
use jaco_types::{AddressBlock, ErrorCode};

use super::assign::Assignee;
use super::*;
use crate::Options;
use crate::local::{LocalContainer, ipv4};
use crate::testing::{Namespace, TestCluster, scope, service};

const NAME: &str = "jaco_shop__default";

/// A node with one desired replica.
struct Fixture {
    cluster: TestCluster,
    engine: Arc<FakeEngine>,
    bridges: Bridges,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let (cluster, dir) = (TestCluster::new(1, "10.244.0.0/16"), tempfile::tempdir().unwrap());
        cluster.want(deployment_spec("shop", [("web", service(1, "{}"))]));
        let engine = FakeEngine::new(Arc::new(SystemClock::new()));
        let shared = Shared::new(Options { engine: engine.clone(), ..cluster.options(1, dir.path()) });
        let bridges = Bridges::with_fake_engine(Arc::new(shared));
        Fixture { cluster, engine, bridges, _dir: dir }
    }

    async fn ensure(&self) -> Result<(), NetworkError> {
        self.bridges
            .ensure(self.cluster.view().cluster().unwrap(), &scope("shop/default"), &NetworkSpec::default(), None)
            .await
    }

    /// Runs a repair, and returns the resulting network.
    async fn repair(&self) -> Option<Network> {
        let view = self.cluster.view();
        self.bridges.repair_all(&view, view.cluster().unwrap()).await.unwrap();
        self.engine.state().networks.get(NAME).cloned()
    }

    fn add_foreign(&self, name: &str, subnet: &str) {
        let network =
            Network { id: name.to_owned(), name: name.to_owned(), subnet: subnet.parse().ok(), ..Network::default() };
        self.engine.state().networks.insert(name.to_owned(), network);
    }

    fn delete_replica(&self) {
        self.cluster.write(|transaction| transaction.delete::<ReplicaDesired>("shop-web-0"));
    }

    fn records(&self) -> usize {
        self.cluster.view().count::<Subnet>() + self.cluster.view().count::<AddressBlock>()
    }
}

#[tokio::test]
async fn network_avoids_docker_ranges_and_is_removed_with_its_last_container() {
    let fixture = Fixture::new();
    fixture.add_foreign("lan", "10.244.0.0/25");
    fixture.engine.state().rejected_ranges.push("10.244.0.128/26".to_owned());
    fixture.ensure().await.unwrap();
    let container = LocalContainer { addresses: [(NAME.to_owned(), None)].into(), ..LocalContainer::default() };
    fixture.bridges.shared.set_local(|local| &mut local.containers, Some(vec![container]));
    fixture.delete_replica();
    assert_eq!((fixture.repair().await.unwrap().subnet, fixture.records()), ("10.244.0.192/26".parse().ok(), 2));
    fixture.bridges.shared.set_local(|local| &mut local.containers, Some(Vec::new()));
    assert_eq!((fixture.repair().await, fixture.records()), (None, 0));
}

#[tokio::test]
async fn foreign_network_with_the_same_name_is_left_alone() {
    let fixture = Fixture::new();
    fixture.ensure().await.unwrap();
    fixture.add_foreign(NAME, "10.1.0.0/24");
    assert!(fixture.ensure().await.unwrap_err().to_string().contains("remove or rename it"));
    fixture.delete_replica();
    assert_eq!((fixture.repair().await.is_some(), fixture.records()), (true, 0));
}

#[tokio::test]
async fn network_is_recreated_when_it_does_not_match_its_record_or_docker() {
    let fixture = Fixture::new();
    fixture.ensure().await.unwrap();
    let right = fixture.repair().await.unwrap();
    for wrong in
        [Network { subnet: "10.9.9.0/24".parse().ok(), ..right.clone() }, Network { internal: true, ..right.clone() }]
    {
        fixture.engine.state().networks.insert(NAME.to_owned(), wrong);
        assert_eq!(fixture.repair().await.unwrap(), right);
    }
    fixture.engine.state().uses_nftables = true;
    assert!(fixture.repair().await.unwrap().options.values().any(|value| value == "nat-unprotected"));
}

#[tokio::test]
async fn network_is_recreated_when_ipv6_is_enabled_or_disabled() {
    let fixture = Fixture::new();
    fixture.ensure().await.unwrap();
    let without = fixture.repair().await.unwrap();
    fixture.cluster.want(crate::testing::dual_stack_shop(service(1, "{}")));
    let with = fixture.repair().await.unwrap();
    assert_eq!((with.subnet, with.ipv6_subnet), (without.subnet, "fd00::af4:0/122".parse().ok()));
    fixture.cluster.want(deployment_spec("shop", [("web", service(1, "{}"))]));
    assert_eq!(fixture.repair().await.unwrap().ipv6_subnet, None);
}

#[tokio::test]
async fn a_network_stays_as_it_is_while_another_has_its_new_ipv6_subnet() {
    let fixture = Fixture::new();
    fixture.ensure().await.unwrap();
    let before = fixture.repair().await;
    let ipv6 = NetworkSpec { ipv6: Some(Ipv6Range("fd00::/64".parse().unwrap())), ..NetworkSpec::default() };
    let ensure = async |ipv4: &str, taken: &str| {
        fixture.add_foreign("other", ipv4);
        fixture.engine.state().networks.get_mut("other").unwrap().ipv6_subnet = taken.parse().ok();
        fixture.bridges.ensure(fixture.cluster.view().cluster().unwrap(), &scope("shop/default"), &ipv6, None).await
    };
    let error = ensure("172.18.0.0/16", "fd00::/64").await.unwrap_err().to_string();
    assert!(error.contains("Docker network other has fd00::/64"), "{error}");
    assert_eq!(fixture.engine.state().networks.get(NAME), before.as_ref());
    ensure("10.244.0.64/26", "fd00::af4:40/122").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn full_subnet_is_reported_and_reservations_expire() {
    let fixture = Fixture::new();
    let subnet = fixture.cluster.allocate(1, &scope("shop/default"), &NetworkSpec::default()).unwrap();
    let reserve = |assignee: u32| {
        fixture.bridges.assignments.reserve(
            &fixture.cluster.view(),
            Assignee::unique(&assignee.to_string()),
            &subnet,
            &NetworkSpec::default(),
        )
    };
    assert_eq!((0..61).chain(0..61).map(|assignee| reserve(assignee).unwrap()).collect::<BTreeSet<_>>().len(), 61);
    assert!(NetworkError::from(reserve(61).unwrap_err()).to_string().starts_with("subnet_pool_exhausted"));
    tokio::time::advance(Duration::from_secs(201)).await;
    reserve(61).unwrap();
}

/// The network's subnet changes while Docker creates a container, so the repair does not know about that container.
#[tokio::test]
async fn a_container_with_an_address_of_an_earlier_subnet_gets_a_new_one_before_it_starts() {
    let fixture = Fixture::new();
    fixture.ensure().await.unwrap();
    fixture.engine.state().images.push(String::new());
    let id = fixture.engine.create_container("late", None, Default::default()).await.unwrap();
    let old = container::endpoint("web", &Default::default(), "10.9.9.38".parse().ok(), None);
    fixture.engine.connect(NAME, &id, old).await.unwrap();
    let known = vec![LocalContainer::from(&fixture.engine.state().containers[&id])];
    fixture.bridges.shared.set_local(|local| &mut local.containers, Some(known));
    let address = || fixture.engine.state().containers[&id].networks[NAME].and_then(ipv4).unwrap();

    fixture.ensure().await.unwrap();
    let subnet = fixture.engine.state().networks[NAME].subnet.unwrap();
    let first = address();
    assert!(subnet.contains(&first), "the engine would never start it with {first} in {subnet}");
    fixture.ensure().await.unwrap();
    assert_eq!(address(), first, "what the node knows of it is out of date");
}

/// The list of containers lags behind Docker, and may be from the moment when the container was disconnected.
#[tokio::test]
async fn the_address_of_a_reconnected_container_is_not_given_to_its_replacement() {
    let fixture = Fixture::new();
    fixture.ensure().await.unwrap();
    let assign = || {
        let view = fixture.cluster.view();
        let replica = view.get::<ReplicaDesired>("shop-web-0").unwrap();
        let assigned = fixture.bridges.assignments.assign(replica, view.active_spec(&replica.deployment).unwrap());
        assigned.unwrap().addresses.into_values().next()
    };
    let address = assign();
    let list = |addresses| {
        let container = LocalContainer { addresses, ..fixture.cluster.container("shop-web-0") };
        fixture.bridges.shared.set_local(|local| &mut local.containers, Some(vec![container]));
        fixture.bridges.assignments.release_fulfilled_reservations();
    };
    list([(NAME.to_owned(), address)].into());
    fixture.cluster.want(crate::testing::dual_stack_shop(service(1, "{}")));
    fixture.repair().await;
    list([(NAME.to_owned(), address)].into());
    list(BTreeMap::new());
    assert_ne!(assign(), address);
}

/// The runtime passes the spec of a one-off container with its command, and the spec of a replica with its placeholders
/// expanded. The file name therefore cannot be derived from the store.
fn write_file_of_adjusted_spec(fixture: &Fixture) -> std::path::PathBuf {
    let spec = deployment_spec("shop", [("web", service(1, r#"{"user": "1000"}"#))]);
    fixture.bridges.assignments.files.write(&fixture.cluster.view(), &spec, &spec.services["web"]).unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn resolv_conf_is_kept_from_before_container_creation_until_removal() {
    let fixture = Fixture::new();
    fixture.ensure().await.unwrap();
    let file = write_file_of_adjusted_spec(&fixture);
    fixture.repair().await;
    assert!(file.exists(), "the engine would refuse to create the container");

    let container = LocalContainer { resolv_conf: Some(file.display().to_string()), ..LocalContainer::default() };
    fixture.bridges.shared.set_local(|local| &mut local.containers, Some(vec![container]));
    tokio::time::advance(Duration::from_secs(201)).await;
    fixture.repair().await;
    assert!(file.exists(), "the container would not learn of a new gateway");

    fixture.bridges.shared.set_local(|local| &mut local.containers, Some(Vec::new()));
    fixture.repair().await;
    assert!(!file.exists());
}

#[tokio::test]
async fn a_new_gateway_is_written_to_the_file_that_the_container_has() {
    let fixture = Fixture::new();
    fixture.ensure().await.unwrap();
    let file = write_file_of_adjusted_spec(&fixture);
    let right = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, "nameserver 10.9.9.1\n").unwrap();
    let view = fixture.cluster.view();
    let container = LocalContainer {
        replica: "shop-web-0".to_owned(),
        deployment: "shop".to_owned(),
        spec_hash: view.get::<ReplicaDesired>("shop-web-0").unwrap().spec_hash.to_string(),
        resolv_conf: Some(file.display().to_string()),
        ..LocalContainer::default()
    };
    fixture.bridges.shared.set_local(|local| &mut local.containers, Some(vec![container]));
    fixture.bridges.assignments.files.rewrite(&view, "shop");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), right);
}

#[tokio::test(start_paused = true)]
async fn the_resolv_conf_of_a_replica_stays_while_its_container_is_unknown() {
    let fixture = Fixture::new();
    fixture.ensure().await.unwrap();
    let spec = deployment_spec("shop", [("web", service(1, "{}"))]);
    let written = fixture.bridges.assignments.files.write(&fixture.cluster.view(), &spec, &spec.services["web"]);
    tokio::time::advance(Duration::from_secs(201)).await;
    fixture.repair().await;
    assert!(written.unwrap().unwrap().exists());
}

#[test]
fn bridge_without_a_record_or_a_docker_network_is_removed() {
    let Some(host) = Namespace::new("bridge_without_a_record_or_a_docker_network_is_removed") else { return };
    let mut fixture = Fixture::new();
    fixture.bridges.uses_host_engine = true;
    let own = scope("shop/default").bridge_name();
    for (number, name) in
        [&own, "jaco-00000000f0", "jaco-00000000e0", "jaco-of-admin", "jaco-00000000d0"].into_iter().enumerate()
    {
        host.shell(&format!("ip link add {name} up type bridge; ip address add 10.244.{number}.1/26 dev {name}"));
    }
    host.shell("ip link add port master jaco-00000000d0 type veth");
    let options = [("com.docker.network.bridge.name".to_owned(), "jaco-00000000e0".to_owned())].into();
    fixture.engine.state().networks.insert("known".to_owned(), Network { options, ..Network::default() });
    let after_repair = || {
        host.inside(|| tokio::runtime::Runtime::new().unwrap().block_on(fixture.repair()));
        host.shell("ip -brief link show type bridge | cut -d ' ' -f 1 | xargs")
    };
    fixture.cluster.allocate(1, &scope("shop/default"), &NetworkSpec::default()).unwrap();
    assert_eq!(after_repair(), format!("{own} jaco-00000000e0 jaco-of-admin jaco-00000000d0\n"));
    fixture.delete_replica();
    assert_eq!(after_repair(), "jaco-00000000e0 jaco-of-admin jaco-00000000d0\n");
}

#[tokio::test(start_paused = true)]
async fn the_network_of_a_one_off_container_waits_a_minute_for_it() {
    let fixture = Fixture::new();
    fixture.delete_replica();
    fixture.bridges.keep_for_one_off(&scope("shop/default"));
    fixture.ensure().await.unwrap();
    tokio::time::advance(Duration::from_secs(59)).await;
    assert_eq!((fixture.repair().await.is_some(), fixture.records()), (true, 2));
    tokio::time::advance(Duration::from_secs(1)).await;
    assert_eq!((fixture.repair().await, fixture.records()), (None, 0));
}

#[tokio::test]
async fn no_network_is_removed_while_the_spec_of_a_replica_is_missing() {
    let fixture = Fixture::new();
    fixture.ensure().await.unwrap();
    let replica = fixture.cluster.view().get::<ReplicaDesired>("shop-web-0").unwrap().clone();
    fixture.cluster.put(ReplicaDesired { revision: 99, ..replica });
    assert_eq!((fixture.repair().await.is_some(), fixture.records()), (true, 2));
}

#[tokio::test]
async fn network_that_is_needed_again_survives_a_repair_with_a_stale_view() {
    let fixture = Fixture::new();
    fixture.ensure().await.unwrap();
    let replica = fixture.cluster.view().get::<ReplicaDesired>("shop-web-0").unwrap().clone();
    fixture.delete_replica();
    let older = fixture.cluster.view();
    fixture.cluster.put(replica);
    fixture.bridges.repair_all(&older, older.cluster().unwrap()).await.unwrap();
    assert_eq!((fixture.engine.state().networks.contains_key(NAME), fixture.records()), (true, 2));
}

#[tokio::test]
async fn replica_fails_on_an_exhausted_pool_and_waits_for_a_missing_subnet_or_file() {
    let fixture = Fixture::new();
    fixture.add_foreign("lan", "10.244.0.0/16");
    let error = fixture.ensure().await.unwrap_err();
    assert!(matches!(&error, NetworkError::Failed(error) if error.code == ErrorCode::SubnetPoolExhausted), "{error:?}");

    let replica = fixture.cluster.view().get::<ReplicaDesired>("shop-web-0").unwrap().clone();
    let spec = deployment_spec("shop", [("web", service(1, "{}"))]);
    let waits_with = || match fixture.bridges.assignments.assign(&replica, &spec).map_err(NetworkError::from) {
        Err(NetworkError::NotReady(error)) => error.code,
        other => panic!("{:?}", other.err()),
    };
    assert_eq!(waits_with(), ErrorCode::Conflict);
    fixture.cluster.allocate(1, &scope("shop/default"), &NetworkSpec::default()).unwrap();
    std::fs::write(&fixture.bridges.shared.options.data_dir, "a file in place of the directory").unwrap();
    assert_eq!(waits_with(), ErrorCode::Internal);
}
