//! Tests the runtime's calls to the log store.

use jaco_types::LoggedContainer;
use tokio::sync::Semaphore;

use super::*;

/// Finishes reading a log only when the test allows it.
struct SlowLogs {
    followed: std::sync::Mutex<Vec<LoggedContainer>>,
    ends: Semaphore,
}

impl crate::StoredLogs for SlowLogs {
    fn follow(&self, containers: Vec<LoggedContainer>) {
        *self.followed.lock().unwrap() = containers;
    }

    fn read_to_end<'a>(&'a self, _: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async { drop(self.ends.acquire().await) })
    }
}

#[tokio::test(start_paused = true)]
async fn a_container_follows_its_revisions_and_is_removed_after_its_log_is_stored() {
    let logs = Arc::new(SlowLogs { followed: Default::default(), ends: Semaphore::new(0) });
    let fixture = Fixture::with(|options| options.logs = logs.clone());
    let followed = async || {
        tokio::time::sleep(Duration::from_secs(30)).await;
        Vec::from_iter(logs.followed.lock().unwrap().iter().map(|container| (container.revision, container.is_up)))
    };
    let service = testing::service("image");
    for revision in [1, 2] {
        let desired = jaco_types::ReplicaDesired { revision, ..testing::desired("shop", "web", &service) };
        fixture.bench.want(testing::deployment("shop", [("web", service.clone())]), revision, vec![desired]);
        assert_eq!(followed().await, [(Some(revision), true)]);
    }
    fixture.bench.drop_replica("shop-web-0");
    assert_eq!(followed().await, [(None, false)]);
    logs.ends.add_permits(1);
    assert_eq!(followed().await, []);
}

/// Counts the calls to `read_to_end`, each of which takes a moment.
#[derive(Default)]
struct CountingLogs(std::sync::Mutex<u32>);

impl crate::StoredLogs for CountingLogs {
    fn follow(&self, _: Vec<LoggedContainer>) {}

    fn read_to_end<'a>(&'a self, _: &'a str) -> BoxFuture<'a, ()> {
        *self.0.lock().unwrap() += 1;
        Box::pin(tokio::time::sleep(Duration::from_millis(10)))
    }
}

#[tokio::test(start_paused = true)]
async fn an_inspection_that_arrives_after_the_removal_does_not_bring_the_container_back() {
    let logs = Arc::new(CountingLogs::default());
    let fixture = Fixture::with(|options| options.logs = logs.clone());
    fixture.want("image", 1);
    fixture.running().await;
    fixture.engine.state().exited_inspection_delay = Duration::from_secs(1);
    fixture.engine.state().images.push("other".to_owned());
    fixture.want("other", 2);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(fixture.engine.state().containers.len(), 1);
    assert_eq!(*logs.0.lock().unwrap(), 1, "the old container is retired once");
}
