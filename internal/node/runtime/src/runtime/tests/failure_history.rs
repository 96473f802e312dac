//! Tests which of a replica's failures are still reported once it runs again.

use jaco_types::{ClusterMeta, FailureHistory, ReplicaDesired, ReplicaObserved};
use tokio::time::sleep;

use super::*;

async fn running() -> Fixture {
    let fixture = Fixture::new();
    let mut transaction = jaco_state::Transaction::new("test");
    let cluster = fixture.bench.store.view().cluster().unwrap().clone();
    transaction.put(ClusterMeta { feature_level: ClusterMeta::PROBES_LEVEL, ..cluster });
    fixture.bench.store.commit(transaction).unwrap();
    fixture.want("image", 1);
    fixture.running().await;
    fixture
}

async fn mishaps(fixture: &Fixture) -> FailureHistory {
    sleep(Duration::from_mins(1)).await;
    let observed = fixture.bench.observed("shop-web-0").unwrap();
    assert_eq!(observed.state, ReplicaState::Running);
    observed.mishaps
}

#[tokio::test(start_paused = true)]
async fn each_oom_kill_is_recorded_once_and_the_last_exit_until_the_next_container() {
    let fixture = running().await;
    let kill = |event| fixture.engine.change("shop-web-0", event, |container, _| container.oom_killed = true);
    for (event, kills) in [("an event that tells nothing", 1), ("oom", 2), ("oom", 3)] {
        kill(event);
        let found = mishaps(&fixture).await;
        assert_eq!((found.memory_kills_ms.len(), found.last_ending), (kills, None), "a worker is killed");
    }
    kill("oom");
    fixture.engine.exit("shop-web-0", 137);
    fixture.until(|observed| observed.state == ReplicaState::Failed).await;
    fixture.engine.change("shop-web-0", "restart", |container, _| container.oom_killed = false);
    let found = mishaps(&fixture).await;
    let last_exit = found.last_ending.unwrap();
    assert_eq!((found.memory_kills_ms.len(), last_exit.exit_code, last_exit.out_of_memory), (4, Some(137), true));

    fixture.engine.state().images.push("larger".to_owned());
    fixture.want("larger", 2);
    assert_eq!(mishaps(&fixture).await, FailureHistory { last_ending: None, ..found });
}

#[tokio::test(start_paused = true)]
async fn oom_kill_audit_events_outlive_the_replica() {
    let fixture = running().await;
    for _ in 0..2 {
        fixture.engine.change("shop-web-0", "oom", |container, _| container.oom_killed = true);
        mishaps(&fixture).await;
    }
    fixture.bench.drop_replica("shop-web-0");
    sleep(Duration::from_mins(1)).await;
    assert_eq!(fixture.bench.observed("shop-web-0"), None);

    let view = fixture.bench.store.view();
    let events = Vec::from_iter(view.audit().filter(|record| record.event == "oom_killed"));
    assert_eq!(events.len(), 2, "{events:?}");
    for event in &events {
        let named = ["deployment", "service", "replica_id"].map(|key| event.payload[key].as_str());
        assert_eq!(named, ["shop", "web", "shop-web-0"]);
    }
    assert!(events[0].payload["killed_at"] < events[1].payload["killed_at"]);
}

#[tokio::test(start_paused = true)]
async fn oom_kills_count_once_while_a_replica_is_being_rescheduled() {
    let fixture = running().await;
    let kill = async |name: &str| {
        fixture.engine.change(name, "oom", |container, _| container.oom_killed = true);
        sleep(Duration::from_mins(1)).await;
        fixture.bench.store.view().audit().filter(|record| record.event == "oom_killed").count()
    };
    assert_eq!(kill("shop-web-0").await, 1);
    let view = fixture.bench.store.view();
    let desired = view.get::<ReplicaDesired>("shop-web-0").unwrap();
    let old_copy = desired.to_old_copy().unwrap();
    let observed = ReplicaObserved { id: old_copy.id.clone(), ..fixture.bench.observed("shop-web-0").unwrap() };
    let mut moving = jaco_state::Transaction::new("test");
    moving.delete::<ReplicaDesired>("shop-web-0").delete::<ReplicaObserved>("shop-web-0").put(old_copy).put(observed);
    fixture.bench.store.commit(moving).unwrap();
    sleep(Duration::from_mins(1)).await;
    assert_eq!(kill("shop-web-0.old").await, 2);

    let mut back = jaco_state::Transaction::new("test");
    back.delete::<ReplicaDesired>("shop-web-0.old").put(desired.clone());
    fixture.bench.store.commit(back).unwrap();
    mishaps(&fixture).await;
    assert_eq!(kill("shop-web-0").await, 3);
}
