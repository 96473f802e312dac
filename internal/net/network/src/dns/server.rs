//! Serves DNS on a dedicated thread, so that a query flood cannot slow down the rest of the data plane.
//!
//! One pair of sockets serves all bridges: the firewall redirects port 53 of each gateway to it. The source address
//! identifies the querying container.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use jaco_task::CancellationToken;
use jaco_types::Protocol;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::answer::{self, Content, MAX_DATAGRAM_BYTES, Request};
use super::batches::{self, BATCH_SIZE};
use super::forward::{Forwarder, read_frame, write_frame};
use super::misses::Misses;
use super::queue::{QUEUE_BYTES, Queue};
use super::quotas::Quotas;
use super::table::{Client, NameTable};
use super::tracker::{DelayedResponse, ResponseTracker};
use crate::local::ipv4;

/// How long a query waits until its container's routes and redirects (DNAT rules for stale addresses) are up to date.
/// This is shorter than the clients' retry timeout.
const ROUTES_TIMEOUT: Duration = Duration::from_secs(2);
/// A TCP connection is closed if it sends no query, or reads no response, for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long forwarded queries may take to finish during shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(200);
/// The delay after the system runs out of file descriptors for new connections.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// The resolver's sockets.
#[derive(Debug)]
pub struct DnsSockets {
    /// The UDP socket.
    pub udp: std::net::UdpSocket,
    /// The TCP listener.
    pub tcp: std::net::TcpListener,
}

impl DnsSockets {
    /// Binds this port on every IPv4 address.
    pub fn bind(port: u16) -> io::Result<Self> {
        let tcp = std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?;
        let udp = std::net::UdpSocket::bind(tcp.local_addr()?)?;
        let _best_effort = rustix::net::sockopt::set_socket_recv_buffer_size_force(&udp, QUEUE_BYTES);
        Ok(DnsSockets { udp, tcp })
    }
}

/// Owns the resolver thread, and stops it when dropped.
pub(crate) struct Resolver {
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl Resolver {
    pub(crate) fn start(
        sockets: DnsSockets,
        table: watch::Receiver<Arc<NameTable>>,
        forwarder: Forwarder,
        tracker: ResponseTracker,
    ) -> io::Result<Self> {
        sockets.udp.set_nonblocking(true)?;
        sockets.tcp.set_nonblocking(true)?;
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let serve = async move {
            let udp = UdpSocket::from_std(sockets.udp)?;
            let tcp = TcpListener::from_std(sockets.tcp)?;
            let (misses, queries, connections) = Default::default();
            let server = Arc::new(Server { udp, table, forwarder, tracker, misses, queries, connections });
            let mut pending = JoinSet::new();
            stopped
                .run_until_cancelled(async { tokio::join!(server.serve_udp(&mut pending), server.serve_tcp(tcp)) })
                .await;
            let _elapsed = timeout(SHUTDOWN_TIMEOUT, async { while pending.join_next().await.is_some() {} }).await;
            io::Result::Ok(())
        };
        let thread = std::thread::Builder::new().name("dns".to_owned()).spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            if let Err(error) = runtime.and_then(|runtime| runtime.block_on(serve)) {
                tracing::error!(%error, "the DNS resolver failed");
            }
        })?;
        Ok(Resolver { stop, thread: Some(thread) })
    }

    pub(crate) fn is_running(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }
}

impl Drop for Resolver {
    fn drop(&mut self) {
        self.stop.cancel();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the DNS resolver thread panicked");
        }
    }
}

struct Server {
    udp: UdpSocket,
    table: watch::Receiver<Arc<NameTable>>,
    forwarder: Forwarder,
    tracker: ResponseTracker,
    misses: Mutex<Misses>,
    queries: Quotas,
    connections: Quotas,
}

impl Server {
    async fn serve_udp(self: &Arc<Self>, pending: &mut JoinSet<()>) {
        let mut queue = Queue::new(&self.udp);
        loop {
            for batch in queue.read().await.chunks(BATCH_SIZE) {
                let mut replies = Vec::with_capacity(batch.len());
                for (from, packet) in batch {
                    replies.extend(self.handle_datagram(packet, (*from).into(), pending).map(|reply| (*from, reply)));
                    // Yield, so that forwarded queries and TCP clients are served even if the queue never empties.
                    tokio::task::coop::consume_budget().await;
                }
                batches::send(&self.udp, &replies);
            }
        }
    }

    /// Returns the response if it is available immediately. Queries from unknown sources are ignored.
    fn handle_datagram(
        self: &Arc<Self>,
        packet: &[u8],
        from: SocketAddr,
        pending: &mut JoinSet<()>,
    ) -> Option<Vec<u8>> {
        let table = self.table.borrow();
        let source = ipv4(from.ip())?;
        let (client, subnet) = table.client(source)?;
        let request = match Request::read(packet, Protocol::Udp) {
            Ok(request) => request,
            Err(error_response) => return error_response,
        };
        if !client.waits_for_routes
            && let Some((answer, None)) = self.answer_locally(&table, (client, source), &request)
        {
            return request.reply(answer);
        }
        let Some(permit) = self.queries.try_acquire(subnet) else {
            return request.reply(Content::Other(answer::servfail()));
        };
        while pending.try_join_next().is_some() {}
        let server = Arc::clone(self);
        pending.spawn(async move {
            let answer = server.resolve(source, &request).await;
            server.send(request.reply(answer), from);
            drop(permit);
        });
        None
    }

