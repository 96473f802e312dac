//! Receives and sends multiple datagrams per system call. One call per datagram would cost a sixth of the resolver's
//! time.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddrV4;
use std::os::fd::AsRawFd;

use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrIn, recvmmsg};
use rustix::net::{MMsgHdr, SendAncillaryBuffer, SendFlags, SocketAddrAny, sendmmsg};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use super::answer::MAX_DATAGRAM_BYTES;

/// Maximum number of datagrams per call. The first response in a batch waits until the last one is built.
pub(super) const BATCH_SIZE: usize = 16;

/// The client's address and the payload.
pub(super) type Datagram = (SocketAddrV4, Vec<u8>);

/// Receive buffers for one batch of queries.
pub(super) struct Inbox(Vec<[u8; MAX_DATAGRAM_BYTES as usize]>);

impl Inbox {
    pub(super) fn new() -> Self {
        Inbox(vec![[0; MAX_DATAGRAM_BYTES as usize]; BATCH_SIZE])
    }

    /// Receives one batch without blocking. Fails if nothing has arrived.
    pub(super) fn receive(&mut self, socket: &UdpSocket) -> io::Result<Vec<Datagram>> {
        let mut headers = MultiHeaders::<SockaddrIn>::preallocate(BATCH_SIZE, None);
        let mut slices: Vec<[IoSliceMut<'_>; 1]> = self.0.iter_mut().map(|buffer| [IoSliceMut::new(buffer)]).collect();
        let senders = socket.try_io(Interest::READABLE, || {
            let received = recvmmsg(socket.as_raw_fd(), &mut headers, &mut slices, MsgFlags::MSG_DONTWAIT, None)?;
            Ok(Vec::from_iter(received.map(|message| (message.address, message.bytes))))
        })?;
        let filled = senders.into_iter().zip(&self.0);
        Ok(filled.filter_map(|((from, length), buffer)| Some((from?.into(), buffer.get(..length)?.to_vec()))).collect())
    }
}

/// Sends without blocking. If the kernel rejects a response, it is dropped and its client retries; the others are still
/// sent.
pub(super) fn send(socket: &UdpSocket, replies: &[Datagram]) {
    let mut parts: Vec<_> = replies
        .iter()
        .map(|(to, bytes)| (SocketAddrAny::from(*to), [IoSlice::new(bytes)], SendAncillaryBuffer::default()))
        .collect();
    let mut messages: Vec<MMsgHdr<'_>> =
        parts.iter_mut().map(|(to, bytes, control)| MMsgHdr::new_with_addr(to, bytes, control)).collect();
    let mut done = 0;
    while let Some(rest) = messages.get_mut(done..).filter(|rest| !rest.is_empty()) {
        // The call fails only if its first message does.
        done += sendmmsg(socket, rest, SendFlags::DONTWAIT).unwrap_or(1).max(1);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use super::*;

    async fn socket() -> (UdpSocket, SocketAddrV4) {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let SocketAddr::V4(address) = socket.local_addr().unwrap() else { panic!("it is IPv4") };
        (socket, address)
    }

    #[tokio::test]
    async fn rejected_response_does_not_block_the_others() {
        let ((sender, from), (receiver, to)) = (socket().await, socket().await);
        let sent: Vec<Vec<u8>> = (0..BATCH_SIZE + 3).map(|length| vec![7; length]).collect();
        let mut replies: Vec<Datagram> = sent.iter().map(|bytes| (to, bytes.clone())).collect();
        for position in [0, 5] {
            replies.insert(position, (SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0), b"to no port".to_vec()));
        }
        send(&sender, &replies);
        let (mut inbox, mut received) = (Inbox::new(), Vec::new());
        while received.len() < sent.len() {
            receiver.readable().await.unwrap();
            received.extend(inbox.receive(&receiver).unwrap_or_default());
        }
        assert_eq!(received, Vec::from_iter(sent.into_iter().map(|bytes| (from, bytes))));
    }
}
