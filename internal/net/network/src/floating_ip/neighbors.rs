//! Announces and probes an address on an Ethernet network: with ARP for IPv4 (RFC 5227), and with neighbor discovery for
//! IPv6 (RFC 4861).

use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use nix::sys::socket::LinkAddr;
use socket2::{Domain, Protocol, Socket, Type};

pub(super) type Mac = [u8; 6];

/// As in RFC 5227. A probe can be lost, and Linux ignores IPv6 probes for a moment after an address is added, because it
/// joins the address's multicast group asynchronously.
const PROBES: u32 = 3;

const ETHER_TYPE_ARP: u16 = 0x0806;
/// The fixed start of an ARP request: Ethernet, IPv4, their address lengths, and the operation.
const ARP_REQUEST: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, 1];
/// The offset of the sender's MAC address in an ARP frame. The sender's IP address follows it.
const ARP_SENDER: usize = 22;

const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// The advertisement flag that makes a receiver replace its cached MAC address.
const OVERRIDE: u8 = 0x20;
const SOURCE_MAC_OPTION: u8 = 1;
const TARGET_MAC_OPTION: u8 = 2;
/// Receivers reject any other hop limit, because the message could have come through a router.
const HOP_LIMIT: u32 = 255;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// A socket for the neighbor protocol of one address on one interface.
pub(super) struct Neighbors {
    socket: Socket,
    address: IpAddr,
    index: u32,
    mac: Mac,
}

impl Neighbors {
    pub(super) fn open(address: IpAddr, link: LinkAddr) -> io::Result<Neighbors> {
        let Some(mac) = link.addr().filter(|_| link.hatype() == libc::ARPHRD_ETHER) else {
            return Err(io::Error::other("the interface is not an Ethernet interface"));
        };
        let index = link.ifindex() as u32;
        let socket = if address.is_ipv4() {
            let socket = Socket::new(Domain::PACKET, Type::RAW, Some(i32::from(ETHER_TYPE_ARP.to_be()).into()))?;
            nix::sys::socket::bind(socket.as_raw_fd(), &link)?;
            socket
        } else {
            let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
            socket.set_multicast_hops_v6(HOP_LIMIT)?;
            socket.set_multicast_loop_v6(false)?;
            socket
        };
        Ok(Neighbors { socket, address, index, mac })
    }

    pub(super) fn announce(&self) -> io::Result<()> {
        match self.address {
            IpAddr::V4(address) => self.send_arp(address, address),
            IpAddr::V6(address) => self.send_icmp([ADVERTISEMENT, OVERRIDE, TARGET_MAC_OPTION], address, ALL_NODES),
        }
    }

    /// Asks who has the address, without changing any cache's entry for it. Returns the first response that `is_other`
    /// accepts.
    pub(super) fn probe(&self, timeout: Duration, is_other: impl Fn(&Mac) -> bool) -> io::Result<Option<Mac>> {
        for _ in 0..PROBES {
            self.send_probe()?;
            if let Some(mac) = self.receive_owner(timeout / PROBES, &is_other)? {
                return Ok(Some(mac));
            }
        }
        Ok(None)
    }

    fn send_probe(&self) -> io::Result<()> {
        match self.address {
            IpAddr::V4(address) => self.send_arp(Ipv4Addr::UNSPECIFIED, address),
            IpAddr::V6(address) => {
                let [.., high, low] = address.segments();
                let solicited_node = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | high, low);
                self.send_icmp([SOLICITATION, 0, SOURCE_MAC_OPTION], address, solicited_node)
            }
        }
    }

    fn receive_owner(&self, timeout: Duration, is_other: impl Fn(&Mac) -> bool) -> io::Result<Option<Mac>> {
        let deadline = Instant::now() + timeout;
        let mut packet = [0; 128];
        // A timeout that rounds to zero would mean no timeout.
        while let Some(left) = deadline.checked_duration_since(Instant::now()).filter(|left| left.as_millis() > 0) {
            self.socket.set_read_timeout(Some(left))?;
            let length = match (&self.socket).read(&mut packet) {
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                    continue;
                }
                read => read?,
            };
            if let Some(mac) = packet.get(..length).and_then(|packet| owner(packet, self.address)).filter(&is_other) {
                return Ok(Some(mac));
            }
        }
        Ok(None)
    }

    fn send_arp(&self, sender: Ipv4Addr, target: Ipv4Addr) -> io::Result<()> {
        let header = [&[0xff; 6][..], &self.mac, &ETHER_TYPE_ARP.to_be_bytes()].concat();
        let frame = [&header[..], &ARP_REQUEST, &self.mac, &sender.octets(), &[0; 6], &target.octets()].concat();
        self.socket.send(&frame).map(drop)
    }

    /// The kernel fills in the checksum.
    fn send_icmp(&self, [kind, flags, option]: [u8; 3], target: Ipv6Addr, to: Ipv6Addr) -> io::Result<()> {
        let message = [&[kind, 0, 0, 0, flags, 0, 0, 0][..], &target.octets(), &[option, 1], &self.mac].concat();
        self.socket.send_to(&message, &SocketAddrV6::new(to, 0, 0, self.index).into()).map(drop)
    }
}

/// Returns the MAC address of the host that claims `address` in this ARP frame or ICMPv6 message.
fn owner(packet: &[u8], address: IpAddr) -> Option<Mac> {
    match address {
        IpAddr::V4(address) => {
            let (mac, sender) = packet.get(ARP_SENDER..)?.split_first_chunk()?;
            sender.starts_with(&address.octets()).then_some(*mac)
        }
        IpAddr::V6(address) => {
            let is_advertisement = packet.first() == Some(&ADVERTISEMENT);
            let options = packet.get(8..).filter(|_| is_advertisement)?.strip_prefix(&address.octets())?;
            options.strip_prefix(&[TARGET_MAC_OPTION, 1])?.first_chunk().copied()
        }
    }
}
