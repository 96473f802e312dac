//! Encodes an nftables table as netlink attributes. Does no I/O. The same attributes are used to write the table and to
//! verify the kernel's listing.
//!
//! The numbers come from `linux/netfilter/nf_tables.h`.

use super::expressions::data;
use super::table::{Element, Set, SetKind, Table};
use crate::netlink::{Attribute, Message, Received, big_endian, bytes, nested, text};

pub(super) const TABLE: &str = "jaco";
/// Size of `struct nfgenmsg`.
pub(super) const HEADER: usize = 4;

/// The attribute in which every object type names its table.
pub(super) const TABLE_NAME: u16 = 1;
pub(super) const TABLE_FLAGS: u16 = 2;
const CHAIN_NAME: u16 = 3;
const CHAIN_HOOK: u16 = 4;
const CHAIN_POLICY: u16 = 5;
const CHAIN_TYPE: u16 = 7;
pub(super) const RULE_CHAIN: u16 = 2;
const RULE_EXPRESSIONS: u16 = 4;
const RULE_USERDATA: u16 = 7;
const SET_NAME: u16 = 2;
const SET_FLAGS: u16 = 3;
const SET_KEY_TYPE: u16 = 4;
const SET_KEY_LENGTH: u16 = 5;
const SET_ID: u16 = 10;
const SET_USERDATA: u16 = 13;
const ELEMENTS: u16 = 3;
const ELEMENT_KEY: u16 = 1;
const ELEMENT_FLAGS: u16 = 3;
const ELEMENT_USERDATA: u16 = 6;

/// Maximum number of elements per message, whose list must stay below 64 KiB.
const MAX_ELEMENTS_PER_MESSAGE: usize = 256;
/// `nft` cannot read longer comments.
const MAX_COMMENT_BYTES: usize = 127;

/// Returns the netlink message type of an nftables request.
pub(super) fn kind(request: i32) -> u16 {
    (libc::NFNL_SUBSYS_NFTABLES << 8 | request) as u16
}

pub(super) fn message(request: i32, flags: u16, attributes: Vec<Attribute>) -> Message {
    Message { kind: kind(request), flags, header: vec![libc::NFPROTO_INET as u8, 0, 0, 0], attributes }
}

/// Wraps messages in a batch, which the kernel applies atomically.
pub(super) fn transaction(messages: Vec<Message>) -> Vec<Message> {
    let marker = |kind: i32| {
        [Message {
            kind: kind as u16,
            flags: 0,
            header: vec![0, 0, 0, libc::NFNL_SUBSYS_NFTABLES as u8],
            attributes: Vec::new(),
        }]
    };
    marker(libc::NFNL_MSG_BATCH_BEGIN).into_iter().chain(messages).chain(marker(libc::NFNL_MSG_BATCH_END)).collect()
}

pub(super) fn table() -> Vec<Attribute> {
    vec![text(TABLE_NAME, TABLE), big_endian(TABLE_FLAGS, 0)]
}

pub(super) fn chains(table: &Table) -> impl Iterator<Item = Vec<Attribute>> {
    table.chains.iter().map(|chain| {
        let mut attributes = vec![text(TABLE_NAME, TABLE), text(CHAIN_NAME, chain.name)];
        if let Some((kind, hook, priority)) = chain.hook {
            let hook = nested(CHAIN_HOOK, [big_endian(1, hook), big_endian(2, priority)]);
            attributes.extend([text(CHAIN_TYPE, kind), hook, big_endian(CHAIN_POLICY, libc::NF_ACCEPT)]);
        }
        attributes
    })
}

pub(super) fn rules(table: &Table) -> impl Iterator<Item = Vec<Attribute>> {
    table.chains.iter().flat_map(|chain| {
        chain.rules.iter().map(|rule| {
            let expressions = nested(RULE_EXPRESSIONS, rule.expressions());
            vec![
                text(TABLE_NAME, TABLE),
                text(RULE_CHAIN, chain.name),
                expressions,
                comment(RULE_USERDATA, rule.comment),
            ]
        })
    })
}

