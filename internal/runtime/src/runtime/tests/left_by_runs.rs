//! Tests what becomes of the anonymous volumes of runs.

use jaco_state::Transaction;
use jaco_types::{ClusterMeta, ReplicaDesired, ReplicaId, ReplicaRole, VolumeCopy};
use tokio::time::sleep;

use super::*;

/// Returns the volume that the run has had.
async fn run(
    fixture: &Fixture,
    folder: &tempfile::TempDir,
    job: &jaco_types::ServiceSpec,
    number: u32,
    writes: bool,
) -> String {
    let (job, id) = (job.clone(), format!("shop-job.{number}"));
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

/// Makes 24 runs, of which every second one writes.
async fn assert_kept(job: &jaco_types::ServiceSpec, count: usize, prefix: &str) {
    let folder = tempfile::tempdir().unwrap();
    let fixture = Fixture::with(|options| options.files.layout.files = folder.path().join("files"));
    let cluster = fixture.bench.store.view().cluster().unwrap().clone();
    let cluster = ClusterMeta { feature_level: ClusterMeta::VOLUME_COPIES_LEVEL, ..cluster };
    fixture.bench.store.commit(Transaction::new("test").put(cluster).clone()).unwrap();
    let mut applied = Transaction::new("test");
    jaco_testkit::deployed(testing::deployment("shop", [("job", job.clone())])).put_into(&mut applied);
    fixture.bench.store.commit(applied).unwrap();
    fixture.engine.state().helper = Some(helpers::below(folder.path().to_owned()));
    fixture.engine.state().image_volumes.insert("image".to_owned(), vec!["/data".to_owned()]);

    let mut written = Vec::new();
    for number in 0..24 {
        let writes = number % 2 == 0;
        let volume = run(&fixture, &folder, job, number, writes).await;
        assert!(!written.contains(&volume));
        written.extend(writes.then_some(volume));
        let kept = BTreeSet::from_iter(written.iter().rev().take(count).cloned());
        assert_eq!(BTreeSet::from_iter(fixture.engine.state().volumes.keys().cloned()), kept, "run {number}");
        let view = fixture.bench.store.view();
        assert_eq!(BTreeSet::from_iter(view.list::<VolumeCopy>().map(|copy| copy.volume.clone())), kept);
    }
    for listed in fixture.runtime.volumes().await.unwrap() {
        let name = fixture.bench.store.view().unnamed_copy(&listed.volume.name).unwrap().name();
        assert!(name.starts_with(prefix) && name.ends_with(":/data") && listed.bytes.is_some(), "{name}");
        let (view, spec) = (fixture.bench.store.view(), testing::deployment("shop", [("job", job.clone())]));
        let is_moved_along =
            view.unnamed_copy(&listed.volume.name).unwrap().is_for(&spec, &jaco_testkit::service_name("job"));
        assert!(!is_moved_along);
    }
}

#[tokio::test(start_paused = true)]
async fn what_the_last_ten_runs_of_a_job_have_written_stays_and_each_begins_empty() {
    let job = jaco_types::ServiceSpec { job: Some(Default::default()), ..testing::service("image") };
    assert_kept(&job, 10, "shop/job-job-").await;
}

#[tokio::test(start_paused = true)]
async fn what_any_other_run_has_written_stays_for_good() {
    assert_kept(&testing::service("image"), usize::MAX, "shop/job-run-").await;
}
