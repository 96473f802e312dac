//! Starts the bidirectional streaming calls: exec, build, image push and volume restore.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use jaco_proto::rpc::{self, Rpc};
use jaco_proto::v1::{
    BuildEvent, BuildRequest, BuildStart, ExecRequest, ExecResponse, ExecStart, PushEvent, PushRequest, PushStart,
    RestoreVolumeRequest, VolumeEvent, VolumeOnNode, build_request, exec_request, push_request, restore_volume_request,
};
use jaco_types::UserError;
use prost::Message;
use tokio::sync::mpsc;
use tonic::Streaming;

use crate::{Client, Deadline, Events};

/// Maximum number of input messages queued for sending.
const MAX_QUEUED_INPUT: usize = 4;

/// A started call: the sender for further requests, and the response stream.
type BidiCall<M, A> = Result<(mpsc::Sender<M>, Events<A>), UserError>;

impl Client {
    /// Starts a command in a container. The returned sender carries its input; dropping the sender closes the input.
    /// The deadline applies only to starting the call.
    pub async fn exec(&self, start: ExecStart, deadline: Deadline) -> BidiCall<ExecRequest, ExecResponse> {
        self.bidi_streaming(&rpc::deploy::EXEC, &exec_start_request(start), deadline).await
    }

    /// Like [`Client::exec`], for the sandbox whose ID is `target`.
    pub async fn sandbox_exec(&self, start: ExecStart, deadline: Deadline) -> BidiCall<ExecRequest, ExecResponse> {
        self.bidi_streaming(&rpc::sandboxes::EXEC, &exec_start_request(start), deadline).await
    }

    /// Starts replacing the contents of a volume. The returned sender carries the archive, followed by an end marker.
    pub async fn volume_restore(
        &self,
        volume: VolumeOnNode,
        deadline: Deadline,
    ) -> BidiCall<RestoreVolumeRequest, VolumeEvent> {
        let first = RestoreVolumeRequest { message: Some(restore_volume_request::Message::Volume(volume)) };
        self.bidi_streaming(&rpc::volumes::RESTORE, &first, deadline).await
    }

    /// Starts a build. The returned sender carries the build context. The deadline applies only to starting the call.
    pub async fn build(&self, start: BuildStart, deadline: Deadline) -> BidiCall<BuildRequest, BuildEvent> {
        let first = BuildRequest { message: Some(build_request::Message::Start(start)) };
        self.bidi_streaming(&rpc::builds::BUILD, &first, deadline).await
    }

    /// Starts an image push. The returned sender carries the layers. The deadline applies only to starting the call.
    pub async fn push(&self, start: PushStart, deadline: Deadline) -> BidiCall<PushRequest, PushEvent> {
        let first = PushRequest { message: Some(push_request::Message::Start(start)) };
        self.bidi_streaming(&rpc::images::PUSH, &first, deadline).await
    }

    async fn bidi_streaming<M: Message + 'static, A: Message + Default>(
        &self,
        rpc: &Rpc<Streaming<M>, Streaming<A>>,
        first: &M,
        deadline: Deadline,
    ) -> BidiCall<M, A> {
        let first = Bytes::from(first.encode_to_vec());
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_INPUT);
        // All attempts share the input. The caller gets the sender only after an attempt has succeeded, so a failed one loses no input.
        let input = Arc::new(Mutex::new(receiver));
        let requests = Box::new(move || {
            let input = Arc::clone(&input);
            let rest =
                stream::poll_fn(move |context| input.lock().unwrap_or_else(PoisonError::into_inner).poll_recv(context));
            stream::iter([first.clone()]).chain(rest.map(|message: M| message.encode_to_vec().into())).boxed()
        });
        let responses = self.streaming_encoded(rpc.path, requests, deadline).await?;
        Ok((sender, Events::new(responses, self)))
    }
}

fn exec_start_request(start: ExecStart) -> ExecRequest {
    ExecRequest { message: Some(exec_request::Message::Start(start)) }
}
