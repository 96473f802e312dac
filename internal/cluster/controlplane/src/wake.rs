//! Wakes a control loop when a record that it depends on changes, or when this node becomes the leader.

use std::sync::Arc;

use jaco_state::{Store, WatchFrom};
use jaco_task::{PassLimiter, Wake};
use jaco_types::{Component, ReplicaDesired};

/// Watches the store until it stops. Also wakes the loop when changes may have been missed.
///
/// A leader-only loop ignores changes while its node is a follower, so it must run again when the node becomes the
/// leader.
pub async fn wake_on_changes(store: Arc<dyn Store>, wake: Wake, component: Component) {
    let mut leadership_gained = store.leadership_gained();
    let mut watcher = store.watch(WatchFrom::Now);
    // Most passes read the whole cluster, and only these two are needed to recover from a failure.
    let is_urgent = matches!(component, Component::Scheduler | Component::Membership);
    let mut limiter = (!is_urgent).then(PassLimiter::for_large_clusters);
    loop {
        tokio::select! {
            biased;
            Ok(()) = leadership_gained.changed() => wake.notify(),
            event = watcher.next() => {
                let Some(event) = event else { return };
                if !event.wakes(component) {
                    continue;
                }
                if let Some(limiter) = &mut limiter {
                    limiter.acquire(store.view().count::<ReplicaDesired>()).await;
                    while watcher.try_next().is_some() {}
                }
                wake.notify();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use jaco_state::Leadership;
    use jaco_task::{LoopSpec, Supervisor, TaskContext};
    use jaco_testkit::{Delivery, MemoryCluster};
    use jaco_types::NodeId;
    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
    use tokio::time::{sleep, timeout};

    use super::*;

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// Returns an idle cluster with a loop on each node, and a channel with the node and term of each later pass on a
    /// leader.
    async fn loops_of_leaders() -> (MemoryCluster, Supervisor, UnboundedReceiver<(NodeId, u64)>) {
        let cluster = MemoryCluster::start(1, 3).await.unwrap();
        let supervisor = Supervisor::new();
        let (sender, mut passes) = unbounded_channel();
        for node in NODES {
            let store: Arc<dyn Store> = Arc::new(cluster.store(node).unwrap().clone());
            let (watched, sender) = (Arc::clone(&store), sender.clone());
            let pass = move |_: TaskContext| {
                std::future::ready(match store.leadership() {
                    Leadership::Leader { term } => sender.send((node, term)),
                    Leadership::Follower { .. } => Ok(()),
                })
            };
            let waker = move |wake| wake_on_changes(Arc::clone(&watched), wake, Component::Scheduler);
            supervisor.spawn_woken_loop(LoopSpec::new(node.to_string(), Duration::from_secs(3600)), pass, waker);
        }
        sleep(Duration::from_secs(2)).await;
        while passes.try_recv().is_ok() {}
        assert!(timeout(Duration::from_secs(10), passes.recv()).await.is_err(), "a lead that lasts wakes nothing");
        (cluster, supervisor, passes)
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_runs_its_loops_without_a_record_change() {
        let (cluster, _supervisor, mut passes) = loops_of_leaders().await;
        cluster.store(NodeId(1)).unwrap().step_down().await;
        let (leader, _term) = timeout(Duration::from_millis(100), passes.recv()).await.unwrap().unwrap();
        assert_ne!(leader, NodeId(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_regains_quorum_resumes_its_loops() {
        let (cluster, _supervisor, mut passes) = loops_of_leaders().await;
        let leader = cluster.store(NodeId(1)).unwrap();
        let term = leader.view().term();
        for node in NODES {
            cluster.network.isolate(node, NODES);
        }
        cluster.until("its lease ends", |_| leader.leadership() != Leadership::Leader { term }).await.unwrap();
        // The followers can respond to the leader again, but cannot elect one of themselves.
        cluster.network.heal();
        cluster
            .network
            .filter(|from, _to, _request| if from == NodeId(1) { Delivery::Delivered } else { Delivery::Lost });
        assert_eq!(timeout(Duration::from_secs(5), passes.recv()).await, Ok(Some((NodeId(1), term))));
    }
}
