//! Tests the agents and commands on nodes `a`, `b` and `c`, which share a fake network. The tests act as the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::{Mutex, MutexGuard};

use jaco_proto::v1;
use jaco_state::{Commit, MemoryStore, ProposeError, Transaction, View};
use jaco_testkit::{AsStore, StoreWrapper, TestStore, cluster_meta, cluster_store, eventually, ready_node};
use jaco_types::{ClusterMeta, ErrorCode, NodeState, NodeStatus, UserError};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use super::*;
use crate::Caller;

const ADDRESS: &str = "192.0.2.100";
const CALLER: Caller<'static> = Caller { identity: "ops", request: None };
const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
/// Longer than every timeout of the agent.
const LONG_TIME: Duration = Duration::from_secs(200);

/// A network with one floating IP.
#[derive(Default)]
struct Lan {
    /// When each machine's kernel removes the address.
    lifetimes: BTreeMap<NodeId, Instant>,
    /// The machine to which clients send their packets.
    announced: Option<NodeId>,
    broken_links: BTreeMap<NodeId, Link>,
    without_quorum: BTreeSet<NodeId>,
    events: Vec<(NodeId, &'static str)>,
}

impl Lan {
    fn owners(&self) -> Vec<NodeId> {
        self.lifetimes.iter().filter(|(_, end)| **end > Instant::now()).map(|(node, _)| *node).collect()
    }
}

#[derive(Clone)]
struct Machine {
    node: NodeId,
    lan: Arc<Mutex<Lan>>,
    store: Arc<MemoryStore>,
}

impl Machine {
    fn on_lan<T: Send + 'static>(&self, action: impl FnOnce(&mut Lan) -> T) -> BoxFuture<'static, io::Result<T>> {
        Box::pin(ready(Ok(action(&mut self.lan.lock().unwrap()))))
    }

    fn has_quorum(&self) -> bool {
        !self.lan.lock().unwrap().without_quorum.contains(&self.node)
    }
}

impl Host for Machine {
    fn inspect(&self, _: &FloatingIp) -> BoxFuture<'_, io::Result<Link>> {
        self.on_lan(|lan| {
            let link = if lan.owners().contains(&self.node) { Link::Assigned } else { Link::Available };
            lan.broken_links.get(&self.node).copied().unwrap_or(link)
        })
    }

    fn assign(&self, _: &FloatingIp, lifetime: Duration) -> BoxFuture<'_, io::Result<()>> {
        self.on_lan(|lan| {
            if !lan.owners().contains(&self.node) {
                lan.events.push((self.node, "assign"));
            }
            lan.lifetimes.insert(self.node, Instant::now() + lifetime);
        })
    }

    fn release(&self, _: &FloatingIp) -> BoxFuture<'_, io::Result<()>> {
        self.on_lan(|lan| {
            lan.lifetimes.remove(&self.node);
            lan.events.push((self.node, "release"));
        })
    }

    fn drain(&self, ip: &FloatingIp, timeout: Duration) -> BoxFuture<'_, io::Result<()>> {
        let ip = ip.clone();
        Box::pin(async move {
            self.on_lan(|lan| lan.events.push((self.node, "drain"))).await?;
            sleep(timeout).await;
            self.release(&ip).await
        })
    }

    fn announce(&self, _: &FloatingIp) -> BoxFuture<'_, io::Result<()>> {
        self.on_lan(|lan| {
            if lan.announced.replace(self.node) != Some(self.node) {
                lan.events.push((self.node, "announce"));
            }
        })
    }

    fn find_other_owner(&self, _: &FloatingIp, _: Duration) -> BoxFuture<'_, io::Result<Option<String>>> {
        self.on_lan(|lan| lan.owners().into_iter().find(|node| *node != self.node).map(|node| format!("mac{}", node.0)))
    }
}

/// Without a quorum, a request hangs until its caller gives up.
impl StoreWrapper for Machine {
    fn inner(&self) -> &dyn Store {
        &*self.store
    }

