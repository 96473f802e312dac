//! Tests the steps of a rolling reboot in a cluster whose nodes `a`, `b` and `c` all vote.

use jaco_state::Store;
use jaco_testkit::{
    TestStore, cluster_meta, cluster_store, deployed, deployment_spec, hostname, ready_node, replica_desired,
    replica_observed, service,
};
use jaco_types::{ClusterMeta, ErrorCode, Reschedule, ServiceSpec, UserError};

use super::RebootStep::{Canceled, Checking, Draining, Failed, Rebooting, Recovering, Succeeded};
use super::*;
use crate::intent::request_node_operation;

const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// `shop/db` cannot leave node `a`. `shop/web` is there too, and can.
struct Rig {
    cluster: TestStore,
    planner: RebootPlanner,
    now: Duration,
    db: ReplicaDesired,
    web: ReplicaDesired,
}

fn request(hostnames: &[&str]) -> RebootRequest {
    let hostnames = hostnames.iter().map(|name| hostname(name)).collect();
    RebootRequest {
        hostnames,
        allow_quorum_loss: false,
        voters: VOTERS.into(),
        last: Vec::new(),
        identity: "admin".into(),
    }
}

impl Rig {
    fn new() -> Rig {
        let pinned = ServiceSpec { reschedule: Reschedule::Never, ..service("db:1", 1) };
        let shop = deployed(deployment_spec("shop", [("db", pinned), ("web", service("web:1", 1))]));
        let [db, web] = ["db", "web"].map(|name| replica_desired(&shop.revision, name, 0, &ready_node(1, "a").node));
        let rig =
            Rig { cluster: cluster_store(&["a", "b", "c"]), planner: Default::default(), now: Duration::ZERO, db, web };
        rig.write(|transaction| {
            shop.put_into(
                transaction.put(ClusterMeta { feature_level: ClusterMeta::FAILOVER_LEVEL, ..cluster_meta() }),
            );
        });
        [&rig.db, &rig.web].into_iter().for_each(|replica| rig.observe(replica, ReplicaState::Running));
        rig
    }

    fn write(&self, fill: impl FnOnce(&mut Transaction)) {
        self.cluster.write(fill).unwrap();
    }

    fn observe(&self, replica: &ReplicaDesired, state: ReplicaState) {
        self.write(|transaction| _ = transaction.put(replica.clone()).put(replica_observed(replica, state)));
    }

    fn set_state(&self, id: u64, state: NodeState) {
        self.write(|transaction| _ = transaction.put(NodeStatus { state, ..ready_node(id, "n").status }));
    }

    fn start(&self, request: &RebootRequest) -> Result<Reboot, UserError> {
        let (reboot, transaction) = request.plan(&self.cluster.view())?;
        self.cluster.commit(transaction).unwrap();
        Ok(reboot)
    }

    fn reboot(&self) -> Reboot {
        self.cluster.view().get::<Reboot>(CLUSTER_KEY).unwrap().clone()
    }

    fn is_drained(&self, id: u64) -> bool {
        self.cluster.view().get::<NodeOperation>(&NodeId(id).to_string()).is_some()
    }

    /// Runs the leader for this many seconds, and returns the step.
    fn run(&mut self, seconds: u64) -> RebootStep {
        for _ in 0..seconds {
            let view = self.cluster.view();
            if let Some(transaction) = self.planner.pass(&view, view.term(), &VOTERS, self.now) {
                self.cluster.commit(transaction).unwrap();
            }
            self.now += Duration::from_secs(1);
        }
        self.reboot().step
    }

    /// Lets the current node report its boot ID, and runs the leader.
    fn check(&mut self) -> RebootStep {
        let reboot = Reboot { boot_id: "first".into(), ..self.reboot() };
        self.write(|transaction| _ = transaction.put(reboot));
        self.run(3)
    }

