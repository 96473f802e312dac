//! Serves a published UDP port. Each client address has one flow, with its own socket to one replica.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::sync::{Mutex, Notify};
use tokio::task::JoinSet;

use super::flows::FlowKey;
use super::packet_info::{self, DatagramAddresses};
use super::port::{Flow, Port};
use crate::upstream::{InFlightGuard, Upstream, UpstreamSet};

/// Enough for the largest datagram.
const DATAGRAM_BYTES: usize = 65_536;

pub(super) async fn serve(port: Port, listener: UdpSocket) {
    let closed = port.closed.clone();
    let listener = Arc::new(Listener { socket: listener, response: Mutex::new(vec![0; DATAGRAM_BYTES]), port });
    // Owns one task per flow, which relays the responses to the client.
    let mut return_paths = JoinSet::new();
    let mut datagram = vec![0; DATAGRAM_BYTES];
    loop {
        tokio::select! {
            () = closed.cancelled() => return,
            Some(_ended) = return_paths.join_next() => {}
            received = packet_info::receive(&listener.socket, &mut datagram) => {
                // An error here results from an earlier response to a client that is gone. The next datagram is
                // unaffected.
                if let Ok((length, addresses)) = received
                    && let Some(data) = datagram.get(..length)
                {
                    listener.forward(addresses, data, &mut return_paths).await;
                }
            }
        }
    }
}

struct Listener {
    port: Port,
    socket: UdpSocket,
    /// One response buffer for all flows, because a buffer per flow would use too much memory.
    response: Mutex<Vec<u8>>,
}

impl Listener {
    fn now_ms(&self) -> u64 {
        self.port.shared.clock.now_ms()
    }

    fn key_of(&self, addresses: DatagramAddresses) -> FlowKey {
        ((addresses.destination, self.port.key.1).into(), addresses.client)
    }

    /// Forwards one datagram. If it cannot be sent, it is dropped, as UDP allows.
    async fn forward(self: &Arc<Self>, addresses: DatagramAddresses, data: &[u8], return_paths: &mut JoinSet<()>) {
        let Some(upstreams) = self.port.shared.table.load().ports.get(&self.port.key).cloned() else { return };
        // Try twice, because a dead replica is detected only when the next datagram fails.
        for _ in 0..2 {
            let Some(flow) =
                self.flow_of(addresses, &upstreams).or_else(|| self.open(addresses, &upstreams, return_paths))
            else {
                return;
            };
            match flow.socket.send(data).await {
                Ok(_sent) => return,
                Err(error) => {
                    tracing::debug!(client = %addresses.client, %error, "failed to send a datagram to the replica");
                    self.eject(&flow.upstream);
                    self.end(addresses, &flow);
                }
            }
        }
    }

    /// Returns the client's flow, unless its replica is no longer usable.
    fn flow_of(&self, addresses: DatagramAddresses, upstreams: &UpstreamSet) -> Option<Arc<Flow>> {
        let now_ms = self.now_ms();
        let key = self.key_of(addresses);
        let flow = self.port.usage.flows().touch(&key, now_ms, |flow| flow.responded.load(Relaxed)).cloned()?;
        if upstreams.contains(&flow.upstream) && !flow.upstream.is_withdrawn() {
            flow.used_ms.store(now_ms, Relaxed);
            return Some(flow);
        }
        self.end(addresses, &flow);
        None
    }

    fn open(
        self: &Arc<Self>,
        addresses: DatagramAddresses,
        upstreams: &UpstreamSet,
        return_paths: &mut JoinSet<()>,
    ) -> Option<Arc<Flow>> {
        let now_ms = self.now_ms();
        let in_flight = upstreams.choose(rand::random(), now_ms, &[])?;
        let upstream = Arc::clone(in_flight.upstream());
        let flow = Arc::new(Flow {
            socket: connected(upstream.key.address).ok()?,
            upstream,
            used_ms: AtomicU64::new(now_ms),
            responded: AtomicBool::new(false),
            ended: Notify::new(),
        });
        let key = self.key_of(addresses);
        if let Some(evicted) = self.port.usage.flows().add(key, now_ms, Arc::clone(&flow)) {
            evicted.ended.notify_one();
        }
        let return_path = ReturnPath { listener: Arc::clone(self), key, flow: Arc::clone(&flow), in_flight };
        return_paths.spawn(return_path.run());
        Some(flow)
    }

    fn eject(&self, upstream: &Upstream) {
        upstream.eject(self.now_ms(), self.port.shared.limits.ejection_period);
    }

    fn end(&self, addresses: DatagramAddresses, flow: &Arc<Flow>) {
        self.port.usage.flows().remove(&self.key_of(addresses), |stored| Arc::ptr_eq(stored, flow));
        flow.ended.notify_one();
    }
}

fn connected(address: SocketAddr) -> io::Result<UdpSocket> {
    let local = match address {
        SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let socket = std::net::UdpSocket::bind(SocketAddr::new(local, 0))?;
    socket.connect(address)?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

/// Relays one flow's responses to its client. Dropping it removes the flow from the table.
struct ReturnPath {
    listener: Arc<Listener>,
    key: FlowKey,
    flow: Arc<Flow>,
    in_flight: InFlightGuard,
}

impl ReturnPath {
    /// Runs until the flow times out or is ended, or until its replica is withdrawn or gone.
    async fn run(self) {
        let limits = &self.listener.port.shared.limits;
        let withdrawn = self.in_flight.upstream().until_withdrawn();
        tokio::pin!(withdrawn);
        loop {
            let idle_timeout =
                if self.flow.responded.load(Relaxed) { limits.udp_idle_timeout } else { limits.udp_unreplied_timeout };
            let idle = Duration::from_millis(self.listener.now_ms().saturating_sub(self.flow.used_ms.load(Relaxed)));
            let Some(remaining) = idle_timeout.checked_sub(idle).filter(|remaining| !remaining.is_zero()) else {
                return;
            };
            tokio::select! {
                () = &mut withdrawn => return,
                () = self.flow.ended.notified() => return,
                () = tokio::time::sleep(remaining) => {}
                _ready = self.flow.socket.readable() => {
                    if let Err(error) = self.relay_response().await {
                        tracing::debug!(client = %self.key.1, %error, "replica of a UDP flow is unreachable");
                        self.listener.eject(&self.flow.upstream);
                        return;
                    }
                }
            }
        }
    }

    async fn relay_response(&self) -> io::Result<()> {
        let mut response = self.listener.response.lock().await;
        let length = match self.flow.socket.try_recv(&mut response) {
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        };
        self.flow.responded.store(true, Relaxed);
        self.flow.used_ms.store(self.listener.now_ms(), Relaxed);
        if let Some(data) = response.get(..length)
            && let Err(error) = packet_info::respond(
                &self.listener.socket,
                data,
                DatagramAddresses { destination: self.key.0.ip(), client: self.key.1 },
            )
            .await
        {
            tracing::debug!(client = %self.key.1, %error, "failed to send a UDP response");
        }
        Ok(())
    }
}

impl Drop for ReturnPath {
    fn drop(&mut self) {
        self.listener.port.usage.flows().remove(&self.key, |stored| Arc::ptr_eq(stored, &self.flow));
    }
}
