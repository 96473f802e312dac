//! Tests what happens to the data of job runs, and of containers that are not regular replicas.

use jaco_state::Transaction;
use jaco_types::{ClusterMeta, ReplicaDesired, ReplicaId, ReplicaIndex, ReplicaRole, VolumeCopy, label};
use tokio::time::sleep;

use super::*;
use crate::files::data_mounts::DataMounts;

fn with_records(dir: &tempfile::TempDir) -> Fixture {
    let fixture = Fixture::with(|options| options.files.layout.files = dir.path().join("files"));
    let cluster = fixture.bench.store.view().cluster().unwrap().clone();
    let cluster = ClusterMeta { feature_level: ClusterMeta::VOLUME_COPIES_LEVEL, ..cluster };
    fixture.bench.store.commit(Transaction::new("test").put(cluster).clone()).unwrap();
    fixture.engine.state().helper = Some(helpers::below(dir.path().to_owned()));
    fixture.engine.state().image_volumes.insert("image".to_owned(), vec!["/data".to_owned()]);
    fixture
}

/// Runs a container and removes it. Returns the name of its volume.
async fn run(fixture: &Fixture, dir: &tempfile::TempDir, desired: ReplicaDesired, writes: bool) -> String {
    let id = desired.id.to_string();
    fixture.bench.want(testing::deployment("shop", [("job", testing::service("image"))]), 1, vec![desired]);
    fixture.bench.until(&id, WAIT_TIMEOUT, |seen| seen.is_some_and(|seen| seen.state == ReplicaState::Running)).await;
    let name =
        fixture.engine.state().containers.values().find_map(|run| run.anonymous_volumes.get("/data").cloned()).unwrap();
    fixture.runtime.maintain_idle_volumes().await.unwrap();
    if writes {
        let directory = helpers::directory(dir.path(), fixture.engine.state().volumes.get_mut(&name).unwrap());
        std::fs::write(directory.join("dump"), "rows").unwrap();
    }
    fixture.bench.drop_replica(&id);
    fixture.bench.until(&id, WAIT_TIMEOUT, |seen| seen.is_none()).await;
    sleep(Duration::from_secs(5)).await;
    fixture.runtime.maintain_idle_volumes().await.unwrap();
    name
}

#[tokio::test(start_paused = true)]
async fn each_run_begins_empty_and_what_it_has_written_stays() {
    for (role, suffix, prefix) in [(ReplicaRole::Run, "", "shop/job-"), (ReplicaRole::Spare, ".spare", "shop/job-run-")]
    {
        let dir = tempfile::tempdir().unwrap();
        let (fixture, mut written) = (with_records(&dir), BTreeSet::new());
        for (number, writes) in (0..).zip([true, false, true]) {
            let (id, index) =
                (ReplicaId::new(format!("shop-job-{number}{suffix}")).unwrap(), ReplicaIndex::Index(number));
            let desired =
                ReplicaDesired { id, index, role, ..testing::desired("shop", "job", &testing::service("image")) };
            let volume = run(&fixture, &dir, desired, writes).await;
            assert!(!written.contains(&volume));
            written.extend(writes.then_some(volume));
            assert_eq!(BTreeSet::from_iter(fixture.engine.state().volumes.keys().cloned()), written);
        }
        let view = fixture.bench.store.view();
        assert_eq!(BTreeSet::from_iter(view.list::<VolumeCopy>().map(|copy| copy.volume.clone())), written);
        let spec = testing::deployment("shop", [("job", testing::service("image"))]);
        for copy in view.list::<VolumeCopy>() {
            assert!(copy.name().starts_with(prefix), "{copy:?}");
            assert!(
                role == ReplicaRole::Run || !copy.belongs_to_service(&spec, &jaco_testkit::service_name("job")),
                "it would move along"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_does_not_touch_the_files_of_its_replica() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = with_records(&dir);
    fixture.want("image", 1);
    fixture.running().await;
    let orphaned_files = |id: &str, index: &str| {
        let mut container = fixture.engine.state().containers.values().next().unwrap().clone();
        container.labels.insert(label::REPLICA_ID.to_owned(), id.to_owned());
        container.labels.insert(label::REPLICA_INDEX.to_owned(), index.to_owned());
        container.files.copies.insert("/files/copy".into());
        DataMounts::at_removal(&fixture.bench.store.view(), NODE, &container).unwrap().orphaned_files.len()
    };
    assert_eq!([orphaned_files("shop-web-0.spare", "0"), orphaned_files("shop-web-run-1", "run-1")], [0, 1]);
}
