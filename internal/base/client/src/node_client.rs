//! Calls other nodes in the cluster, authenticating with this node's certificate.
//!
//! Each peer has one connection for Raft, one for short calls, one for logs, and one for blobs (content-addressed
//! files, such as uploaded project files). Each exec or volume operation uses a dedicated connection. A connection is
//! closed when its peer is unresponsive for 3 s, whether or not it is in use, and the next call reconnects. Idle
//! connections are closed too.

mod requests;

use std::collections::HashMap;
use std::error::Error as _;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use hyper_util::rt::TokioIo;
use jaco_identity::{Connector, ExpectedNode, RemoteIdentity, TlsStream};
use jaco_proto::{MAX_MESSAGE_BYTES, v1};
use jaco_types::{ErrorCode, NodeId, UserError};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint as ChannelEndpoint};
use tonic::{Response, Status, Streaming};

use v1::internal_client::InternalClient;

use crate::closable::Closable;
use crate::codec::Messages;

/// Between nodes, a TCP connection succeeds quickly or not at all.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A dead connection is closed after the interval plus the timeout. A node's session (its heartbeat stream to the
/// leader) receives a response every second, so that connection needs no pings.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(1100);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_millis(1900);

/// How long an idle connection stays open. Without this limit, every node would eventually hold a connection to every
/// other node, and keep pinging it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum number of concurrent log streams from one peer, slightly below the peer's limit on calls per connection.
const MAX_LOG_STREAMS: usize = 1000;

/// HTTP/2 flow control windows of a connection.
#[derive(Debug, Clone, Copy)]
struct FlowControl {
    /// Unread bytes that the peer may send on one stream.
    stream_window: u32,
    /// Unread bytes that the peer may send on all streams combined.
    connection_window: u32,
}

impl FlowControl {
    const CONTROL: FlowControl = FlowControl { stream_window: 1 << 20, connection_window: 4 << 20 };
    /// The connection window covers the windows of all log streams, so that stalled readers do not block the others.
    const LOGS: FlowControl =
        FlowControl { stream_window: 32 << 10, connection_window: (32 << 10) * (MAX_LOG_STREAMS as u32 + 1) };
}

/// Why a call to another node failed.
#[derive(Debug, thiserror::Error)]
pub enum NodeCallError {
    /// The connection failed, so the node definitely did not receive the request.
    #[error("cannot connect to {address}: {reason}")]
    Unreachable {
        /// The node's address.
        address: String,
        /// The cause of the failure.
        reason: String,
    },
    /// No response arrived. The node may have received the request.
    #[error("no response from {address}: {reason}")]
    NoResponse {
        /// The node's address.
        address: String,
        /// The cause of the failure.
        reason: String,
    },
    /// The node returned an error.
    #[error("{}", .0.message)]
    Remote(UserError),
}

/// Another node's responses to a stream of Raft messages.
pub type MessageStream = Pin<Box<dyn Stream<Item = Result<Bytes, NodeCallError>> + Send>>;

/// The response stream of a call to another node. Dropping it cancels the call.
pub type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

type NodeKeys = dyn Fn(NodeId) -> Option<Vec<String>> + Send + Sync;

/// A client for other nodes. Cheap to clone; clones share the connections, which reconnect automatically.
#[derive(Clone)]
pub struct NodeClient {
    inner: Arc<Inner>,
}

struct Inner {
    connector: Connector,
    /// Returns the SHA-256 hashes (lowercase hex) of the keys that a node may use, or `None` for an unknown node.
    keys: OnceLock<Box<NodeKeys>>,
    raft_runtime: OnceLock<Handle>,
    shared: Mutex<HashMap<(NodeId, Purpose), PooledConnection>>,
    /// Addresses to try first for each node, before the address that the caller passes.
    address_hints: Mutex<HashMap<NodeId, String>>,
}

/// The purpose of a shared connection. Logs use a separate one, because stalled readers can fill its window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Purpose {
    /// Raft messages, which must not wait for the runtime that serves everything else.
    Raft,
    /// Heartbeat streams (sessions) and short calls.
    Control,
    /// Log streams, whose readers may stall indefinitely.
    Logs,
    /// Blobs and the replication of stored container logs, which would delay short calls.
    Blobs,
}

