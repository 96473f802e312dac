//! Tests a daemon's handle with real data plane servers, each on a thread instead of in a process.

#![allow(clippy::unwrap_used)] // The helpers are test code too.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use jaco_data_plane::{
    Channels, DashboardConnection, DataPlane, Log, LogRecord, LogSender, Settings, SocketName, Sockets, Startup,
};
use jaco_ingress::{AccessLogTarget, Backend, Endpoint, PortRule, RouteRule, Table, VersionedTable};
use jaco_state::Store;
use jaco_testkit::eventually;
use jaco_types::{ClusterMeta, DeploymentName, NodeId, Protocol, ServiceName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const LONG: Duration = Duration::from_secs(20);

/// What outlives a daemon: the socket directory, the data plane servers and the replica.
struct Host {
    dir: tempfile::TempDir,
    servers: Arc<Mutex<Vec<Server>>>,
    replica: SocketAddr,
    port: u16,
    _replica: JoinSet<()>,
}

struct Server {
    stop: CancellationToken,
    log: LogSender,
    thread: std::thread::JoinHandle<()>,
}

/// Dropping this is a crash of the daemon.
struct Daemon {
    data_plane: Arc<DataPlane>,
    http: SocketAddr,
    tables: watch::Sender<Option<VersionedTable>>,
    dashboard: mpsc::Receiver<DashboardConnection>,
    log: mpsc::UnboundedReceiver<LogRecord>,
    task: JoinSet<()>,
}

impl Host {
    /// The replica responds to everything that it reads as if that were an HTTP request.
    async fn new() -> Host {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (replica, mut task) = (listener.local_addr().unwrap(), JoinSet::new());
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                connections.spawn(async move {
                    while stream.read(&mut [0; 4096]).await.is_ok_and(|length| length > 0) {
                        drop(stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await);
                    }
                });
            }
        });
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        Host { dir: tempfile::tempdir().unwrap(), servers: Arc::default(), replica, port, _replica: task }
    }

    /// A route, a published port and the dashboard domain.
    fn table(&self, container: &str) -> Table {
        let backend = Backend {
            deployment: DeploymentName::new("d").unwrap(),
            service: ServiceName::new("s").unwrap(),
            port: 80,
            protocol: Default::default(),
            endpoints: vec![Endpoint {
                address: self.replica,
                container: container.into(),
                remote: None,
                protocol: None,
            }],
            is_starting: false,
            may_sleep: false,
            is_gateway: false,
        };
        Table {
            routes: vec![RouteRule { domain: "a.example".to_owned(), ..RouteRule::default() }],
            ports: vec![PortRule {
                protocol: Protocol::Tcp,
                host_port: self.port,
                backend: 0,
                addresses: Default::default(),
            }],
            backends: vec![backend],
            dashboard: Some("ui.example".to_owned()),
            ..Table::default()
        }
    }

    fn startup(&self, build: &str) -> Startup {
        let servers = Arc::clone(&self.servers);
        let launch = move || {
            let (ours, theirs) = UnixStream::pair()?;
            theirs.set_nonblocking(true)?;
            let stop = CancellationToken::new();
            let (stopped, server_log) = (stop.clone(), Log::default());
            let log = server_log.sender.clone();
            let thread = std::thread::spawn(move || {
                let serve = async { jaco_data_plane::serve(theirs.try_into()?, stopped, server_log).await };
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(serve).unwrap();
            });
            servers.lock().unwrap().push(Server { stop, log, thread });
            Ok(ours)
        };
        let settings = Settings {
            port_address: [127, 0, 0, 1].into(),
            trusted_proxies: vec!["127.0.0.1/32".parse().unwrap()],
            logs_query: false,
            max_log_bytes: None,
            dns_port: 0,
            dns_forwarders: Vec::new(),
            dns_forwarder_timeout: LONG,
        };
        let access_log = Some(AccessLogTarget::File(self.dir.path().join("access.log")));
        Startup { build: build.to_owned(), settings, access_log, launcher: Box::new(launch) }
    }

    /// Starts a daemon as on a host without systemd: it has only the sockets that a data plane gives it.
    async fn start_daemon(&self, build: &str) -> Daemon {
        let sockets = Arc::new(Sockets::default());
        let tables = watch::Sender::new(Some(VersionedTable { index: Some(1), table: Arc::new(self.table("c")) }));
        let (dashboard_sender, dashboard) = mpsc::channel(1);
        let (log_sender, log) = mpsc::unbounded_channel();
        let channels = Channels {
            sockets: Arc::clone(&sockets),
            routes: tables.subscribe(),
            resolver: Default::default(),
            failed_requests: mpsc::channel(1).0,
            dashboard: dashboard_sender,
            log_level: Box::new(String::new),
            log: Box::new(move |record| drop(log_sender.send(record))),
        };
        let data_plane = Arc::new(DataPlane::new(self.dir.path().to_owned(), channels));
        data_plane.adopt_sockets().await.unwrap();
        if sockets.address(SocketName::Http).is_none() {
            let bound = jaco_ingress::bind_http(([127, 0, 0, 1], 0).into()).unwrap();
            sockets.set(SocketName::Http, Vec::from_iter(bound.into_iter().map(OwnedFd::from)));
        }
        let (startup, running, mut task) = (self.startup(build), Arc::clone(&data_plane), JoinSet::new());
        let mut session = data_plane.connect(&startup).await.unwrap();
        task.spawn(async move {
            loop {
                running.run(session, &startup).await;
                session = running.connect(&startup).await.unwrap();
            }
        });
        let port = SocketName::Port(Protocol::Tcp, self.port);
        eventually("the daemon holds the published port", async || sockets.address(port).is_some()).await;
        Daemon { data_plane, http: sockets.address(SocketName::Http).unwrap(), tables, dashboard, log, task }
    }

    async fn connect_to_port(&self) -> TcpStream {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).await.unwrap();
        assert!(is_alive(&mut stream).await);
        stream
    }

    /// Whether each server that was ever started is still running.
    fn running(&self) -> Vec<bool> {
        self.servers.lock().unwrap().iter().map(|server| !server.thread.is_finished()).collect()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.servers.lock().unwrap().iter().for_each(|server| server.stop.cancel());
    }
}

