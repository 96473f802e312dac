//! Tests that only stateful replicas wait on a node that was restored from a snapshot.

use jaco_state::Transaction;
use jaco_types::{ErrorCode, Mount, NodeMark, Reschedule, ServiceSpec, VolumeName};
use tokio::time::sleep;

use super::*;

fn set_waiting(fixture: &Fixture, data_waits: bool) {
    let record = NodeMark { data_waits, ..NodeMark::initial(NODE) };
    fixture.bench.store.commit(Transaction::new("test").put(record).clone()).unwrap();
}

/// Returns a node that was restored from a snapshot, with a replica that mounts a volume.
fn restored_node(read_only: bool, reschedule: Reschedule) -> Fixture {
    let fixture = Fixture::new();
    set_waiting(&fixture, true);
    let mut web = ServiceSpec { reschedule, ..testing::service("image") };
    let (source, target) = (VolumeName::new("data").unwrap(), "/data".to_owned());
    web.container.mounts.push(Mount::Volume { source, target, read_only, nocopy: false, subpath: None });
    let desired = testing::desired("shop", "web", &web);
    fixture.bench.want(testing::deployment("shop", [("web", web)]), 1, vec![desired]);
    fixture
}

#[tokio::test(start_paused = true)]
async fn a_stateful_replica_waits_and_starts_as_soon_as_the_data_is_accepted() {
    let fixture = restored_node(false, Reschedule::Auto);
    sleep(Duration::from_secs(600)).await;
    let seen = fixture.bench.observed("shop-web-0").unwrap();
    assert_eq!(seen.code, Some(ErrorCode::DataMissing));
    assert!(seen.message.as_ref().unwrap().contains("`jaco node accept-data "), "{seen:?}");
    assert!(fixture.engine.state().containers.is_empty());
    set_waiting(&fixture, false);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(fixture.engine.state().containers.len(), 1);
    fixture.running().await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_without_data_to_keep_does_not_wait() {
    restored_node(true, Reschedule::Auto).running().await;
    restored_node(false, Reschedule::Always).running().await;
}

#[test]
fn a_bind_mounted_socket_does_not_count_as_data() {
    for (source, keeps_data) in [("/var/run/docker.sock", false), ("/srv/uploads", true)] {
        let (source, target) = (source.to_owned(), "/mounted".to_owned());
        let mut web = testing::service("image");
        web.container.mounts.push(Mount::Bind {
            source,
            target,
            read_only: false,
            create_host_path: false,
            propagation: None,
        });
        assert_eq!(web.keeps_data(), keeps_data);
    }
}
