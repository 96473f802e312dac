//! Reads queries from the UDP socket, and prevents one network from flooding the receive queue that all networks share.
//!
//! A fixed rate limit would throttle legitimate clients on a fast node and be too high for a slow one. Nothing is
//! therefore limited until the queue is about half full. A socket filter then mutes the busiest subnet: it drops that
//! subnet's queries for one second.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_types::Subnet;
use libc::{BPF_ABS, BPF_ALU, BPF_AND, BPF_JEQ, BPF_JGT, BPF_JMP, BPF_LD, BPF_LEN, BPF_RET, SKF_NET_OFF};
use socket2::{SockFilter, SockRef};
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

use super::answer::MAX_DATAGRAM_BYTES;
use super::batches::{Datagram, Inbox};

/// The requested receive buffer size, which the kernel doubles. The buffer also holds the queries that arrive during a
/// restart.
pub(super) const QUEUE_BYTES: usize = 2 << 20;
/// Approximate kernel overhead per queued datagram.
const OVERHEAD_BYTES: usize = 1024;
const MUTE_PERIOD: Duration = Duration::from_secs(1);
const SUBNET_MASK: u32 = u32::MAX << (32 - Subnet::PREFIX);

pub(super) struct Queue<'a> {
    socket: &'a UdpSocket,
    inbox: Inbox,
    /// The first address of each muted subnet, and when it is unmuted.
    muted: BTreeMap<u32, Instant>,
    /// No subnet is muted before this time, because a full queue is then the backlog from a restart and not a flood.
    grace_period_end: Instant,
}

impl<'a> Queue<'a> {
    /// Replaces any filter that a previous daemon left on the socket.
    pub(super) fn new(socket: &'a UdpSocket) -> Self {
        let queue = Queue {
            socket,
            inbox: Inbox::new(),
            muted: BTreeMap::new(),
            grace_period_end: Instant::now() + MUTE_PERIOD,
        };
        queue.set_filter();
        queue
    }

    /// Waits for datagrams and returns those that have arrived, which may be none.
    pub(super) async fn read(&mut self) -> Vec<Datagram> {
        self.wait().await;
        let mut datagrams = Vec::new();
        let mut bytes = 0;
        while bytes < QUEUE_BYTES {
            let Ok(batch) = self.inbox.receive(self.socket) else { return datagrams };
            bytes += batch.iter().map(|(_, packet)| packet.len() + OVERHEAD_BYTES).sum::<usize>();
            datagrams.extend(batch);
        }
        if Instant::now() >= self.grace_period_end {
            self.muted.extend(busiest_subnet(&datagrams).map(|subnet| (subnet, Instant::now() + MUTE_PERIOD)));
            self.set_filter();
        }
        datagrams
    }

    async fn wait(&mut self) {
        let Some(&deadline) = self.muted.values().min() else { return drop(self.socket.readable().await) };
        drop(timeout_at(deadline, self.socket.readable()).await);
        if deadline <= Instant::now() {
            self.muted.retain(|_, until| *until > deadline);
            self.set_filter();
        }
    }

    /// Attaches a filter that drops oversized datagrams and those from muted subnets.
    fn set_filter(&self) {
        let instruction = |code: u32, value| SockFilter::new(code as u16, 0, 0, value);
        let drop_if =
            |test: u32, value| [SockFilter::new((BPF_JMP | test) as u16, 0, 1, value), instruction(BPF_RET, 0)];
        let udp_header = 8;
        let source_address = (SKF_NET_OFF + 12).cast_unsigned();
        let mut program = vec![instruction(BPF_LD | BPF_LEN, 0)];
        program.extend(drop_if(BPF_JGT, u32::from(MAX_DATAGRAM_BYTES) + udp_header));
        program.extend([instruction(BPF_LD | BPF_ABS, source_address), instruction(BPF_ALU | BPF_AND, SUBNET_MASK)]);
        program.extend(self.muted.keys().flat_map(|subnet| drop_if(BPF_JEQ, *subnet)));
        program.push(instruction(BPF_RET, u32::MAX));
        if let Err(error) = SockRef::from(self.socket).attach_filter(&program) {
            tracing::debug!(%error, "cannot attach the DNS flood filter");
        }
    }
}

fn busiest_subnet(datagrams: &[Datagram]) -> Option<u32> {
    let mut counts = BTreeMap::<u32, usize>::new();
    for (from, _) in datagrams {
        *counts.entry(from.ip().to_bits() & SUBNET_MASK).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(subnet, _)| subnet)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;
    use crate::DnsSockets;
    use crate::testing::Namespace;

    #[tokio::test(start_paused = true)]
    async fn a_flooding_subnet_is_muted_for_a_second_and_others_are_heard() {
        let Some(namespace) = Namespace::new("a_flooding_subnet_is_muted_for_a_second_and_others_are_heard") else {
            return;
        };
        namespace.shell("ip link set lo up");
        let socket = namespace.inside(|| DnsSockets::bind(653)).unwrap().udp;
        socket.set_nonblocking(true).unwrap();
        let socket = UdpSocket::from_std(socket).unwrap();
        let [loud, quiet] =
            namespace.inside(|| ["127.0.0.2:0", "127.0.0.66:0"].map(|from| std::net::UdpSocket::bind(from).unwrap()));
        let mut queue = Queue::new(&socket);
        // Returns how many datagrams from the flooding client arrive before the one from the quiet client.
        let mut heard = async |count| {
            for client in std::iter::repeat_n(&loud, count).chain([&quiet]) {
                client.send_to(b"query", "127.0.0.1:653").unwrap();
            }
            let mut senders = Vec::new();
            while senders.last() != quiet.local_addr().ok().as_ref() {
                senders.extend(queue.read().await.into_iter().map(|(from, _)| SocketAddr::from(from)));
            }
            senders.len() - 1
        };
        assert_eq!([heard(2500).await, heard(1).await], [2500, 1], "the backlog of a restart");
        tokio::time::advance(MUTE_PERIOD).await;
        assert_eq!([heard(1000).await, heard(2500).await, heard(100).await], [1000, 2500, 0]);
        tokio::time::advance(MUTE_PERIOD).await;
        heard(0).await;
        assert_eq!(heard(100).await, 100);
    }
}
