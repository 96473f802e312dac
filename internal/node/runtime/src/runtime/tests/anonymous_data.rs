//! Tests that anonymous volumes are recorded, outlive their containers, and are found again through the records alone.

use jaco_state::Transaction;
use jaco_types::{ClusterMeta, VolumeCopy};
use tokio::time::sleep;

use super::*;

fn put(fixture: &Fixture, record: impl jaco_types::Stored) {
    fixture.bench.store.commit(Transaction::new("test").put(record).clone()).unwrap();
}

fn set_level(fixture: &Fixture, feature_level: u32) {
    put(fixture, ClusterMeta { feature_level, ..fixture.bench.store.view().cluster().unwrap().clone() });
}

/// The image `image` declares a volume at `/data`, and `moved` one at `/moved`.
async fn running(feature_level: u32) -> Fixture {
    let fixture = Fixture::new();
    set_level(&fixture, feature_level);
    fixture.engine.state().images.push("moved".to_owned());
    for (image, path) in [("image", "/data"), ("moved", "/moved")] {
        fixture.engine.state().image_volumes.insert(image.to_owned(), vec![path.to_owned()]);
    }
    run(&fixture, "image", 1).await;
    fixture
}

async fn run(fixture: &Fixture, image: &str, revision: u64) {
    fixture.want(image, revision);
    fixture.until(|seen| seen.generation == revision && seen.state == ReplicaState::Running).await;
    sleep(Duration::from_secs(5)).await;
}

async fn remove_replica(fixture: &Fixture) {
    fixture.bench.drop_replica("shop-web-0");
    fixture.bench.until("shop-web-0", WAIT_TIMEOUT, |observed| observed.is_none()).await;
    assert!(fixture.engine.state().containers.is_empty());
}

fn mounted(fixture: &Fixture) -> Vec<String> {
    fixture
        .engine
        .state()
        .containers
        .values()
        .flat_map(|container| container.anonymous_volumes.values().cloned())
        .collect()
}

/// Returns the name of each record, and whether it has a writer.
fn records(fixture: &Fixture) -> Vec<(String, bool)> {
    fixture.bench.store.view().list::<VolumeCopy>().map(|copy| (copy.name(), !copy.writers.is_empty())).collect()
}

#[tokio::test(start_paused = true)]
async fn an_anonymous_volume_is_attached_again_after_its_replica_or_its_container_was_gone() {
    let fixture = running(ClusterMeta::VOLUME_COPIES_LEVEL).await;
    let first = mounted(&fixture);
    assert_eq!(records(&fixture), [("shop/web-0:/data".to_owned(), true)]);
    remove_replica(&fixture).await;
    assert!(fixture.engine.state().volumes.contains_key(&first[0]));
    run(&fixture, "image", 2).await;
    assert_eq!(mounted(&fixture), first);

    // Remove the container as `docker container prune` does.
    fixture.engine.remove("shop-web-0", &first.iter().cloned().collect()).await.unwrap();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(mounted(&fixture), first);
}

