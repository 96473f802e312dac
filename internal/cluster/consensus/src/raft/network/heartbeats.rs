//! Sends the heartbeats for one node on a persistent stream.
//!
//! Raft requests a new stream for each heartbeat. Opening and closing one would cost both nodes more than the heartbeat
//! itself.

use futures_util::{FutureExt, StreamExt, stream};
use openraft::base::BoxStream;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::mpsc;

use super::{AppendResult, PeerNetwork, append_stream};
use crate::raft::types::Types;
use crate::runtime::Runtime;
use crate::transport::RaftTarget;

/// An open stream with no outstanding requests.
///
/// [`HeartbeatStream::send`] consumes the stream, and returns it only together with a response. If Raft stops waiting,
/// the stream is therefore dropped. Otherwise a late response could be attributed to the next heartbeat, and wrongly
/// extend the leader's lease.
pub(super) struct HeartbeatStream<R: Runtime> {
    target: RaftTarget,
    requests: mpsc::Sender<AppendEntriesRequest<Types<R>>>,
    replies: BoxStream<'static, AppendResult<R>>,
}

impl<R: Runtime> HeartbeatStream<R> {
    /// Reuses the existing stream if it is still connected to the target. Otherwise creates a new one, which connects
    /// on its first request.
    pub(super) fn to(target: RaftTarget, existing: Option<Self>, network: &PeerNetwork) -> Self {
        if let Some(mut existing) = existing
            && existing.target == target
            && existing.replies.next().now_or_never().is_none()
        {
            return existing;
        }
        let (requests, mut queued) = mpsc::channel(1);
        let queued = stream::poll_fn(move |context| queued.poll_recv(context));
        let replies = Box::pin(stream::once(append_stream(network.clone(), target.clone(), queued)).flatten());
        HeartbeatStream { target, requests, replies }
    }

    /// Sends a heartbeat and returns the response, unless the stream ends first. Also returns the stream if it can be
    /// reused.
    pub(super) async fn send(
        mut self,
        request: AppendEntriesRequest<Types<R>>,
    ) -> (Option<AppendResult<R>>, Option<Self>) {
        // The queue is empty, because the last request has received its response. If the queue is closed, the response
        // stream ends with the reason.
        let _closed = self.requests.try_send(request);
        let reply = self.replies.next().await;
        let is_open = matches!(reply, Some(Ok(Ok(_))));
        (reply, is_open.then_some(self))
    }
}
