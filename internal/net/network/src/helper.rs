//! Implements the network helper, which performs the two operations that the daemon's systemd unit forbids: entering a
//! container's network namespace, and locking `iptables-legacy`.
//!
//! `jaco-network.service` runs [`serve`] as root. A request and its response are one line of JSON each. The daemon
//! first tries each operation itself, and calls the helper only if that fails.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use jaco_runtime::Engine;
use jaco_runtime::engine::{Container, EngineError};
use jaco_types::label;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::callers::Callers;
use crate::error::HelperError;
use crate::firewall::accept_rules;
use crate::firewall::container::ContainerRules;
use crate::local::ContainerInstance;
use crate::netlink::Socket;
use crate::netlink::routes::{NextHop, Route};
use crate::probe;

/// The timeout and size limit of one request, and the maximum number of concurrent requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_LINE_BYTES: u64 = 1 << 20;
const MAX_CONCURRENT_REQUESTS: usize = 128;
/// The timeout of a connection test that an operator requests.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// If Docker does not respond within this time, the container's last known namespace is used.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(1);
/// Docker's default directory for network namespaces. Their names are random, so none is reused.
const ENGINE_NAMESPACES: &str = "/var/run/docker/netns";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Request {
    EnsureAcceptRules,
    EnsureIpv6AcceptRules,
    RemoveAcceptRules,
    /// Checks for Docker's iptables chain. The outcome is `Refused` if the chain is missing.
    FindEngineChain,
    InContainer {
        cluster_id: String,
        container: String,
        /// The path that Docker last reported. Containers keep running when Docker hangs, or stops with `live-restore`.
        last_namespace: Option<PathBuf>,
        task: Task,
    },
}

impl Request {
    pub(crate) fn in_instance(cluster_id: &str, instance: &ContainerInstance, task: Task) -> Self {
        let (cluster_id, container) = (cluster_id.to_owned(), instance.container.clone());
        Request::InContainer { cluster_id, container, last_namespace: Some(instance.namespace.clone().into()), task }
    }
}

/// An operation in a container's network namespace.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Task {
    SetRoutes(ContainerRoutes),
    SetRules(Box<ContainerRules>),
    /// Waits for connections from other containers to close.
    Await(Callers),
    /// Opens a TCP connection, or sends a ping if there is no port.
    Try {
        address: Ipv4Addr,
        port: Option<u16>,
    },
}

/// The gateway and the remote subnets of each of a container's networks, for each IP family. The first of a family has
/// its default route.
pub(crate) type ContainerRoutes = Vec<(IpAddr, Vec<IpNet>)>;

/// The result of an executed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The operation succeeded, or the address responded.
    Done,
    /// The address is reachable, but no process listens on the port.
    Refused,
    /// The address did not respond.
    NoAnswer,
}

/// The daemon's client for the network helper.
pub(crate) struct Helper {
    pub(crate) socket: PathBuf,
    pub(crate) engine: Arc<dyn Engine>,
}

impl Helper {
    /// Executes a request. The daemon tries it in-process first, because it may be running as root and without a
    /// helper.
    pub(crate) async fn call(&self, request: Request) -> Result<Outcome, HelperError> {
        let daemon_error = match execute(self.engine.as_ref(), request.clone()).await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => error,
        };
        let exchange = async {
            let mut stream = UnixStream::connect(&self.socket).await?;
            write_line(&mut stream, &request).await?;
            read_line(&mut stream).await
        };
        let response: io::Result<Result<Outcome, String>> =
            timeout(REQUEST_TIMEOUT, exchange).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        response.map_err(|error| HelperError::NoResponse { daemon_error, error })?.map_err(HelperError::Failed)
    }
}

/// Serves requests until none has arrived for `idle`. The socket's permissions control who can connect.
pub async fn serve(listener: UnixListener, engine: Arc<dyn Engine>, idle: Duration) -> io::Result<()> {
    let mut requests = JoinSet::new();
    loop {
        let (mut stream, _) = tokio::select! {
            accepted = listener.accept(), if requests.len() < MAX_CONCURRENT_REQUESTS => accepted?,
            Some(_) = requests.join_next() => continue,
            () = tokio::time::sleep(idle) => return Ok(()),
        };
        let engine = Arc::clone(&engine);
        requests.spawn(timeout(REQUEST_TIMEOUT, async move {
            let response = execute(engine.as_ref(), read_line(&mut stream).await?).await;
            write_line(&mut stream, &response.map_err(|error| error.to_string())).await
        }));
    }
}

async fn write_line(stream: &mut UnixStream, value: &impl Serialize) -> io::Result<()> {
    stream.write_all((serde_json::to_string(value)? + "\n").as_bytes()).await
}

async fn read_line<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut line = String::new();
    BufReader::new(stream.take(MAX_LINE_BYTES)).read_line(&mut line).await?;
    Ok(serde_json::from_str(&line)?)
}

