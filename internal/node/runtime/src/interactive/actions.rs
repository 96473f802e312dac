//! Implements `jaco run`, `cp` and `port-forward` on the node. An action stops when its events are dropped.

use std::future::ready;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use jaco_types::{DeploymentName, ServiceName, UserError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

use super::error::InteractiveError;
use super::{Event, Events, Input, Inputs};
use crate::engine::{Engine, ExecCommand, OutputStream, StartedExec};
use crate::runtime::Runtime;

const CHUNK_BYTES: usize = 64 * 1024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// An interactive operation on a container, other than `exec`.
#[derive(Debug)]
pub enum Action {
    /// Runs a one-off container with the settings of a service.
    Run {
        /// The service's deployment.
        deployment: DeploymentName,
        /// The revision for which the client's permissions were checked.
        revision: u64,
        /// The service.
        service: ServiceName,
        /// The command. If it is empty, the service's command runs.
        command: ExecCommand,
    },
    /// Streams a container path as a tar archive.
    CopyFrom {
        /// The container ID.
        container: String,
        /// A file or directory in the container.
        path: String,
    },
    /// Extracts the input, a tar archive. The first output is the name that the archive's root must have, or empty to
    /// keep its name.
    CopyTo {
        /// The container ID.
        container: String,
        /// The directory to copy into, or the path of the copy itself.
        path: String,
    },
    /// Forwards one TCP connection to a container.
    ForwardPort {
        /// The replica ID, for error messages.
        replica: String,
        /// The container ID.
        container: String,
        /// The port as the client sent it. A number above 65,535 is rejected.
        port: u32,
    },
}

/// Sends an action's events.
struct Output(mpsc::Sender<Result<Event, UserError>>);

impl Output {
    async fn send(&self, event: Event) {
        // The action's task is aborted when the receiver is dropped.
        drop(self.0.send(Ok(event)).await);
    }
}

fn input_bytes(inputs: Inputs) -> BoxStream<'static, Bytes> {
    inputs.filter_map(|input| ready(if let Input::Bytes(bytes) = input { Some(bytes.into()) } else { None })).boxed()
}

/// Starts an action in a task that the returned event stream owns. A failure is reported as the last event.
pub fn start_action(runtime: Arc<Runtime>, action: Action, inputs: Inputs) -> Events {
    let (sender, mut events) = mpsc::channel(4);
    let mut task = tokio::task::JoinSet::new();
    task.spawn(async move {
        let output = Output(sender);
        let result = Box::pin(serve(&runtime, action, inputs, &output)).await;
        drop(output.0.send(result.map(Event::ExitCode)).await);
    });
    Box::pin(stream::poll_fn(move |context| {
        let _keep_task_alive = &task;
        events.poll_recv(context)
    }))
}

/// Runs an action and returns its exit code.
async fn serve(runtime: &Runtime, action: Action, inputs: Inputs, output: &Output) -> Result<i32, UserError> {
    let engine = runtime.engine();
    match action {
        Action::Run { deployment, revision, service, command } => {
            let initial_size = command.terminal.map(Input::Size);
            let has_input = command.stdin;
            let (attached, _cleanup_guard) = runtime.run_one_off(&deployment, revision, &service, command).await?;
            let inputs = stream::iter(initial_size).chain(inputs).boxed();
            return relay(engine, attached, has_input, inputs, output).await;
        }
        Action::CopyFrom { container, path } => {
            let mut archive = engine.download(&container, &path).await?;
            while let Some(chunk) = archive.try_next().await? {
                output.send(Event::Stdout(chunk.into())).await;
            }
        }
        Action::CopyTo { container, path } => {
            let is_directory = engine.is_directory(&container, &path).await?;
            let Destination { directory, name } = Destination::of(&path, is_directory);
            output.send(Event::Stdout(name.into())).await;
            engine.upload(&container, &directory, input_bytes(inputs)).await?;
        }
        Action::ForwardPort { replica, container, port } => {
            let found = engine.inspect(&container).await?.filter(|found| found.is_up());
            let address = found.and_then(|found| found.networks.into_values().flatten().next());
            let address = socket_address(&replica, address, port)?;
            forward(address, input_bytes(inputs), output).await?;
        }
    }
    Ok(0)
}

