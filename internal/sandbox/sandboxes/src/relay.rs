//! Relays connections to sandbox agents between nodes, through the WireGuard mesh.
//!
//! Each relay uses its own TCP connection, so a stalled one blocks no other, and none shares resources with consensus
//! traffic. The firewall allows only nodes to reach a mesh address.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use jaco_sandbox_agent::{Failure, Reply};
use jaco_state::View;
use jaco_types::{ErrorCode, MeshPeer, NodeId, SANDBOX_RELAY_PORT, Sandbox, SandboxId, UserError};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::agent::{Agent, AgentError};
use crate::describe;
use crate::error::Unavailable;
use crate::manager::ContainerManager;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn address_of(view: &View, node: NodeId) -> Option<Ipv4Addr> {
    view.on_node::<MeshPeer>(node).next().map(|peer| peer.address)
}

pub(crate) fn node_unresponsive(view: &View, sandbox: &Sandbox, state: &str) -> UserError {
    let host = describe::host(view, sandbox);
    Unavailable::NodeUnresponsive { id: sandbox.id.clone(), host, state: state.to_owned() }.into()
}

/// Connects to the agent of a sandbox on another node.
pub(crate) async fn connect(view: &View, sandbox: &Sandbox) -> Result<Agent, UserError> {
    let unresponsive = |state| node_unresponsive(view, sandbox, state);
    if describe::is_on_dead_node(view, sandbox) {
        return Err(unresponsive("is down"));
    }
    let address = address_of(view, sandbox.node).ok_or_else(|| unresponsive("is down"))?;
    let open = async {
        let mut agent = Agent::new(TcpStream::connect((address, SANDBOX_RELAY_PORT)).await?, None);
        agent.send(&sandbox.id.to_string()).await?;
        agent.send(&view.index()).await?;
        agent.reply().await.map(|_done| agent)
    };
    match timeout(CONNECT_TIMEOUT, open).await {
        Ok(Err(AgentError::Broken(_))) | Err(_) => Err(unresponsive("is not responding through the WireGuard mesh")),
        Ok(opened) => Ok(opened?),
    }
}

/// Uses `IP_FREEBIND`, because the mesh device may be created later, or recreated.
pub(crate) fn listen(address: Ipv4Addr) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket2::SockRef::from(&socket).set_freebind_v4(true)?;
    socket.bind(SocketAddr::from((address, SANDBOX_RELAY_PORT)))?;
    socket.listen(1024)
}

/// Returns only on a listener error.
pub(crate) async fn serve(listener: TcpListener, manager: &Arc<ContainerManager>) -> io::Result<()> {
    let mut relays = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await?;
        while relays.try_join_next().is_some() {}
        relays.spawn(relay(Agent::new(stream, None), Arc::clone(manager)));
    }
}

async fn relay(mut node: Agent, manager: Arc<ContainerManager>) -> Option<()> {
    let read_target =
        async { Some((SandboxId::new(node.receive::<String>().await.ok()?).ok()?, node.receive().await.ok()?)) };
    let (id, index) = timeout(CONNECT_TIMEOUT, read_target).await.ok()??;
    let agent = match manager.connect(&id, index).await {
        Ok(agent) => agent,
        Err(error) => {
            let failure = if error.code == ErrorCode::RequestTooLarge { Failure::Busy } else { Failure::Other };
            return node.send(&Reply::Failed(failure(error.message))).await.ok();
        }
    };
    node.send(&Reply::Done).await.ok()?;
    let ((mut from_node, mut to_node), (mut from_agent, mut to_agent)) =
        (tokio::io::split(node), tokio::io::split(agent));
    // The agent may keep a connection open for as long as a process runs, so closing either direction closes both.
    tokio::select! {
        _ = tokio::io::copy(&mut from_node, &mut to_agent) => None,
        _ = tokio::io::copy(&mut from_agent, &mut to_node) => None,
    }
}
