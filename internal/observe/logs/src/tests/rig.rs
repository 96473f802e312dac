//! Builds test nodes with in-memory container engines. The deployment `shop` has the services `web` and `db`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use jaco_proto::v1;
use jaco_proto::v1::logs_response::Event;
use jaco_state::{BoxFuture, Clock, Store};
use jaco_testkit::{
    TestStore, cluster_store, deployed, deployment_name, deployment_spec, hostname, service, service_name,
};
use jaco_types::{
    DeploymentRevision, ErrorCode, LogLine, LogStream, LoggedContainer, Node, NodeId, NodeState, NodeStatus, ReplicaId,
    ReplicaObserved, ReplicaState, UserError,
};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::{DiskSpace, Engine, Logs, Options, Parts, Peers, ReadOptions, ResponseStream};

pub(super) const NEW_YEAR_2027_MS: u64 = 1_798_761_600_000;
pub(super) const QUOTA: u64 = 16 << 20;

pub(super) struct EngineLog {
    pub(super) container: LoggedContainer,
    /// A line with timestamp 0 is a torn line.
    pub(super) lines: Vec<LogLine>,
    /// The number of leading lines that were rotated away.
    pub(super) rotated: usize,
    /// A read in follow mode rewinds once by this many lines when it reaches the end.
    pub(super) replays: Arc<AtomicUsize>,
    /// A read in follow mode skips these lines, unless it starts among them.
    pub(super) skipped: std::ops::Range<usize>,
    /// How many times the file was truncated. A read in follow mode receives no lines after the next truncation.
    pub(super) truncations: usize,
}

/// An in-memory container engine that counts the lines it sends.
#[derive(Clone, Default)]
pub(super) struct MemoryEngine(pub(super) watch::Sender<BTreeMap<String, EngineLog>>, pub(super) Arc<AtomicUsize>);

impl Engine for MemoryEngine {
    fn read(&self, container: &str, read_options: ReadOptions) -> ResponseStream<LogLine> {
        let (logs, id) = (self.0.subscribe(), container.to_owned());
        let first = logs.borrow().get(&id).map(|log| {
            read_options.tail.map_or(0, |tail| log.lines.len().saturating_sub(tail as usize)).max(log.rotated)
        });
        let Some(first) = first else {
            return stream::iter([Err(UserError::new(ErrorCode::DockerError, "no such container"))]).boxed();
        };
        let truncations = logs.borrow()[&id].truncations;
        // Docker looks for the tail beyond the end of the file.
        if truncations > 0 && read_options.tail.is_some() {
            return stream::pending().boxed();
        }
        let next = move |(mut logs, id, at): (watch::Receiver<BTreeMap<String, EngineLog>>, String, Option<usize>)| async move {
            let at = at?;
            let waits = |log: &EngineLog| {
                read_options.follow && log.container.is_up && (log.lines.len() <= at || log.truncations > truncations)
            };
            let line =
                logs.wait_for(|logs| !logs.get(&id).is_some_and(waits)).await.ok()?.get(&id)?.lines.get(at)?.clone();
            let is_at_end = |log: &&EngineLog| read_options.follow && log.lines.len() == at + 1;
            let back = logs.borrow().get(&id).filter(is_at_end).map_or(0, |log| log.replays.swap(0, Ordering::Relaxed));
            let skipped = logs.borrow().get(&id)?.skipped.clone();
            let next = if read_options.follow && skipped.start == at + 1 { skipped.end } else { at + 1 - back };
            let at = (line.time_ns != 0).then_some(next);
            Some((Ok(line), (logs, id, at)))
        };
        let sent = Arc::clone(&self.1);
        stream::unfold((logs, id, Some(first)), next).inspect(move |_| _ = sent.fetch_add(1, Ordering::Relaxed)).boxed()
    }
}

/// How a node responds to other nodes.
#[derive(Clone)]
enum Peer {
    /// The node's streams end when the sender is dropped.
    Running(Logs, watch::Receiver<()>),
    Older(Logs),
}

#[derive(Default)]
struct Network(Mutex<BTreeMap<NodeId, Peer>>);

