//! Runs one member of a JACO cluster as a process: only the state store and the cluster port, without the rest of the
//! daemon.
//!
//! Both are opened the same way as in the daemon. `jaco-bench member <directory>` receives control requests as JSON
//! lines on `control.sock` in that directory.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use jaco_api::{InternalApi, InternalParts, PortLimits, serve_nodes};
use jaco_client::NodeClient;
use jaco_consensus::{Options, PeerTransport, RaftTarget, RaftThread, ReplicatedStore};
use jaco_controlplane::{ClusterWrites, KnownNodes};
use jaco_identity::{
    Acceptor, Certificate, Credential, LiveAuthorities, LiveCredential, PrivateKey, ServerOptions, SystemWallClock,
};
use jaco_state::{Store, Transaction};
use jaco_testkit::{INCARNATION, claim, cluster_meta};
use jaco_types::{Claim, ClaimKind, Node, NodeId};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::sessions::Sessions;
use super::trust::{HANDSHAKE_TIMEOUT, connector};

/// Records per transaction of [`ControlRequest::Fill`], and the number of concurrent transactions.
const RECORDS: usize = 25;
const FILLERS: u64 = 16;
/// Body size of each such record, in bytes.
const FILL_BODY: usize = 1000;

/// A control request to a member.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ControlRequest {
    /// Only report the status.
    Report,
    /// Initialize a single-member cluster with these node records.
    Initialise { nodes: Vec<Node> },
    /// Add a node to the Raft group as a learner.
    AddLearner { node: u64, address: String },
    /// Replace the voter set.
    ChangeVoters { voters: BTreeSet<u64> },
    /// Write records with this total size.
    Fill { bytes: u64 },
    /// Take a snapshot, and discard the log entries that it covers.
    Compact,
    /// Respond once this index is applied.
    Reach { index: u64 },
    /// Maintain a session with the leader from now on, and respond when the next lease is granted.
    Lease,
}

/// A member's status after a control request.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct MemberStatus {
    pub(super) leads: bool,
    pub(super) voters: usize,
    pub(super) applied: u64,
    pub(super) last: u64,
    pub(super) snapshot: u64,
}

/// Runs the member until a signal terminates the process. Returns an error if the store fails fatally.
pub(crate) fn run(dir: &Path) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(serve(dir))
}

async fn serve(dir: &Path) -> anyhow::Result<()> {
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).with_context(|| format!("no {name}"));
    let node: Node = serde_json::from_str(&read("node.json")?)?;
    let ca = Certificate::from_pem(&read("ca.crt")?)?;
    let certificate = Certificate::from_pem(&read("node.crt")?)?;
    let key = PrivateKey::from_pem(&read("node.key")?)?;
    let credential = LiveCredential::new(Credential::new(&certificate, &key, &ca)?);
    let mut options = Options::new(dir.join("data"), node.id);
    let members = NodeClient::new(connector(&ca, Arc::clone(&credential))?);
    options.transport = Arc::new(PeerTransport(members.clone()));
    options.write_authorizer = Arc::new(ClusterWrites);
    options.address.clone_from(&node.cluster_address);
    options.incarnation = Some(INCARNATION);
    let listener = TcpListener::bind(&node.cluster_address).await?;
    let raft_thread = RaftThread::start(&members)?;
    let store = raft_thread.run(ReplicatedStore::open(options)).await?;
    let sessions = Arc::new(Sessions::new(&store, members.clone()));
    // Run on a runtime worker thread, as in the daemon.
    let mut tasks = JoinSet::new();
    tasks.spawn(Arc::clone(&sessions).run());
    let api = InternalApi::new(InternalParts {
        store: Arc::new(store.clone()),
        peers: Arc::new(store.clone()),
        known_nodes: KnownNodes::new(node.id, Arc::new(store.clone()), members, Vec::new()),
    })
    .with_sessions(sessions.table.clone());
    let acceptor = Acceptor::nodes(ServerOptions {
        authorities: LiveAuthorities::new(&[ca])?,
        credential,
        clock: Arc::new(SystemWallClock),
        handshake_timeout: HANDSHAKE_TIMEOUT,
    })?;
    let (fatal, socket) = (store.fatal(), dir.join("control.sock"));
    tokio::select! {
        served = serve_nodes(api, listener, acceptor, PortLimits::default(), raft_thread.handle(), CancellationToken::new()) => Ok(served?),
        result = serve_control(&socket, &store, &sessions) => result,
        fatal = fatal => anyhow::bail!("{}", fatal.reason),
    }
}

