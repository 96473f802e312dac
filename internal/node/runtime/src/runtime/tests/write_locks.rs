//! Tests how the containers on a volume are stopped while it is copied.

use std::sync::Mutex;

use jaco_types::{Mount, ReplicaDesired, ReplicaRole, RestartMode, ServiceSpec, VolumeName};
use tokio::time::sleep;

use super::*;

pub(super) const VOLUME: &str = "jaco_shop_data";

/// Returns a fixture in which the service `web` and a job run on the same volume.
pub(super) async fn with_job() -> Fixture {
    add_job(Fixture::new()).await
}

pub(super) async fn add_job(fixture: Fixture) -> Fixture {
    let mut web = testing::service("image");
    let source = VolumeName::new("data").unwrap();
    let mount = Mount::Volume { source, target: "/data".to_owned(), read_only: false, nocopy: false, subpath: None };
    web.container.mounts.push(mount);
    let job = ServiceSpec { restart: RestartMode::No, ..web.clone() };
    let run = ReplicaDesired { role: ReplicaRole::Run, ..testing::desired("shop", "job", &job) };
    let replicas = vec![testing::desired("shop", "web", &web), run];
    fixture.bench.want(testing::deployment("shop", [("web", web), ("job", job)]), 1, replicas);
    fixture.running().await;
    fixture.engine.state().calls.clear();
    fixture
}

#[tokio::test(start_paused = true)]
async fn nothing_is_stopped_before_the_job_on_the_volume_has_ended() {
    let (fixture, messages, volumes) = (with_job().await, Mutex::new(Vec::new()), [VOLUME.to_owned()]);
    let job = async {
        sleep(Duration::from_mins(20)).await;
        assert_eq!(fixture.engine.state().calls, [""; 0]);
        fixture.engine.exit("shop-job-0", 0);
    };
    let lock = fixture.runtime.write_lock(&volumes, |doing| messages.lock().unwrap().push(doing.to_owned()));
    let (lock, ()) = tokio::join!(lock, job);
    assert!(lock.is_ok() && fixture.engine.state().containers.values().all(|container| !container.is_up()));
    assert_eq!(messages.lock().unwrap()[0], "waiting for shop-job-0 to finish; the services keep running");
    drop(lock);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(fixture.engine.state().calls, ["stop shop-web-0 10", "start shop-web-0"]);
    assert_eq!(fixture.bench.observed("shop-job-0").unwrap().state, ReplicaState::Completed);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_never_finishes_fails_the_copy_without_downtime() {
    let fixture = with_job().await;
    let error = fixture.runtime.write_lock(&[VOLUME.to_owned()], |_| ()).await.map(drop).unwrap_err();
    assert!(error.message.starts_with("shop-job-0 did not finish within 2 hours"), "{error}");
    assert_eq!(fixture.engine.state().calls, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_preview_job_that_only_reads_the_volume_does_not_delay_a_copy() {
    let (fixture, mut job) = (with_job().await, testing::service("image"));
    fixture.engine.exit("shop-job-0", 0);
    let source = VolumeName::new("shared").unwrap();
    let mount =
        Mount::Volume { source: source.clone(), target: "/s".to_owned(), read_only: true, nocopy: true, subpath: None };
    job.container.mounts.push(mount);
    let run = ReplicaDesired { role: ReplicaRole::Run, ..testing::desired("shop--pr", "job", &job) };
    let mut preview = testing::deployment("shop--pr", [("job", job)]);
    preview.preview = Some(jaco_types::PreviewMarker { original: "shop".parse().unwrap(), ttl_ms: 1 });
    let shared = jaco_types::VolumeSpec { literal_name: Some(VOLUME.into()), external: true, ..Default::default() };
    preview.volumes.insert(source, shared);
    fixture.bench.want(preview, 1, vec![run]);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(fixture.bench.observed("shop--pr-job-0").unwrap().state, ReplicaState::Running);

    let began = tokio::time::Instant::now();
    let _lock = fixture.runtime.write_lock(&[VOLUME.to_owned()], |_| ()).await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(60));
}
