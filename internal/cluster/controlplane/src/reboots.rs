//! Runs a rolling reboot: the leader commits the steps that `jaco_scheduler::reboot` plans, and each node reboots its
//! own host when its turn comes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use jaco_scheduler::reboot::{RebootPlanner, current_node, finish, may_go_down, store};
use jaco_state::{Leadership, ProposeError, Store, View, commit};
use jaco_task::{LoopBody, LoopSpec, Supervisor, TaskContext};
use jaco_types::{Actor, CLUSTER_KEY, Component, NodeId, Reboot, RebootStep};
use tokio::time::Instant;

use crate::membership_loop::RaftMembership;
use crate::wake::wake_on_changes;

/// Name of the control loop.
pub const REBOOTS_LOOP: &str = "reboots";

const ACTIVE_INTERVAL: Duration = Duration::from_millis(500);
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// The host that this daemon runs on.
pub trait RebootHost: Send + Sync + 'static {
    /// Returns an ID that changes with every boot, or `None` if the daemon is not permitted to reboot the host.
    fn boot_id(&self) -> Option<String>;
    /// Starts an orderly reboot.
    fn reboot(&self) -> io::Result<()>;
}

/// The body of the loop, which runs on every node.
struct RebootPass<H> {
    store: Arc<dyn Store>,
    raft: Option<Arc<dyn RaftMembership>>,
    node: NodeId,
    host: H,
    planner: RebootPlanner,
    started: Instant,
}

impl<H: RebootHost> LoopBody for RebootPass<H> {
    type Error = ProposeError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), ProposeError> {
        let view = self.store.view();
        if !view.get::<Reboot>(CLUSTER_KEY).is_some_and(Reboot::is_open) {
            return Ok(());
        }
        context.run_again_at(Instant::now() + ACTIVE_INTERVAL);
        let members = self.raft.as_ref().map(|raft| raft.status().members).unwrap_or_default();
        let voters = Vec::from_iter(members.iter().filter(|member| member.voter).map(|member| member.node_id));
        if let Leadership::Leader { term } = self.store.leadership()
            && let Some(transaction) = self.planner.pass(&view, term, &voters, self.started.elapsed())
        {
            return commit(&self.store, transaction).await.map(drop);
        }
        if own_step(&view, self.node).is_none() {
            return Ok(());
        }
        // A stale view could show a reboot that has since been canceled.
        let view = self.store.linearizable_view().await?;
        match own_step(&view, self.node).and_then(|reboot| take_step(&view, reboot, &voters, &self.host)) {
            Some(transaction) => commit(&self.store, transaction).await.map(drop),
            None => Ok(()),
        }
    }
}

/// Returns the reboot if it is waiting for this node.
fn own_step(view: &View, node: NodeId) -> Option<&Reboot> {
    let reboot = view.get::<Reboot>(CLUSTER_KEY)?;
    let is_waiting =
        reboot.step == RebootStep::Rebooting || (reboot.step == RebootStep::Checking && reboot.boot_id.is_empty());
    (is_waiting && current_node(view, reboot)?.id == node).then_some(reboot)
}

/// Reboots the host if that is due, and returns what there is to report.
fn take_step(
    view: &View,
    reboot: &Reboot,
    voters: &[NodeId],
    host: &impl RebootHost,
) -> Option<jaco_state::Transaction> {
    let report = |reboot| Some(store(view, reboot, Actor::System));
    match (reboot.step == RebootStep::Checking, host.boot_id()) {
        (true, None) => {
            let reason = "the node cannot reboot itself, because jaco-reboot.socket is not active there";
            Some(finish(view, reboot, RebootStep::Failed, reason, Actor::System))
        }
        (true, Some(boot_id)) => report(Reboot { boot_id, ..reboot.clone() }),
        (false, Some(boot_id)) if boot_id != reboot.boot_id => {
            report(Reboot { step: RebootStep::Recovering, ..reboot.clone() })
        }
        (false, Some(_)) if may_go_down(view, reboot, voters) => {
            // The request also fails once the shutdown has begun, so a failure is left to the step's timeout.
            host.reboot().unwrap_or_else(|error| tracing::debug!(%error, "cannot request a reboot"));
            None
        }
        (false, _) => None,
    }
}

/// Starts the loop.
pub fn spawn_reboot_loop(
    supervisor: &Supervisor,
    store: Arc<dyn Store>,
    raft: Option<Arc<dyn RaftMembership>>,
    node: NodeId,
    host: impl RebootHost,
) {
    let (planner, started) = (RebootPlanner::default(), Instant::now());
    let pass = RebootPass { store: Arc::clone(&store), raft, node, host, planner, started };
    let waker = move |wake| wake_on_changes(Arc::clone(&store), wake, Component::Reboot);
    let spec = LoopSpec::new(REBOOTS_LOOP, IDLE_INTERVAL)
        .backoff(jaco_task::Backoff::new(ACTIVE_INTERVAL, 4 * ACTIVE_INTERVAL));
    supervisor.spawn_woken_loop(spec, pass, waker);
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use jaco_scheduler::reboot::RebootRequest;
    use jaco_testkit::{cluster_meta, cluster_store, hostname};
    use jaco_types::ClusterMeta;

    use super::*;

    struct FakeHost {
        can_reboot: bool,
        boots: AtomicU32,
    }

    impl RebootHost for FakeHost {
        fn boot_id(&self) -> Option<String> {
            self.can_reboot.then(|| self.boots.load(Ordering::Relaxed).to_string())
        }

        fn reboot(&self) -> io::Result<()> {
            self.boots.fetch_add(1, Ordering::Relaxed);
            Ok(())
        }
    }

    #[test]
    fn a_node_reboots_once_and_only_if_it_is_permitted_to() {
        let cluster = cluster_store(&["a", "b"]);
        let meta = ClusterMeta { feature_level: ClusterMeta::FAILOVER_LEVEL, ..cluster_meta() };
        cluster.write(|transaction| _ = transaction.put(meta)).unwrap();
        let request = RebootRequest {
            hostnames: vec![hostname("b")],
            allow_quorum_loss: false,
            voters: vec![NodeId(1)],
            last: Vec::new(),
            identity: "local".into(),
        };
        let run = |host: &FakeHost| {
            for _ in 0..3 {
                let view = cluster.view();
                assert!(own_step(&view, NodeId(1)).is_none());
                if let Some(transaction) =
                    own_step(&view, NodeId(2)).and_then(|reboot| take_step(&view, reboot, &[NodeId(1)], host))
                {
                    cluster.commit(transaction).unwrap();
                }
            }
            cluster.view().get::<Reboot>(CLUSTER_KEY).unwrap().clone()
        };
        let start = || cluster.commit(request.plan(&cluster.view()).unwrap().1).unwrap();
        start();
        assert_eq!(run(&FakeHost { can_reboot: false, boots: 0.into() }).step, RebootStep::Failed);
        start();
        let host = FakeHost { can_reboot: true, boots: 0.into() };
        let checked = run(&host);
        assert_eq!((checked.boot_id.as_str(), host.boots.load(Ordering::Relaxed)), ("0", 0));
        cluster.write(|transaction| _ = transaction.put(Reboot { step: RebootStep::Rebooting, ..checked })).unwrap();
        assert_eq!((run(&host).step, host.boots.load(Ordering::Relaxed)), (RebootStep::Recovering, 1));
    }
}
