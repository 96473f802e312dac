//! Tests the work around a replicated volume's agent, against a storage whose calls the test controls.

use std::io;
use std::sync::Mutex;

use jaco_replication::{Action, Connection, Device, Disk, Driver, LocalCopy, Report, Resource, Storage};
use jaco_state::Transaction;
use jaco_types::{AttachmentId, Deployment, Mount, Pair, ReplicatedVolume, ReplicationPhase, VolumeCopy};
use tokio::time::sleep;

use super::*;

const OTHER: NodeId = NodeId(8);

/// Its disk fails as soon as it is attached. The first deletion fails, and the next one takes half a minute.
#[derive(Default)]
struct FaultyStorage {
    is_attached: Mutex<bool>,
    has_failed_to_delete: Mutex<bool>,
}

fn ready<T: Send + 'static>(value: T) -> BoxFuture<'static, io::Result<T>> {
    Box::pin(async { Ok(value) })
}

impl Driver for FaultyStorage {
    fn observe<'a>(&'a self, _: &'a Resource) -> BoxFuture<'a, io::Result<LocalCopy>> {
        let device = Device {
            attachment: AttachmentId(1),
            is_reset: true,
            link: None,
            is_promoted: false,
            connection: Connection::StandAlone,
            disk: Disk::Failed,
            peer_disk: Disk::Unknown,
            is_suspended: false,
            is_mounted: false,
        };
        ready(if *self.is_attached.lock().unwrap() { LocalCopy::Attached(device) } else { LocalCopy::Detached })
    }

    fn perform<'a>(&'a self, _: &'a Resource, action: Action) -> BoxFuture<'a, io::Result<()>> {
        *self.is_attached.lock().unwrap() = action != Action::Detach;
        ready(())
    }

    fn flush<'a>(&'a self, _: &'a Resource) -> BoxFuture<'a, io::Result<()>> {
        ready(())
    }
}

impl Storage for FaultyStorage {
    fn probe(&self) -> BoxFuture<'_, io::Result<u64>> {
        ready(u64::MAX)
    }

    fn maintain<'a>(&'a self, _: &'a Resource) -> BoxFuture<'a, io::Result<Report>> {
        ready(Report::default())
    }

    fn read_metadata<'a>(&'a self, _: &'a Resource) -> BoxFuture<'a, io::Result<Option<String>>> {
        ready(None)
    }

    fn write_metadata<'a>(&'a self, _: &'a Resource, _: String) -> BoxFuture<'a, io::Result<()>> {
        ready(())
    }

    fn delete<'a>(&'a self, _: &'a Resource) -> BoxFuture<'a, io::Result<()>> {
        let is_retry = std::mem::replace(&mut *self.has_failed_to_delete.lock().unwrap(), true);
        Box::pin(async move {
            if !is_retry {
                return Err(io::Error::other("injected"));
            }
            sleep(Duration::from_secs(30)).await;
            Ok(())
        })
    }

    fn detach_all(&self) -> BoxFuture<'_, io::Result<()>> {
        ready(())
    }
}

/// Makes this node the standby of a volume.
fn standby(phase: ReplicationPhase) -> Fixture {
    let mut fixture = Fixture::with(|options| options.files.storage = Some(Arc::new(FaultyStorage::default())));
    let copy = VolumeCopy::new("jaco_shop_db".into(), OTHER, "shop".parse().unwrap(), "db".into());
    let record = ReplicatedVolume { phase, ..ReplicatedVolume::new(0, &copy, 1 << 30, Pair::new(OTHER, NODE)) };
    fixture.bench.store.commit(Transaction::new("test").put(record).clone()).unwrap();
    let runtime = Arc::clone(&fixture.runtime);
    fixture.tasks.spawn(async move { runtime.run_replication().await });
    fixture
}

fn record(fixture: &Fixture) -> ReplicatedVolume {
    fixture.bench.store.view().get::<ReplicatedVolume>("0").unwrap().clone()
}

#[tokio::test(start_paused = true)]
async fn an_error_is_not_reported_during_a_long_retry() {
    let fixture = standby(ReplicationPhase::Removed);
    let error = || fixture.runtime.replication_status()[&0].error.clone();
    sleep(Duration::from_secs(2)).await;
    assert_eq!(error().as_deref(), Some("injected"));

    sleep(Duration::from_secs(10)).await;
    assert_eq!((error(), record(&fixture).cleared_by), (None, [].into()));
    sleep(Duration::from_secs(30)).await;
    assert_eq!(record(&fixture).cleared_by, [NODE].into());
}

#[tokio::test(start_paused = true)]
async fn a_standby_whose_disk_keeps_failing_stops_being_a_candidate() {
    let fixture = standby(ReplicationPhase::Active);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(record(&fixture).candidates, [NODE].into());
    sleep(Duration::from_secs(130)).await;
    assert_eq!(record(&fixture).candidates, [].into());
}

#[tokio::test(start_paused = true)]
async fn the_standby_pulls_the_images_of_the_services_on_the_volume() {
    let fixture = standby(ReplicationPhase::Active);
    let apply = |image: &str, revision| {
        let (mut db, source) = (testing::service(image), "db".parse().unwrap());
        let mount = Mount::Volume { source, target: "/db".into(), read_only: false, nocopy: false, subpath: None };
        db.container.mounts.push(mount);
        let spec = testing::deployment("shop", [("db", db), ("web", testing::service("web"))]);
        let deployment = Deployment { active_revision: revision, ..jaco_testkit::deployed(spec.clone()).deployment };
        fixture.bench.want(spec, revision, Vec::new());
        fixture.bench.store.commit(Transaction::new("test").put(deployment).clone()).unwrap();
    };
    fixture.engine.state().pulls.insert("db:1".into(), PullBehavior::Succeeds);
    apply("db:1", 1);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(fixture.engine.state().pulled, ["db:1"]);

    fixture.engine.state().pulls.insert("db:2".into(), PullBehavior::Fails("no such host".into()));
    apply("db:2", 2);
    sleep(Duration::from_secs(5)).await;
    fixture.engine.state().pulls.insert("db:2".into(), PullBehavior::Succeeds);
    sleep(Duration::from_secs(600)).await;
    assert_eq!(fixture.engine.state().pulled, ["db:1", "db:2", "db:2"]);
    assert!(fixture.engine.state().containers.is_empty());
}
