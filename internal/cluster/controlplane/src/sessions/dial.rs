//! Opens the heartbeat stream (session) to the leader, or to another node that can name the leader.

use std::pin::Pin;

use futures_util::{Stream, StreamExt};
use jaco_client::NodeClient;
use jaco_proto::v1;
use jaco_state::BoxFuture;
use jaco_types::NodeId;

/// A session could not be opened, or its connection was lost.
///
/// This says nothing about whether this node still belongs to the cluster: only the leader reports that, within a
/// session.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DialError(pub String);

/// The messages from one side of a session, until the session ends.
pub type SessionStream<T> = Pin<Box<dyn Stream<Item = T> + Send>>;

/// Opens sessions with other nodes.
pub trait SessionDialer: Send + Sync + 'static {
    /// Opens a session with a node at its cluster address. Dropping the response stream ends the session.
    fn open<'a>(
        &'a self,
        node: NodeId,
        address: &'a str,
        messages: SessionStream<v1::SessionRequest>,
    ) -> BoxFuture<'a, Result<SessionStream<Result<v1::SessionResponse, DialError>>, DialError>>;
}

impl SessionDialer for NodeClient {
    fn open<'a>(
        &'a self,
        node: NodeId,
        address: &'a str,
        messages: SessionStream<v1::SessionRequest>,
    ) -> BoxFuture<'a, Result<SessionStream<Result<v1::SessionResponse, DialError>>, DialError>> {
        Box::pin(async move {
            let opened = self.session(node, address.to_owned(), messages).await;
            let responses = opened.map_err(|error| DialError(error.to_string()))?;
            let responses = responses
                .map(|response| response.map_err(|status| DialError(jaco_proto::from_status(&status).message)));
            let responses: SessionStream<_> = Box::pin(responses);
            Ok(responses)
        })
    }
}