async fn execute(engine: &dyn Engine, request: Request) -> io::Result<Outcome> {
    let (namespace, task) = match request {
        Request::EnsureAcceptRules => return accept_rules::ensure().await.map(|()| Outcome::Done),
        Request::EnsureIpv6AcceptRules => return accept_rules::ensure_ipv6().await.map(|()| Outcome::Done),
        Request::RemoveAcceptRules => return accept_rules::remove().await.map(|()| Outcome::Done),
        Request::FindEngineChain => {
            return Ok(if accept_rules::has_engine_chain().await? { Outcome::Done } else { Outcome::Refused });
        }
        Request::InContainer { cluster_id, container, last_namespace, task } => {
            (namespace_of(engine.inspect(&container), &cluster_id, last_namespace.as_deref()).await?, task)
        }
    };
    let Some(namespace) = namespace else {
        return match task {
            // The container has stopped in the meantime, and gets a new namespace when it next starts.
            Task::SetRoutes(_) | Task::SetRules(_) | Task::Await(_) => Ok(Outcome::Done),
            Task::Try { .. } => Err(io::Error::other("no such container is running in this cluster")),
        };
    };
    let work = move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        match task {
            Task::SetRoutes(routes) => set_routes(&routes).map(|()| Outcome::Done),
            Task::SetRules(rules) => rules.apply().map(|()| Outcome::Done),
            Task::Await(callers) => callers.wait_for_disconnect().map(|()| Outcome::Done),
            Task::Try { address, port } => probe_address(address, port),
        }
    };
    // A thread of Tokio's blocking pool must not be left in the namespace, so the task runs on a thread that exits
    // afterward.
    tokio::task::spawn_blocking(|| {
        std::thread::Builder::new()
            .spawn(work)?
            .join()
            .map_err(|_| io::Error::other("the network namespace task panicked"))?
    })
    .await?
}

/// Opens the network namespace of a running container in this cluster. The path comes from Docker, so a request cannot
/// select any other namespace. `last` is used only while Docker is unresponsive, and only if it is a Docker namespace.
async fn namespace_of(
    inspection: impl Future<Output = Result<Option<Container>, EngineError>>,
    cluster_id: &str,
    last: Option<&Path>,
) -> io::Result<Option<File>> {
    let found = match last.filter(|path| path.parent() == Some(Path::new(ENGINE_NAMESPACES))) {
        None => inspection.await.map_err(io::Error::other)?,
        Some(last) => match timeout(ENGINE_TIMEOUT, inspection).await {
            Ok(Ok(found)) => found,
            Ok(Err(_)) | Err(_) => return last.try_exists()?.then(|| open_namespace(last)).transpose(),
        },
    };
    let Some(found) = found else { return Ok(None) };
    let belongs_to_cluster = found.labels.get(label::CLUSTER_ID).is_some_and(|id| id == cluster_id);
    if !belongs_to_cluster || !found.is_up() {
        return Ok(None);
    }
    open_namespace(Path::new(&found.network_namespace)).map(Some)
}

fn open_namespace(path: &Path) -> io::Result<File> {
    let namespace = File::open(path)?;
    if namespace.metadata()?.ino() == std::fs::metadata("/proc/self/ns/net")?.ino() {
        return Err(io::Error::other("the container uses the host network"));
    }
    Ok(namespace)
}

fn set_routes(networks: &ContainerRoutes) -> io::Result<()> {
    let socket = Socket::routing()?;
    // These are the kernel's default metrics, which Docker's routes have too.
    let via = |gateway: IpAddr, to: IpNet| Route {
        to,
        metric: if gateway.is_ipv4() { 0 } else { 1024 },
        next: NextHop::Gateway(gateway),
    };
    let mut desired: BTreeSet<Route> =
        networks.iter().flat_map(|(gateway, subnets)| subnets.iter().map(|to| via(*gateway, *to))).collect();
    // Docker does not know which networks are internal, so its default route may be wrong. A default route set by a VPN
    // in the container is kept.
    let is_via_bridge = |route: &Route| networks.iter().any(|(gateway, _)| route.next == NextHop::Gateway(*gateway));
    let foreign = socket.routes()?.foreign;
    for default in [IpNet::from(Ipv4Net::default()), Ipv6Net::default().into()] {
        if foreign.iter().filter(|route| route.to == default).all(is_via_bridge) {
            let mut gateways = networks.iter().map(|(gateway, _)| *gateway);
            desired.extend(gateways.find(|gateway| default.contains(gateway)).map(|gateway| via(gateway, default)));
        }
    }
    socket.set_routes(&desired)
}

fn probe_address(address: Ipv4Addr, port: Option<u16>) -> io::Result<Outcome> {
    let Some(port) = port else { return Ok(probe::ping(address)?.map_or(Outcome::NoAnswer, |_| Outcome::Done)) };
    Ok(match TcpStream::connect_timeout(&(address, port).into(), CONNECT_TIMEOUT) {
        Ok(_) => Outcome::Done,
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Outcome::Refused,
        Err(_) => Outcome::NoAnswer,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hung_docker_blocks_only_requests_without_a_docker_namespace() {
        for (path, returns) in [
            ("/var/run/docker/netns/absent", true),
            ("/var/run/docker/netns/../../netns/vpn", false),
            ("/proc/1/ns/net", false),
            ("", false),
        ] {
            let namespace = namespace_of(std::future::pending(), "cluster", Some(Path::new(path)));
            assert_eq!(timeout(2 * ENGINE_TIMEOUT, namespace).await.is_ok(), returns, "{path}");
        }
    }
}
