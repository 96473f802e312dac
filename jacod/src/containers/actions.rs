//! Runs the actions of `jaco run`, `cp` and `port-forward`. An action ends when its answers are dropped.

use std::future::ready;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use jaco_api::{AnswerStream, ExecMessages, PermittedExec, Subject};
use jaco_proto::v1::exec_request::Message;
use jaco_proto::v1::exec_response::Event;
use jaco_proto::v1::exec_start::Action;
use jaco_proto::{to_status, v1};
use jaco_runtime::engine::StartedExec;
use jaco_runtime::{ExecCommand, OutputStream};
use jaco_types::{ErrorCode, UserError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

use super::OwnContainers;
use super::exec::{engine_command, terminal_size};

const PIECE: usize = 64 * 1024;
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// Sends an action's answers.
struct Output(mpsc::Sender<Result<Event, UserError>>);

impl Output {
    async fn send(&self, event: Event) {
        // The action's task is aborted when the receiver is dropped.
        drop(self.0.send(Ok(event)).await);
    }
}

fn input_bytes(messages: ExecMessages) -> BoxStream<'static, Bytes> {
    messages
        .filter_map(|request| {
            ready(if let Some(Message::Input(bytes)) = request.message { Some(bytes.into()) } else { None })
        })
        .boxed()
}

impl OwnContainers {
    pub(super) fn start_action(self, exec: PermittedExec, messages: ExecMessages) -> AnswerStream<v1::ExecResponse> {
        let (sender, mut events) = mpsc::channel(4);
        let mut task = tokio::task::JoinSet::new();
        task.spawn(async move {
            let output = Output(sender);
            let ended = Box::pin(self.serve(exec, messages, &output)).await;
            drop(output.0.send(ended.map(Event::ExitCode)).await);
        });
        Box::pin(stream::poll_fn(move |context| {
            let _owned_by_the_answers = &task;
            events
                .poll_recv(context)
                .map_ok(|event| v1::ExecResponse { event: Some(event) })
                .map_err(|error| to_status(&error))
        }))
    }

    /// Returns the exit code.
    async fn serve(&self, mut exec: PermittedExec, messages: ExecMessages, output: &Output) -> Result<i32, UserError> {
        match (exec.start.action.take(), &exec.subject) {
            (Some(Action::Run(run)), Subject::Service { deployment, revision, service }) => {
                let first_size = v1::ExecRequest { message: exec.start.terminal.map(Message::Size) };
                let command = ExecCommand { command: run.command, ..engine_command(exec.start) };
                let has_input = command.stdin;
                let (attached, _until_the_end) =
                    self.runtime.run_one_off(deployment, *revision, service, command).await?;
                return self
                    .relay(attached, has_input, stream::iter([first_size]).chain(messages).boxed(), output)
                    .await;
            }
            (Some(Action::CopyFrom(path)), Subject::Container(container)) => {
                let mut archive = self.runtime.engine().download(container, &path).await?;
                while let Some(piece) = archive.try_next().await? {
                    output.send(Event::Stdout(piece.into())).await;
                }
            }
            (Some(Action::CopyTo(path)), Subject::Container(container)) => {
                let is_directory = self.runtime.engine().is_directory(container, &path).await?;
                let Destination { directory, name } = Destination::of(&path, is_directory);
                output.send(Event::Stdout(name.into())).await;
                self.runtime.engine().upload(container, &directory, input_bytes(messages)).await?;
            }
            (Some(Action::ForwardPort(port)), Subject::Container(container)) => {
                forward(self.address(&exec.start.target, container, port).await?, input_bytes(messages), output).await?
            }
            (action, subject) => {
                return Err(UserError::internal(
                    "the session cannot be served",
                    format!("{:?} on {subject:?}", action.as_ref().map(std::mem::discriminant)),
                ));
            }
        }
        Ok(0)
    }

    /// Connects the client with a one-off container until that ends.
    async fn relay(
        &self,
        attached: StartedExec,
        has_input: bool,
        mut messages: ExecMessages,
        output: &Output,
    ) -> Result<i32, UserError> {
        let StartedExec { id, mut input, output: mut printed } = attached;
        // Errors are ignored, because the container may have closed its input or ended.
        let feed = async {
            while let Some(request) = messages.next().await {
                match request.message {
                    Some(Message::Input(bytes)) => drop(input.write_all(&bytes).await),
                    Some(Message::Size(size)) => {
                        drop(self.runtime.engine().resize_container(&id, terminal_size(size)).await)
                    }
                    Some(Message::Start(_) | Message::End(_)) | None => {}
                }
            }
            if has_input {
                drop(input.shutdown().await);
            }
            std::future::pending().await
        };
        let print = async {
            while let Some((stream, bytes)) = printed.try_next().await? {
                output
                    .send(match stream {
                        OutputStream::Stdout => Event::Stdout(bytes.into()),
                        OutputStream::Stderr => Event::Stderr(bytes.into()),
                    })
                    .await;
            }
            Ok(i32::try_from(self.runtime.engine().wait(&id).await?).unwrap_or(-1))
        };
        tokio::select! {
            ended = print => ended,
            never = feed => never,
        }
    }

