//! Sends events to the attached daemon.
//!
//! While the daemon is down or hung, nothing here delays a request: state is sent as its latest value, and the ingress
//! drops the reports that do not fit into their queue.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use jaco_ingress::FailedRequest;
use tokio::net::UnixStream;
use tokio::sync::mpsc::Receiver;

use super::Server;
use crate::dashboard::DashboardConnection;
use crate::frame::{NO_DESCRIPTORS, send};
use crate::log::LogRecord;
use crate::protocol::{Event, Status};
use crate::sockets::SocketMap;

/// The events that wait for the next daemon.
pub(super) struct Queues {
    pub(super) failed_requests: Receiver<FailedRequest>,
    pub(super) dashboard: Receiver<DashboardConnection>,
    pub(super) log: Receiver<LogRecord>,
}

/// Sends the sockets and the status. Returns the sockets that were sent.
pub(super) async fn describe(server: &Server, stream: &UnixStream) -> io::Result<SocketMap> {
    let mut sent = SocketMap::new();
    send_sockets(stream, &mut sent, server.sockets.snapshot()).await?;
    let status = Status {
        identity: server.identity.clone(),
        is_draining: server.drain.is_cancelled() || server.stop.is_cancelled(),
        serves_dns: server.dns.is_running(),
        has_daemon: server.queues.try_lock().is_err(),
    };
    send(stream, &Event::Attached(status), NO_DESCRIPTORS).await?;
    Ok(sent)
}

pub(super) async fn send_all(server: &Server, stream: &UnixStream) -> io::Result<Infallible> {
    let mut sockets = server.sockets.subscribe();
    let mut sent = describe(server, stream).await?;
    let (mut unavailable, mut resolved) = (server.ingress.unavailable_ports(), server.dns.resolved());
    unavailable.mark_changed();
    resolved.mark_changed();
    let Queues { failed_requests, dashboard, log } = &mut *server.queues.lock().await;
    loop {
        let event = tokio::select! {
            Ok(()) = sockets.changed() => {
                send_sockets(stream, &mut sent, server.sockets.snapshot()).await?;
                continue;
            }
            Some(DashboardConnection { socket, client }) = dashboard.recv() => {
                send(stream, &Event::Dashboard(client), &[socket]).await?;
                continue;
            }
            Ok(()) = unavailable.changed() => Event::UnavailablePorts(Vec::from_iter(unavailable.borrow().clone())),
            Ok(()) = resolved.changed() => Event::Resolved(resolved.borrow().clone()),
            Some(failed) = failed_requests.recv() => Event::Failed(Box::new(failed)),
            Some(record) = log.recv() => Event::Log(record),
            () = server.ingress.until_request_waits() => Event::Waiting,
        };
        send(stream, &event, NO_DESCRIPTORS).await?;
    }
}

/// Sends the sockets that were added, replaced or removed since the last call.
async fn send_sockets(stream: &UnixStream, sent: &mut SocketMap, current: SocketMap) -> io::Result<()> {
    for name in sent.keys() {
        if !current.contains_key(name) {
            send(stream, &Event::Sockets(*name), NO_DESCRIPTORS).await?;
        }
    }
    for (name, sockets) in &current {
        if !sent.get(name).is_some_and(|old| Arc::ptr_eq(old, sockets)) {
            send(stream, &Event::Sockets(*name), &sockets[..]).await?;
        }
    }
    *sent = current;
    Ok(())
}