    /// Moves `shop/web` to node `b`, as the scheduler would.
    fn move_web(&self, state: ReplicaState) {
        self.observe(&ReplicaDesired { node: NodeId(2), hostname: hostname("b"), ..self.web.clone() }, state);
        let operation = self.cluster.view().get::<NodeOperation>(&NodeId(1).to_string()).unwrap().clone();
        self.write(|transaction| {
            _ = transaction.put(NodeOperation { replicas: vec![self.db.id.clone()], ..operation })
        });
    }

    fn boot(&mut self) {
        let reboot = Reboot { step: Recovering, ..self.reboot() };
        self.write(|transaction| _ = transaction.put(reboot));
        self.run(1);
    }

    fn awaited(&self) -> String {
        awaited(&self.cluster.view(), &self.reboot()).unwrap()
    }
}

#[test]
fn a_node_is_drained_before_its_reboot_and_healthy_before_the_next_node() {
    let mut rig = Rig::new();
    rig.start(&request(&["a", "c"])).unwrap();
    assert_eq!((rig.run(5), rig.is_drained(1)), (Checking, false));
    assert_eq!((rig.check(), rig.awaited()), (Draining, "its replicas to move to other nodes".into()));
    rig.move_web(ReplicaState::Pulling);
    assert_eq!((rig.run(60), rig.awaited()), (Draining, "shop/web to become healthy".into()));
    rig.move_web(ReplicaState::Running);
    assert_eq!(rig.run(60), Rebooting);
    rig.boot();
    assert_eq!((rig.is_drained(1), rig.awaited()), (false, "the node to become ready".into()));
    rig.set_state(1, NodeState::Ready);
    assert_eq!(rig.run(5), Recovering, "the report that the database runs is from before the reboot");
    rig.observe(&rig.db, ReplicaState::Degraded);
    assert_eq!((rig.run(60), rig.is_drained(3)), (Recovering, false));
    rig.observe(&rig.db, ReplicaState::Running);
    assert_eq!((rig.run(12), rig.reboot().current()), (Checking, Some(&hostname("c"))));
    assert_eq!(rig.check(), Rebooting);
    rig.boot();
    rig.set_state(3, NodeState::Ready);
    assert_eq!((rig.run(12), rig.reboot().completed), (Succeeded, 2));
}

#[test]
fn the_preview_names_only_what_cannot_move() {
    let view = Rig::new().cluster.view();
    let paused = ("shop/db".to_owned(), "pauses, because it has `reschedule: never`".to_owned());
    assert_eq!(interruptions(&view, &hostname("a")), [paused].into());
    assert!(interruptions(&view, &hostname("b")).is_empty());
}

#[test]
fn the_quorum_is_checked_at_the_request_and_again_before_the_reboot() {
    let mut rig = Rig::new();
    rig.set_state(3, NodeState::Down);
    assert!(rig.start(&request(&["a"])).unwrap_err().message.contains("--allow-quorum-loss"));
    assert!(RebootRequest { allow_quorum_loss: true, ..request(&["a"]) }.plan(&rig.cluster.view()).is_ok());
    assert!(rig.start(&request(&["c"])).unwrap_err().message.contains("not responding"));
    rig.set_state(3, NodeState::Ready);
    rig.start(&request(&["a", "b"])).unwrap();
    assert_eq!(rig.check(), Draining);
    rig.set_state(3, NodeState::Unreachable);
    rig.move_web(ReplicaState::Running);
    assert_eq!((rig.run(2), rig.is_drained(1), rig.is_drained(2)), (Failed, false, false));
    assert!(rig.reboot().message.contains("only 1 of 3"));
}

#[test]
fn a_node_that_does_not_return_stops_the_reboot_and_stays_drained() {
    let mut rig = Rig::new();
    rig.start(&request(&["c", "b"])).unwrap();
    assert_eq!((rig.check(), rig.run(1100)), (Rebooting, Rebooting));
    assert_eq!((rig.run(200), rig.is_drained(3), rig.is_drained(2)), (Failed, true, false));
    assert!(rig.reboot().message.contains("jaco node uncordon c"));
    rig.cluster.commit(cancel(&rig.cluster.view(), "admin").unwrap()).unwrap();
    assert_eq!((rig.reboot().step, cancel(&rig.cluster.view(), "admin").is_err()), (Canceled, true));
}

