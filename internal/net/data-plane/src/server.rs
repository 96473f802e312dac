//! Runs a data plane process: starts the ingress, and handles the daemon's requests until the process must exit.

mod events;

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jaco_ingress::{
    AccessLogOptions, DashboardRequest, HttpListener, Ingress, MAX_DASHBOARD_REQUESTS, Options, PortSocket,
    WithdrawalResult,
};
use jaco_network::{DnsService, DnsSockets, DnsUpdate};
use jaco_types::Protocol;
use serde_json::{Value, json};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::events::Queues;
use crate::dashboard::{self, DashboardConnection};
use crate::frame::{self, NO_DESCRIPTORS};
use crate::log::{Log, LogSender};
use crate::protocol::{Request, Settings, Setup};
use crate::sockets::{SocketName, Sockets};

/// How long a replaced process keeps its WebSockets, TCP connections and long-running requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60 * 60);
/// How long in-flight requests may take when the node's ports are closed.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// After this time without a heartbeat, the health check fails, so that load balancers prefer nodes whose tables are
/// current. A daemon restart takes less.
const MAX_TABLE_AGE: Duration = Duration::from_secs(5);
/// How often the age of an outdated table is logged.
const AGE_LOG_INTERVAL: Duration = Duration::from_secs(30);
const MAX_QUEUED_FAILURES: usize = 256;
/// The delay after a failed `accept`, because the process may be out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Runs the data plane until it has drained, or until the daemon or `stop` stops it. `setup` is the connection from the
/// daemon that started this process.
///
/// # Errors
/// Fails if the daemon does not complete the setup, or if the ingress cannot start.
pub async fn serve(setup: UnixStream, stop: CancellationToken, log: Log) -> io::Result<()> {
    frame::send(&setup, &std::process::id(), NO_DESCRIPTORS).await?;
    let started = start(&setup, stop, log).await;
    // Serve even if the daemon has exited by now, because the next one attaches to this process.
    let _unheard = frame::send(&setup, &started.as_ref().map(drop).map_err(ToString::to_string), NO_DESCRIPTORS).await;
    drop(setup);
    let Started { server, listener, dashboard_requests, dashboard_connections } = started?;
    tokio::select! {
        () = server.run_until_exit() => {}
        () = server.accept(&listener) => {}
        () = server.log_table_age() => {}
        () = forward_dashboard(dashboard_requests, dashboard_connections) => {}
    }
    Ok(())
}

struct Server {
    identity: String,
    ingress: Ingress,
    dns: DnsService,
    sockets: Arc<Sockets>,
    /// Locked by the connection to the attached daemon.
    queues: tokio::sync::Mutex<Queues>,
    /// Canceled and replaced when a daemon attaches, so that a late table from its predecessor cannot replace a newer
    /// one.
    requests: Mutex<CancellationToken>,
    drain: CancellationToken,
    stop: CancellationToken,
    log_level: Mutex<String>,
    set_log_level: Box<dyn Fn(&str) + Send + Sync>,
    log: LogSender,
}

struct Started {
    server: Arc<Server>,
    listener: UnixListener,
    dashboard_requests: mpsc::Receiver<DashboardRequest>,
    dashboard_connections: mpsc::Sender<DashboardConnection>,
}