fn unreachable() -> UserError {
    UserError::new(ErrorCode::Unreachable, "no response")
}

impl Network {
    fn reach(&self, node: &Node) -> Result<(Logs, watch::Receiver<()>), UserError> {
        match self.0.lock().unwrap().get(&node.id).cloned() {
            Some(Peer::Running(logs, life)) => Ok((logs, life)),
            Some(Peer::Older(_)) => Err(UserError::new(ErrorCode::VersionIncompatible, "too old")),
            None => Err(unreachable()),
        }
    }
}

/// One node's access to the network.
struct Link(Arc<Network>, NodeId);

impl Peers for Link {
    fn search(&self, node: &Node, request: v1::NodeLogSearch) -> ResponseStream<v1::LogsResponse> {
        let (logs, mut life) = match self.0.reach(node) {
            Ok(reached) => reached,
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        let was_alive = life.clone();
        let end = stream::once(async move { was_alive.has_changed().err().map(|_| Err(unreachable())) });
        let responses = logs.search_node(request).take_until(async move { life.changed().await });
        responses.chain(end.filter_map(std::future::ready)).boxed()
    }

    fn read_engine(&self, node: &Node, request: v1::NodeLogsRequest) -> ResponseStream<v1::LogsResponse> {
        let (Peer::Running(logs, _) | Peer::Older(logs)) = self.0.0.lock().unwrap()[&node.id].clone();
        logs.read_engine(&request)
    }

    fn copy<'a>(
        &'a self,
        node: &'a Node,
        request: v1::CopyLogsRequest,
    ) -> BoxFuture<'a, Result<v1::LogCursor, UserError>> {
        Box::pin(async move { self.0.reach(node)?.0.store_copy(self.1, request).await })
    }
}

struct Daemon {
    logs: Logs,
    tasks: JoinSet<()>,
    _life: watch::Sender<()>,
}

pub(super) struct Host {
    pub(super) engine: MemoryEngine,
    pub(super) free_bytes: Arc<AtomicU64>,
    daemon: Option<Daemon>,
}

pub(super) struct Rig {
    pub(super) cluster: TestStore,
    pub(super) hosts: BTreeMap<&'static str, Host>,
    network: Arc<Network>,
    dir: tempfile::TempDir,
}

