//! Tests that no container starts on a volume whose record shows that the data is on another node or lost.

use jaco_state::Transaction;
use jaco_types::{ClusterMeta, ErrorCode, Mount, ReplicaDesired, Reschedule, VolumeCopy, VolumeName};
use tokio::time::sleep;

use super::*;

const VOLUME: &str = "jaco_shop_data";

fn put(fixture: &Fixture, record: impl jaco_types::Stored) {
    fixture.bench.store.commit(Transaction::new("test").put(record).clone()).unwrap();
}

fn want(fixture: &Fixture, revision: u64, reschedule: Reschedule) {
    let mut web = jaco_types::ServiceSpec { reschedule, ..testing::service("image") };
    let source = VolumeName::new("data").unwrap();
    let mount = Mount::Volume { source, target: "/data".to_owned(), read_only: false, nocopy: false, subpath: None };
    web.container.mounts.push(mount);
    let desired = ReplicaDesired { generation: revision, attempt: revision, ..testing::desired("shop", "web", &web) };
    fixture.bench.want(testing::deployment("shop", [("web", web)]), revision, vec![desired]);
}

fn record(fixture: &Fixture) -> Option<VolumeCopy> {
    fixture.bench.store.view().copy_on(VOLUME, NODE).cloned()
}

/// Returns a fixture whose service has run on its volume and is now stopped.
async fn stopped(feature_level: u32) -> Fixture {
    let fixture = Fixture::new();
    put(&fixture, ClusterMeta { feature_level, ..fixture.bench.store.view().cluster().unwrap().clone() });
    want(&fixture, 1, Reschedule::Auto);
    fixture.running().await;
    fixture.bench.drop_replica("shop-web-0");
    fixture.bench.until("shop-web-0", WAIT_TIMEOUT, |observed| observed.is_none()).await;
    fixture
}

async fn assert_waits(fixture: &Fixture, why: &str) {
    want(fixture, 2, Reschedule::Auto);
    fixture.until(|seen| seen.code == Some(ErrorCode::DataMissing)).await;
    sleep(Duration::from_secs(600)).await;
    let seen = fixture.bench.observed("shop-web-0").unwrap();
    assert!(seen.has_permanent_problem() && seen.message.as_ref().unwrap().contains(why), "{seen:?}");
    assert!(fixture.engine.state().containers.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_missing_written_volume_is_recreated_only_when_its_record_allows_it() {
    let fixture = stopped(ClusterMeta::VOLUME_COPIES_LEVEL).await;
    fixture.engine.state().volumes.clear();
    assert_waits(&fixture, "`jaco volume start-empty shop/data`").await;
    assert!(fixture.engine.state().volumes.is_empty());
    put(&fixture, VolumeCopy { is_written: false, ..record(&fixture).unwrap() });
    sleep(Duration::from_secs(61)).await;
    fixture.running().await;
    assert!(record(&fixture).unwrap().is_written);
}

#[tokio::test(start_paused = true)]
async fn a_service_with_reschedule_always_does_not_wait_for_its_data() {
    let fixture = stopped(ClusterMeta::VOLUME_COPIES_LEVEL).await;
    fixture.engine.state().volumes.clear();
    want(&fixture, 2, Reschedule::Always);
    fixture.running().await;
}

#[tokio::test(start_paused = true)]
async fn no_container_starts_on_an_outdated_copy_and_its_record_is_deleted_with_it() {
    let fixture = stopped(ClusterMeta::VOLUME_COPIES_LEVEL).await;
    put(&fixture, record(&fixture).unwrap().superseded());
    assert_waits(&fixture, "on this node is outdated").await;
    fixture.runtime.maintain_files().await.unwrap();
    assert!(record(&fixture).is_some());
    fixture.engine.state().volumes.clear();
    fixture.runtime.maintain_files().await.unwrap();
    assert_eq!(record(&fixture), None);
}

#[tokio::test(start_paused = true)]
async fn a_volume_gets_its_record_when_the_last_node_is_upgraded() {
    let fixture = stopped(ClusterMeta::ROLLOUTS_LEVEL).await;
    fixture.runtime.maintain_files().await.unwrap();
    assert_eq!(record(&fixture), None);
    let meta = fixture.bench.store.view().cluster().unwrap().clone();
    put(&fixture, ClusterMeta { feature_level: ClusterMeta::VOLUME_COPIES_LEVEL, ..meta });
    fixture.runtime.maintain_files().await.unwrap();
    assert!(record(&fixture).is_some_and(|copy| copy.is_written && copy.name() == "shop/data"));
}

#[tokio::test(start_paused = true)]
async fn a_record_that_names_another_seed_than_the_volume_has_is_corrected() {
    let fixture = stopped(ClusterMeta::VOLUME_COPIES_LEVEL).await;
    let right = record(&fixture).unwrap();
    put(&fixture, VolumeCopy { seed: Some(jaco_types::BlobId::of([1; 32], 1)), ..right.clone() });
    fixture.runtime.maintain_files().await.unwrap();
    assert_eq!(record(&fixture), Some(right));
}

#[tokio::test(start_paused = true)]
async fn a_node_reports_the_compose_projects_that_have_volumes_there() {
    let fixture = Fixture::new();
    let cluster = fixture.bench.store.view().cluster().unwrap().clone();
    put(&fixture, ClusterMeta { feature_level: ClusterMeta::VOLUME_COPIES_LEVEL, ..cluster });
    put(&fixture, jaco_testkit::ready_node(NODE.0, "own").node);
    put(&fixture, jaco_testkit::ready_node(NODE.0 + 1, "other").node);
    let (name, labels) =
        ("notes_db".to_owned(), [("com.docker.compose.project".to_owned(), "notes".to_owned())].into());
    let volume = crate::engine::Volume { name: name.clone(), mountpoint: String::new(), labels, options: [].into() };
    let reported = async || {
        fixture.runtime.report_host_paths().await.unwrap();
        fixture.bench.store.view().get::<jaco_types::HostPaths>(&NODE.to_string()).unwrap().compose_projects.clone()
    };
    fixture.engine.state().down = true;
    assert_eq!(reported().await, None, "unknown is not none");
    fixture.engine.state().down = false;
    assert_eq!(reported().await, Some([].into()));
    fixture.engine.state().volumes.insert(name, volume);
    sleep(Duration::from_secs(30)).await;
    assert_eq!(reported().await, Some([jaco_types::store_key("notes")].into()));
}
