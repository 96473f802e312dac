//! Tests what stays known of a replica's failures when it runs again.

use jaco_types::{ClusterMeta, Mishaps};
use tokio::time::sleep;

use super::*;

async fn mishaps(fixture: &Fixture) -> Mishaps {
    sleep(Duration::from_mins(1)).await;
    let observed = fixture.bench.observed("shop-web-0").unwrap();
    assert_eq!(observed.state, ReplicaState::Running);
    observed.mishaps
}

#[tokio::test(start_paused = true)]
async fn each_kill_for_memory_is_kept_once_and_the_last_ending_until_the_next_container() {
    let fixture = Fixture::new();
    let mut transaction = jaco_state::Transaction::new("test");
    let cluster = fixture.bench.store.view().cluster().unwrap().clone();
    transaction.put(ClusterMeta { feature_level: ClusterMeta::PROBES_LEVEL, ..cluster });
    fixture.bench.store.commit(transaction).unwrap();
    fixture.want("image", 1);
    fixture.running().await;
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
    let ending = found.last_ending.unwrap();
    assert_eq!((found.memory_kills_ms.len(), ending.exit_code, ending.out_of_memory), (4, Some(137), true));

    fixture.engine.state().images.push("larger".to_owned());
    fixture.want("larger", 2);
    assert_eq!(mishaps(&fixture).await, Mishaps { last_ending: None, ..found });
}