impl Rig {
    pub(super) fn new(names: &[&'static str]) -> Rig {
        let cluster = cluster_store(names);
        cluster.clock.set_wall(NEW_YEAR_2027_MS);
        let spec = deployment_spec("shop", [("web", service("app:1", 2)), ("db", service("db:1", 1))]);
        cluster.write(|transaction| deployed(spec).put_into(transaction)).unwrap();
        let host =
            || Host { engine: MemoryEngine::default(), free_bytes: Arc::new(AtomicU64::new(1 << 40)), daemon: None };
        let hosts = names.iter().map(|name| (*name, host())).collect();
        let mut rig = Rig { cluster, hosts, network: Arc::default(), dir: tempfile::tempdir().unwrap() };
        names.iter().for_each(|name| rig.start(name));
        rig
    }

    fn node(&self, host: &str) -> Node {
        self.cluster.store.view().list::<Node>().find(|node| node.hostname.as_str() == host).unwrap().clone()
    }

    pub(super) fn dir(&self, host: &str) -> PathBuf {
        self.dir.path().join(host)
    }

    pub(super) fn stream_dir(&self, host: &str, service: &str) -> PathBuf {
        self.dir(host).join(format!("shop@{service}@{}", self.node(host).id))
    }

    pub(super) fn logs(&self, host: &str) -> &Logs {
        &self.hosts[host].daemon.as_ref().unwrap().logs
    }

    fn build(&self, host: &str) -> Logs {
        let free = Arc::clone(&self.hosts[host].free_bytes);
        let options = Options {
            dir: self.dir(host),
            quota_bytes: QUOTA,
            retention: Duration::from_hours(14 * 24),
            space: Arc::new(move || DiskSpace { free: free.load(Ordering::Relaxed), reserve: 1 << 30 }),
        };
        Logs::new(Parts {
            node: self.node(host).id,
            hostname: hostname(host),
            store: self.cluster.store.clone(),
            clock: self.cluster.clock.clone(),
            engine: Arc::new(self.hosts[host].engine.clone()),
            peers: Arc::new(Link(self.network.clone(), self.node(host).id)),
            options,
        })
    }

    pub(super) fn start(&mut self, host: &str) {
        let (logs, mut tasks, life) = (self.build(host), JoinSet::new(), watch::Sender::new(()));
        let running = logs.clone();
        tasks.spawn(async move {
            let ended = tokio::join!(running.collect(), running.send_copies());
            panic!("{ended:?}");
        });
        self.network.0.lock().unwrap().insert(self.node(host).id, Peer::Running(logs.clone(), life.subscribe()));
        self.hosts.get_mut(host).unwrap().daemon = Some(Daemon { logs, tasks, _life: life });
        self.sync_containers(host);
    }

    pub(super) async fn kill(&mut self, host: &str) {
        self.network.0.lock().unwrap().remove(&self.node(host).id);
        self.hosts.get_mut(host).unwrap().daemon.take().unwrap().tasks.shutdown().await;
        // The paused clock advances only once no thread is working on the files.
        sleep(Duration::from_millis(1)).await;
    }

    pub(super) async fn downgrade(&mut self, host: &str) {
        self.kill(host).await;
        self.network.0.lock().unwrap().insert(self.node(host).id, Peer::Older(self.build(host)));
    }

    pub(super) fn set_state(&self, host: &str, state: NodeState) {
        let status = self.cluster.store.view().get::<NodeStatus>(&self.node(host).id.to_string()).unwrap().clone();
        self.cluster.write(|transaction| _ = transaction.put(NodeStatus { state, ..status })).unwrap();
    }

    fn sync_containers(&self, host: &str) {
        let containers = self.hosts[host].engine.0.borrow().values().map(|log| log.container.clone()).collect();
        if let Some(daemon) = &self.hosts[host].daemon {
            daemon.logs.follow(containers);
        }
    }

    /// Starts a container for a replica such as `web-0`, and returns its id.
    pub(super) fn run(&self, host: &str, replica: &str, revision: u64) -> String {
        let (id, (service, index)) = (format!("{replica}.{revision}"), replica.split_once('-').unwrap());
        let container = LoggedContainer {
            id: id.clone(),
            deployment: deployment_name("shop"),
            service: service_name(service),
            replica: ReplicaId::new(format!("shop-{replica}")).unwrap(),
            revision: Some(revision),
            started_at_ms: 1,
            is_up: true,
            has_log: true,
        };
        let stored = self.cluster.store.view().list::<DeploymentRevision>().next().unwrap().clone();
        let desired = jaco_testkit::replica_desired(&stored, service, index.parse().unwrap(), &self.node(host));
        let observed = jaco_testkit::replica_observed(&desired, ReplicaState::Running);
        self.cluster
            .write(|all| _ = all.put(desired).put(ReplicaObserved { container_id: Some(id.clone()), ..observed }))
            .unwrap();
        self.hosts[host].engine.0.send_modify(|logs| {
            _ = logs.insert(
                id.clone(),
                EngineLog {
                    container,
                    lines: Vec::new(),
                    rotated: 0,
                    replays: Arc::default(),
                    skipped: 0..0,
                    truncations: 0,
                },
            )
        });
        self.sync_containers(host);
        id
    }

    pub(super) fn change(&self, container: &str, change: impl FnOnce(&mut EngineLog)) {
        let host = self.host_of(container);
        self.hosts[host].engine.0.send_modify(|logs| change(logs.get_mut(container).unwrap()));
        self.sync_containers(host);
    }

    fn host_of(&self, container: &str) -> &'static str {
        self.hosts.iter().find(|(_, host)| host.engine.0.borrow().contains_key(container)).unwrap().0
    }