async fn start(setup: &UnixStream, stop: CancellationToken, log: Log) -> io::Result<Started> {
    let sockets = Arc::new(Sockets::default());
    let (identity, settings, routes, mut descriptors) = loop {
        let frame = frame::receive(setup).await?;
        match frame.parse()? {
            Setup::Sockets(name) => sockets.set(name, frame.descriptors),
            Setup::Start { identity, settings, routes } => {
                break (identity, settings, routes, frame.descriptors.into_iter());
            }
        }
    };
    let listener = UnixListener::from_std(descriptors.next().ok_or(io::ErrorKind::InvalidData)?.into())?;
    let (failures, failed_requests) = mpsc::channel(MAX_QUEUED_FAILURES);
    let (dashboard, dashboard_requests) = mpsc::channel(MAX_DASHBOARD_REQUESTS as usize);
    let (dashboard_connections, dashboard_queue) = mpsc::channel(1);
    let options = Options {
        table: routes.map(|routes| routes.into_table()),
        access_log: descriptors.next().map(|file| AccessLogOptions {
            file: file.into(),
            max_bytes: settings.max_log_bytes,
            with_query: settings.logs_query,
        }),
        failed_requests: Some(failures),
        dashboard: Some(dashboard),
        ..ingress_options(&settings, &sockets)?
    };
    let server = Arc::new(Server {
        identity,
        ingress: Ingress::start(options).map_err(io::Error::other)?,
        dns: DnsService::new(settings.dns_forwarders, settings.dns_forwarder_timeout),
        sockets,
        queues: tokio::sync::Mutex::new(Queues { failed_requests, dashboard: dashboard_queue, log: log.records }),
        requests: Mutex::default(),
        drain: CancellationToken::new(),
        stop,
        log_level: Mutex::default(),
        set_log_level: log.set_level,
        log: log.sender,
    });
    Ok(Started { server, listener, dashboard_requests, dashboard_connections })
}

fn ingress_options(settings: &Settings, sockets: &Arc<Sockets>) -> io::Result<Options> {
    let listeners = |name| -> io::Result<Vec<HttpListener>> {
        Ok(sockets.get(name)?.into_iter().map(|socket| HttpListener::Inherited(socket.into())).collect())
    };
    let mut ports = Vec::new();
    for name in sockets.snapshot().into_keys() {
        let SocketName::Port(protocol, _) = name else { continue };
        ports.extend(sockets.get(name)?.into_iter().map(|socket| match protocol {
            Protocol::Tcp => PortSocket::Tcp(socket.into()),
            Protocol::Udp => PortSocket::Udp(socket.into()),
        }));
    }
    Ok(Options {
        https: listeners(SocketName::Https)?,
        gateway: sockets.address(SocketName::Gateway),
        trusted_proxies: settings.trusted_proxies.clone(),
        max_table_age: Some(MAX_TABLE_AGE),
        port_address: settings.port_address,
        ports,
        port_keeper: Arc::clone(sockets) as _,
        ..Options::new(listeners(SocketName::Http)?)
    })
}

async fn forward_dashboard(mut requests: mpsc::Receiver<DashboardRequest>, daemon: mpsc::Sender<DashboardConnection>) {
    // The ingress limits the number of concurrent requests.
    let mut responses = JoinSet::new();
    while let Some(request) = requests.recv().await {
        while responses.try_join_next().is_some() {}
        responses.spawn(dashboard::forward(request, daemon.clone()));
    }
    // The ingress threads have exited, but the stop must still complete.
    std::future::pending().await
}

impl Server {
    /// Waits for a drain or a stop, and then for the connections to close.
    async fn run_until_exit(&self) {
        tokio::select! {
            () = self.stop.cancelled() => {
                self.log.close();
                self.ingress.stop(STOP_TIMEOUT).await;
                // The ports must be free by the time that the daemon sees its connection close.
                return self.release_sockets();
            }
            () = self.drain.cancelled() => {}
        }
        tracing::info!(timeout = ?DRAIN_TIMEOUT, "a new data plane process is serving; draining this one");
        // A duplicate in this process would keep a port bound after the successor has closed it.
        let release_sockets = async { self.release_sockets() };
        let stopped = async {
            self.stop.cancelled().await;
            tokio::time::sleep(STOP_TIMEOUT).await;
        };
        tokio::select! {
            _ = async { tokio::join!(biased; self.ingress.hand_over(DRAIN_TIMEOUT), release_sockets) } => {}
            () = stopped => {}
        }
    }

    fn release_sockets(&self) {
        self.dns.stop();
        self.sockets.clear();
    }

