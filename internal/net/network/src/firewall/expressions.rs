//! Defines rule matches and actions, and translates them to nftables expressions. Does no I/O.
//!
//! An expression loads a value into a register or compares a register. The attribute numbers come from
//! `linux/netfilter/nf_tables.h`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::{IpNet, Ipv4Net};
use jaco_types::{Ipv6Range, Protocol, Subnet};

use crate::interfaces::{BRIDGE_PREFIX, INTERFACE_PREFIX, MESH, SANDBOX_PREFIX, sandbox_bridge};
use crate::netlink::{Attribute, big_endian, bytes, nested, octets, text};

/// Two 16-byte registers. A lookup of a pair reads from the first into the second.
const FIRST: i32 = libc::NFT_REG_1;
const SECOND: i32 = libc::NFT_REG_2;
/// Conntrack state and status bits.
const ESTABLISHED_OR_RELATED: u32 = 2 | 4;
const DESTINATION_NAT: u32 = 32;
const CONFIRMED: u32 = 8;
/// TCP flags.
const SYN: u8 = 2;
const RST: u8 = 4;
const ACK: u8 = 16;
/// The flag that makes a limit match packets that exceed it.
const OVER: i32 = 1;

#[derive(Clone)]
pub(super) struct Rule {
    pub(super) matches: Vec<Match>,
    pub(super) action: Action,
    pub(super) comment: &'static str,
    /// If set, the matches on addresses and ports apply to IPv6 instead of IPv4. The rule's IPv4 addresses are mapped
    /// into this range, and its sets are those with the suffix `6`.
    pub(super) ipv6: Option<Ipv6Range>,
}

pub(super) fn rule(matches: &[Match], action: Action, comment: &'static str) -> Rule {
    Rule { matches: matches.to_vec(), action, comment, ipv6: None }
}

/// Selects a packet's input or output interface.
#[derive(Clone, Copy)]
pub(super) enum Side {
    In,
    Out,
}

#[derive(Clone, Copy)]
pub(super) enum Interface {
    Loopback,
    Mesh,
    AnyBridge,
    /// The WireGuard interface or any of JACO's bridges.
    AnyJaco,
    /// Any sandbox bridge.
    Sandboxes,
    /// The sandbox bridge for the egress policy with this key.
    SandboxesWith([u8; 4]),
}

#[derive(Clone, Copy)]
pub(super) enum Address {
    Source,
    Destination,
}

