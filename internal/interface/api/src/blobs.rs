//! Serves `Blobs`: receives project files and replicates them.

use std::time::Duration;

use jaco_manifest::project_paths::MAX_PATHS;
use jaco_proto::v1::{self, blobs_server};
use jaco_types::{BlobId, UserError};
use tonic::Request;

use crate::Api;
use crate::caller::operator;
use crate::limits::over_limit;
use crate::response_stream::{RpcResult, respond};

/// `Replicate` responds after at most this time, well within the call deadline.
const REPLICATION_STEP_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn blob_ids(list: v1::BlobList) -> Result<Vec<BlobId>, UserError> {
    if list.blobs.len() > MAX_PATHS {
        return Err(over_limit(
            format!("a project can mount at most {MAX_PATHS} paths; mount their parent directories instead"),
            MAX_PATHS,
            "paths",
        ));
    }
    list.blobs.into_iter().map(|blob| Ok(BlobId::new(blob)?)).collect()
}

#[tonic::async_trait]
impl blobs_server::Blobs for Api {
    async fn lacking(&self, request: Request<v1::BlobList>) -> RpcResult<v1::BlobList> {
        let caller = operator(&request)?;
        respond(async {
            let view = self.view()?;
            let (permitted, mut lacking): (Vec<_>, Vec<_>) =
                blob_ids(request.into_inner())?.into_iter().partition(|blob| self.may_use_blob(&view, &caller, blob));
            lacking.extend(self.parts().blobs()?.missing(&permitted).await?);
            Ok(v1::BlobList { blobs: lacking.into_iter().map(String::from).collect() })
        })
        .await
    }

    async fn write(&self, request: Request<v1::BlobPiece>) -> RpcResult<v1::WriteBlobResponse> {
        let caller = operator(&request)?;
        respond(async {
            let v1::BlobPiece { blob, offset, data } = request.into_inner();
            let blobs = self.parts().blobs()?;
            let blob = BlobId::new(blob)?;
            let offset = if caller.deployments.is_limited() {
                blobs.write_as(&caller.deployments.to_string(), &blob, offset, data).await?
            } else {
                blobs.write(&blob, offset, data).await?
            };
            Ok(v1::WriteBlobResponse { offset })
        })
        .await
    }

    async fn replicate(&self, request: Request<v1::BlobList>) -> RpcResult<v1::ReplicateResponse> {
        let caller = operator(&request)?;
        respond(async {
            let view = self.view()?;
            let blobs = blob_ids(request.into_inner())?;
            self.check_blobs(&view, &caller, &blobs)?;
            let step = tokio::time::timeout(REPLICATION_STEP_TIMEOUT, self.parts().blobs()?.replicate(&blobs)).await;
            Ok(v1::ReplicateResponse { done: step.ok().transpose()?.is_some() })
        })
        .await
    }
}
