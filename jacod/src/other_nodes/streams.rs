//! Opens the backup and volume streams to other nodes. The message type selects the call.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use jaco_api::{call_node, open_node_stream};
use jaco_proto::v1;
use jaco_types::Node;
use jaco_volumes::{Call, CallResponses};

use super::OtherDaemons;

impl jaco_backup::Tunnels for OtherDaemons {
    fn open<'a>(
        &'a self,
        node: &'a Node,
        requests: BoxStream<'static, v1::RepositoryBytes>,
    ) -> Call<'a, CallResponses<v1::RepositoryBytes>> {
        Box::pin(open_node_stream(self, node, requests))
    }
}

impl jaco_backup::Peers for OtherDaemons {
    fn part<'a>(
        &'a self,
        node: &'a Node,
        requests: BoxStream<'static, v1::PartOrder>,
    ) -> Call<'a, CallResponses<v1::PartAnswer>> {
        Box::pin(open_node_stream(self, node, requests))
    }

    fn lead<'a>(&'a self, node: &'a Node, request: v1::BackupTaskRequest) -> Call<'a, CallResponses<v1::BackupEvent>> {
        Box::pin(open_node_stream(self, node, stream::iter([request]).boxed()))
    }

    fn volumes<'a>(&'a self, node: &'a Node, timeout: Duration) -> Call<'a, Vec<v1::Volume>> {
        Box::pin(async move { call_node(self, node, v1::ListRequest {}, timeout).await.map(|listed| listed.volumes) })
    }
}

/// The other nodes, for volume moves.
pub(crate) struct VolumePeers {
    pub(crate) peers: OtherDaemons,
    /// The store, if this node is a worker.
    pub(crate) worker: Option<jaco_workers::WorkerStore>,
}

impl jaco_volumes::Peers for VolumePeers {
    fn commit_move(&self, request: v1::CommitMoveRequest) -> Call<'_, ()> {
        Box::pin(async move {
            let not_a_worker = || jaco_types::UserError::internal("cannot commit the move", "this node is a manager");
            self.worker.as_ref().ok_or_else(not_a_worker)?.call_leader(request).await.map(drop)
        })
    }

    fn receive<'a>(
        &'a self,
        node: &'a Node,
        messages: BoxStream<'static, v1::ReceiveVolumeRequest>,
    ) -> Call<'a, CallResponses<v1::ReceiveVolumeResponse>> {
        Box::pin(open_node_stream(&self.peers, node, messages))
    }
}