/// A match condition. Each variant is documented with its `nft` syntax.
#[derive(Clone, Copy)]
pub(super) enum Match {
    /// `iifname "jaco0"`
    Is(Side, Interface),
    /// `iifname != "jaco0"`
    IsNot(Side, Interface),
    /// `iifname @set`
    InterfaceIn(&'static str),
    /// `iifname != @set`
    InterfaceNotIn(&'static str),
    /// `iifname . oifname @set`
    InterfacePairIn(&'static str),
    /// `iifname . ip daddr & 255.255.255.192 @set`
    SubnetIn(Side, Address, &'static str),
    /// `oifname . ip saddr @set`
    OutputAndSourceIn(&'static str),
    /// `ip daddr @set`
    InSet(Address, &'static str),
    /// `ip daddr 10.243.0.0/16`
    InRange(Address, Ipv4Net),
    /// `ip daddr 192.0.2.1` or `ip6 daddr 2001:db8::1`
    ToAddress(IpAddr),
    /// `meta nfproto ipv6`
    Ipv6,
    /// `icmpv6 type 135-136`
    NeighborDiscovery,
    /// `meta nfproto ipv4 tcp dport 53`
    ToPort(Protocol, u16),
    /// The first and the last port of a range.
    ToPorts(Protocol, u16, u16),
    /// `meta l4proto icmp`
    Icmp,
    /// `meta l4proto tcp`
    Tcp,
    /// `tcp flags & syn == 0`, after [`Match::Tcp`]
    WithoutSyn,
    /// `tcp flags & rst == 0`, after [`Match::Tcp`]
    WithoutReset,
    /// `tcp flags & (syn | ack) == syn`, after [`Match::Tcp`]
    OnlySyn,
    /// `fib daddr type local`
    ToThisHost,
    /// `fib saddr . iif oif missing`
    NoReversePath,
    /// `ct state established,related`
    Established,
    /// `ct status ! confirmed`. Matches only the first packet of a flow, whereas `ct state new` matches every packet
    /// until the first response.
    FirstPacket,
    /// `ct status dnat`
    Translated,
    /// `numgen random mod 3 0`
    OneIn(i32),
    /// `add @set { ip saddr ct count over 2000 }`
    SourceConnectionsOver { set: &'static str, connections: i32 },
    /// `add @set { ip saddr limit rate over 100/second burst 1000 packets }`
    SourceRateOver { set: &'static str, per_second: u64, burst: i32 },
}

#[derive(Clone, Copy)]
pub(super) enum Action {
    Accept,
    /// `counter`
    Count,
    /// `counter drop`
    Drop,
    Jump(&'static str),
    Dnat(SocketAddr),
    /// `dnat to 10.244.0.7`
    DnatToAddress(IpAddr),
    /// `dnat to :653`
    DnatToPort(u16),
    Snat(Ipv4Addr),
    /// `snat to ip saddr`. A connection's first NAT rule wins, even if it changes nothing.
    KeepSource,
    Masquerade,
    /// `reject with tcp reset`
    ResetTcp,
}

impl Rule {
    /// Returns the same rule for the IPv6 addresses in this range.
    pub(super) fn for_ipv6(&self, range: Ipv6Range) -> Rule {
        Rule { ipv6: Some(range), ..self.clone() }
    }

    pub(super) fn expressions(&self) -> impl Iterator<Item = Attribute> {
        let family = Family(self.ipv6);
        self.matches
            .iter()
            .flat_map(move |condition| condition.expressions(family))
            .chain(self.action.expressions(family))
    }
}

/// See [`Rule::ipv6`].
#[derive(Clone, Copy)]
struct Family(Option<Ipv6Range>);

impl Family {
    fn number(self) -> i32 {
        if self.0.is_some() { libc::NFPROTO_IPV6 } else { libc::NFPROTO_IPV4 }
    }

    fn range(self, ipv4: Ipv4Net) -> IpNet {
        self.0.map_or(ipv4.into(), |range| range.subnet(ipv4).into())
    }

    fn address(self, address: IpAddr) -> Vec<u8> {
        match address {
            IpAddr::V4(ipv4) => octets(self.range(ipv4.into()).addr()),
            IpAddr::V6(_) => octets(address),
        }
    }

    fn load(self, address: Address, register: i32) -> Attribute {
        let (source_offset, length) = if self.0.is_some() { (8, 16) } else { (12, 4) };
        let offset = match address {
            Address::Source => source_offset,
            Address::Destination => source_offset + length,
        };
        payload(register, libc::NFT_PAYLOAD_NETWORK_HEADER, offset, length)
    }

    fn lookup(self, set: &str) -> Attribute {
        lookup(&[set, if self.0.is_some() { "6" } else { "" }].concat(), 0)
    }
}

impl Match {
    fn expressions(self, family: Family) -> Vec<Attribute> {
        let is_family = |number: i32| vec![meta(libc::NFT_META_NFPROTO, FIRST), equals([number as u8])];
        let in_family = |rest: &[Attribute]| [&is_family(family.number()), rest].concat();
        // Load four bytes to match the mask size: the header length, the flags and the window.
        let tcp_flags = |flags: u8, expected: u8| {
            vec![
                payload(FIRST, libc::NFT_PAYLOAD_TRANSPORT_HEADER, 12, 4),
                mask(FIRST, [0, flags, 0, 0]),
                equals([0, expected, 0, 0]),
            ]
        };
        match self {
            Match::Is(side, interface) => vec![side.load(FIRST), equals(interface.pattern())],
            Match::IsNot(side, interface) => vec![side.load(FIRST), compare(libc::NFT_CMP_NEQ, interface.pattern())],
            Match::InterfaceIn(set) => vec![Side::In.load(FIRST), lookup(set, 0)],
            Match::InterfaceNotIn(set) => vec![Side::In.load(FIRST), lookup(set, libc::NFT_LOOKUP_F_INV)],
            Match::InterfacePairIn(set) => vec![Side::In.load(FIRST), Side::Out.load(SECOND), lookup(set, 0)],
            Match::SubnetIn(side, address, set) => {
                let netmask = family.range(Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, Subnet::PREFIX)).netmask();
                let subnet = [family.load(address, SECOND), mask(SECOND, octets(netmask))];
                in_family(&[&[side.load(FIRST)], &subnet[..], &[family.lookup(set)]].concat())
            }
            Match::OutputAndSourceIn(set) => {
                in_family(&[Side::Out.load(FIRST), family.load(Address::Source, SECOND), family.lookup(set)])
            }
            Match::InSet(address, set) => in_family(&[family.load(address, FIRST), family.lookup(set)]),
            Match::InRange(address, range) => in_family(&[
                family.load(address, FIRST),
                mask(FIRST, octets(family.range(range).netmask())),
                equals(octets(family.range(range).network())),
            ]),
            Match::ToAddress(address) => {
                let family = Family(address.is_ipv6().then_some(Ipv6Range::DEFAULT));
                let destination = vec![family.load(Address::Destination, FIRST), equals(octets(address))];
                [is_family(family.number()), destination].concat()
            }
            Match::Ipv6 => is_family(libc::NFPROTO_IPV6),
            Match::NeighborDiscovery => vec![
                meta(libc::NFT_META_L4PROTO, FIRST),
                equals([libc::IPPROTO_ICMPV6 as u8]),
                payload(FIRST, libc::NFT_PAYLOAD_TRANSPORT_HEADER, 0, 1),
                compare(libc::NFT_CMP_GTE, [135]),
                compare(libc::NFT_CMP_LTE, [136]),
            ],
            Match::ToPort(protocol, port) => in_family(&[
                meta(libc::NFT_META_L4PROTO, FIRST),
                equals([protocol_number(protocol)]),
                payload(FIRST, libc::NFT_PAYLOAD_TRANSPORT_HEADER, 2, 2),
                equals(port.to_be_bytes()),
            ]),
            Match::ToPorts(protocol, first, last) => in_family(&[
                meta(libc::NFT_META_L4PROTO, FIRST),
                equals([protocol_number(protocol)]),
                payload(FIRST, libc::NFT_PAYLOAD_TRANSPORT_HEADER, 2, 2),
                compare(libc::NFT_CMP_GTE, first.to_be_bytes()),
                compare(libc::NFT_CMP_LTE, last.to_be_bytes()),
            ]),
            Match::Icmp => vec![meta(libc::NFT_META_L4PROTO, FIRST), equals([libc::IPPROTO_ICMP as u8])],
            Match::Tcp => vec![meta(libc::NFT_META_L4PROTO, FIRST), equals([protocol_number(Protocol::Tcp)])],
            Match::WithoutSyn => tcp_flags(SYN, 0),
            Match::WithoutReset => tcp_flags(RST, 0),
            Match::OnlySyn => tcp_flags(SYN | ACK, SYN),
            Match::ToThisHost => {
                let address_type = 3;
                let of_destination = 2;
                vec![
                    numbers("fib", [FIRST, address_type, of_destination]),
                    equals(u32::from(libc::RTN_LOCAL).to_ne_bytes()),
                ]
            }
            Match::NoReversePath => {
                let interface = 1;
                let of_source = 1;
                let by_input_interface = 8;
                let whether_present = 32;
                vec![
                    numbers("fib", [FIRST, interface, of_source | by_input_interface | whether_present]),
                    equals([0; 4]),
                ]
            }
            Match::Established => connection_has(libc::NFT_CT_STATE, ESTABLISHED_OR_RELATED),
            Match::FirstPacket => {
                vec![numbers("ct", [FIRST, libc::NFT_CT_STATUS]), mask(FIRST, CONFIRMED.to_ne_bytes()), equals([0; 4])]
            }
            Match::Translated => connection_has(libc::NFT_CT_STATUS, DESTINATION_NAT),
            Match::OneIn(count) => vec![numbers("numgen", [FIRST, count, libc::NFT_NG_RANDOM]), equals([0; 4])],
            Match::SourceConnectionsOver { set, connections } => {
                let limit = [big_endian(1, connections), big_endian(2, OVER)];
                in_family(&[family.load(Address::Source, FIRST), dynset(set, "connlimit", limit)])
            }
            Match::SourceRateOver { set, per_second, burst } => {
                let rate = bytes(1, per_second.to_be_bytes());
                let unit = bytes(2, 1_u64.to_be_bytes());
                let limit = [rate, unit, big_endian(3, burst), big_endian(5, OVER)];
                in_family(&[family.load(Address::Source, FIRST), dynset(set, "limit", limit)])
            }
        }
    }
}

impl Action {
    fn expressions(self, family: Family) -> Vec<Attribute> {
        let address_register = big_endian(3, FIRST);
        let port_register = big_endian(5, SECOND);
        let nat = |kind, registers: &[Attribute]| {
            expression("nat", [&[big_endian(1, kind), big_endian(2, family.number())], registers].concat())
        };
        match self {
            Action::Accept => vec![verdict(libc::NF_ACCEPT, None)],
            Action::Count => vec![expression("counter", [])],
            Action::Drop => vec![expression("counter", []), verdict(libc::NF_DROP, None)],
            Action::Jump(chain) => vec![verdict(libc::NFT_JUMP, Some(chain))],
            Action::Dnat(target) => vec![
                constant(FIRST, family.address(target.ip())),
                constant(SECOND, target.port().to_be_bytes()),
                nat(libc::NFT_NAT_DNAT, &[address_register, port_register]),
            ],
            Action::DnatToAddress(target) => {
                vec![constant(FIRST, family.address(target)), nat(libc::NFT_NAT_DNAT, &[address_register])]
            }
            Action::DnatToPort(port) => {
                vec![constant(SECOND, port.to_be_bytes()), nat(libc::NFT_NAT_DNAT, &[port_register])]
            }
            Action::Snat(source) => {
                vec![constant(FIRST, source.octets()), nat(libc::NFT_NAT_SNAT, &[address_register])]
            }
            Action::KeepSource => {
                vec![family.load(Address::Source, FIRST), nat(libc::NFT_NAT_SNAT, &[address_register])]
            }
            Action::Masquerade => vec![expression("masq", [])],
            Action::ResetTcp => vec![numbers("reject", [libc::NFT_REJECT_TCP_RST])],
        }
    }
}

impl Side {
    fn load(self, register: i32) -> Attribute {
        match self {
            Side::In => meta(libc::NFT_META_IIFNAME, register),
            Side::Out => meta(libc::NFT_META_OIFNAME, register),
        }
    }
}

impl Interface {
    /// Returns the bytes to compare. Without trailing zeros, a name matches as a prefix.
    fn pattern(self) -> Vec<u8> {
        match self {
            Interface::Loopback => interface_key("lo"),
            Interface::Mesh => interface_key(MESH),
            Interface::AnyBridge => BRIDGE_PREFIX.into(),
            Interface::AnyJaco => INTERFACE_PREFIX.into(),
            Interface::Sandboxes => SANDBOX_PREFIX.into(),
            Interface::SandboxesWith(key) => interface_key(&sandbox_bridge(key)),
        }
    }
}

/// Returns an interface name as it is stored in a register.
pub(super) fn interface_key(name: &str) -> Vec<u8> {
    name.bytes().chain(std::iter::repeat(0)).take(libc::IFNAMSIZ).collect()
}

pub(super) fn protocol_number(protocol: Protocol) -> u8 {
    match protocol {
        Protocol::Tcp => libc::IPPROTO_TCP as u8,
        Protocol::Udp => libc::IPPROTO_UDP as u8,
    }
}

fn expression(name: &str, attributes: impl IntoIterator<Item = Attribute>) -> Attribute {
    nested(1, [text(1, name), nested(2, attributes)])
}

/// Builds an expression whose attributes 1, 2, … are these numbers.
fn numbers<const N: usize>(name: &str, values: [i32; N]) -> Attribute {
    expression(name, values.into_iter().zip(1..).map(|(value, kind)| big_endian(kind, value)))
}

/// Builds an attribute that holds a constant.
pub(super) fn data(kind: u16, value: impl AsRef<[u8]>) -> Attribute {
    nested(kind, [bytes(1, value)])
}

fn meta(key: i32, register: i32) -> Attribute {
    numbers("meta", [register, key])
}

fn payload(register: i32, header: i32, offset: i32, length: i32) -> Attribute {
    numbers("payload", [register, header, offset, length])
}

fn constant(register: i32, value: impl AsRef<[u8]>) -> Attribute {
    expression("immediate", [big_endian(1, register), data(2, value)])
}

fn mask(register: i32, bits: impl AsRef<[u8]>) -> Attribute {
    let bits = bits.as_ref();
    let from = big_endian(1, register);
    let to = big_endian(2, register);
    let length = big_endian(3, bits.len() as i32);
    let and = data(4, bits);
    let xor = data(5, vec![0; bits.len()]);
    expression("bitwise", [from, to, length, and, xor])
}

fn compare(operator: i32, value: impl AsRef<[u8]>) -> Attribute {
    expression("cmp", [big_endian(1, FIRST), big_endian(2, operator), data(3, value)])
}

fn equals(value: impl AsRef<[u8]>) -> Attribute {
    compare(libc::NFT_CMP_EQ, value)
}

/// The flags are always set, so that the self-test detects an inverted lookup.
fn lookup(set: &str, flags: i32) -> Attribute {
    expression("lookup", [text(1, set), big_endian(2, FIRST), big_endian(5, flags)])
}

/// Builds a `dynset` expression, which evaluates a stateful expression (a meter) for the key in the first register. A
/// new key is added to the set.
fn dynset(set: &str, name: &str, attributes: impl IntoIterator<Item = Attribute>) -> Attribute {
    let stateful = nested(7, [text(1, name), nested(2, attributes)]);
    expression("dynset", [text(1, set), big_endian(3, libc::NFT_DYNSET_OP_ADD), big_endian(4, FIRST), stateful])
}

fn connection_has(key: i32, bits: u32) -> Vec<Attribute> {
    vec![numbers("ct", [FIRST, key]), mask(FIRST, bits.to_ne_bytes()), compare(libc::NFT_CMP_NEQ, [0; 4])]
}

fn verdict(code: i32, chain: Option<&str>) -> Attribute {
    let verdict = nested(2, [big_endian(1, code)].into_iter().chain(chain.map(|chain| text(2, chain))));
    expression("immediate", [big_endian(1, libc::NFT_REG_VERDICT), nested(2, [verdict])])
}