/// A pooled connection.
struct PooledConnection {
    /// Each open stream holds a clone.
    connection: Arc<SharedConnection>,
    used_at: Instant,
}

/// A connection that many calls share.
struct SharedConnection {
    address: String,
    channel: Channel,
    /// Limits the number of concurrent log streams.
    logs: Arc<Semaphore>,
}

impl SharedConnection {
    fn client(&self) -> InternalClient<Channel> {
        let client = InternalClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
        client.max_encoding_message_size(MAX_MESSAGE_BYTES)
    }
}

impl NodeClient {
    /// Creates a client. `connector` must present this node's certificate and trust the cluster CA.
    pub fn new(connector: Connector) -> Self {
        NodeClient {
            inner: Arc::new(Inner {
                connector,
                keys: OnceLock::new(),
                raft_runtime: OnceLock::new(),
                shared: Mutex::default(),
                address_hints: Mutex::default(),
            }),
        }
    }

    /// Enables key pinning: a node is accepted only with a key whose hash `keys` returns for it (SHA-256, lowercase
    /// hex). If `keys` returns `None`, any key with a valid certificate is accepted. Only the first call has an effect.
    /// This is separate from [`NodeClient::new`] because the store that holds the keys is opened later.
    pub fn pin_keys(&self, keys: impl Fn(NodeId) -> Option<Vec<String>> + Send + Sync + 'static) {
        let _already_set = self.inner.keys.set(Box::new(keys));
    }

    /// Makes new Raft connections run on this runtime instead of the caller's. Only the first call has an effect.
    pub fn set_raft_runtime(&self, runtime: Handle) {
        let _already_set = self.inner.raft_runtime.set(runtime);
    }

    /// Returns whether the given node responds at this address, or `None` if nothing accepts connections there.
    pub async fn is_at(&self, node: NodeId, address: &str) -> Option<bool> {
        match self.inner.open_at(node, address, Purpose::Control).await {
            Ok(_stream) => Some(true),
            Err(OpenError::Timeout | OpenError::Tcp(_)) => None,
            Err(_other_node) => Some(false),
        }
    }

    /// Sets an address to try first for the node. A wrong address is harmless, because every connection verifies the
    /// node's identity.
    pub fn set_address_hint(&self, node: NodeId, address: String) {
        self.inner.address_hints().insert(node, address);
    }

    /// Closes idle connections. Calls in flight continue.
    pub fn close_idle(&self) {
        let mut connections = self.inner.shared.lock().unwrap_or_else(PoisonError::into_inner);
        connections
            .retain(|_, pooled| Arc::strong_count(&pooled.connection) > 1 || pooled.used_at.elapsed() < IDLE_TIMEOUT);
    }

    /// Opens the Raft connection to a node, or keeps it from becoming idle. Sends no Raft message, and ignores errors.
    pub async fn connect_raft(&self, node: NodeId, address: String) {
        let call = self.stream(node, address, Box::pin(futures_util::stream::empty()));
        let _may_be_down = tokio::time::timeout(KEEPALIVE_INTERVAL + KEEPALIVE_TIMEOUT, call).await;
    }

