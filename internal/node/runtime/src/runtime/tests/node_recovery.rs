//! Tests what happens to the container of a global service after its node was down.

use jaco_state::Transaction;
use jaco_testkit::{deployed, ready_node};
use jaco_types::{Node, Placement, ReplicaDesired, ReplicaId, ReplicaIndex, ServiceSpec};

use super::*;

const MOMENT: Duration = Duration::from_secs(1);

fn global(image: &str) -> ServiceSpec {
    ServiceSpec { placement: Placement::Global, ..testing::service(image) }
}

fn replica(generation: u64) -> ReplicaDesired {
    let numbered = testing::desired("shop", "web", &global("image"));
    let id = ReplicaId::global(&numbered.deployment, &numbered.service, &numbered.hostname).unwrap();
    ReplicaDesired { id, index: ReplicaIndex::Host(numbered.hostname.clone()), generation, ..numbered }
}

fn node() -> Node {
    ready_node(NODE.0, "n1").node
}

fn status(fixture: &Fixture) -> NodeStatus {
    fixture.bench.store.view().get::<NodeStatus>(&NODE.to_string()).cloned().unwrap()
}

fn containers(fixture: &Fixture) -> Vec<String> {
    fixture.engine.state().containers.values().filter(|found| found.is_up()).map(|found| found.id.clone()).collect()
}

async fn commit(fixture: &Fixture, transaction: &Transaction, then_wait: Duration) {
    fixture.bench.store.commit(transaction.clone()).unwrap();
    tokio::time::sleep(then_wait).await;
}

fn applied(service: ServiceSpec, node: Node) -> Transaction {
    let mut transaction = Transaction::new("test");
    deployed(testing::deployment("shop", [("web", service)])).put_into(transaction.put(node));
    transaction
}

/// Returns a node that has just become ready again, and finds this service spec and node record.
async fn recovered_with(service: ServiceSpec, later_node: Node) -> Fixture {
    let fixture = Fixture::new();
    commit(&fixture, applied(global("image"), node()).put(replica(1)), WAIT_TIMEOUT).await;
    assert_eq!(containers(&fixture).len(), 1);
    let [down, joining] = [NodeState::Down, NodeState::Joining].map(|state| NodeStatus { state, ..status(&fixture) });
    commit(
        &fixture,
        applied(service, later_node).put(down).delete::<ReplicaDesired>(replica(1).id.as_str()),
        WAIT_TIMEOUT,
    )
    .await;
    commit(&fixture, Transaction::new("test").put(joining), MOMENT).await;
    assert_eq!(status(&fixture).state, NodeState::Ready);
    fixture
}

#[tokio::test(start_paused = true)]
async fn the_new_global_replica_of_a_returned_node_takes_over_the_running_container() {
    let fixture = recovered_with(global("image"), node()).await;
    let before = containers(&fixture);
    commit(&fixture, Transaction::new("test").put(replica(2)), WAIT_TIMEOUT).await;
    let observed = fixture.bench.observed(replica(2).id.as_str()).unwrap();
    assert_eq!((observed.generation, observed.state), (2, ReplicaState::Running));
    assert_eq!((before.len(), containers(&fixture)), (1, before));
}

#[tokio::test(start_paused = true)]
async fn the_container_is_removed_if_the_leader_schedules_no_replica_for_it() {
    let fixture = recovered_with(global("image"), node()).await;
    assert_eq!(containers(&fixture).len(), 1);
    tokio::time::sleep(2 * MOMENT).await;
    assert!(fixture.engine.state().containers.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_container_that_cannot_be_reused_is_stopped_before_the_node_is_ready() {
    for (case, service, node) in [
        ("changed", global("other"), node()),
        ("spread", testing::service("image"), node()),
        ("cordoned", global("image"), Node { cordoned: true, ..node() }),
    ] {
        assert!(containers(&recovered_with(service, node).await).is_empty(), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_container_that_no_longer_serves_is_not_kept() {
    let fixture = recovered_with(global("image"), node()).await;
    fixture.engine.health(replica(1).id.as_str(), Health::Unhealthy);
    tokio::time::sleep(MOMENT / 2).await;
    assert!(containers(&fixture).is_empty());
}