    fn propose(&self, transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>> {
        if self.has_quorum() { self.store.propose(transaction) } else { Box::pin(std::future::pending()) }
    }

    fn linearizable_view(&self) -> BoxFuture<'_, Result<View, ProposeError>> {
        if self.has_quorum() { self.store.linearizable_view() } else { Box::pin(std::future::pending()) }
    }
}

struct Scene {
    store: TestStore,
    lan: Arc<Mutex<Lan>>,
    hooks: tempfile::TempDir,
    tasks: JoinSet<()>,
    agents: BTreeMap<NodeId, AbortHandle>,
}

impl Scene {
    fn new() -> Scene {
        let (store, hooks) = (cluster_store(&["a", "b", "c"]), tempfile::tempdir().unwrap());
        let meta = ClusterMeta { feature_level: ClusterMeta::FAILOVER_LEVEL, ..cluster_meta() };
        store.write(|all| _ = all.put(meta)).unwrap();
        let mut scene = Scene { store, lan: Arc::default(), hooks, tasks: JoinSet::new(), agents: BTreeMap::new() };
        for node in [A, B, C] {
            let service = scene.on(node);
            scene.agents.insert(node, scene.tasks.spawn(async move { service.run().await }));
        }
        scene
    }

    /// Returns a scene in which `a` holds the address.
    async fn active() -> Scene {
        let scene = Scene::new();
        scene.activate("").await;
        assert_eq!(scene.take_events(), [(A, "assign"), (A, "announce")]);
        scene
    }

    async fn activate(&self, hook: &str) {
        let leader = async {
            self.until("all nodes are candidates", |ip| ip.candidates.len() == 3).await;
            self.put(self.record().unwrap().failed_over_to(A));
        };
        let (added, ()) = tokio::join!(self.add(ADDRESS, "", hook), leader);
        assert_eq!(summary(added), "active on a");
    }

    fn on(&self, node: NodeId) -> FloatingIps {
        let machine = Machine { node, lan: Arc::clone(&self.lan), store: Arc::clone(&self.store.store) };
        let hooks = self.hooks.path().to_owned();
        FloatingIps { node, store: Arc::new(AsStore(machine.clone())), host: Arc::new(machine), hooks }
    }

    async fn add(&self, address: &str, interface: &str, hook: &str) -> Result<v1::FloatingIp, UserError> {
        let [address, interface, hook] = [address, interface, hook].map(str::to_owned);
        self.on(A).add(v1::AddFloatingIpRequest { address, interface, hook, request_id: None }, CALLER).await
    }

    /// Checks that `add` fails with this code and text, and changes nothing.
    async fn rejects(&self, [address, interface, hook]: [&str; 3], code: ErrorCode, text: &str) {
        let index = self.store.view().index();
        let error = self.add(address, interface, hook).await.unwrap_err();
        assert!(error.code == code && error.message.contains(text), "{address}: {error:?}");
        assert_eq!(self.store.view().index(), index, "{address}");
        assert_eq!(self.take_events(), [], "{address}");
    }

