//! Defines what the image store needs from the rest of the daemon.

use bytes::Bytes;
use futures_util::stream::BoxStream;
use jaco_registry_client::{Repository, Upstream};
use jaco_state::BoxFuture;
use jaco_types::{Node, NodeId, UserError};

use crate::digest::Digest;
use crate::error::ImageError;

/// The data of a blob. The stream ends with an error if the blob is incomplete.
pub type BlobStream = BoxStream<'static, Result<Bytes, ImageError>>;

/// A blob request from one node to another.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum BlobRequest {
    /// A blob that the node has or is receiving.
    Present(Digest),
    /// A blob that the node downloads from the upstream registry if necessary. The size is `None` for a manifest.
    FromUpstream { digest: Digest, size: Option<u64>, repository: Repository },
    /// The substitute manifest for an image: the equivalent manifest that a Docker daemon of this architecture pushed
    /// after it pulled the image itself.
    Substitute { image: Digest, architecture: String },
}

/// Access to the other nodes, the voter list and the registry credentials.
pub trait Cluster: Send + Sync + 'static {
    /// Calls [`crate::Images::serve`] on a node. Returns once the node has started sending.
    fn read<'a>(&'a self, node: &'a Node, request: BlobRequest) -> BoxFuture<'a, Result<BlobStream, UserError>>;
    /// Calls [`crate::Images::keep_for_apply`] on a node.
    fn keep<'a>(&'a self, node: &'a Node, image: Digest) -> BoxFuture<'a, Result<(), UserError>>;
    /// Calls [`crate::Images::complete_images`] on a node.
    fn complete_images<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Result<Vec<Digest>, UserError>>;
    /// Returns the Raft voters.
    fn voters(&self) -> Vec<NodeId>;
    /// Returns how to reach a repository's registry, or `None` if only Docker should pull from it because Docker has a
    /// mirror configured.
    fn upstream<'a>(&'a self, repository: &'a Repository) -> BoxFuture<'a, Option<Upstream>>;
}
