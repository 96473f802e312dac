//! Responds to every DNS query with the same three addresses, without parsing the question. Like the daemon's resolver,
//! it uses one thread and batched I/O.

use std::io::{IoSlice, IoSliceMut};
use std::net::UdpSocket;
use std::os::fd::AsRawFd;

use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrIn, recvmmsg, sendmmsg};

const BATCH: usize = 16;
/// Bytes 2 to 7 of a response: the flags, one question and three records (RFC 1035, 4.1.1).
const FLAGS_AND_COUNTS: [u8; 6] = [0x85, 0x80, 0, 1, 0, 3];
/// A record without its data: a pointer to the question's name, type A, class IN, a TTL of 5 s, and a length of 4
/// bytes.
const RECORD: [u8; 12] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 5, 0, 4];

/// Serves queries that end with their question, which means that they must not use EDNS.
pub(crate) fn serve(socket: &UdpSocket) -> anyhow::Result<()> {
    let records = [1, 2, 3].map(|last| [&RECORD[..], &[10, 0, 0, last]].concat()).concat();
    let mut buffers = [[0; 512]; BATCH];
    let mut receiving = MultiHeaders::<SockaddrIn>::preallocate(BATCH, None);
    let mut sending = MultiHeaders::<SockaddrIn>::preallocate(BATCH, None);
    loop {
        let mut slices = buffers.each_mut().map(|buffer| [IoSliceMut::new(buffer)]);
        let queries = recvmmsg(socket.as_raw_fd(), &mut receiving, &mut slices, MsgFlags::MSG_WAITFORONE, None)?;
        let (clients, lengths): (Vec<_>, Vec<_>) = queries.map(|query| (query.address, query.bytes)).unzip();
        let responses = Vec::from_iter(buffers.iter_mut().zip(lengths).map(|(buffer, length)| {
            buffer[2..8].copy_from_slice(&FLAGS_AND_COUNTS);
            [IoSlice::new(&buffer[..length]), IoSlice::new(&records)]
        }));
        sendmmsg(socket.as_raw_fd(), &mut sending, &responses, clients, [], MsgFlags::empty())?;
    }
}