    /// Sends one Raft message and returns the response. The node may still process the message after `deadline`.
    pub async fn call(
        &self,
        node: NodeId,
        address: &str,
        message: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, NodeCallError> {
        let mut client = self.shared(node, address, Purpose::Raft)?.client();
        Ok(with_deadline(address, deadline, client.peer(v1::PeerMessage { message })).await?.message)
    }

    /// Sends a stream of Raft messages, whose responses arrive in order. The call ends when the messages run out, on
    /// the first failure, or when the response stream is dropped.
    pub fn stream(
        &self,
        node: NodeId,
        address: String,
        messages: Pin<Box<dyn Stream<Item = Bytes> + Send>>,
    ) -> Pin<Box<dyn Future<Output = Result<MessageStream, NodeCallError>> + Send>> {
        let connection = self.shared(node, &address, Purpose::Raft);
        let messages = Messages(messages.map(|message| v1::PeerMessage { message }).boxed());
        Box::pin(async move {
            let connection = connection?;
            let responses = match connection.client().peer_stream(messages).await {
                Ok(responses) => responses.into_inner(),
                Err(status) => return Err(call_error(&address, &status)),
            };
            let responses: MessageStream = Box::pin(responses.map(move |response| {
                let _connection_guard = &connection;
                response.map(|message| message.message).map_err(|status| call_error(&address, &status))
            }));
            Ok(responses)
        })
    }

    /// Opens the heartbeat stream (session) to the leader.
    pub fn session(
        &self,
        node: NodeId,
        address: String,
        messages: Pin<Box<dyn Stream<Item = v1::SessionRequest> + Send>>,
    ) -> Pin<Box<dyn Future<Output = Result<ResponseStream<v1::SessionResponse>, NodeCallError>> + Send>> {
        let connection = self.shared(node, &address, Purpose::Control);
        let messages = Messages(messages);
        Box::pin(async move {
            let connection = connection?;
            let responses =
                connection.client().session(messages).await.map_err(|status| call_error(&address, &status))?;
            Ok(with_guard(connection, responses.into_inner()))
        })
    }

    /// Streams the logs of a container on another node. All log streams from a node share one connection.
    pub async fn logs(
        &self,
        node: NodeId,
        address: &str,
        request: v1::NodeLogsRequest,
    ) -> Result<ResponseStream<v1::LogsResponse>, NodeCallError> {
        let connection = self.shared(node, address, Purpose::Logs)?;
        let permit = Arc::clone(&connection.logs).try_acquire_owned().map_err(|_| {
            let text = format!(
                "this node already has {MAX_LOG_STREAMS} log streams open to {address}; close some of them first"
            );
            NodeCallError::Remote(UserError::new(ErrorCode::RequestTooLarge, text).with("limit", MAX_LOG_STREAMS))
        })?;
        let lines = connection.client().logs(request).await.map_err(|status| call_error(address, &status))?;
        Ok(with_guard((connection, permit), lines.into_inner()))
    }

    /// Returns the shared connection to a node for this purpose. It is created on first use, and recreated when the
    /// node's address changes.
    fn shared(&self, node: NodeId, address: &str, purpose: Purpose) -> Result<Arc<SharedConnection>, NodeCallError> {
        let mut connections = self.inner.shared.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pooled) =
            connections.get_mut(&(node, purpose)).filter(|pooled| pooled.connection.address == address)
        {
            pooled.used_at = Instant::now();
            return Ok(Arc::clone(&pooled.connection));
        }
        let channel = self.channel(node, address, purpose, CancellationToken::new())?;
        let shared = Arc::new(SharedConnection {
            address: address.to_owned(),
            channel,
            logs: Arc::new(Semaphore::new(MAX_LOG_STREAMS)),
        });
        connections
            .insert((node, purpose), PooledConnection { connection: Arc::clone(&shared), used_at: Instant::now() });
        Ok(shared)
    }

    /// Creates a connection, which closes at the latest when `closed` is cancelled.
    fn channel(
        &self,
        node: NodeId,
        address: &str,
        purpose: Purpose,
        closed: CancellationToken,
    ) -> Result<Channel, NodeCallError> {
        let flow = if purpose == Purpose::Logs { FlowControl::LOGS } else { FlowControl::CONTROL };
        // A channel's tasks run on the runtime that creates it.
        let _entered = self.inner.raft_runtime.get().filter(|_| purpose == Purpose::Raft).map(Handle::enter);
        let invalid_address = |error: tonic::transport::Error| NodeCallError::Unreachable {
            address: address.to_owned(),
            reason: error.to_string(),
        };
        // `inner` owns the channels and each channel keeps this closure, so a strong reference would form a cycle.
        let inner = Arc::downgrade(&self.inner);
        let target = address.to_owned();
        let open = tower::service_fn(move |_| {
            let (inner, target, closed) = (inner.upgrade(), target.clone(), closed.clone());
            async move {
                let stream = inner.ok_or(OpenError::Closed)?.open(node, &target, purpose).await?;
                Ok::<_, OpenError>(TokioIo::new(Closable::new(stream, closed)))
            }
        });
        // The scheme is `http` because our connector handles TLS. HTTP/2 requires an authority, but no node reads it.
        let endpoint = ChannelEndpoint::from_shared(format!("http://{address}")).map_err(invalid_address)?;
        Ok(endpoint
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            // A node that loses power does not close its connections. Without pings, an idle connection to that node
            // would stay open indefinitely, and the first call after the node's reboot would fail.
            .keep_alive_while_idle(true)
            .initial_stream_window_size(flow.stream_window)
            .initial_connection_window_size(flow.connection_window)
            .connect_with_connector_lazy(open))
    }
}

