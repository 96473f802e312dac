//! Runs an etcd cluster with default settings and mutual TLS on all ports.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use hyper_util::rt::TokioIo;
use jaco_identity::{Connector, ExpectedNode, TlsStream};
use jaco_lab::eventually;
use jaco_types::NodeId;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};

use super::trust::ClusterCa;
use super::{Cluster, MEMBERS, START_TIMEOUT, WRITE_TIMEOUT};
use crate::node::free_addresses;
use crate::process::Process;

use api::kv_client::KvClient;
use api::maintenance_client::MaintenanceClient;

#[allow(missing_docs, unreachable_pub, clippy::all)] // Generated.
mod api {
    tonic::include_proto!("etcdserverpb");
}

/// Timeout for a member's status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

struct Member {
    number: u64,
    client: SocketAddr,
    arguments: Vec<String>,
    dir: PathBuf,
    process: Option<Process>,
    /// The connection for status requests. Writers have their own.
    channel: Channel,
}

impl Member {
    fn run(&mut self) -> anyhow::Result<()> {
        let mut command = Command::new("etcd");
        // Clear the environment, because etcd also reads settings from it.
        command.args(&self.arguments).env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        self.process = Some(Process::start(command, &self.dir.join("log"))?);
        Ok(())
    }
}

/// A three-member etcd cluster.
pub(crate) struct Etcd {
    runtime: tokio::runtime::Handle,
    members: Vec<Member>,
    connector: Connector,
    // Must be the last field, so that the processes exit before their directory is removed.
    _dir: tempfile::TempDir,
}

/// Whether etcd is installed.
pub(crate) fn is_installed() -> bool {
    Command::new("etcd").arg("--version").output().is_ok_and(|output| output.status.success())
}

impl Etcd {
    /// Starts the members, and waits until they elect a leader. Returns `None` if etcd is not installed.
    pub(crate) fn start(runtime: &tokio::runtime::Handle) -> anyhow::Result<Option<Etcd>> {
        if !is_installed() {
            return Ok(None);
        }
        let dir = tempfile::Builder::new().prefix("etcd-").tempdir()?;
        let trust = ClusterCa::new()?;
        let (clients, peers) = (free_addresses::<MEMBERS>()?, free_addresses::<MEMBERS>()?);
        let named: Vec<String> =
            (1..).zip(peers).map(|(number, peer): (u64, _)| format!("m{number}=https://{peer}")).collect();
        let connector = trust.connector(&trust.node(100, ([127, 0, 0, 1], 0).into())?)?;
        let mut members = Vec::new();
        for ((number, client), peer) in (1..).zip(clients).zip(peers) {
            let dir = dir.path().join(format!("m{number}"));
            std::fs::create_dir(&dir)?;
            trust.write(&trust.node(number, client)?, &dir)?;
            let arguments = arguments(number, &dir, (client, peer), &named.join(","));
            let channel = {
                let _entered = runtime.enter();
                channel(&connector, number, client)?
            };
            let mut member = Member { number, client, arguments, dir, process: None, channel };
            member.run()?;
            members.push(member);
        }
        let etcd = Etcd { runtime: runtime.clone(), members, connector, _dir: dir };
        eventually(START_TIMEOUT, "etcd has a leader", || {
            etcd.leader().map_err(|error| format!("{error:#}; {}", etcd.log_tail()))
        })?;
        Ok(Some(etcd))
    }

    fn log_tail(&self) -> String {
        let log = self.members.first().map(|member| std::fs::read_to_string(member.dir.join("log")));
        let text = log.and_then(Result::ok).unwrap_or_default();
        let lines: Vec<&str> = text.lines().rev().take(3).collect();
        format!("its log ends with: {}", lines.join(" | "))
    }

    fn status(&self, which: usize) -> anyhow::Result<api::StatusResponse> {
        let member = self.members.get(which).context("no such member")?;
        let mut client = MaintenanceClient::new(member.channel.clone());
        let response = self
            .runtime
            .block_on(async { tokio::time::timeout(STATUS_TIMEOUT, client.status(api::StatusRequest {})).await });
        Ok(response.context("etcd timed out")??.into_inner())
    }

    fn statuses(&self) -> impl Iterator<Item = (usize, api::StatusResponse)> {
        let running = self.members.iter().enumerate().filter(|(_, member)| member.process.is_some());
        running.filter_map(|(which, _)| Some((which, self.status(which).ok()?)))
    }
}

