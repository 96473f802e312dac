//! Makes the calls that send and receive at the same time: a command in a container, a build, a push, and the restore of a volume.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use futures_util::Stream;
use jaco_proto::MAX_MESSAGE_BYTES;
use jaco_proto::v1::builds_client::BuildsClient;
use jaco_proto::v1::deploy_client::DeployClient;
use jaco_proto::v1::images_client::ImagesClient;
use jaco_proto::v1::sandboxes_client::SandboxesClient;
use jaco_proto::v1::volumes_client::VolumesClient;
use jaco_proto::v1::{
    BuildEvent, BuildRequest, BuildStart, ExecRequest, ExecResponse, ExecStart, PushEvent, PushRequest, PushStart,
    RestoreVolumeRequest, VolumeEvent, VolumeOnNode, build_request, exec_request, push_request, restore_volume_request,
};
use jaco_types::UserError;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

use crate::retry::Repeat;
use crate::transport::Transport;
use crate::{Client, Deadline, Events};

/// Maximum number of messages of input that wait for the network.
const QUEUED_INPUT: usize = 4;

/// A call that has begun: the sender for its further messages, and its answers.
type Exchange<M, A> = Result<(mpsc::Sender<M>, Events<A>), UserError>;

impl Client {
    /// Starts a command in a container. The returned sender carries its input, which ends when the sender is dropped. The
    /// deadline is for the start only.
    pub async fn exec(&self, start: ExecStart, deadline: Deadline) -> Exchange<ExecRequest, ExecResponse> {
        self.exchange(first_of_exec(start), deadline, |channel, messages| async move {
            DeployClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES).exec(messages).await
        })
        .await
    }

    /// The same in the sandbox whose id is the `target`.
    pub async fn sandbox_exec(&self, start: ExecStart, deadline: Deadline) -> Exchange<ExecRequest, ExecResponse> {
        self.exchange(first_of_exec(start), deadline, |channel, messages| async move {
            SandboxesClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES).exec(messages).await
        })
        .await
    }

    /// Starts to replace the content of a volume. The returned sender carries the archive, and then its end.
    pub async fn volume_restore(
        &self,
        volume: VolumeOnNode,
        deadline: Deadline,
    ) -> Exchange<RestoreVolumeRequest, VolumeEvent> {
        let first = RestoreVolumeRequest { message: Some(restore_volume_request::Message::Volume(volume)) };
        self.exchange(first, deadline, |channel, messages| async move {
            VolumesClient::new(channel).restore(messages).await
        })
        .await
    }

    /// Starts a build. The returned sender carries its context. The deadline is for the start only.
    pub async fn build(&self, start: BuildStart, deadline: Deadline) -> Exchange<BuildRequest, BuildEvent> {
        let first = BuildRequest { message: Some(build_request::Message::Start(start)) };
        self.exchange(
            first,
            deadline,
            |channel, messages| async move { BuildsClient::new(channel).build(messages).await },
        )
        .await
    }

    /// Starts to push an image. The returned sender carries its layers. The deadline is for the start only.
    pub async fn push(&self, start: PushStart, deadline: Deadline) -> Exchange<PushRequest, PushEvent> {
        let first = PushRequest { message: Some(push_request::Message::Start(start)) };
        self.exchange(
            first,
            deadline,
            |channel, messages| async move { ImagesClient::new(channel).push(messages).await },
        )
        .await
    }

    async fn exchange<M, A, Call>(
        &self,
        first: M,
        deadline: Deadline,
        send: impl Fn(Transport, Request<Messages<M>>) -> Call,
    ) -> Exchange<M, A>
    where
        M: Clone,
        Call: Future<Output = Result<Response<Streaming<A>>, Status>>,
    {
        let (sender, receiver) = mpsc::channel(QUEUED_INPUT);
        // All attempts share the input. The caller gets the sender only after an attempt has succeeded, so a failed one loses no input.
        let input = Arc::new(Mutex::new(receiver));
        let attempt = |channel, request: Request<M>| {
            send(channel, request.map(|first| Messages { first: Some(first), input: Arc::clone(&input) }))
        };
        let answers = self.call(Repeat::Stream, first, deadline, attempt).await?;
        Ok((sender, Events::new(answers, self)))
    }
}

fn first_of_exec(start: ExecStart) -> ExecRequest {
    ExecRequest { message: Some(exec_request::Message::Start(start)) }
}

/// The messages to the daemon: the one that says what to do, then the input.
struct Messages<M> {
    first: Option<M>,
    input: Arc<Mutex<mpsc::Receiver<M>>>,
}

impl<M: Unpin> Stream for Messages<M> {
    type Item = M;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<M>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(first));
        }
        self.input.lock().unwrap_or_else(PoisonError::into_inner).poll_recv(context)
    }
}
