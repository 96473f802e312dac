//! Serves `Images`, and the node-to-node calls between image stores.

mod last_copies;
mod list;
mod push;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_builds::CacheCleanup;
use jaco_image_store::{BlobRequest, BlobStream, Cleanup, Digest, Exported, Image, ImageError, Repository};
use jaco_proto::to_status;
use jaco_proto::v1::{self, images_server};
use jaco_state::View;
use jaco_types::{DeploymentSpec, ErrorCode, ImageInfo, Node, PushedImage, UserError};
use tonic::{Request, Streaming};

use crate::Api;
use crate::caller::{identity, operator};
use crate::daemon::OtherNodes;
use crate::long_calls::requester;
use crate::node_requests::{NodeHandler, call_node, open_node_stream};
use crate::response_stream::{ResponseStream, RpcResult, respond};

/// How long a listing waits for the registries. After that, it lists the images without the lookup results.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// A prune keeps pushed images that are newer than this. They may be waiting for an apply, which would otherwise use
/// the registry image.
const PUSH_GRACE_PERIOD_MS: u64 = 3600 * 1000;
/// The maximum number of pushed tags that one prune removes, well below the transaction size limit.
const MAX_PRUNED_TAGS: usize = 1000;

#[tonic::async_trait]
impl images_server::Images for Api {
    async fn list(&self, request: Request<v1::ListImagesRequest>) -> RpcResult<v1::ListImagesResponse> {
        let caller = operator(&request)?;
        respond(async {
            let view = self.view_for(&caller)?;
            let (nodes, lookups) = tokio::join!(
                self.call_all_nodes(&view, v1::NodeImagesRequest {}),
                self.check_tags(list::active_tags(&view), LOOKUP_TIMEOUT)
            );
            Ok(list::render(&view, &nodes, &lookups))
        })
        .await
    }

    async fn prune(&self, request: Request<v1::PruneImagesRequest>) -> RpcResult<v1::PruneImagesResponse> {
        let actor = identity(&request)?;
        respond(async {
            let request = request.into_inner();
            let view = self.linearizable_view().await?;
            tracing::info!(%actor, dry_run = request.dry_run, "pruning images");
            let now_ms = self.parts().images()?.now_ms();
            let is_unused = |push: &&PushedImage| {
                let may_await_apply = now_ms.saturating_sub(push.pushed_at_ms) < PUSH_GRACE_PERIOD_MS;
                !may_await_apply && !view.uses_tag_of(push)
            };
            let unused = Vec::from_iter(view.list::<PushedImage>().filter(is_unused).take(MAX_PRUNED_TAGS));
            if !request.dry_run && !unused.is_empty() {
                let removal =
                    self.parts().store.propose(jaco_controlplane::delete_pushes(&view, &unused, &actor)).await;
                removal.map_err(|error| error.user_error())?;
            }
            let tags = unused.iter().map(|push| push.image.clone()).collect();
            let node_result = |(node, reply): (&Node, Result<v1::PrunedImages, UserError>)| v1::PrunedImages {
                hostname: node.hostname.to_string(),
                ..reply.unwrap_or_else(|error| v1::PrunedImages { error: error.message, ..Default::default() })
            };
            let nodes = self.call_all_nodes(&view, request).await.into_iter().map(node_result).collect();
            Ok(v1::PruneImagesResponse { nodes, tags })
        })
        .await
    }

    type PushStream = ResponseStream<v1::PushEvent>;

    async fn push(&self, request: Request<Streaming<v1::PushRequest>>) -> RpcResult<Self::PushStream> {
        let caller = operator(&request)?;
        respond(self.open_push(&caller, request.into_inner())).await
    }

    type ExportStream = ResponseStream<v1::ExportedPiece>;

    async fn export(&self, request: Request<v1::ExportImageRequest>) -> RpcResult<Self::ExportStream> {
        respond(async {
            use v1::exported_piece::Piece;
            let v1::ExportImageRequest { digest, known } = request.into_inner();
            let known = known.iter().map(|digest| digest.parse()).collect::<Result<_, _>>()?;
            let chunks = self.parts().images()?.export(digest.parse()?, known).map(|exported| match exported {
                Ok(Exported::Blob(digest)) => Ok(v1::ExportedPiece { piece: Some(Piece::Blob(digest.to_string())) }),
                Ok(Exported::Data(data)) => Ok(v1::ExportedPiece { piece: Some(Piece::Data(data.into())) }),
                Err(error) => Err(to_status(&error.into())),
            });
            Ok(chunks.boxed())
        })
        .await
    }

    async fn remove(&self, request: Request<v1::RemoveImageRequest>) -> RpcResult<v1::RemoveImageResponse> {
        let actor = identity(&request)?;
        respond(async {
            let view = self.linearizable_view().await?;
            let transaction =
                jaco_controlplane::remove_image(&view, &request.get_ref().image, &requester(&view, &actor)?)?;
            self.parts().store.propose(transaction).await.map_err(|error| error.user_error())?;
            Ok(v1::RemoveImageResponse {})
        })
        .await
    }
}

impl Api {
    /// Waits until a quorum has each image that is new in the spec and exists only in the cluster.
    pub(crate) async fn replicate_images(&self, view: &View, spec: &DeploymentSpec) -> Result<(), UserError> {
        let cluster_images = |spec: &DeploymentSpec| {
            let images = spec.services.values().filter_map(Image::of).filter(|image| image.repository.is_none());
            BTreeSet::from_iter(images.map(|image| image.digest))
        };
        let active = view.active_spec(&spec.name).map(cluster_images).unwrap_or_default();
        for image in cluster_images(spec).difference(&active) {
            self.parts().images()?.replicate(*image).await?;
        }
        Ok(())
    }

