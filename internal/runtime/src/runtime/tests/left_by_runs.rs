//! Tests what becomes of the anonymous volumes of a job's runs.

use jaco_state::Transaction;
use jaco_types::{ClusterMeta, ReplicaDesired, ReplicaId, ReplicaRole, VolumeCopy};
use tokio::time::sleep;

use super::*;

/// Returns the volume that the run has had.
async fn run(fixture: &Fixture, folder: &tempfile::TempDir, number: u32, writes: bool) -> String {
    let (job, id) = (testing::service("image"), format!("shop-job.{number}"));
    let run = ReplicaDesired {
        id: ReplicaId::new(&id).unwrap(),
        role: ReplicaRole::Run,
        ..testing::desired("shop", "job", &job)
    };
    fixture.bench.want(testing::deployment("shop", [("job", job)]), 1, vec![run]);
    fixture.bench.until(&id, SOON, |seen| seen.is_some_and(|seen| seen.state == ReplicaState::Running)).await;
    let name = fixture.engine.state().containers.values().find_map(|run| run.anonymous.get("/data").cloned()).unwrap();
    fixture.runtime.tend_idle_volumes().await.unwrap();
    if writes {
        let directory = helpers::directory(folder.path(), fixture.engine.state().volumes.get_mut(&name).unwrap());
        std::fs::write(directory.join("dump"), "rows").unwrap();
    }
    fixture.bench.drop_replica(&id);
    fixture.bench.until(&id, SOON, |seen| seen.is_none()).await;
    sleep(Duration::from_secs(5)).await;
    fixture.runtime.tend_idle_volumes().await.unwrap();
    name
}

#[tokio::test(start_paused = true)]
async fn what_the_last_ten_runs_have_written_stays_and_each_begins_empty() {
    let folder = tempfile::tempdir().unwrap();
    let fixture = Fixture::with(|options| options.files.layout.files = folder.path().join("files"));
    let cluster = fixture.bench.store.view().cluster().unwrap().clone();
    let cluster = ClusterMeta { feature_level: ClusterMeta::VOLUME_COPIES_LEVEL, ..cluster };
    fixture.bench.store.commit(Transaction::new("test").put(cluster).clone()).unwrap();
    fixture.engine.state().helper = Some(helpers::below(folder.path().to_owned()));
    fixture.engine.state().image_volumes.insert("image".to_owned(), vec!["/data".to_owned()]);

    let mut written = Vec::new();
    for number in 0..24 {
        let writes = number % 2 == 0;
        let volume = run(&fixture, &folder, number, writes).await;
        assert!(!written.contains(&volume));
        written.extend(writes.then_some(volume));
        let kept = BTreeSet::from_iter(written.iter().rev().take(10).cloned());
        assert_eq!(BTreeSet::from_iter(fixture.engine.state().volumes.keys().cloned()), kept, "run {number}");
        let view = fixture.bench.store.view();
        assert_eq!(BTreeSet::from_iter(view.list::<VolumeCopy>().map(|copy| copy.volume.clone())), kept);
    }
    for listed in fixture.runtime.volumes().await.unwrap() {
        let name = fixture.bench.store.view().unnamed_copy(&listed.volume.name).unwrap().name();
        assert!(name.starts_with("shop/job-run-") && name.ends_with(":/data") && listed.bytes.is_some(), "{name}");
    }
}