#[tokio::test(start_paused = true)]
async fn a_container_with_stale_runtime_state_is_replaced_and_its_volume_is_kept() {
    let fixture = running(ClusterMeta::VOLUME_COPIES_LEVEL).await;
    let volumes = mounted(&fixture);
    let ids = || Vec::from_iter(fixture.engine.state().containers.keys().cloned());
    for (error, is_replaced) in [
        ("task {id}: already exists", true),
        ("container \"{id}\": already exists", true),
        ("mkdir /run/containerd/io.containerd.runtime.v2.task/moby/{id}: file exists: unknown", true),
        ("OCI runtime create failed: container with id exists: {id}: unknown", true),
        ("mkdir /var/lib/docker/containers/{id}/mounts: no space left on device", false),
        ("mkdir /mnt/RAID: file exists", false),
    ] {
        let before = ids();
        fixture.engine.state().start_errors.insert(before[0].clone(), error.replace("{id}", &before[0]));
        fixture.engine.exit("shop-web-0", 128);
        sleep(Duration::from_secs(20)).await;
        fixture.engine.state().start_errors.clear();
        sleep(Duration::from_secs(70)).await;
        fixture.running().await;
        assert_eq!((ids() != before, mounted(&fixture)), (is_replaced, volumes.clone()), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replacement_with_stale_runtime_state_is_replaced_too() {
    let fixture = running(ClusterMeta::VOLUME_COPIES_LEVEL).await;
    let volumes = mounted(&fixture);
    let break_all = || {
        let mut state = fixture.engine.state();
        state.start_errors =
            state.containers.keys().map(|id| (id.clone(), format!("task {id}: already exists"))).collect();
        state.start_errors.len()
    };
    fixture.engine.state().start_delay = Duration::from_secs(1);
    break_all();
    fixture.engine.exit("shop-web-0", 128);
    let both_are_broken = async {
        while break_all() < 2 {
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, both_are_broken).await.unwrap();
    sleep(Duration::from_secs(60)).await;
    fixture.running().await;
    assert_eq!(mounted(&fixture), volumes);
}

#[tokio::test(start_paused = true)]
async fn a_replica_waits_when_its_anonymous_volume_is_gone() {
    let fixture = running(ClusterMeta::VOLUME_COPIES_LEVEL).await;
    remove_replica(&fixture).await;
    fixture.engine.state().volumes.clear();
    fixture.want("image", 2);
    fixture.until(|seen| seen.code == Some(ErrorCode::DataMissing)).await;
    assert!(fixture.bench.observed("shop-web-0").unwrap().message.unwrap().contains("start-empty shop/web-0:/data"));
    assert!(fixture.engine.state().containers.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_replica_does_not_start_empty_on_the_node_that_its_anonymous_volume_has_left() {
    let fixture = running(ClusterMeta::VOLUME_COPIES_LEVEL).await;
    let old = fixture.bench.store.view().copy_on(&mounted(&fixture)[0], NODE).unwrap().clone();
    remove_replica(&fixture).await;
    put(&fixture, old.superseded());
    put(&fixture, VolumeCopy { node: jaco_types::NodeId(99), ..old });
    fixture.want("image", 2);
    fixture.until(|seen| seen.code == Some(ErrorCode::DataMissing)).await;
    assert!(fixture.engine.state().containers.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_the_image_declares_no_more_is_unused_until_a_rollback() {
    let fixture = running(ClusterMeta::VOLUME_COPIES_LEVEL).await;
    let first = mounted(&fixture);
    for (image, revision, in_use) in [("moved", 2, [false, true]), ("image", 3, [true, false])] {
        run(&fixture, image, revision).await;
        fixture.runtime.maintain_files().await.unwrap();
        assert_eq!(Vec::from_iter(records(&fixture).into_iter().map(|(_, has_writer)| has_writer)), in_use);
    }
    assert_eq!(mounted(&fixture), first);

    fixture.engine.state().volumes.retain(|name, _| *name == first[0]);
    fixture.want("moved", 4);
    fixture.until(|seen| seen.code == Some(ErrorCode::DataMissing)).await;
}

#[tokio::test(start_paused = true)]
async fn a_container_on_an_abandoned_volume_is_replaced() {
    let fixture = running(ClusterMeta::VOLUME_COPIES_LEVEL).await;
    let first = mounted(&fixture);
    put(&fixture, fixture.bench.store.view().copy_on(&first[0], NODE).unwrap().superseded());
    sleep(Duration::from_secs(30)).await;
    assert!(mounted(&fixture).len() == 1 && mounted(&fixture) != first);
    assert!(fixture.engine.state().volumes.contains_key(&first[0]));
}

#[tokio::test(start_paused = true)]
async fn the_volume_of_a_container_that_predates_records_is_recorded_on_removal() {
    let fixture = running(ClusterMeta::ROLLOUTS_LEVEL).await;
    let first = mounted(&fixture);
    assert_eq!(records(&fixture), []);
    set_level(&fixture, ClusterMeta::VOLUME_COPIES_LEVEL);
    remove_replica(&fixture).await;
    run(&fixture, "image", 2).await;
    assert_eq!(mounted(&fixture), first);
}

#[tokio::test(start_paused = true)]
async fn a_replica_with_an_anonymous_volume_waits_on_a_restored_node() {
    let fixture = running(ClusterMeta::VOLUME_COPIES_LEVEL).await;
    remove_replica(&fixture).await;
    put(&fixture, jaco_types::NodeMark { data_waits: true, ..jaco_types::NodeMark::initial(NODE) });
    fixture.want("image", 2);
    fixture.until(|seen| seen.code == Some(ErrorCode::DataMissing)).await;
    assert!(fixture.engine.state().containers.is_empty());
}

#[tokio::test(start_paused = true)]
async fn removing_an_empty_volume_yields_to_a_container_created_during_measurement() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::with(|options| options.files.layout.files = dir.path().join("files"));
    set_level(&fixture, ClusterMeta::VOLUME_COPIES_LEVEL);
    fixture.engine.state().helper = Some(helpers::below(dir.path().to_owned()));
    fixture.engine.state().image_volumes.insert("image".to_owned(), vec!["/data".to_owned()]);
    run(&fixture, "image", 1).await;
    // The measurement knows about neither the container nor its replica, whose start would wait for the volume's lock.
    fixture.tasks.shutdown().await;
    fixture.bench.drop_replica("shop-web-0");
    let started = tokio::time::Instant::now();
    fixture.runtime.shared.runner.files.measure_idle(&[]).await.unwrap();
    assert!(started.elapsed() < Duration::from_secs(1) && fixture.engine.state().volumes.len() == 1);
}