    /// Waits until a quorum has an image that this node just received.
    pub(crate) async fn replicate_image(&self, image: &ImageInfo) -> Result<(), UserError> {
        self.parts().images()?.replicate(image.digest.parse()?).await
    }

    /// Serves [`read_image_blob`].
    pub(crate) async fn send_image_blob(
        &self,
        request: BlobRequest,
    ) -> Result<ResponseStream<v1::ImagePiece>, UserError> {
        let chunks = self.parts().images()?.serve(request).await?;
        let chunks = chunks.map_ok(|data| v1::ImagePiece { data }).map_err(|error| to_status(&error.into()));
        Ok(Box::pin(stream::iter([Ok(v1::ImagePiece::default())]).chain(chunks)))
    }
}

/// Parses the first message of `Internal.ReadImageBlob`.
pub(crate) fn blob_request(request: v1::ImageBlobRequest) -> Result<BlobRequest, UserError> {
    let v1::ImageBlobRequest { digest, repository, size, stand_in_for } = request;
    let digest = digest.parse()?;
    Ok(match Repository::of(&repository) {
        Some(repository) => BlobRequest::FromUpstream { digest, size, repository },
        None if stand_in_for.is_empty() => BlobRequest::Present(digest),
        None => BlobRequest::Substitute { image: digest, architecture: stand_in_for },
    })
}

/// Reads an image blob from another node. Returns as soon as that node starts sending.
pub async fn read_image_blob(
    nodes: &dyn OtherNodes,
    node: &Node,
    request: BlobRequest,
) -> Result<BlobStream, UserError> {
    let request_for = |digest: Digest| v1::ImageBlobRequest { digest: digest.to_string(), ..Default::default() };
    let request = match request {
        BlobRequest::Present(digest) => request_for(digest),
        BlobRequest::FromUpstream { digest, size, repository } => {
            v1::ImageBlobRequest { repository: repository.to_string(), size, ..request_for(digest) }
        }
        BlobRequest::Substitute { image, architecture } => {
            v1::ImageBlobRequest { stand_in_for: architecture, ..request_for(image) }
        }
    };
    let mut chunks = open_node_stream(nodes, node, stream::iter([request]).boxed()).await?;
    chunks.try_next().await?.ok_or_else(|| UserError::new(ErrorCode::Unreachable, "the node sent no data"))?;
    Ok(chunks.map_ok(|piece| piece.data).map_err(|error| ImageError::Interrupted(error.message)).boxed())
}

/// Asks another node to fetch a complete image and keep it for an apply.
pub async fn keep_image(nodes: &dyn OtherNodes, node: &Node, image: Digest) -> Result<(), UserError> {
    let request = v1::KeepImageRequest { digest: image.to_string() };
    call_node(nodes, node, request, v1::KeepImageRequest::TIMEOUT).await.map(drop)
}

/// Asks another node which of the required images it has.
pub async fn complete_images(nodes: &dyn OtherNodes, node: &Node) -> Result<Vec<Digest>, UserError> {
    let reply = call_node(nodes, node, v1::NodeImagesRequest {}, v1::NodeImagesRequest::TIMEOUT).await?;
    Ok(reply.digests.iter().filter_map(|digest| digest.parse().ok()).collect())
}

impl NodeHandler for v1::KeepImageRequest {
    /// Enough for 10 GB at 50 Mbit/s.
    const TIMEOUT: Duration = Duration::from_secs(30 * 60);

    async fn reply(self, api: &Api) -> Result<v1::KeepImageResponse, UserError> {
        api.parts().images()?.keep_for_apply(self.digest.parse()?).await?;
        Ok(v1::KeepImageResponse {})
    }
}

impl NodeHandler for v1::NodeImagesRequest {
    async fn reply(self, api: &Api) -> Result<v1::NodeImages, UserError> {
        let images = api.parts().images()?;
        Ok(v1::NodeImages {
            digests: images.complete_images().await?.iter().map(Digest::to_string).collect(),
            stored_bytes: images.stored_bytes().await?,
            free_bytes: images.free_bytes().unwrap_or_default(),
        })
    }
}

impl NodeHandler for v1::PruneImagesRequest {
    /// Docker takes seconds to delete a large image.
    const TIMEOUT: Duration = Duration::from_secs(240);

    async fn reply(self, api: &Api) -> Result<v1::PrunedImages, UserError> {
        let cleanup = if self.dry_run { Cleanup::DryRun } else { Cleanup::Prune };
        // The image store must be pruned even if Docker is unavailable, and vice versa.
        let names = api.parts().containers.clean_up_images(cleanup).await;
        let freed = api.parts().images()?.clean_up(cleanup).await;
        let cache_cleanup = if self.dry_run { CacheCleanup::DryRun } else { CacheCleanup::Prune };
        let cache = api.parts().builder.clean_up_cache(cache_cleanup).await;
        let error = names.as_ref().err().or(freed.as_ref().err()).or(cache.as_ref().err());
        let error = error.map(|error| error.message.clone());
        let freed = freed.unwrap_or_default();
        Ok(v1::PrunedImages {
            hostname: String::new(),
            names: names.unwrap_or_default(),
            blobs: freed.blobs,
            bytes: freed.bytes,
            cache_bytes: cache.unwrap_or_default(),
            error: error.unwrap_or_default(),
        })
    }
}
