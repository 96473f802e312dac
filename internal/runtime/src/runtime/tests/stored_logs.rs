//! Tests what the runtime tells the part that stores logs.

use jaco_types::LoggedContainer;
use tokio::sync::Semaphore;

use super::*;

/// Reads a log to its end when it is let.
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
async fn a_container_serves_the_revisions_that_keep_it_and_is_removed_after_its_last_line() {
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