async fn serve_control(socket: &Path, store: &ReplicatedStore, sessions: &Arc<Sessions>) -> anyhow::Result<()> {
    // A killed process leaves its socket behind.
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket)?;
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                connections.spawn(handle_connection(accepted?.0, store.clone(), Arc::clone(sessions)));
            }
            Some(_ended) = connections.join_next() => {}
        }
    }
}

async fn handle_connection(stream: UnixStream, store: ReplicatedStore, sessions: Arc<Sessions>) -> anyhow::Result<()> {
    let (reader, mut writer) = stream.into_split();
    let mut lines = BufReader::new(reader).lines();
    while let Some(line) = lines.next_line().await? {
        let request: ControlRequest = serde_json::from_str(&line)?;
        let result = execute(&store, &sessions, request).await.map_err(|error| format!("{error:#}"));
        let response = result.map(|()| member_status(&store));
        writer.write_all(format!("{}\n", serde_json::to_string(&response)?).as_bytes()).await?;
    }
    Ok(())
}

fn member_status(store: &ReplicatedStore) -> MemberStatus {
    let status = store.status();
    MemberStatus {
        // A node counts as the leader only once a quorum has acknowledged it.
        leads: status.is_leader && status.since_quorum_ack.is_some(),
        voters: status.voters.len(),
        applied: status.applied_index,
        last: status.last_index,
        snapshot: status.snapshot_index.unwrap_or(0),
    }
}

async fn execute(store: &ReplicatedStore, sessions: &Sessions, request: ControlRequest) -> anyhow::Result<()> {
    match request {
        ControlRequest::Report => {}
        ControlRequest::Initialise { nodes } => {
            let mut transaction = Transaction::new("bench");
            for node in nodes {
                transaction.put(node);
            }
            store.initialize(cluster_meta(), transaction).await?;
        }
        ControlRequest::AddLearner { node, address } => {
            store.add_learner(RaftTarget { node_id: NodeId(node), address }).await?;
        }
        ControlRequest::ChangeVoters { voters } => {
            store.change_voters(voters.into_iter().map(NodeId).collect()).await?;
        }
        ControlRequest::Fill { bytes } => fill(store, bytes).await?,
        ControlRequest::Lease => sessions.next_lease().await?,
        ControlRequest::Compact => store.compact().await?,
        ControlRequest::Reach { index } => {
            store.reached(index).await?;
        }
    }
    Ok(())
}

async fn fill(store: &ReplicatedStore, bytes: u64) -> anyhow::Result<()> {
    let transactions = bytes.div_ceil((RECORDS * FILL_BODY) as u64);
    let mut fillers: JoinSet<anyhow::Result<()>> = JoinSet::new();
    for filler in 0..FILLERS {
        let store = store.clone();
        fillers.spawn(async move {
            let mut number = filler;
            while number < transactions {
                store.propose(records(number)).await?;
                number += FILLERS;
            }
            Ok(())
        });
    }
    while let Some(filled) = fillers.join_next().await {
        filled??;
    }
    Ok(())
}

fn records(number: u64) -> Transaction {
    let mut transaction = Transaction::new("bench");
    let mut state = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    for record in 0..RECORDS {
        let detail = random_hex(&mut state, FILL_BODY);
        transaction.put(Claim { detail, ..claim(ClaimKind::Port, &format!("{number}/{record}"), "bench") });
    }
    transaction
}

/// Returns random hexadecimal text (xorshift64), which cannot be compressed to less than half its size.
fn random_hex(state: &mut u64, length: usize) -> String {
    let mut text = String::with_capacity(length + 16);
    while text.len() < length {
        *state ^= *state << 13;
        *state ^= *state >> 7;
        *state ^= *state << 17;
        text.push_str(&format!("{state:016x}"));
    }
    text.truncate(length);
    text
}