async fn is_alive(stream: &mut TcpStream) -> bool {
    stream.write_all(b"?").await.is_ok() && stream.read(&mut [0; 4096]).await.is_ok_and(|length| length > 0)
}

async fn send(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    tokio::time::timeout(LONG, stream.read_to_string(&mut response)).await.unwrap().unwrap();
    response
}

async fn status(address: SocketAddr) -> String {
    let response = send(address, "GET / HTTP/1.1\r\nHost: a.example\r\nConnection: close\r\n\r\n").await;
    response.split(' ').nth(1).unwrap_or("no response").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_continues_without_a_daemon_and_the_next_daemon_reuses_the_process() {
    let host = Host::new().await;
    let http = host.start_daemon("1").await.http;
    let mut connection = host.connect_to_port().await;
    assert_eq!(status(http).await, "200");

    let daemon = host.start_daemon("1").await;
    assert_eq!((daemon.http, host.running()), (http, vec![true]));
    assert!(is_alive(&mut connection).await);
    daemon.tables.send_replace(Some(VersionedTable { index: Some(2), table: Arc::default() }));
    daemon.data_plane.until_applied(2).await;
    assert_eq!(status(http).await, "404");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_fails_no_request_and_the_old_process_keeps_its_connections_until_they_close() {
    let host = Host::new().await;
    let http = host.start_daemon("1").await.http;
    let mut connection = host.connect_to_port().await;
    let (is_done, served, mut clients) =
        (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)), JoinSet::new());
    for _ in 0..4 {
        let (is_done, served) = (Arc::clone(&is_done), Arc::clone(&served));
        clients.spawn(async move {
            while !is_done.load(SeqCst) {
                assert_eq!(status(http).await, "200");
                served.fetch_add(1, SeqCst);
            }
        });
    }
    eventually("requests flow", async || served.load(SeqCst) > 20).await;
    let daemon = host.start_daemon("2").await;
    let before = served.load(SeqCst);
    eventually("requests still flow", async || served.load(SeqCst) > before + 200).await;
    is_done.store(true, SeqCst);
    clients.join_all().await;
    drop(host.connect_to_port().await);

    assert!(is_alive(&mut connection).await);
    assert_eq!((host.running(), daemon.data_plane.draining_processes()), (vec![true, true], 1));
    daemon.tables.send_replace(Some(VersionedTable { index: Some(2), table: Arc::new(host.table("next")) }));
    let in_flight = daemon.data_plane.withdraw_local("c", Duration::from_millis(300)).await;
    assert_eq!(in_flight, 1, "the connection through the old process counts");

    drop(connection);
    eventually("the old process exits", async || host.running() == [false, true]).await;
    eventually("the daemon notices", async || daemon.data_plane.draining_processes() == 0).await;
    assert_eq!(status(http).await, "200");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_two_newest_replaced_processes_may_drain() {
    let host = Host::new().await;
    let (mut connections, mut daemon) = (Vec::new(), None);
    for build in ["1", "2", "3", "4"] {
        drop(daemon.take());
        daemon = Some(host.start_daemon(build).await);
        // The predecessor also accepts for a moment, so one connection might not reach the new process.
        for _ in 0..20 {
            connections.push(host.connect_to_port().await);
        }
    }
    eventually("the oldest process is stopped", async || host.running() == [false, true, true, true]).await;
    eventually("its connections are closed", async || !is_alive(&mut connections[0]).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_exits_is_replaced_and_no_connection_is_refused() {
    let host = Host::new().await;
    let daemon = host.start_daemon("1").await;
    assert_eq!(status(daemon.http).await, "200");
    let requests = async || {
        daemon.data_plane.refresh_stats().await;
        daemon.data_plane.stats().finished.requests[1]
    };
    eventually("the request is counted", async || requests().await == 1).await;
    host.servers.lock().unwrap()[0].stop.cancel();
    eventually("the process exits", async || !host.running()[0]).await;
    assert_eq!(status(daemon.http).await, "200");
    drop(host.connect_to_port().await);
    assert_eq!(host.running(), [false, true]);
    eventually("the counters continue", async || requests().await == 2).await;
}

#[tokio::test]
async fn the_data_plane_is_unresponsive_until_it_responds_to_a_heartbeat_again() {
    let host = Host::new().await;
    let Daemon { data_plane, mut task, tables: _tables, .. } = host.start_daemon("1").await;
    let (monitored, (changed, mut changes)) = (Arc::clone(&data_plane), mpsc::unbounded_channel());
    task.shutdown().await;
    task.spawn(async move { monitored.monitor(|| _ = changed.send(())).await });
    let store = jaco_testkit::cluster_store(&["a"]);
    let cluster = ClusterMeta { feature_level: ClusterMeta::FAILOVER_LEVEL, ..jaco_testkit::cluster_meta() };
    store.write(|transaction| _ = transaction.put(cluster)).unwrap();
    let has_fault = || data_plane.status_report(&store.view(), NodeId(1)).is_some();
    tokio::time::pause();
    let start = tokio::time::Instant::now();
    changes.recv().await;
    assert_eq!((start.elapsed().as_secs(), has_fault()), (4, true));
    tokio::time::resume();
    let startup = host.startup("1");
    let session = data_plane.connect(&startup).await.unwrap();
    tokio::select! {
        error = data_plane.run(session, &startup) => panic!("{error}"),
        changed = tokio::time::timeout(LONG, changes.recv()) => assert!(changed.is_ok() && !has_fault()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_closes_the_ports() {
    let host = Host::new().await;
    let Daemon { data_plane, http, mut task, .. } = host.start_daemon("1").await;
    task.shutdown().await;
    jaco_data_plane::stop_all(host.dir.path()).await.unwrap();
    drop(data_plane);
    eventually("the process exits", async || host.running() == [false]).await;
    eventually("the ports are closed", async || {
        TcpStream::connect(http).await.is_err() && TcpStream::connect(("127.0.0.1", host.port)).await.is_err()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_is_an_orphan_only_after_its_daemon_has_exited() {
    let host = Host::new().await;
    let daemon = host.start_daemon("1").await;
    jaco_data_plane::stop_orphans(host.dir.path()).await.unwrap();
    assert_eq!((status(daemon.http).await.as_str(), host.running()), ("200", vec![true]));
    drop(daemon);
    eventually("the orphan is stopped", async || {
        jaco_data_plane::stop_orphans(host.dir.path()).await.unwrap();
        host.running() == [false]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_container_serves_until_the_table_omits_it_and_a_new_daemon_undoes_its_withdrawal() {
    let host = Host::new().await;
    let daemon = host.start_daemon("1").await;
    let http = daemon.http;
    let mut withdrawn = Box::pin(daemon.data_plane.withdraw_local("c", LONG));
    assert!(futures_util::FutureExt::now_or_never(&mut withdrawn).is_none());
    assert_eq!(status(http).await, "200");
    // Without a leader, the table does not change.
    assert_eq!(withdrawn.await, 0);
    eventually("the port has no replica", async || {
        !is_alive(&mut TcpStream::connect(("127.0.0.1", host.port)).await.unwrap()).await
    })
    .await;
    drop(daemon);
    let _daemon = host.start_daemon("1").await;
    assert_eq!(status(http).await, "200");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dashboard_request_waits_for_the_daemon_and_keeps_its_client_address() {
    let host = Host::new().await;
    let Daemon { data_plane, http, mut task, .. } = host.start_daemon("1").await;
    task.shutdown().await;
    // After this round trip, the server has noticed that the daemon is gone, and no longer passes requests to it.
    data_plane.refresh_stats().await;
    let request = "POST /a?b HTTP/1.1\r\nHost: ui.example\r\nX-Forwarded-Proto: https\r\nX-Forwarded-For: 192.0.2.7\r\n\
                   Content-Length: 4\r\nConnection: close\r\n\r\nbody";
    let respond = async {
        let mut daemon = host.start_daemon("1").await;
        let echo = |request: http::Request<Bytes>, client| async move {
            let text = format!("{client} {} {} {:?}", request.method(), request.uri(), request.body());
            http::Response::new(Full::new(Bytes::from(text)))
        };
        daemon.dashboard.recv().await.unwrap().respond_with(echo).await;
    };
    let (response, ()) = tokio::join!(send(http, request), respond);
    assert!(response.starts_with("HTTP/1.1 200") && response.ends_with(r#"192.0.2.7 POST /a?b b"body""#), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn log_records_reach_the_daemon() {
    let host = Host::new().await;
    let mut daemon = host.start_daemon("1").await;
    let (log, record) = (host.servers.lock().unwrap()[0].log.clone(), LogRecord::Journal(b"MESSAGE=a\n".to_vec()));
    eventually("the record is queued", async || log.send(record.clone())).await;
    assert_eq!(daemon.log.recv().await, Some(record));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_access_log_is_written_and_reopened_after_a_rotation() {
    let host = Host::new().await;
    let daemon = host.start_daemon("1").await;
    let path = host.dir.path().join("access.log");
    for _ in 0..2 {
        eventually("a request is logged", async || {
            assert_eq!(status(daemon.http).await, "200");
            std::fs::read_to_string(&path).is_ok_and(|log| log.contains("a.example"))
        })
        .await;
        std::fs::rename(&path, path.with_extension("old")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_close_while_keep_alive_is_suspended() {
    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: a.example\r\n\r\n";
    let host = Host::new().await;
    let daemon = host.start_daemon("1").await;
    let request = async || {
        let (mut stream, mut response) = (TcpStream::connect(daemon.http).await.unwrap(), [0; 4096]);
        stream.write_all(REQUEST).await.unwrap();
        let length = stream.read(&mut response).await.unwrap();
        (stream, String::from_utf8_lossy(&response[..length]).to_lowercase().contains("connection: close"))
    };
    let (mut idle, is_closed) = request().await;
    assert!(!is_closed);
    let while_suspended = async {
        assert_eq!(idle.read(&mut [0]).await.unwrap(), 0);
        assert!(request().await.1);
    };
    tokio::select! {
        never = daemon.data_plane.suspend_keep_alive() => match never {},
        closed = tokio::time::timeout(LONG, while_suspended) => closed.unwrap(),
    }
    eventually("keep-alive resumes", async || !request().await.1).await;
}
