//! Implements `port-forward`, which forwards TCP connections from a local port to a container through the API.

use std::net::IpAddr;

use clap::Args;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use jaco_proto::v1::exec_start::Action;
use jaco_types::{ErrorCode, UserError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::transfer::{CHUNK_BYTES, TargetKind, Transfer, local_error};
use crate::view::facts::Forwarding;
use crate::view::simple::Sentence;

/// The daemon's limit on concurrent tunnels per identity. Additional connections wait.
const MAX_CONNECTIONS: usize = 8;

/// Arguments of `port-forward`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Replica ID, or a deployment or service (its first running replica).
    #[arg(value_name = "REPLICA|DEPLOYMENT[/SERVICE]")]
    target: String,
    /// Container port, after an optional local port (0 picks a free one).
    #[arg(value_name = "[LOCAL:]PORT", value_parser = parse_ports)]
    ports: (u16, u16),
    /// The address to listen on.
    #[arg(long, default_value = "127.0.0.1")]
    address: IpAddr,
}

fn parse_ports(text: &str) -> Result<(u16, u16), String> {
    let (local_port, remote_port) = text.split_once(':').unwrap_or((text, text));
    local_port
        .parse()
        .ok()
        .zip(remote_port.parse().ok())
        .ok_or_else(|| "expected a port such as 5432, or local and container ports such as 15432:5432".to_owned())
}

pub async fn run(
    Arguments { target, ports: (local_port, remote_port), address }: &Arguments,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let start = || {
        Transfer::start(
            &client,
            (TargetKind::Replica, target),
            Action::ForwardPort((*remote_port).into()),
            "",
            invocation,
        )
    };
    // Report an invalid target immediately, not on the first connection.
    drop(start().await?);
    let bind_error = |error| {
        UserError::new(
            ErrorCode::PortConflict,
            format!(
                "cannot listen on local port {local_port}: {error}; choose another port, or use 0:{remote_port} to pick a free \
                 one"
            ),
        )
    };
    let listener = TcpListener::bind((*address, *local_port)).await.map_err(bind_error)?;
    let address = listener.local_addr().map_err(bind_error)?;
    invocation.printer().show(&Sentence::new(
        format!("Forwarding {address} to {target}:{remote_port}; press Ctrl-C to stop."),
        address,
        &Forwarding { address: address.to_string() },
    ))?;
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => {
                let (stream, _) = accepted.map_err(local_error)?;
                let started = start();
                connections.push(async move { relay(stream, started.await?).await });
            }
            Some(result) = connections.next() => result.unwrap_or_else(|error| invocation.warn(&error.message)),
        }
    }
}

async fn relay(stream: TcpStream, mut transfer: Transfer) -> Result<(), UserError> {
    let ((mut reader, mut writer), input) = (stream.into_split(), transfer.input.take());
    let send = async move {
        let mut chunk = vec![0; CHUNK_BYTES];
        while let (Ok(count @ 1..), Some(input)) = (reader.read(&mut chunk).await, &input) {
            input.send(chunk[..count].to_vec()).await;
        }
        drop(input);
        std::future::pending().await
    };
    let receive = async {
        while let Some(chunk) = transfer.next().await?
            && writer.write_all(&chunk).await.is_ok()
        {}
        Ok(())
    };
    tokio::select! {
        result = receive => result,
        never = send => never,
    }
}