/// Keeps a value alive until the response stream is dropped.
fn with_guard<T: 'static>(guard: impl Send + 'static, responses: Streaming<T>) -> ResponseStream<T> {
    Box::pin(responses.map(move |response| {
        let _guard = &guard;
        response
    }))
}

/// Why connecting to another node failed.
#[derive(Debug, thiserror::Error)]
enum OpenError {
    #[error("connection timed out after {CONNECT_TIMEOUT:?}")]
    Timeout,
    #[error("{0}")]
    Tcp(#[source] std::io::Error),
    #[error("{0}")]
    Tls(#[from] jaco_identity::ConnectError),
    #[error("node {0} presented a key that does not match its node record")]
    KeyMismatch(NodeId),
    #[error("the daemon is shutting down")]
    Closed,
}

impl Inner {
    fn address_hints(&self) -> std::sync::MutexGuard<'_, HashMap<NodeId, String>> {
        self.address_hints.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn open(&self, node: NodeId, address: &str, purpose: Purpose) -> Result<TlsStream<TcpStream>, OpenError> {
        let hint = self.address_hints().get(&node).filter(|hint| *hint != address).cloned();
        let Some(hint) = hint else { return self.open_at(node, address, purpose).await };
        if let Ok(stream) = self.open_at(node, &hint, purpose).await {
            return Ok(stream);
        }
        let stream = self.open_at(node, address, purpose).await?;
        self.address_hints().remove(&node);
        Ok(stream)
    }

    async fn open_at(&self, node: NodeId, address: &str, purpose: Purpose) -> Result<TlsStream<TcpStream>, OpenError> {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let stream = connected.map_err(|_| OpenError::Timeout)?.map_err(OpenError::Tcp)?;
        stream.set_nodelay(true).map_err(OpenError::Tcp)?;
        let connector = if purpose == Purpose::Raft { &self.connector.for_raft() } else { &self.connector };
        let stream = connector.connect(stream, ExpectedNode::Only(node)).await?;
        let expected = self.keys.get().and_then(|keys| keys(node));
        match (expected, stream.remote()) {
            (Some(expected), RemoteIdentity::Node { public_key, .. })
                if !expected.contains(&public_key.to_string()) =>
            {
                Err(OpenError::KeyMismatch(node))
            }
            (Some(_) | None, _) => Ok(stream),
        }
    }
}

/// Waits for the response to a call until the deadline.
async fn with_deadline<T>(
    address: &str,
    deadline: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, NodeCallError> {
    match tokio::time::timeout(deadline, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(call_error(address, &status)),
        Err(_elapsed) => Err(NodeCallError::NoResponse {
            address: address.to_owned(),
            reason: format!("timed out after {deadline:?}"),
        }),
    }
}

/// Converts the status of a failed call. A status without details comes from the transport library, not from the other
/// node.
fn call_error(address: &str, status: &Status) -> NodeCallError {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<OpenError>() {
            return NodeCallError::Unreachable { address: address.to_owned(), reason: error.to_string() };
        }
        cause = error.source();
    }
    if status.details().is_empty() && status.code() == tonic::Code::Unimplemented {
        let text =
            format!("the node at {address} runs an older jacod that does not support this call; upgrade it first");
        return NodeCallError::Remote(UserError::new(ErrorCode::VersionIncompatible, text));
    }
    if status.details().is_empty() {
        return NodeCallError::NoResponse { address: address.to_owned(), reason: status.message().to_owned() };
    }
    NodeCallError::Remote(jaco_proto::from_status(status))
}

#[cfg(test)]
mod tests;
