//! Receives datagrams together with their destination address, and sends responses from that address.
//!
//! Otherwise the kernel would choose the source address based on the route to the client. On a host with several
//! addresses, it may pick a different one, and the client would drop the response.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd as _;

use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// The destination and source of a client's datagram.
#[derive(Debug, Clone, Copy)]
pub(super) struct DatagramAddresses {
    /// Unspecified if the kernel did not report it, or if it cannot be the source of a response.
    pub(super) destination: IpAddr,
    pub(super) client: SocketAddr,
}

/// Makes the kernel report the destination address. An IPv6 socket receives datagrams of both families.
pub(super) fn enable(socket: &std::net::UdpSocket) -> io::Result<()> {
    setsockopt(socket, sockopt::Ipv4PacketInfo, &true)?;
    if socket.local_addr()?.is_ipv6() {
        setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)?;
    }
    Ok(())
}

/// Receives a datagram, and returns its length and addresses. Cancel safe.
pub(super) async fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, DatagramAddresses)> {
    let attempt = || {
        let mut parts = [IoSliceMut::new(buffer)];
        let mut control = nix::cmsg_space!(in_pktinfo, in6_pktinfo);
        let message =
            recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut parts, Some(&mut control), MsgFlags::empty())?;
        let client = message.address.as_ref().and_then(address_of).ok_or(io::ErrorKind::InvalidData)?;
        let destination = message
            .cmsgs()?
            .find_map(|control_message| destination_of(&control_message))
            .unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        Ok((message.bytes, DatagramAddresses { destination, client }))
    };
    socket.async_io(Interest::READABLE, attempt).await
}

fn address_of(address: &SockaddrStorage) -> Option<SocketAddr> {
    let ipv4 = address.as_sockaddr_in().map(|address| SocketAddr::from(*address));
    ipv4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::from(*address)))
}

fn destination_of(message: &ControlMessageOwned) -> Option<IpAddr> {
    if let ControlMessageOwned::Ipv4PacketInfo(info) = message {
        // For a broadcast, this field contains the host's own address.
        return Some(Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()).into());
    }
    let ControlMessageOwned::Ipv6PacketInfo(info) = message else { return None };
    let address = Ipv6Addr::from(info.ipi6_addr.s6_addr);
    (!address.is_multicast() && address.to_ipv4_mapped().is_none()).then_some(address.into())
}

pub(super) async fn respond(socket: &UdpSocket, data: &[u8], addresses: DatagramAddresses) -> io::Result<usize> {
    let parts = [IoSlice::new(data)];
    let client = SockaddrStorage::from(addresses.client);
    let send =
        |from: ControlMessage<'_>| Ok(sendmsg(socket.as_raw_fd(), &parts, &[from], MsgFlags::empty(), Some(&client))?);
    let attempt = || match addresses.destination {
        IpAddr::V4(address) => {
            let address = in_addr { s_addr: u32::from_ne_bytes(address.octets()) };
            let info = in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: address, ipi_addr: address };
            send(ControlMessage::Ipv4PacketInfo(&info))
        }
        IpAddr::V6(address) => {
            let info = in6_pktinfo { ipi6_addr: in6_addr { s6_addr: address.octets() }, ipi6_ifindex: 0 };
            send(ControlMessage::Ipv6PacketInfo(&info))
        }
    };
    socket.async_io(Interest::WRITABLE, attempt).await
}
