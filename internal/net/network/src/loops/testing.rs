//! Builds a node for the control loop tests. It has an in-memory store and a fake engine, and does not touch the host's
//! network.

use std::fmt::Display;
use std::sync::Arc;

use jaco_runtime::NetworkProblem;
use jaco_runtime::engine::fake::FakeEngine;
use jaco_state::SystemClock;
use jaco_task::{LoopBody, TaskContext};

use crate::host::Host;
use crate::local::ContainerInstance;
use crate::shared::{Options, Shared};
use crate::testing::TestCluster;

/// The error for an operation in a container while the engine is down. The tests have no network helper.
pub(super) const NO_ENGINE_NO_HELPER: &str = "cannot connect to the Docker daemon at fake: it is down, and the \
    network helper is not responding (No such file or directory (os error 2)); run `systemctl start \
    jaco-network.socket`";

/// Node 1 of a seven-node cluster.
pub(super) struct TestNode {
    pub(super) cluster: TestCluster,
    pub(super) engine: Arc<FakeEngine>,
    pub(super) shared: Arc<Shared>,
    pub(super) host: Arc<Host>,
    _dir: tempfile::TempDir,
}

impl TestNode {
    /// Returns a node before the first pass of the main loop.
    pub(super) fn starting() -> Self {
        let cluster = TestCluster::new(7, "10.244.0.0/16");
        let dir = tempfile::tempdir().unwrap();
        let engine = FakeEngine::new(Arc::new(SystemClock::new()));
        let shared = Arc::new(Shared::new(Options { engine: engine.clone(), ..cluster.options(1, dir.path()) }));
        let host = Arc::new(Host::new(Arc::clone(&shared)));
        TestNode { cluster, engine, shared, host, _dir: dir }
    }

    /// Returns a node after the main loop has applied the firewall.
    pub(super) fn isolated() -> Self {
        let node = TestNode::starting();
        node.shared.report(NetworkProblem::Isolation, None);
        node
    }

    /// Returns the reason that the node status gives for a problem.
    pub(super) fn reported(&self, problem: NetworkProblem) -> Option<String> {
        self.shared.status.borrow().as_ref().unwrap().problems.get(&problem).cloned()
    }
}

pub(super) fn run_of(container: &str, started_at_ms: u64) -> ContainerInstance {
    ContainerInstance { container: container.to_owned(), started_at_ms, namespace: String::new() }
}

/// Returns the message that the supervisor would log for this result.
pub(super) fn failure<E: Display>(result: Result<(), E>) -> Option<String> {
    result.err().map(|error| error.to_string())
}

/// Runs one pass, and returns its error message.
pub(super) async fn failure_of<B: LoopBody>(pass: &mut B) -> Option<String> {
    let context = TaskContext::standalone("network");
    failure(pass.run(&context).await)
}

/// Returns the context of a pass during daemon shutdown.
pub(super) fn stopping() -> TaskContext {
    let context = TaskContext::standalone("network");
    context.shutdown.cancel();
    context
}
