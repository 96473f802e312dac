//! Calls other nodes for their blobs and volumes.

use std::time::Duration;

use jaco_proto::v1;
use jaco_types::{BlobId, Node};

use super::{Channel, InternalClient, NodeCallError, NodeClient, Purpose, within};

/// The first piece of a blob comes only after the node has checked the whole blob.
const BLOB_DEADLINE: Duration = Duration::from_secs(300);

impl NodeClient {
    fn blob_client(&self, node: &Node) -> Result<InternalClient<Channel>, NodeCallError> {
        Ok(InternalClient::new(self.shared(node.id, &node.cluster_address, Purpose::Blobs)?.channel))
    }

    /// A piece of a blob; empty if the node lacks it.
    pub async fn read_blob(&self, node: &Node, blob: &BlobId, offset: u64) -> Result<Vec<u8>, NodeCallError> {
        let request = v1::BlobPiece { blob: blob.to_string(), offset, data: Vec::new() };
        Ok(within(&node.cluster_address, BLOB_DEADLINE, self.blob_client(node)?.read_blob(request)).await?.data)
    }

    /// Has a node fetch blobs.
    pub async fn fetch_blobs(&self, node: &Node, blobs: &[BlobId]) -> Result<(), NodeCallError> {
        let request = v1::BlobList { blobs: blobs.iter().map(BlobId::to_string).collect() };
        within(&node.cluster_address, BLOB_DEADLINE, self.blob_client(node)?.fetch_blobs(request)).await.map(drop)
    }

    /// The volumes of a node.
    pub async fn volumes(&self, node: &Node, deadline: Duration) -> Result<Vec<v1::Volume>, NodeCallError> {
        Ok(within(
            &node.cluster_address,
            deadline,
            self.client(node.id, &node.cluster_address)?.list_volumes(v1::ListRequest {}),
        )
        .await?
        .volumes)
    }
}
