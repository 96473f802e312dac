//! Runs WireGuard in userspace, for kernels that lack it: one thread moves packets between a tun device and a UDP
//! socket.
//!
//! With segmentation offload, the kernel passes TCP segments of up to 64 KiB, so its overhead is paid once per roughly
//! 45 packets.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use tun_rs::{DeviceBuilder, GROTable, IDEAL_BATCH_SIZE, SyncDevice, VIRTIO_NET_HDR_LEN};

use super::config::{MTU, Peer};
use super::key::PrivateKey;
use super::tunnels::Tunnels;
use super::udp::{self, MAX_BATCH_BYTES, Udp};
use crate::interfaces::MESH;

/// The interval at which the protocol timers are checked.
const TIMER_INTERVAL: Duration = Duration::from_millis(500);
/// The timer interval when there is no traffic. A keep-alive may be delayed this long: a peer tolerates 5 s of delay,
/// and so does a NAT with a 30 s timeout.
const IDLE_TIMER_INTERVAL: Duration = Duration::from_secs(3);
/// Maximum number of reads in one direction before the other is served.
const MAX_CONSECUTIVE_READS: usize = 16;
/// Maximum number of decrypted packets that are merged and written together.
const MAX_WRITE_BATCH: usize = 64;

/// Owns the worker thread. Dropping it stops the traffic; the interface remains.
pub(super) struct UserspaceDevice {
    pub(super) listen: SocketAddr,
    commands: Sender<Command>,
    /// Wakes the thread after a command is sent.
    wake: OwnedFd,
    thread: Option<JoinHandle<()>>,
}

enum Command {
    SetPeers(Vec<Peer>),
    Stop,
}

impl UserspaceDevice {
    pub(super) fn open(key: PrivateKey, listen: SocketAddr, offload: bool) -> io::Result<Self> {
        let offload = offload
            && udp::check_offload()
                .inspect_err(
                    |error| tracing::warn!(%error, "segmentation offload does not work; the mesh runs without it"),
                )
                .is_ok();
        let udp = Udp::bind(listen, offload)?;
        let tun = DeviceBuilder::new().name(MESH).mtu(MTU).offload(offload).build_sync().map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("the kernel does not support WireGuard, and /dev/net/tun is not usable: {error}"),
            )
        })?;
        tun.persist()?;
        tun.set_nonblocking(true)?;
        let wake = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        let (woken, (commands, received)) = (wake.try_clone()?, mpsc::channel());
        let thread = std::thread::Builder::new().name("mesh".to_owned()).spawn(move || {
            if let Err(error) = Worker::new(tun, udp, Tunnels::new(key)).run(&received, &woken) {
                tracing::warn!(%error, "the mesh device failed and will be set up again");
            }
        })?;
        Ok(UserspaceDevice { listen, commands, wake, thread: Some(thread) })
    }

    /// Fails if the thread has exited.
    pub(super) fn set_peers(&self, peers: &[Peer]) -> io::Result<()> {
        self.command(Command::SetPeers(peers.to_vec()))
    }

    fn command(&self, command: Command) -> io::Result<()> {
        self.commands.send(command).map_err(|_| ErrorKind::BrokenPipe)?;
        rustix::io::write(&self.wake, &1_u64.to_ne_bytes())?;
        Ok(())
    }
}

impl Drop for UserspaceDevice {
    fn drop(&mut self) {
        let _best_effort = self.command(Command::Stop);
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the mesh device thread panicked");
        }
    }
}

struct Worker {
    tun: TunWriter,
    udp: Udp,
    tunnels: Tunnels,
    /// The buffer for one read from either side.
    buffer: Vec<u8>,
    /// The packets into which a large segment is split.
    segments: Vec<Vec<u8>>,
}

impl Worker {
    fn new(device: SyncDevice, udp: Udp, tunnels: Tunnels) -> Self {
        Worker {
            tun: TunWriter {
                device,
                flows: GROTable::default(),
                packets: Vec::new(),
                pending: 0,
                max_batch: MAX_WRITE_BATCH,
            },
            udp,
            tunnels,
            buffer: vec![0; VIRTIO_NET_HDR_LEN + MAX_BATCH_BYTES],
            segments: vec![vec![0; MTU.into()]; IDEAL_BATCH_SIZE],
        }
    }

