//! Tests how the routing table follows the cluster state, and its cache.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jaco_ingress::RouteFeed;
use jaco_state::{Store, Transaction};
use jaco_testkit::{cluster_store, empty_store, eventually, route};
use tokio_util::sync::CancellationToken;

fn feed(dir: &Path) -> RouteFeed {
    RouteFeed::new(dir.join("ingress/cache/routes.json"), None, None)
}

/// Returns whether the table comes from the cluster state, and its domains.
fn latest(feed: &RouteFeed) -> Option<(bool, Vec<String>)> {
    let latest = feed.tables().borrow().clone()?;
    Some((latest.index.is_some(), latest.table.routes.iter().map(|route| route.domain.clone()).collect()))
}

#[tokio::test]
async fn the_cached_table_is_used_until_the_store_has_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (first, with_route) = (feed(dir.path()), store());
    put_route(&with_route, "a.example");
    follow(&first, &with_route, eventually("a table is rendered", async || latest(&first).is_some())).await;

    let second = feed(dir.path());
    let cached = Some((false, vec!["a.example".to_owned()]));
    assert_eq!(latest(&second), cached);
    let blank: Arc<dyn Store> = empty_store().store;
    follow(&second, &blank, tokio::task::yield_now()).await;
    assert_eq!(latest(&second), cached);
    let is_replaced = async || latest(&second) == Some((true, Vec::new()));
    follow(&second, &store(), eventually("the cached table is replaced", is_replaced)).await;

    std::fs::write(dir.path().join("ingress/cache/routes.json"), "damaged").unwrap();
    assert_eq!(latest(&feed(dir.path())), None);
}

#[tokio::test]
async fn changes_of_the_store_are_published_within_a_second() {
    let dir = tempfile::tempdir().unwrap();
    let (feed, store) = (feed(dir.path()), store());
    let has = |domain: &str| latest(&feed).is_some_and(|(_, domains)| domains.iter().any(|known| known == domain));
    follow(&feed, &store, async {
        for number in 0..5 {
            let domain = format!("n{number}.example");
            put_route(&store, &domain);
            let committed = Instant::now();
            eventually("the route is published", async || has(&domain)).await;
            assert!(committed.elapsed() < Duration::from_secs(1), "{:?}", committed.elapsed());
        }
        // A steady stream of changes must not delay a new table for long.
        let mut flood = 0;
        let begun = Instant::now();
        eventually("a route in a flood is published", async || {
            flood += 1;
            put_route(&store, &format!("flood{flood}.example"));
            has("flood1.example")
        })
        .await;
        assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
    })
    .await;
}

fn store() -> Arc<dyn Store> {
    cluster_store(&[]).store
}

fn put_route(store: &Arc<dyn Store>, domain: &str) {
    let mut transaction = Transaction::new("test");
    transaction.put(route(domain, "d", "s", 80));
    // The local store responds immediately.
    let mut proposed = store.propose(transaction);
    let waker = std::task::Waker::noop();
    let polled = proposed.as_mut().poll(&mut std::task::Context::from_waker(waker));
    assert!(matches!(polled, std::task::Poll::Ready(Ok(_))));
}

/// Runs the feed until `test` completes.
async fn follow(feed: &RouteFeed, store: &Arc<dyn Store>, test: impl Future<Output = ()>) {
    let stop = CancellationToken::new();
    tokio::join!(feed.run(Arc::clone(store), jaco_types::NodeId(1), stop.clone()), async {
        test.await;
        stop.cancel();
    });
}
