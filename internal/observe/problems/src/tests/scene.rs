//! Builds a healthy cluster: `shop/web` runs on `a` and `b`, and `shop/db` on `c`.

use jaco_state::{Clock, Store, Transaction};
use jaco_testkit::{
    TestStore, cluster_store, deployed, deployment_spec, replica_desired, replica_observed, route, service,
};
use jaco_types::{
    ErrorCode, JobSpec, Node, NodeState, NodeStatus, ReplicaObserved, ReplicaState, ServiceSpec, StateChange, Stored,
};

use crate::{DetectionInputs, Problem, Selection, find};

pub(super) const MINUTE: u64 = 60_000;

pub(super) struct Scene {
    pub(super) cluster: TestStore,
    pub(super) facts: DetectionInputs,
}

impl Scene {
    pub(super) fn new() -> Scene {
        let cluster = cluster_store(&["a", "b", "c"]);
        let dump = ServiceSpec { job: Some(JobSpec::default()), ..service("dump:1", 0) };
        let shop = deployed(deployment_spec(
            "shop",
            [("web", service("web:1", 2)), ("db", service("db:1", 1)), ("dump", dump)],
        ));
        let mut scene =
            Scene { facts: DetectionInputs { now_ms: cluster.clock.now_ms(), ..DetectionInputs::default() }, cluster };
        scene.write(|transaction| {
            shop.put_into(transaction);
            transaction.put(route("shop.test", "shop", "web", 80));
            for (name, index, host) in [("web", 0, "a"), ("web", 1, "b"), ("db", 0, "c")] {
                let desired = replica_desired(&shop.revision, name, index, &scene.node(host));
                transaction.put(replica_observed(&desired, ReplicaState::Running)).put(desired);
            }
        });
        scene.pass(60 * MINUTE);
        assert_eq!(scene.all(), []);
        scene
    }

    pub(super) fn pass(&mut self, ms: u64) {
        self.cluster.clock.advance(std::time::Duration::from_millis(ms));
        self.facts.now_ms += ms;
    }

    pub(super) fn write(&self, fill: impl FnOnce(&mut Transaction)) {
        self.cluster.write(fill).unwrap();
    }

    pub(super) fn change<T: Stored + Clone>(&self, key: &str, change: impl FnOnce(&mut T)) {
        let mut record = self.cluster.store.view().get::<T>(key).unwrap().clone();
        change(&mut record);
        self.write(|transaction| _ = transaction.put(record));
    }

    pub(super) fn node(&self, host: &str) -> Node {
        self.cluster.store.view().list::<Node>().find(|node| node.hostname.as_str() == host).unwrap().clone()
    }

    pub(super) fn set_state(&self, host: &str, state: NodeState) {
        self.change::<NodeStatus>(&self.node(host).id.to_string(), |status| status.state = state);
        if state == NodeState::Down {
            self.write(|transaction| _ = transaction.audit("node_down", [("hostname", host)]));
        }
    }

    pub(super) fn set_detail(&self, host: &str, key: &str, text: &str) {
        self.change::<NodeStatus>(&self.node(host).id.to_string(), |status| {
            _ = status.details.insert(key.into(), text.into())
        });
    }

    pub(super) fn report(&self, replica: &str, state: ReplicaState, code: Option<ErrorCode>) {
        self.change::<ReplicaObserved>(replica, |seen| {
            (seen.state, seen.code) = (state, code);
            seen.restart_count += u32::from(state == ReplicaState::Failed);
            seen.history.push(StateChange { state, code, at_ms: self.facts.now_ms });
        });
    }

    pub(super) fn all(&self) -> Vec<Problem> {
        find(&self.cluster.store.view(), &self.facts, Selection::default())
    }

    /// Lists each problem's ID: prefixed with `!` if it is critical, in parentheses if it is expected, and followed by
    /// `<` and its root cause.
    pub(super) fn summary(&self) -> String {
        summary(&self.all())
    }
}

pub(super) fn summary(problems: &[Problem]) -> String {
    let one = |problem: &Problem| {
        let cause = problem.cause.as_ref().map(|cause| format!(" < {cause}")).unwrap_or_default();
        let mark = if problem.is_critical { "!" } else { "" };
        if problem.is_expected {
            format!("({}{cause})", problem.id())
        } else {
            format!("{mark}{}{cause}", problem.id())
        }
    };
    Vec::from_iter(problems.iter().map(one)).join(", ")
}
