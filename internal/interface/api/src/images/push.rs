//! Serves `Images.Push`: receives an image's missing layers, replicates it to the voters, and assigns it a tag or a
//! build ticket.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use jaco_admission::check_feature_level;
use jaco_image_store::{BlobStream, ImageError, Upload};
use jaco_proto::v1::push_event::Event;
use jaco_proto::v1::push_request::Message;
use jaco_proto::{to_status, v1};
use jaco_types::{DeploymentName, ErrorCode, ImageInfo, UserError};
use tokio::sync::Mutex;
use tonic::Streaming;

use crate::Api;
use crate::caller::Identity;
use crate::long_calls::requester;
use crate::response_stream::ResponseStream;

/// A build fingerprint (the hash of the build inputs) has 64 digits.
const MAX_FINGERPRINT_BYTES: usize = 64;

/// What the pushed image is for.
enum Purpose {
    Tag(String),
    Build { deployment: DeploymentName, fingerprint: String },
}

impl Api {
    /// Starts a push. The work runs inside the response stream, so it stops when the client disconnects.
    pub(super) async fn open_push(
        &self,
        caller: &Identity,
        mut messages: Streaming<v1::PushRequest>,
    ) -> Result<ResponseStream<v1::PushEvent>, UserError> {
        let permits = self.take_permits(caller)?;
        let Some(Message::Start(start)) = messages.next().await.and_then(|first| first.ok()?.message) else {
            return Err(UserError::new(ErrorCode::ValidationFailed, "the first message does not specify what to push"));
        };
        let view = self.linearizable_view().await?;
        let purpose = if start.image.is_empty() {
            caller.deployments.check(&caller.name, &start.deployment)?;
            let fingerprint = format!("{:.MAX_FINGERPRINT_BYTES$}", start.fingerprint);
            Purpose::Build { deployment: DeploymentName::new(start.deployment)?, fingerprint }
        } else {
            jaco_controlplane::validate_push(&view, &start.image, &caller.requester())?;
            Purpose::Tag(start.image)
        };
        check_feature_level(&view)?;
        let (api, images, identity) = (self.clone(), Arc::clone(self.parts().images()?), Arc::clone(&caller.name));
        let scoped_view = view.scoped_to(&caller.deployments);
        let responses = async move {
            let upload = match images.begin_upload(start.configuration.into(), &scoped_view).await {
                Ok(upload) => upload,
                Err(error) => return stream::iter([Err(upload_error(error))]).boxed(),
            };
            let diff_ids = upload.wanted().iter().map(ToString::to_string).collect();
            let pushed = async move {
                let _keep_permits = permits;
                let image = receive(upload, messages).await.map_err(upload_error)?;
                api.replicate_image(&image).await?;
                api.register_pushed(purpose, image, &identity).await.map(Event::Pushed)
            };
            stream::iter([Ok(Event::Wanted(v1::WantedLayers { diff_ids }))]).chain(stream::once(pushed)).boxed()
        };
        let to_wire = |event: Result<Event, UserError>| {
            event.map(|event| v1::PushEvent { event: Some(event) }).map_err(|error| to_status(&error))
        };
        Ok(stream::once(responses).flatten().map(to_wire).boxed())
    }

    async fn register_pushed(
        &self,
        purpose: Purpose,
        image: ImageInfo,
        identity: &str,
    ) -> Result<v1::Pushed, UserError> {
        let parts = self.parts();
        let digest = image.digest.clone();
        let ticket = match purpose {
            Purpose::Build { deployment, fingerprint } => {
                let id = parts.builder.store_result(deployment, fingerprint, image);
                Some(v1::BuildTicket { node_id: parts.node.0, id })
            }
            Purpose::Tag(tag) => {
                // The upload may have taken a long time, so check the permissions again.
                let view = self.linearizable_view().await?;
                let push_requester = requester(&view, identity)?;
                let now_ms = parts.images()?.now_ms();
                let transaction = jaco_controlplane::push_image(&view, (&tag, image), &push_requester, now_ms)?;
                parts.store.propose(transaction).await.map_err(|error| error.user_error())?;
                None
            }
        };
        Ok(v1::Pushed { digest, ticket })
    }
}

/// Converts an upload error. Nothing is pulled here, so a malformed image is invalid input.
fn upload_error(error: ImageError) -> UserError {
    match error {
        ImageError::Invalid(text) => UserError::new(ErrorCode::ValidationFailed, text),
        error => error.into(),
    }
}

async fn receive(mut upload: Upload, messages: Streaming<v1::PushRequest>) -> Result<ImageInfo, ImageError> {
    let messages = Arc::new(Mutex::new(messages));
    for diff_id in upload.wanted() {
        upload.receive(diff_id, next_layer(Arc::clone(&messages))).await?;
    }
    upload.finish().await
}

fn next_layer(messages: Arc<Mutex<Streaming<v1::PushRequest>>>) -> BlobStream {
    let chunks = stream::try_unfold(messages, |messages| async move {
        let next = messages.lock().await.next().await;
        match next.and_then(|message| message.ok()?.message) {
            Some(Message::Data(data)) => Ok((!data.is_empty()).then(|| (data.into(), messages))),
            Some(Message::Start(_)) | None => {
                Err(ImageError::Interrupted("the client stopped sending data".to_owned()))
            }
        }
    });
    chunks.boxed()
}