#[test]
fn an_earlier_drain_and_an_earlier_failure_are_left_as_they_are() {
    let mut rig = Rig::new();
    rig.observe(&rig.web, ReplicaState::Failed);
    let drain =
        request_node_operation(&rig.cluster.view(), &hostname("c"), NodeOperationKind::Drain, false, 1, "admin");
    rig.cluster.commit(drain.unwrap()).unwrap();
    assert_eq!(rig.start(&request(&["c"])).unwrap().ignored_services, ["shop/web".to_owned()].into());
    assert_eq!(rig.check(), Rebooting);
    rig.boot();
    assert_eq!((rig.run(12), rig.is_drained(3)), (Succeeded, true));
}

#[test]
fn a_node_reboots_only_after_its_floating_ip_has_moved_and_its_dns_record_has_expired() {
    let mut rig = Rig::new();
    // No other node could replace the IPv6 address, so it stays published.
    let nodes = [(1, "a", &["203.0.113.1"][..]), (3, "c", &["203.0.113.3", "2001:db8::3"])];
    for (id, host, addresses) in nodes {
        let public_names = addresses.iter().map(|address| jaco_types::PublicName::new(*address).unwrap()).collect();
        rig.write(|transaction| _ = transaction.put(Node { public_names, ..ready_node(id, host).node }));
    }
    let new = FloatingIp::new([192, 0, 2, 100].into(), String::new(), String::new());
    let ip = FloatingIp { candidates: VOTERS.into(), holder: Some(NodeId(3)), is_active: true, ..new };
    let mut name = DnsName {
        name: jaco_types::Domain::new("example.org").unwrap(),
        ttl: 60,
        addresses: dns_addresses(&rig.cluster.view()).into_keys().collect(),
        foreign_addresses: [].into(),
        failure: None,
        is_paused: false,
    };
    rig.write(|transaction| _ = transaction.put(ip.clone()).put(name.clone()));
    rig.start(&request(&["c"])).unwrap();
    rig.check();
    rig.write(|transaction| _ = transaction.put(ip.moved_to(NodeId(1))));
    assert_eq!((rig.run(100), rig.awaited()), (Draining, "floating IP 192.0.2.100 to move".into()));
    rig.write(|transaction| _ = transaction.put(FloatingIp { holder: Some(NodeId(1)), ..ip }));
    assert_eq!((rig.run(100), rig.awaited()), (Draining, "its address to be removed from example.org".into()));
    name.addresses.remove(&[203, 0, 113, 3].into());
    rig.write(|transaction| _ = transaction.put(name));
    assert_eq!((rig.run(59), rig.run(3)), (Draining, Rebooting));
}

#[test]
fn one_reboot_runs_at_a_time_and_a_cancellation_ends_its_drain() {
    let mut rig = Rig::new();
    let all = rig.start(&RebootRequest { last: vec![NodeId(3), NodeId(2)], ..request(&[]) }).unwrap();
    assert_eq!(all.nodes, ["a", "c", "b"].map(hostname));
    assert_eq!(rig.start(&request(&["b"])).unwrap_err().code, ErrorCode::Conflict);
    assert_eq!((rig.check(), rig.is_drained(1)), (Draining, true));
    rig.cluster.commit(cancel(&rig.cluster.view(), "admin").unwrap()).unwrap();
    assert_eq!((rig.run(60), rig.is_drained(1)), (Canceled, false));
}