fn arguments(number: u64, dir: &std::path::Path, urls: (SocketAddr, SocketAddr), all: &str) -> Vec<String> {
    let path = |name: &str| dir.join(name).display().to_string();
    let (client, peer) = (format!("https://{}", urls.0), format!("https://{}", urls.1));
    let settings = [
        ("name", format!("m{number}")),
        ("data-dir", path("data")),
        ("listen-client-urls", client.clone()),
        ("advertise-client-urls", client),
        ("listen-peer-urls", peer.clone()),
        ("initial-advertise-peer-urls", peer),
        ("initial-cluster", all.to_owned()),
        ("initial-cluster-token", "bench".to_owned()),
        ("client-cert-auth", "true".to_owned()),
        ("trusted-ca-file", path("ca.crt")),
        ("cert-file", path("node.crt")),
        ("key-file", path("node.key")),
        ("peer-client-cert-auth", "true".to_owned()),
        ("peer-trusted-ca-file", path("ca.crt")),
        ("peer-cert-file", path("node.crt")),
        ("peer-key-file", path("node.key")),
        ("logger", "zap".to_owned()),
        ("log-outputs", "stderr".to_owned()),
    ];
    settings.into_iter().map(|(name, value)| format!("--{name}={value}")).collect()
}

/// Returns a channel that connects on first use.
fn channel(connector: &Connector, number: u64, address: SocketAddr) -> anyhow::Result<Channel> {
    let connector = connector.clone();
    let open = tower::service_fn(move |_| open(connector.clone(), number, address));
    // The connector handles TLS. The window sizes match those of JACO's clients.
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(4 << 20);
    Ok(endpoint.connect_with_connector_lazy(open))
}

async fn open(
    connector: Connector,
    number: u64,
    address: SocketAddr,
) -> std::io::Result<TokioIo<TlsStream<TcpStream>>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let connected = connector.connect(stream, ExpectedNode::Only(NodeId(number))).await;
    Ok(TokioIo::new(connected.map_err(std::io::Error::other)?))
}

impl Cluster for Etcd {
    fn name(&self) -> &'static str {
        "etcd"
    }

    fn leader(&self) -> anyhow::Result<usize> {
        let statuses: Vec<_> = self.statuses().collect();
        let own = |status: &api::StatusResponse| status.header.as_ref().map_or(0, |header| header.member_id);
        let leads = statuses.iter().find(|(_, status)| status.leader != 0 && status.leader == own(status));
        leads.map(|(which, _)| *which).context("etcd has no leader")
    }

    fn last_index(&self) -> anyhow::Result<u64> {
        self.statuses().map(|(_, status)| status.raft_index).max().context("no etcd member responds")
    }

    fn kill(&mut self, which: usize) -> anyhow::Result<()> {
        let member = self.members.get_mut(which).context("no such member")?;
        member.process.take().map_or(Ok(()), |mut process| process.kill())
    }

    fn restart(&mut self, which: usize) -> anyhow::Result<()> {
        self.members.get_mut(which).context("no such member")?.run()?;
        let last = self.last_index()?;
        eventually(START_TIMEOUT, "the etcd member catches up", || match self.status(which) {
            Ok(status) if status.raft_applied_index >= last => Ok(()),
            Ok(status) => Err(format!("it is at {} of {last}", status.raft_applied_index)),
            Err(error) => Err(format!("{error:#}")),
        })
    }

    fn writer(&self, which: usize) -> anyhow::Result<super::Writer> {
        let member = self.members.get(which).context("no such member")?;
        let _entered = self.runtime.enter();
        Ok(super::Writer::Etcd(Writer(KvClient::new(channel(&self.connector, member.number, member.client)?))))
    }

    fn processes(&self) -> Vec<&Process> {
        self.members.iter().filter_map(|member| member.process.as_ref()).collect()
    }
}

/// A client of one etcd member.
#[derive(Clone)]
pub(crate) struct Writer(KvClient<Channel>);

impl Writer {
    /// Puts one key.
    pub(super) async fn write(&self, value: String) -> anyhow::Result<()> {
        let request = api::PutRequest { key: b"bench".to_vec(), value: value.into_bytes() };
        let mut client = self.0.clone();
        tokio::time::timeout(WRITE_TIMEOUT, client.put(request)).await.context("etcd timed out")??;
        Ok(())
    }
}