    /// Drops a response that cannot be sent immediately; the client retries.
    fn send(&self, reply: Option<Vec<u8>>, to: SocketAddr) {
        let _best_effort = reply.map(|reply| socket2::SockRef::from(&self.udp).send_to(&reply, &to.into()));
    }

    async fn serve_tcp(self: &Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            let Ok((stream, SocketAddr::V4(from))) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            let Some(permit) =
                self.table.borrow().client(*from.ip()).and_then(|(_, subnet)| self.connections.try_acquire(subnet))
            else {
                continue;
            };
            while connections.try_join_next().is_some() {}
            let server = Arc::clone(self);
            connections.spawn(async move {
                let _result = server.serve_connection(stream, *from.ip()).await;
                drop(permit);
            });
        }
    }

    async fn serve_connection(&self, mut stream: TcpStream, source: Ipv4Addr) -> io::Result<()> {
        stream.set_nodelay(true)?;
        loop {
            let packet = timeout(IDLE_TIMEOUT, read_frame(&mut stream, MAX_DATAGRAM_BYTES)).await??;
            let reply = match Request::read(&packet, Protocol::Tcp) {
                Ok(request) => {
                    let answer = self.resolve(source, &request).await;
                    request.reply(answer)
                }
                Err(error_response) => error_response,
            };
            timeout(IDLE_TIMEOUT, write_frame(&mut stream, &reply.ok_or(io::ErrorKind::InvalidData)?)).await??;
            // A connection with many buffered queries must not starve the other clients.
            tokio::task::yield_now().await;
        }
    }

    fn misses(&self) -> MutexGuard<'_, Misses> {
        self.misses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Resolves a query without an upstream server. Also returns a `DelayedResponse` if the response must wait for a
    /// redirect update.
    fn answer_locally(
        &self,
        table: &NameTable,
        (client, source): (&Client, Ipv4Addr),
        request: &Request,
    ) -> Option<(Content, Option<DelayedResponse>)> {
        let answer = answer::from_table(table, client, request, random_rotation())?;
        if answer.is_miss {
            for name in [request.name(), answer.name.clone()] {
                self.misses().record(source, name, Instant::now());
            }
        }
        let has_addresses = request.question.query_type == RecordType::A;
        let delayed = if has_addresses { self.tracker.record(client, &answer.name, &answer.targets) } else { None };
        Some((answer.content, delayed))
    }

    async fn resolve(&self, source: Ipv4Addr, request: &Request) -> Content {
        let has_routes =
            |table: &Arc<NameTable>| table.client(source).is_none_or(|(client, _)| !client.waits_for_routes);
        drop(timeout(ROUTES_TIMEOUT, self.table.clone().wait_for(has_routes)).await);
        let table = Arc::clone(&self.table.borrow());
        let Some((client, subnet)) = table.client(source) else { return Content::Other(answer::servfail()) };
        if let Some((answer, delayed)) = self.answer_locally(&table, (client, source), request) {
            if let Some(delayed) = delayed {
                let _elapsed = timeout(ROUTES_TIMEOUT, self.tracker.wait_for_redirects(delayed)).await;
            }
            return answer;
        }
        if self.misses().is_search_retry(
            source,
            &request.name(),
            &self.forwarder.search_domains(client),
            Instant::now(),
        ) {
            return Content::Other(answer::nxdomain());
        }
        let upstreams = if client.may_forward_from(subnet) {
            self.forwarder.upstreams(client, &table.cluster_ranges)
        } else {
            Vec::new()
        };
        let is_foreign_service = table.all_services.contains(&request.name());
        drop(table);
        let mut answer = self.forwarder.resolve(upstreams, request).await;
        // A router may resolve a single-label name. If none does, the name is most likely a service that does not exist
        // yet, so the negative response must not be cached for long.
        let is_single_label = !request.name().is_empty() && !request.name().contains('.');
        if is_single_label && answer.answers.is_empty() {
            let mut negative = answer::nxdomain();
            // A host without an IPv6 address still exists.
            if answer.metadata.response_code == ResponseCode::NoError && request.question.query_type != RecordType::A {
                negative.metadata.response_code = ResponseCode::NoError;
            }
            return Content::Other(negative);
        }
        if is_foreign_service && answer.metadata.response_code == ResponseCode::ServFail {
            answer.metadata.response_code = ResponseCode::NXDomain;
        }
        Content::Other(answer)
    }
}

/// Returns a random rotation. With a counter, a client that alternates A and AAAA queries would see only every second
/// rotation.
fn random_rotation() -> usize {
    rand::random::<u16>().into()
}