pub(super) fn set_name(set: &Set) -> Vec<Attribute> {
    vec![text(TABLE_NAME, TABLE), text(SET_NAME, set.name)]
}

/// Encodes a set definition. Only `nft` reads the type and the byte order, to print the elements.
pub(super) fn set(set: &Set, id: i32) -> Vec<Attribute> {
    let (address, ipv6_address) = (7, 8);
    let interface = 41;
    let (key_type, length, flags) = match set.kind {
        SetKind::Ranges => (address, 4, libc::NFT_SET_INTERVAL),
        SetKind::Ipv6Ranges => (ipv6_address, 16, libc::NFT_SET_INTERVAL),
        SetKind::Meters => (address, 4, libc::NFT_SET_EVAL),
        SetKind::Interfaces => (interface, 16, 0),
        SetKind::InterfaceAndAddress => (interface << 6 | address, 20, 0),
        SetKind::InterfaceAndIpv6Address => (interface << 6 | ipv6_address, 32, 0),
        SetKind::InterfacePairs => (interface << 6 | interface, 32, 0),
    };
    let numbers = [(SET_FLAGS, flags), (SET_KEY_TYPE, key_type), (SET_KEY_LENGTH, length), (SET_ID, id)];
    let host_byte_order = (set.kind == SetKind::Interfaces).then(|| userdata(SET_USERDATA, &1_u32.to_ne_bytes()));
    set_name(set)
        .into_iter()
        .chain(numbers.map(|(kind, value)| big_endian(kind, value)))
        .chain(host_byte_order)
        .collect()
}

/// Returns the messages that add or delete all elements of this set.
pub(super) fn elements(request: i32, set: &Set) -> Vec<Message> {
    let encode = |(element, annotation): (&Element, &String)| {
        let end = element.ends_range.then(|| big_endian(ELEMENT_FLAGS, libc::NFT_SET_ELEM_INTERVAL_END));
        let annotation = (!annotation.is_empty()).then(|| comment(ELEMENT_USERDATA, annotation));
        nested(1, [data(ELEMENT_KEY, &element.key)].into_iter().chain(end).chain(annotation))
    };
    let all: Vec<Attribute> = set.elements.iter().map(encode).collect();
    let lists = all.chunks(MAX_ELEMENTS_PER_MESSAGE).map(|list| nested(ELEMENTS, list.to_vec()));
    lists.map(|list| message(request, 0, set_name(set).into_iter().chain([list]).collect())).collect()
}

pub(super) fn read_elements(body: Received<'_>) -> impl Iterator<Item = Element> {
    body.after(HEADER).get(ELEMENTS).attributes().map(|(_, element)| Element {
        key: element.get(ELEMENT_KEY).get(1).0.to_vec(),
        ends_range: element.get(ELEMENT_FLAGS).number().is_some_and(|flags| flags != 0),
    })
}

/// Returns the total packet count of a listed rule's counters.
pub(super) fn read_packets(rule: Received<'_>) -> u64 {
    let (name, data, packets) = (1, 2, 2);
    let expressions = rule.after(HEADER).get(RULE_EXPRESSIONS).attributes().map(|(_, expression)| expression);
    let counters = expressions.filter(|expression| expression.get(name).text() == "counter");
    counters.filter_map(|counter| counter.get(data).get(packets).array()).map(u64::from_be_bytes).sum()
}

fn comment(kind: u16, comment: &str) -> Attribute {
    userdata(kind, &comment.bytes().take(MAX_COMMENT_BYTES).chain([0]).collect::<Vec<u8>>())
}

/// Encodes data that the kernel stores for `nft`: one field of type 0, with its length.
fn userdata(kind: u16, value: &[u8]) -> Attribute {
    bytes(kind, [&[0, value.len() as u8], value].concat())
}