    /// Each line advances the cluster's clock by a millisecond.
    pub(super) fn print(&self, container: &str, texts: impl IntoIterator<Item = impl Into<String>>) {
        let line = |text: String| {
            self.cluster.clock.advance(Duration::from_millis(1));
            LogLine { time_ns: self.cluster.clock.now_ms() * 1_000_000, stream: LogStream::Stdout, text }
        };
        self.change(container, |log| log.lines.extend(texts.into_iter().map(Into::into).map(line)));
    }

    /// Stops and removes a container, as the runtime does.
    pub(super) async fn retire(&self, container: &str) {
        let host = self.host_of(container);
        self.hosts[host].engine.0.send_modify(|logs| logs.get_mut(container).unwrap().container.is_up = false);
        self.logs(host).read_to_end(container).await;
        self.remove(container);
    }

    pub(super) fn remove(&self, container: &str) {
        let host = self.host_of(container);
        self.hosts[host].engine.0.send_modify(|logs| _ = logs.remove(container));
        self.sync_containers(host);
    }

    /// Requests all lines of `shop` from the first host. `change` can modify the request.
    pub(super) async fn open(&self, change: impl FnOnce(&mut v1::LogsRequest, &mut v1::LogSearch)) -> Received {
        let mut request = v1::LogsRequest { deployment: "shop".into(), since_ms: Some(u64::MAX), ..Default::default() };
        let mut search = v1::LogSearch::default();
        change(&mut request, &mut search);
        let search =
            self.logs(self.hosts.keys().next().unwrap()).search(v1::LogsRequest { search: Some(search), ..request });
        Received {
            responses: search.await.unwrap().responses(),
            lines: Vec::new(),
            warnings: Vec::new(),
            cursor: Default::default(),
        }
    }

    pub(super) async fn search(&self, change: impl FnOnce(&mut v1::LogsRequest, &mut v1::LogSearch)) -> Received {
        let mut seen = self.open(change).await;
        assert!(seen.read_for(Duration::from_secs(60)).await, "the search has not ended");
        seen
    }

    pub(super) async fn all(&self) -> Received {
        self.search(|_, _| {}).await
    }
}

/// What a client has received.
pub(super) struct Received {
    responses: ResponseStream<v1::LogsResponse>,
    pub(super) lines: Vec<String>,
    /// Each warning starts with its hostname.
    pub(super) warnings: Vec<String>,
    pub(super) cursor: v1::LogCursor,
}

impl Received {
    /// Returns whether the stream ended.
    pub(super) async fn read_for(&mut self, time: Duration) -> bool {
        let read = async {
            while let Some(response) = self.responses.next().await {
                match response.unwrap().event.unwrap() {
                    Event::Lines(batch) => {
                        self.lines.extend(batch.lines.into_iter().map(|line| line.line));
                        self.cursor.next.append(&mut batch.cursor.unwrap_or_default().next);
                    }
                    Event::Warning(warning) => self.warnings.push(format!("{}: {}", warning.host, warning.message)),
                    Event::Line(line) => panic!("{line:?}"),
                }
            }
        };
        tokio::time::timeout(time, read).await.is_ok()
    }

    /// Asserts that there is exactly one warning for each prefix and suffix pair.
    #[track_caller]
    pub(super) fn assert_warns(&self, expected: &[(&str, &str)]) {
        let fits =
            |(warning, (start, end)): (&String, &(&str, &str))| warning.starts_with(start) && warning.ends_with(end);
        assert!(
            self.warnings.len() == expected.len() && self.warnings.iter().zip(expected).all(fits),
            "{:?}",
            self.warnings
        );
    }
}

pub(super) fn numbered(numbers: std::ops::Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("line {number}")).collect()
}

/// Returns one-kilobyte lines that compress to about half their size.
pub(super) fn noise(lines: usize) -> Vec<String> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut word = move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        format!("{state:016x}")
    };
    (0..lines).map(|number| format!("{number} {}", String::from_iter((0..64).map(|_| word())))).collect()
}

/// Lets all tasks run until they are idle.
pub(super) async fn settle() {
    sleep(Duration::from_secs(2)).await;
}