    fn run(mut self, commands: &Receiver<Command>, wake: &OwnedFd) -> io::Result<()> {
        let mut last_tick = Instant::now();
        let mut interval = TIMER_INTERVAL;
        self.tunnels.tick(&mut self.udp);
        loop {
            self.udp.flush();
            let [from_host, from_peers, woken] = self.wait(wake, last_tick + interval)?;
            if woken {
                rustix::io::read(wake, &mut [0; 8])?;
                loop {
                    match commands.try_recv() {
                        Ok(Command::SetPeers(peers)) => self.tunnels.set_peers(peers),
                        Ok(Command::Stop) | Err(TryRecvError::Disconnected) => return Ok(()),
                        Err(TryRecvError::Empty) => break,
                    }
                }
            }
            // Tick before handling any packet, because the protocol timestamps packets with its last tick.
            if woken || last_tick.elapsed() >= TIMER_INTERVAL {
                last_tick = Instant::now();
                self.tunnels.tick(&mut self.udp);
            }
            if from_peers {
                self.receive();
            }
            // Also read after a receive, because the host usually responds to a packet during the write that delivers
            // it.
            if from_host || from_peers {
                self.send()?;
            }
            let is_busy = from_host || from_peers || self.tunnels.may_retry_handshake(last_tick);
            interval = if is_busy { TIMER_INTERVAL } else { IDLE_TIMER_INTERVAL };
        }
    }

    /// Waits, and returns which of the device, the socket and `wake` are readable.
    fn wait(&self, wake: &OwnedFd, deadline: Instant) -> io::Result<[bool; 3]> {
        let mut sources = [
            PollFd::new(&self.tun.device, PollFlags::IN),
            PollFd::new(&self.udp.socket, PollFlags::IN),
            PollFd::new(wake, PollFlags::IN),
        ];
        let timeout =
            Timespec::try_from(deadline.saturating_duration_since(Instant::now())).map_err(io::Error::other)?;
        rustix::io::retry_on_intr(|| poll(&mut sources, Some(&timeout)))?;
        Ok(sources.map(|source| !source.revents().is_empty()))
    }

    fn send(&mut self) -> io::Result<()> {
        let mut sizes = [0; IDEAL_BATCH_SIZE];
        for _ in 0..MAX_CONSECUTIVE_READS {
            let count = match self.tun.device.recv_multiple(&mut self.buffer, &mut self.segments, &mut sizes, 0) {
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                // The interface was deleted.
                Err(error) if error.raw_os_error() == Some(libc::EBADFD) => return Err(error),
                // A container sent a segment that cannot be split.
                Err(_) => 0,
            };
            for (segment, size) in self.segments.iter().zip(sizes).take(count) {
                self.tunnels.encrypt(segment.get(..size).unwrap_or_default(), &mut self.udp);
            }
        }
        Ok(())
    }

    fn receive(&mut self) {
        for _ in 0..MAX_CONSECUTIVE_READS {
            let Some((from, datagrams)) = self.udp.receive(&mut self.buffer) else { break };
            for packet in datagrams.filter_map(|datagram| self.tunnels.decrypt(from, datagram, &mut self.udp)) {
                self.tun.push(&packet);
            }
        }
        self.tun.flush();
    }
}

/// Batches packets for the host, so that packets of the same connection can be merged.
struct TunWriter {
    device: SyncDevice,
    flows: GROTable,
    /// Buffers, of which the first `pending` hold a packet. Each has capacity for the packets that are merged into it.
    packets: Vec<Vec<u8>>,
    pending: usize,
    max_batch: usize,
}

impl TunWriter {
    fn push(&mut self, packet: &[u8]) {
        if self.pending == self.packets.len() {
            self.packets.push(Vec::with_capacity(VIRTIO_NET_HDR_LEN + MAX_BATCH_BYTES));
        }
        let buffer = &mut self.packets[self.pending];
        buffer.resize(VIRTIO_NET_HDR_LEN, 0);
        buffer.extend_from_slice(packet);
        self.pending += 1;
        if self.pending >= self.max_batch {
            self.flush();
        }
    }

    fn flush(&mut self) {
        let pending = std::mem::take(&mut self.pending);
        let written = self.device.send_multiple(&mut self.flows, &mut self.packets[..pending], VIRTIO_NET_HDR_LEN);
        if pending > 1 && written.is_err_and(|error| error.raw_os_error() == Some(libc::EINVAL)) {
            tracing::warn!("the kernel rejects merged packets; the mesh will write packets individually");
            self.max_batch = 1;
        }
    }
}