#[test]
fn data_and_completed_work_stay_on_a_rebooting_node_even_with_reschedule_always() {
    let rig = Rig::new();
    let always = ServiceSpec { reschedule: Reschedule::Always, ..service("db:1", 1) };
    let cache = deployed(deployment_spec("cache", [("db", always)]));
    let db = replica_desired(&cache.revision, "db", 0, &ready_node(1, "a").node);
    let observed = ReplicaObserved { has_anonymous_volumes: true, ..replica_observed(&db, ReplicaState::Running) };
    rig.write(|transaction| cache.put_into(transaction.put(db).put(observed)));
    rig.observe(&rig.web, ReplicaState::Completed);
    let view = rig.cluster.view();
    assert_eq!(Vec::from_iter(interruptions(&view, &hostname("a")).into_keys()), ["cache/db", "shop/db"]);
    let staying =
        |drain: Result<_, UserError>| unmovable_replicas(&view.with(drain.unwrap()).unwrap(), NodeId(1)).len();
    assert_eq!(staying(request_reboot_drain(&view, &ready_node(1, "a").node, "admin")), 3);
    assert_eq!(staying(request_node_operation(&view, &hostname("a"), NodeOperationKind::Drain, false, 1, "admin")), 1);
}

#[test]
fn a_node_that_may_still_be_shutting_down_does_not_count_toward_the_quorum() {
    let mut rig = Rig::new();
    rig.start(&request(&["c"])).unwrap();
    assert_eq!(rig.check(), Rebooting);
    assert!(may_go_down(&rig.cluster.view(), &rig.reboot(), &VOTERS));
    rig.set_state(1, NodeState::Unreachable);
    assert!(!may_go_down(&rig.cluster.view(), &rig.reboot(), &VOTERS));
    rig.set_state(1, NodeState::Ready);
    rig.cluster.commit(cancel(&rig.cluster.view(), "admin").unwrap()).unwrap();
    assert!(rig.start(&request(&["b"])).unwrap_err().message.contains("only 1 of 3"));
    assert!(rig.start(&request(&["c"])).is_ok());
}

#[test]
fn data_stays_on_a_node_whose_reboot_timed_out_unless_the_node_is_down() {
    for (state, keeps_data) in [(NodeState::Draining, true), (NodeState::Down, false)] {
        let mut rig = Rig::new();
        rig.start(&request(&["c"])).unwrap();
        assert_eq!(rig.check(), Rebooting);
        rig.set_state(3, state);
        assert_eq!(rig.run(1300), Failed);
        let drain = rig.cluster.view().get::<NodeOperation>(&NodeId(3).to_string()).unwrap().clone();
        assert_eq!(drain.is_reboot, keeps_data, "{state}");
    }
}

#[test]
fn the_drain_outlasts_a_new_boot_id_until_the_node_sends_heartbeats() {
    let mut rig = Rig::new();
    rig.start(&request(&["c"])).unwrap();
    assert_eq!(rig.check(), Rebooting);
    rig.set_state(3, NodeState::Down);
    rig.boot();
    assert_eq!((rig.run(60), rig.is_drained(3)), (Recovering, true));
    rig.set_state(3, NodeState::Joining);
    assert_eq!((rig.run(1), rig.is_drained(3)), (Recovering, false));
}

#[test]
fn a_reboot_waits_for_a_job_beyond_the_drain_timeout() {
    let mut rig = Rig::new();
    let on_c = replica_desired(
        &deployed(deployment_spec("night", [("sum", service("sum:1", 1))])).revision,
        "sum",
        0,
        &ready_node(3, "c").node,
    );
    let run = ReplicaDesired { role: jaco_types::ReplicaRole::Run, ..on_c };
    rig.write(|transaction| _ = transaction.put(run.clone()));
    rig.start(&request(&["c"])).unwrap();
    assert_eq!(rig.check(), Draining);
    let drain = rig.cluster.view().get::<NodeOperation>(&NodeId(3).to_string()).unwrap().clone();
    rig.write(|transaction| _ = transaction.put(NodeOperation { timed_out: true, ..drain }));
    assert_eq!((rig.run(600), rig.awaited()), (Draining, "job night/sum to finish".into()));
    rig.write(|transaction| _ = transaction.delete::<ReplicaDesired>(run.id.as_str()));
    assert_eq!(rig.run(2), Rebooting);
}