/// Relays data between the client and a one-off container until the container exits.
async fn relay(
    engine: &dyn Engine,
    attached: StartedExec,
    has_input: bool,
    mut inputs: Inputs,
    output: &Output,
) -> Result<i32, UserError> {
    let StartedExec { id, mut input, output: mut container_output } = attached;
    // Ignore errors, because the container may have closed its input or exited.
    let forward_input = async {
        while let Some(message) = inputs.next().await {
            match message {
                Input::Bytes(bytes) => drop(input.write_all(&bytes).await),
                Input::Size(size) => drop(engine.resize_container(&id, size).await),
            }
        }
        if has_input {
            drop(input.shutdown().await);
        }
        std::future::pending().await
    };
    let forward_output = async {
        while let Some((stream, bytes)) = container_output.try_next().await? {
            output
                .send(match stream {
                    OutputStream::Stdout => Event::Stdout(bytes.into()),
                    OutputStream::Stderr => Event::Stderr(bytes.into()),
                })
                .await;
        }
        Ok(i32::try_from(engine.wait(&id).await?).unwrap_or(-1))
    };
    tokio::select! {
        result = forward_output => result,
        never = forward_input => never,
    }
}

/// Where the archive of a copy is extracted.
#[derive(Debug, PartialEq)]
struct Destination<'a> {
    /// The directory, with a trailing slash.
    directory: String,
    /// The name that the client must give the copied file or directory. Empty to keep its name.
    name: &'a str,
}

impl Destination<'_> {
    /// Resolves the destination. If `path` is an existing directory, the copy is placed in it; otherwise `path` is the
    /// path of the copy.
    fn of(path: &str, is_directory: bool) -> Destination<'_> {
        let (directory, name) = if is_directory { (path, "") } else { path.rsplit_once('/').unwrap_or(("", path)) };
        Destination { directory: format!("{directory}/"), name }
    }
}

/// Returns the target of a forwarded connection. `address` is the container's IP address, if it is running and has one.
fn socket_address(replica: &str, address: Option<IpAddr>, port: u32) -> Result<SocketAddr, UserError> {
    let (Some(address), Ok(port)) = (address, u16::try_from(port)) else {
        return Err(InteractiveError::NoAddress { replica: replica.to_owned() }.into());
    };
    Ok(SocketAddr::new(address, port))
}

/// Forwards one TCP connection until the container closes it.
async fn forward(address: SocketAddr, mut input: BoxStream<'static, Bytes>, output: &Output) -> Result<(), UserError> {
    let failed = |error: std::io::Error| UserError::from(InteractiveError::Connection { port: address.port(), error });
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, tokio::net::TcpStream::connect(address)).await;
    let (mut reader, mut writer) = connected.map_err(std::io::Error::from).flatten().map_err(failed)?.into_split();
    let send = async {
        while let Some(chunk) = input.next().await
            && writer.write_all(&chunk).await.is_ok()
        {}
        drop(writer);
        std::future::pending().await
    };
    let receive = async {
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
        while reader.read_buf(&mut chunk).await.map_err(failed)? > 0 {
            output.send(Event::Stdout(chunk.to_vec())).await;
            chunk.clear();
        }
        Ok(())
    };
    tokio::select! {
        result = receive => result,
        never = send => never,
    }
}

#[cfg(test)]
mod tests {
    use jaco_types::ErrorCode;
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
    async fn a_forwarded_connection_receives_the_response_after_input_eof() {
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
        let (result, ()) = tokio::join!(forward(listener.local_addr().unwrap(), input, &output), container);
        result.unwrap();
        let mut response = Vec::new();
        while let Ok(Ok(Event::Stdout(chunk))) = events.try_recv() {
            response.extend(chunk);
        }
        assert_eq!(response, b"PING");
    }
}