    async fn address(&self, replica: &str, container: &str, port: u32) -> Result<SocketAddr, UserError> {
        let found = self.runtime.engine().inspect(container).await?.filter(|found| found.is_up());
        let address = found.and_then(|found| found.networks.into_values().flatten().next());
        socket_address(replica, address, port)
    }
}

/// Where the archive of a copy is unpacked.
#[derive(Debug, PartialEq)]
struct Destination<'a> {
    /// With a slash at its end.
    directory: String,
    /// The name that the client must give to what it copies; empty if that keeps its own.
    name: &'a str,
}

impl Destination<'_> {
    /// A copy goes into a directory that exists. Any other path names the copy itself.
    fn of(path: &str, is_directory: bool) -> Destination<'_> {
        let (directory, name) = if is_directory { (path, "") } else { path.rsplit_once('/').unwrap_or(("", path)) };
        Destination { directory: format!("{directory}/"), name }
    }
}

/// Where a forwarded connection goes. `address` is that of the replica's container, if it runs and has one.
fn socket_address(replica: &str, address: Option<IpAddr>, port: u32) -> Result<SocketAddr, UserError> {
    let (Some(address), Ok(port)) = (address, u16::try_from(port)) else {
        let text = format!(
            "{replica} has no address of its own now; with `network_mode`, name the service whose network it shares"
        );
        return Err(UserError::new(ErrorCode::Conflict, text));
    };
    Ok(SocketAddr::new(address, port))
}

/// Carries one TCP connection, until the container closes it.
async fn forward(address: SocketAddr, mut input: BoxStream<'static, Bytes>, output: &Output) -> Result<(), UserError> {
    let failed = |error: std::io::Error| {
        UserError::new(ErrorCode::DockerError, format!("port {} of the container: {error}", address.port()))
    };
    let connected = tokio::time::timeout(CONNECT_LIMIT, tokio::net::TcpStream::connect(address)).await;
    let (mut reader, mut writer) = connected.map_err(std::io::Error::from).flatten().map_err(failed)?.into_split();
    let send = async {
        while let Some(piece) = input.next().await
            && writer.write_all(&piece).await.is_ok()
        {}
        drop(writer);
        std::future::pending().await
    };
    let receive = async {
        let mut piece = BytesMut::with_capacity(PIECE);
        while reader.read_buf(&mut piece).await.map_err(failed)? > 0 {
            output.send(Event::Stdout(piece.to_vec())).await;
            piece.clear();
        }
        Ok(())
    };
    tokio::select! {
        ended = receive => ended,
        never = send => never,
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn a_copy_goes_into_a_directory_or_takes_the_name_of_the_path() {
        let at = |directory: &str, name| Destination { directory: directory.to_owned(), name };
        assert_eq!(Destination::of("/etc/app", true), at("/etc/app/", ""));
        assert_eq!(Destination::of("/etc/app", false), at("/etc/", "app"));
        assert_eq!(Destination::of("/app", false), at("/", "app"));
        assert_eq!(Destination::of("app", false), at("/", "app"));
    }

    #[test]
    fn a_port_is_forwarded_only_to_an_address_of_the_container_itself() {
        let own = Some(IpAddr::from([192, 0, 2, 7]));
        assert_eq!(socket_address("shop-web-0", own, 80).unwrap().to_string(), "192.0.2.7:80");
        assert_eq!(socket_address("shop-web-0", None, 80).unwrap_err().code, ErrorCode::Conflict);
        assert!(socket_address("shop-web-0", own, 65_536 + 80).is_err(), "it must not become port 80");
    }

    #[tokio::test]
    async fn a_forwarded_connection_is_answered_after_the_end_of_its_input() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let container = async {
            let (mut connection, _) = listener.accept().await.unwrap();
            let mut received = Vec::new();
            connection.read_to_end(&mut received).await.unwrap();
            connection.write_all(&received.to_ascii_uppercase()).await.unwrap();
        };
        let (sender, mut events) = mpsc::channel(16);
        let output = Output(sender);
        let input = stream::iter(["pi", "ng"].map(Bytes::from)).boxed();
        let (ended, ()) = tokio::join!(forward(listener.local_addr().unwrap(), input, &output), container);
        ended.unwrap();
        let mut answer = Vec::new();
        while let Ok(Ok(Event::Stdout(piece))) = events.try_recv() {
            answer.extend(piece);
        }
        assert_eq!(answer, b"PING");
    }
}