    async fn log_table_age(&self) {
        loop {
            tokio::time::sleep(AGE_LOG_INTERVAL).await;
            let age = self.ingress.table_age();
            if age > MAX_TABLE_AGE {
                tracing::warn!(age_seconds = age.as_secs(), "jacod is not responding; serving its last routing table");
            }
        }
    }

    async fn accept(self: &Arc<Self>, listener: &UnixListener) {
        let mut connections = JoinSet::new();
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            while connections.try_join_next().is_some() {}
            let (server, superseded) = (Arc::clone(self), lock(&self.requests).clone());
            connections.spawn(async move {
                if let Err(error) = server.handle(&stream, &superseded).await {
                    tracing::debug!(%error, "a connection from jacod closed");
                }
            });
        }
    }

    async fn handle(&self, stream: &UnixStream, superseded: &CancellationToken) -> io::Result<()> {
        let frame = frame::receive(stream).await?;
        let response = match frame.parse() {
            Ok(Request::Attach) => return self.attach(stream).await,
            Ok(Request::Describe) => return events::describe(self, stream).await.map(drop),
            Ok(request) => tokio::select! {
                biased;
                () = superseded.cancelled() => return Ok(()),
                response = self.respond(request, frame.descriptors) => response,
                _closed = frame::receive(stream) => return Ok(()),
            },
            Err(error) => Err(error),
        };
        frame::send(stream, &response.map_err(|error| error.to_string()), NO_DESCRIPTORS).await
    }

    async fn attach(&self, stream: &UnixStream) -> io::Result<()> {
        let superseded = CancellationToken::new();
        std::mem::replace(&mut *lock(&self.requests), superseded.clone()).cancel();
        // The previous daemon may have exited between withdrawing a container and stopping it.
        self.ingress.restore_withdrawn();
        tokio::select! {
            () = superseded.cancelled() => return Ok(()),
            _closed = frame::receive(stream) => {}
            _failed = events::send_all(self, stream) => {}
        }
        self.ingress.expect_mesh_outage();
        Ok(())
    }

    async fn respond(&self, request: Request, descriptors: Vec<OwnedFd>) -> io::Result<Value> {
        match request {
            Request::Attach | Request::Describe => {}
            Request::Stats => return Ok(json!(self.ingress.stats())),
            Request::Routes(routes) => drop(self.ingress.apply(&routes.into_table())),
            Request::Dns(update) => return self.update_dns(update, descriptors),
            Request::Heartbeat { log_level } => {
                if std::mem::replace(&mut *lock(&self.log_level), log_level.clone()) != log_level {
                    (self.set_log_level)(&log_level);
                }
                self.log.record_heartbeat();
                self.ingress.reset_table_age();
                return Ok(json!(self.ingress.stats()));
            }
            Request::AccessLog => {
                descriptors.into_iter().for_each(|file| self.ingress.set_access_log(File::from(file)))
            }
            Request::Withdraw { container, timeout } => {
                return Ok(match self.ingress.withdraw(&container, timeout).await {
                    WithdrawalResult::Idle => json!(0),
                    WithdrawalResult::InFlight(requests) => json!(requests),
                });
            }
            Request::SuspendKeepAlive => {
                let _suspended = self.ingress.suspend_keep_alive();
                std::future::pending::<()>().await;
            }
            Request::Drain => self.drain.cancel(),
            Request::Stop => {
                self.stop.cancel();
                std::future::pending::<()>().await;
            }
        }
        Ok(Value::Null)
    }

    fn update_dns(&self, update: DnsUpdate, descriptors: Vec<OwnedFd>) -> io::Result<Value> {
        let [udp, tcp] = <[OwnedFd; 2]>::try_from(descriptors).map_err(|_| io::ErrorKind::InvalidData)?;
        self.sockets.set(SocketName::Dns(Protocol::Udp), [udp.try_clone()?]);
        self.sockets.set(SocketName::Dns(Protocol::Tcp), [tcp.try_clone()?]);
        self.dns.update(update, DnsSockets { udp: udp.into(), tcp: tcp.into() })?;
        Ok(json!(*self.dns.resolved().borrow()))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
