//! Sends and receives the userspace device's datagrams, in batches of up to 64 KiB per system call.

use std::io::{self, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use rustix::net::sockopt;

use super::tunnels::Wire;

/// The maximum size of a datagram batch that the kernel accepts or returns.
pub(super) const MAX_BATCH_BYTES: usize = 65_535;
/// Space reserved for the headers that count toward the batch size.
const HEADER_BYTES: usize = 100;
/// The socket buffer size. The default buffers overflow within a millisecond at full speed.
const QUEUE_BYTES: usize = 4 << 20;

pub(super) struct Udp {
    pub(super) socket: UdpSocket,
    state: UdpSocketState,
    offload: bool,
    /// Datagrams waiting to be sent together. They have the same destination and size; only the last may be shorter.
    batch: Vec<u8>,
    receiver: SocketAddr,
    segment_bytes: usize,
}

impl Udp {
    pub(super) fn bind(address: SocketAddr, offload: bool) -> io::Result<Self> {
        let socket = UdpSocket::bind(address)?;
        let state = UdpSocketState::new((&socket).into())?;
        // Both calls fail in a user namespace, where the device is merely slower.
        let _ = sockopt::set_socket_recv_buffer_size_force(&socket, QUEUE_BYTES);
        let _ = sockopt::set_socket_send_buffer_size_force(&socket, QUEUE_BYTES);
        Ok(Udp { socket, state, offload, batch: Vec::new(), receiver: address, segment_bytes: 0 })
    }

    /// Receives the next datagrams from one sender, or returns `None` if there are none.
    pub(super) fn receive<'a>(&self, buffer: &'a mut [u8]) -> Option<(SocketAddr, std::slice::Chunks<'a, u8>)> {
        let mut meta = [RecvMeta::default()];
        self.state.recv((&self.socket).into(), &mut [IoSliceMut::new(buffer)], &mut meta).ok()?;
        let [RecvMeta { addr, len, stride, .. }] = meta;
        Some((addr, buffer.get(..len)?.chunks(stride.max(1))))
    }

    /// Sends the pending datagrams. A datagram that cannot be sent is dropped, as on any link.
    pub(super) fn flush(&mut self) {
        if self.batch.is_empty() {
            return;
        }
        let send = |contents, segment_size| {
            let transmit = Transmit { destination: self.receiver, ecn: None, contents, segment_size, src_ip: None };
            self.state.try_send((&self.socket).into(), &transmit)
        };
        if self.batch.len() == self.segment_bytes || send(&self.batch, Some(self.segment_bytes)).is_err() {
            self.batch.chunks(self.segment_bytes).for_each(|datagram| drop(send(datagram, None)));
        }
        self.batch.clear();
    }
}

impl Wire for Udp {
    fn send(&mut self, to: SocketAddr, datagram: &[u8]) {
        let fits = self.offload
            && to == self.receiver
            && datagram.len() <= self.segment_bytes
            && self.batch.len().is_multiple_of(self.segment_bytes)
            && self.batch.len() < self.segment_bytes * self.state.max_gso_segments()
            && self.batch.len() + datagram.len() <= MAX_BATCH_BYTES - HEADER_BYTES;
        if !fits || self.batch.is_empty() {
            self.flush();
            (self.receiver, self.segment_bytes) = (to, datagram.len());
        }
        self.batch.extend_from_slice(datagram);
    }
}

/// Sends a batch over loopback and checks that it arrives as the same datagrams. Some kernels advertise the offload but
/// corrupt the data.
pub(super) fn check_offload() -> io::Result<()> {
    let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let mut sender = Udp::bind(loopback, true)?;
    let receiver = UdpSocket::bind(loopback)?;
    receiver.set_read_timeout(Some(Duration::from_millis(200)))?;
    let data: Vec<u8> = (0..=250).cycle().take(10_000).collect();
    for datagram in data.chunks(1200) {
        sender.send(receiver.local_addr()?, datagram);
    }
    sender.flush();
    let mut buffer = [0; 2048];
    for datagram in data.chunks(1200) {
        let length = receiver.recv(&mut buffer)?;
        if buffer[..length] != *datagram {
            return Err(io::ErrorKind::InvalidData.into());
        }
    }
    Ok(())
}