    fn lan(&self) -> MutexGuard<'_, Lan> {
        self.lan.lock().unwrap()
    }

    fn take_events(&self) -> Vec<(NodeId, &'static str)> {
        std::mem::take(&mut self.lan().events)
    }

    /// Checks which machines have the address after a long time, and what happened since the last check.
    async fn ends_with(&self, owners: &[NodeId], events: &[(NodeId, &'static str)]) {
        sleep(LONG_TIME).await;
        assert_eq!(self.take_events(), events);
        assert_eq!(self.lan().owners(), owners);
    }

    fn record(&self) -> Option<FloatingIp> {
        self.store.view().get::<FloatingIp>(ADDRESS).cloned()
    }

    fn put(&self, ip: FloatingIp) {
        self.store.write(|all| _ = all.put(ip)).unwrap();
    }

    async fn until(&self, what: &str, holds: impl Fn(&FloatingIp) -> bool) {
        eventually(what, async || self.record().is_some_and(|ip| holds(&ip))).await;
    }

    /// Installs the hook `cloud`, which appends its arguments to `cloud.log` and fails while `cloud.fail` exists. It
    /// hangs if `cloud.NODE` exists, and writes its PID there. A child process writes the hook, because a file that a
    /// concurrent fork holds open for writing cannot be executed.
    fn install_hook(&self) -> PathBuf {
        let script = "#!/bin/sh\necho \"$*\" >>\"$0.log\"\n[ ! -e \"$0.fail\" ] || { echo token expired; exit 1; }\n\
                      [ ! -e \"$0.$3\" ] || { echo $$ >\"$0.$3\"; exec sleep 600; }\n";
        let path = self.hooks.path().join("cloud");
        let mut shell = std::process::Command::new("sh");
        shell.args(["-ec", "printf %s \"$1\" >\"$0\"; chmod +x \"$0\""]).arg(&path).arg(script);
        assert!(shell.status().unwrap().success());
        path
    }
}

fn summary(result: Result<v1::FloatingIp, UserError>) -> String {
    result.map(|ip| format!("{} on {}", ip.state, ip.hostname)).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_planned_move_drains_and_releases_before_the_new_holder_announces() {
    let scene = Scene::active().await;
    assert_eq!(scene.on(C).move_to(ADDRESS, "nobody", CALLER).await.unwrap_err().code, ErrorCode::NodeNotFound);
    assert_eq!(summary(scene.on(C).move_to(ADDRESS, "a", CALLER).await), "active on a");
    let start = Instant::now();
    assert_eq!(summary(scene.on(C).move_to(ADDRESS, "b", CALLER).await), "active on b");
    assert!(start.elapsed() < Duration::from_secs(3), "a delayed SYN is sent again after 3 s");
    scene.ends_with(&[B], &[(A, "drain"), (A, "release"), (B, "assign"), (B, "announce")]).await;
}

#[tokio::test(start_paused = true)]
async fn a_previous_holder_that_never_releases_only_delays_the_move() {
    let scene = Scene::active().await;
    scene.agents[&A].abort();
    let start = Instant::now();
    assert_eq!(summary(scene.on(C).move_to(ADDRESS, "b", CALLER).await), "active on b");
    assert!((3..=5).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
    assert_eq!(scene.record().unwrap().previous, None);
    scene.ends_with(&[B], &[(B, "assign"), (B, "announce")]).await;
}

#[tokio::test(start_paused = true)]
async fn a_holder_without_a_quorum_keeps_the_address_until_another_node_takes_it() {
    let scene = Scene::active().await;
    scene.lan().without_quorum.extend([A, B, C]);
    scene.ends_with(&[A], &[]).await;
    scene.put(scene.record().unwrap().failed_over_to(B));
    // An unconfirmed record moves nothing.
    scene.ends_with(&[A], &[]).await;
    scene.lan().without_quorum.retain(|node| *node == A);
    scene.ends_with(&[B], &[(B, "assign"), (B, "announce"), (A, "release")]).await;
}

#[tokio::test(start_paused = true)]
async fn one_survivor_takes_the_address_when_the_quorum_and_the_holder_are_gone() {
    let scene = Scene::active().await;
    scene.agents[&A].abort();
    scene.lan().without_quorum.extend([B, C]);
    eventually("b has the address", async || scene.lan().owners() == [B]).await;
    scene.ends_with(&[B], &[(B, "assign"), (B, "announce")]).await;
    // The record applies again once the quorum is back.
    scene.put(scene.record().unwrap().failed_over_to(C));
    scene.lan().without_quorum.clear();
    eventually("only c has the address", async || scene.lan().owners() == [C]).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_is_not_a_candidate_while_its_link_is_down() {
    let scene = Scene::active().await;
    scene.lan().broken_links.insert(A, Link::Missing);
    scene.until("a withdraws", |ip| !ip.candidates.contains(&A)).await;
    let ip = scene.record().unwrap();
    assert!(!ip.is_active && ip.failure.as_ref().unwrap().contains("no running interface"), "{ip:?}");
    scene.put(ip.failed_over_to(B));
    scene.ends_with(&[B], &[(B, "assign"), (B, "announce")]).await;
    assert_eq!(scene.on(B).move_to(ADDRESS, "a", CALLER).await.unwrap_err().code, ErrorCode::Conflict);
    scene.lan().broken_links.clear();
    scene.until("a is a candidate again", |ip| ip.candidates.contains(&A)).await;
    scene.ends_with(&[B], &[]).await;
}

#[tokio::test(start_paused = true)]
async fn the_only_candidate_keeps_the_address_while_its_daemon_hangs() {
    let scene = Scene::active().await;
    scene.lan().broken_links.extend([(B, Link::Missing), (C, Link::Missing)]);
    scene.ends_with(&[A], &[]).await;
    scene.agents[&A].abort();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(scene.lan().owners(), [A]);
}

#[tokio::test(start_paused = true)]
async fn removed_and_failed_nodes_are_not_listed_as_candidates() {
    let scene = Scene::active().await;
    let down = NodeStatus { state: NodeState::Down, ..ready_node(2, "b").status };
    scene.store.write(|all| _ = all.put(down).delete::<NodeStatus>(C.to_string())).unwrap();
    assert_eq!(crate::status(&scene.store.view()).floating_ips[0].candidates, ["a"]);
    assert!(scene.on(A).move_to(ADDRESS, "", CALLER).await.unwrap_err().message.contains("no other candidate"));
}

#[tokio::test(start_paused = true)]
async fn a_removed_address_is_released_and_can_be_added_again() {
    let scene = Scene::active().await;
    scene.on(B).remove(ADDRESS, CALLER).await.unwrap();
    scene.ends_with(&[], &[(A, "release")]).await;
    assert_eq!(scene.on(B).remove(ADDRESS, CALLER).await.unwrap_err().code, ErrorCode::FloatingIpNotFound);
    scene.activate("").await;
}

#[tokio::test(start_paused = true)]
async fn a_paused_address_is_left_alone_until_it_is_added_again() {
    let scene = Scene::new();
    let new = FloatingIp::new(ADDRESS.parse().unwrap(), String::new(), String::new());
    let paused = FloatingIp { is_paused: true, ..new };
    scene.put(paused.clone());
    scene.ends_with(&[], &[]).await;
    assert_eq!(scene.record(), Some(paused));
    scene.activate("").await;
}

#[tokio::test(start_paused = true)]
async fn a_stopping_node_hands_over_only_its_own_address() {
    let scene = Scene::active().await;
    scene.on(C).hand_over().await;
    scene.ends_with(&[A], &[]).await;
    scene.on(A).hand_over().await;
    assert_eq!(scene.take_events(), [(A, "drain"), (A, "release"), (B, "assign"), (B, "announce")]);
    // Without a quorum, the daemon must still be able to stop.
    scene.lan().without_quorum.insert(B);
    tokio::time::timeout(LONG_TIME, scene.on(B).hand_over()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_rejected_address_changes_nothing() {
    let scene = Scene::new();
    for (request, text) in [
        (["192.0.2.100/24", "", ""], "not an IP address"),
        (["127.0.0.1", "", ""], "unicast"),
        (["224.0.0.1", "", ""], "unicast"),
        (["fe80::1", "", ""], "unicast"),
        (["::ffff:192.0.2.2", "", ""], "address of node b"),
        (["10.244.1.1", "", ""], "container address pool"),
        ([ADDRESS, "eth0", "cloud"], "not both"),
        ([ADDRESS, "", "../cloud"], "file name"),
    ] {
        scene.rejects(request, ErrorCode::ValidationFailed, text).await;
    }
    for (link, text) in [
        (Link::Missing, "named eth9"),
        (Link::NotServed, "listen"),
        (Link::Static, "own network"),
        (Link::Reserved, "broadcast"),
    ] {
        scene.lan().broken_links.insert(A, link);
        scene.rejects([ADDRESS, "eth9", ""], ErrorCode::ValidationFailed, text).await;
    }
    scene.lan().broken_links.clear();
    scene.lan().lifetimes.insert(NodeId(9), Instant::now() + LONG_TIME);
    scene.rejects([ADDRESS, "", ""], ErrorCode::NameConflict, "mac9").await;
    scene.store.write(|all| _ = all.put(cluster_meta())).unwrap();
    scene.rejects([ADDRESS, "", ""], ErrorCode::VersionIncompatible, "upgrade").await;
}

#[tokio::test(start_paused = true)]
async fn add_is_idempotent_but_rejects_other_options_and_too_many_addresses() {
    let scene = Scene::active().await;
    assert_eq!(summary(scene.add(ADDRESS, "", "").await), "active on a");
    scene.rejects([ADDRESS, "eth1", ""], ErrorCode::NameConflict, "other options").await;
    for last in 101..116_u8 {
        let other = FloatingIp::new([192, 0, 2, last].into(), String::new(), String::new());
        scene.put(FloatingIp { is_paused: true, ..other });
    }
    scene.rejects(["192.0.2.200", "", ""], ErrorCode::RequestTooLarge, "at most 16").await;
}

// The hook tests use the real clock, because a paused one would jump to the timeout while the script runs.
#[tokio::test]
async fn a_hook_that_is_missing_or_fails_its_check_changes_nothing() {
    let scene = Scene::new();
    scene.rejects([ADDRESS, "", "cloud"], ErrorCode::ProviderFailed, "cannot run hook").await;
    std::fs::write(scene.install_hook().with_extension("fail"), "").unwrap();
    scene.rejects([ADDRESS, "", "cloud"], ErrorCode::ProviderFailed, "token expired").await;
}

#[tokio::test]
async fn a_node_whose_hook_keeps_failing_stops_being_a_candidate() {
    let scene = Scene::new();
    let hook = scene.install_hook();
    let calls = || std::fs::read_to_string(hook.with_extension("log")).unwrap();
    scene.activate("cloud").await;
    assert!(calls().starts_with(&format!("check {ADDRESS} a\nassign {ADDRESS} a\n")), "{}", calls());
    assert_eq!(scene.lan().owners(), [A, B, C]);
    assert_eq!(scene.lan().announced, None);

    std::fs::write(hook.with_extension("fail"), "").unwrap();
    let moved = scene.on(A).move_to(ADDRESS, "b", CALLER).await.unwrap();
    assert!(moved.state == "failed" && moved.failure.contains("token expired"), "{moved:?}");
    scene.until("b withdraws", |ip| !ip.candidates.contains(&B)).await;
    assert_eq!(calls().matches(&format!("assign {ADDRESS} b\n")).count(), 3);

    std::fs::remove_file(hook.with_extension("fail")).unwrap();
    assert_eq!(summary(scene.on(A).move_to(ADDRESS, "c", CALLER).await), "active on c");
}

#[tokio::test]
async fn the_hook_of_a_former_holder_is_killed() {
    let scene = Scene::new();
    let pid_file = scene.install_hook().with_extension("b");
    scene.activate("cloud").await;
    std::fs::write(&pid_file, "").unwrap();
    scene.put(scene.record().unwrap().failed_over_to(B));
    let pid = || std::fs::read_to_string(&pid_file).unwrap().trim().to_owned();
    eventually("the hook runs", async || !pid().is_empty()).await;
    let start = Instant::now();
    scene.put(scene.record().unwrap().failed_over_to(C));
    eventually("the hook is gone", async || std::fs::read_link(format!("/proc/{}/exe", pid())).is_err()).await;
    assert!(start.elapsed() < crate::hook::PROVIDER_TIMEOUT / 2);
}
