//! Tests the upgrade lock, including its expiry.

use std::sync::atomic::{AtomicU32, Ordering};

use jaco_state::{MemoryStore, SystemClock};
use jaco_testkit::{cluster_meta, ready_node};

use super::*;

fn cluster(feature_level: u32) -> Arc<MemoryStore> {
    let store = MemoryStore::new(Arc::new(SystemClock::new()));
    let mut transaction = Transaction::new("test");
    transaction.put(ClusterMeta { feature_level, ..cluster_meta() });
    ready_node(1, "a").put_into(&mut transaction);
    ready_node(2, "b").put_into(&mut transaction);
    store.commit(transaction).unwrap();
    Arc::new(store)
}

async fn step(store: &MemoryStore, step: UpgradeStep) -> Result<(), ErrorCode> {
    step.commit(store, "local").await.map_err(|error| error.code)
}

fn request(id: u64, hostname: &str) -> UpgradeStep {
    UpgradeStep::Request { id, hostname: hostname.parse().unwrap(), url: "https://a/".into(), allow_downgrade: false }
}

fn begin(id: u64, node: u64) -> UpgradeStep {
    UpgradeStep::Begin { id, node: NodeId(node) }
}

fn done(id: u64) -> UpgradeStep {
    UpgradeStep::Finish { id, outcome: UpgradeOutcome { from: "1".into(), to: "2".into(), ..Default::default() } }
}

#[tokio::test]
async fn one_node_holds_the_lock_at_a_time_and_steps_are_idempotent() {
    let store = cluster(6);
    for (next, expected) in [
        (request(1, "a"), Ok(())),
        (request(1, "a"), Ok(())),
        (request(2, "b"), Err(ErrorCode::Conflict)),
        (begin(1, 2), Err(ErrorCode::Conflict)),
        (begin(3, 1), Err(ErrorCode::Conflict)),
        (begin(1, 1), Ok(())),
        (begin(4, 2), Err(ErrorCode::Conflict)),
        // The node takes over the lock from its own dead process.
        (begin(5, 1), Ok(())),
        (done(1), Err(ErrorCode::Conflict)),
        (done(5), Ok(())),
        (done(5), Ok(())),
        (begin(5, 1), Err(ErrorCode::Conflict)),
        (request(6, "c"), Err(ErrorCode::NodeNotFound)),
        (begin(7, 2), Ok(())),
    ] {
        assert_eq!(step(&store, next.clone()).await, expected, "{next:?}");
    }
    assert_eq!(store.view().audit().filter(|record| record.event == "upgrade_succeeded").count(), 1);
    assert_eq!(step(&cluster(5), request(1, "a")).await, Err(ErrorCode::VersionIncompatible));
}

#[tokio::test(start_paused = true)]
async fn the_lock_expires_when_its_node_does_not_start_or_finish() {
    let (store, supervisor, starts) = (cluster(6), Supervisor::new(), Arc::new(AtomicU32::new(0)));
    let counter = Arc::clone(&starts);
    spawn_upgrade_loop(&supervisor, store.clone(), NodeId(1), move || {
        counter.fetch_add(1, Ordering::Relaxed);
    });
    let state_after = async |time| {
        tokio::time::sleep(time).await;
        store.view().get::<Upgrade>(CLUSTER_KEY).unwrap().state
    };
    let margin = Duration::from_secs(5);
    for (first, state, limit) in [
        (request(1, "a"), UpgradeState::Requested, BEGIN_TIMEOUT),
        (begin(2, 1), UpgradeState::Running, FINISH_TIMEOUT),
    ] {
        step(&store, first).await.unwrap();
        assert_eq!(state_after(limit - margin).await, state);
        assert_eq!(state_after(2 * margin).await, UpgradeState::Failed);
        assert_eq!(starts.swap(0, Ordering::Relaxed) > 0, state == UpgradeState::Requested);
    }
}

#[tokio::test]
async fn upgrades_and_reboots_exclude_each_other() {
    let store = cluster(ClusterMeta::FAILOVER_LEVEL);
    let reboot = crate::reboot::RebootRequest {
        hostnames: Vec::new(),
        allow_quorum_loss: true,
        voters: Vec::new(),
        last: Vec::new(),
        identity: "local".into(),
    };
    step(&store, begin(1, 1)).await.unwrap();
    assert_eq!(reboot.plan(&store.view()).err().unwrap().code, ErrorCode::Conflict);
    step(&store, done(1)).await.unwrap();
    store.commit(reboot.plan(&store.view()).unwrap().1).unwrap();
    assert_eq!([step(&store, request(2, "a")).await, step(&store, begin(3, 2)).await], [Err(ErrorCode::Conflict); 2]);
}
