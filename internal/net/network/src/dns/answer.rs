//! Parses a DNS query, resolves it from the name table, and encodes the response. Does no I/O.

use std::iter;
use std::net::{Ipv4Addr, Ipv6Addr};

use hickory_proto::op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode, emit_message_parts};
use hickory_proto::rr::rdata::{AAAA, PTR, SOA, SRV};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};
use jaco_types::Protocol;

use super::address_record::AddressRecord;
use super::table::{Client, DOMAIN, NameTable, Target};

/// How long a client may cache a response and a negative response, in seconds.
const TTL: u32 = 5;
const NEGATIVE_TTL: u32 = 1;
/// Maximum size of a UDP response, and of any query.
pub(super) const MAX_DATAGRAM_BYTES: u16 = 1232;
/// Maximum number of records in a response. Rotation ensures that every replica appears in some responses.
const MAX_RECORDS: usize = 1024;

/// A query with exactly one question.
#[derive(Debug)]
pub(crate) struct Request {
    metadata: Metadata,
    pub(super) question: Query,
    edns: Option<Edns>,
    /// The maximum response size that the client accepts.
    max_response_bytes: u16,
}

impl Request {
    /// Parses a packet. The error is the response to send for a malformed packet, if any.
    pub(crate) fn read(packet: &[u8], transport: Protocol) -> Result<Request, Option<Vec<u8>>> {
        let &[id_high, id_low, flags, _, ref counts @ ..] = packet.first_chunk::<12>().ok_or(None)?;
        // Responding to a response could cause an endless loop.
        if flags & 0x80 != 0 {
            return Err(None);
        }
        let error_response =
            |code| Message::error_msg(u16::from_be_bytes([id_high, id_low]), OpCode::Query, code).to_vec().ok();
        // Allow one question and at most an EDNS record. The parser would allocate memory for any record count that the
        // header claims.
        let is_plain = matches!(counts, [0, 1, 0, 0, 0, 0, 0, 0 | 1]);
        let message = is_plain.then(|| Message::from_vec(packet).ok()).flatten();
        let mut message = message.ok_or_else(|| error_response(ResponseCode::FormErr))?;
        let question = message.queries.pop().ok_or(None)?;
        let is_transfer = matches!(question.query_type, RecordType::AXFR | RecordType::IXFR);
        if message.metadata.op_code != OpCode::Query || question.query_class != DNSClass::IN || is_transfer {
            return Err(error_response(ResponseCode::NotImp));
        }
        let max_response_bytes = match transport {
            Protocol::Udp => message.max_payload().min(MAX_DATAGRAM_BYTES),
            Protocol::Tcp => u16::MAX,
        };
        Ok(Request { metadata: message.metadata, question, edns: message.edns, max_response_bytes })
    }

    /// Builds the query for an upstream server. It omits the client's options, so that the response is valid for every
    /// client.
    pub(super) fn for_upstream(&self) -> Message {
        let mut query = Message::new(0, MessageType::Query, OpCode::Query);
        query.metadata.recursion_desired = true;
        query.metadata.checking_disabled = self.metadata.checking_disabled;
        query
            .add_query(Query::query(self.question.name.to_lowercase(), self.question.query_type))
            .set_edns(self.server_edns());
        query
    }

    /// Returns the queried name in lowercase.
    pub(super) fn name(&self) -> String {
        lower_case(&self.question.name)
    }

    fn server_edns(&self) -> Edns {
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_DATAGRAM_BYTES)
            .set_dnssec_ok(self.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok));
        edns
    }

    /// Encodes the response, and marks it as truncated if the records do not fit.
    pub(super) fn reply(self, content: Content) -> Option<Vec<u8>> {
        let mut packet = Vec::with_capacity(512);
        let mut encoder = BinEncoder::new(&mut packet);
        encoder.set_max_size(self.max_response_bytes);
        let edns = self.edns.is_some().then(|| self.server_edns());
        match content {
            Content::Addresses(records) => {
                let mut metadata = Metadata::new(0, MessageType::Response, OpCode::Query);
                metadata.authoritative = true;
                emit_message_parts(
                    &self.as_reply(metadata),
                    &mut iter::once(&self.question),
                    &mut records.iter(),
                    &mut iter::empty::<&Record>(),
                    &mut iter::empty::<&Record>(),
                    edns.as_ref(),
                    None,
                    &mut encoder,
                )
                .ok()?;
            }
            Content::Other(mut message) => {
                message.metadata = self.as_reply(message.metadata);
                message.edns = edns;
                message.queries = vec![self.question];
                message.emit(&mut encoder).ok()?;
            }
        }
        let length = encoder.offset();
        packet.truncate(length);
        Some(packet)
    }

    fn as_reply(&self, mut metadata: Metadata) -> Metadata {
        metadata.id = self.metadata.id;
        metadata.recursion_desired = self.metadata.recursion_desired;
        metadata.recursion_available = true;
        metadata
    }
}

/// The content of a response.
pub(super) enum Content {
    /// The addresses of a name in the table; at least one.
    Addresses(Vec<AddressRecord>),
    /// The response code and the records of this message.
    Other(Message),
}

pub(super) fn servfail() -> Message {
    Message::error_msg(0, OpCode::Query, ResponseCode::ServFail)
}

pub(super) fn nxdomain() -> Message {
    let mut answer = Message::error_msg(0, OpCode::Query, ResponseCode::NXDomain);
    answer.authorities.push(start_of_authority());
    answer
}

/// An answer from the table.
pub(crate) struct Answer<'a> {
    pub(super) content: Content,
    /// The queried name, in lowercase and without the cluster domain.
    pub(crate) name: String,
    /// The replicas that the name resolves to, regardless of the query type.
    pub(crate) targets: Vec<Target<'a>>,
    /// Whether the name is a service name that has no address for this client.
    pub(crate) is_miss: bool,
}

/// Resolves a query from the table, rotating the records by `rotation` positions. Returns `None` if the query must be
/// forwarded upstream.
pub(crate) fn from_table<'a>(
    table: &NameTable,
    client: &'a Client,
    request: &Request,
    rotation: usize,
) -> Option<Answer<'a>> {
    let Query { name: queried, query_type, .. } = &request.question;
    let text = request.name();
    let relative_name =
        text.strip_suffix(DOMAIN).and_then(|rest| if rest.is_empty() { Some(rest) } else { rest.strip_suffix('.') });
    let name = relative_name.unwrap_or(&text);
    let resolve = |name| client.resolve(name).map(|targets| rotated(targets, rotation));
    // Service names from other deployments are forwarded upstream. Otherwise, a service `github` in a deployment `com`
    // would shadow that domain.
    let is_own_service = |name: &str| {
        table.all_services.contains(name)
            && name.strip_suffix(&client.deployment).is_some_and(|rest| rest.ends_with('.'))
    };
    let is_in_deployment =
        |name: &str| is_own_service(name) || is_own_service(&format!("{name}.{}", client.deployment));
    let is_cluster_name = |name: &str| relative_name.is_some() || is_in_deployment(name);
    let mut name_targets = resolve(name);
    if *query_type == RecordType::A
        && let Some(targets) = name_targets.take_if(|targets| !targets.is_empty())
    {
        let records = targets.iter().take(MAX_RECORDS).map(|target| AddressRecord::new(target.address, TTL));
        let content = Content::Addresses(records.collect());
        return Some(Answer { content, name: name.to_owned(), targets, is_miss: false });
    }
    let pointer = |target: Target<'_>| dns_name(&target.full_name()).map(|name| vec![RData::PTR(PTR(name))]);
    let (kind, records) = if let Some(targets) = &name_targets {
        // The name exists, even if it has no record of the queried type.
        let addresses = targets.iter().filter_map(|target| target.ipv6_address);
        (RecordType::AAAA, Some(addresses.map(|address| RData::AAAA(AAAA(address))).collect()))
    } else if let Some(address) =
        reversed_address(name).filter(|address| table.cluster_ranges.iter().any(|range| range.contains(address)))
    {
        (RecordType::PTR, client.reverse(address.into()).and_then(pointer))
    } else if let Some(target) = reversed_ipv6_address(name).and_then(|address| client.reverse(address.into())) {
        (RecordType::PTR, pointer(target))
    } else if let Some((port, protocol, service)) = parse_srv_name(name) {
        let targets = resolve(service);
        if targets.is_none() && !is_cluster_name(service) {
            return None;
        }
        (RecordType::SRV, targets.map(|targets| service_records(&targets, port, protocol)))
    } else if is_cluster_name(name) {
        (*query_type, name.is_empty().then(Vec::new))
    } else {
        return None;
    };
    let code = if records.is_some() { ResponseCode::NoError } else { ResponseCode::NXDomain };
    let mut answer = Message::error_msg(0, OpCode::Query, code);
    answer.metadata.authoritative = true;
    if *query_type == kind {
        let records = records.into_iter().flatten().take(MAX_RECORDS);
        answer.answers = records.map(|data| Record::from_rdata(queried.clone(), TTL, data)).collect();
    }
    if answer.answers.is_empty() {
        answer.authorities.push(start_of_authority());
    }
    let is_miss = name_targets.as_ref().map_or_else(|| is_in_deployment(name), Vec::is_empty);
    Some(Answer {
        content: Content::Other(answer),
        name: name.to_owned(),
        targets: name_targets.unwrap_or_default(),
        is_miss,
    })
}

/// Rotates each group of targets that have the same distance.
fn rotated(mut targets: Vec<Target<'_>>, rotation: usize) -> Vec<Target<'_>> {
    for group in targets.chunk_by_mut(|a, b| a.distance == b.distance) {
        group.rotate_left(rotation % group.len());
    }
    targets
}

fn lower_case(name: &Name) -> String {
    let mut text = String::with_capacity(name.len());
    for label in name {
        text.extend(label.iter().map(|byte| char::from(byte.to_ascii_lowercase())));
        text.push('.');
    }
    text.pop();
    text
}

fn dns_name(text: &str) -> Option<Name> {
    Name::from_labels(text.split('.').map(str::as_bytes)).ok()
}

/// Parses the address from a name such as `4.3.2.1.in-addr.arpa`.
fn reversed_address(name: &str) -> Option<Ipv4Addr> {
    let reversed: Ipv4Addr = name.strip_suffix(".in-addr.arpa")?.parse().ok()?;
    Some(u32::from(reversed).swap_bytes().into())
}

/// Parses the address from a name with 32 hexadecimal digits under `ip6.arpa`.
fn reversed_ipv6_address(name: &str) -> Option<Ipv6Addr> {
    let digits: String = name.strip_suffix(".ip6.arpa").filter(|rest| rest.len() == 63)?.rsplit('.').collect();
    u128::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 32).map(Ipv6Addr::from_bits)
}

/// Parses an SRV name such as `_8080._tcp.web`. The port is `None` if the first label is a word, as in
/// `_http._tcp.web`.
fn parse_srv_name(name: &str) -> Option<(Option<u16>, Protocol, &str)> {
    let (port, rest) = name.strip_prefix('_')?.split_once("._")?;
    let (protocol, service) = rest.split_once('.')?;
    let protocol = [Protocol::Tcp, Protocol::Udp].into_iter().find(|candidate| candidate.as_str() == protocol)?;
    Some((port.parse().ok(), protocol, service))
}

fn service_records(targets: &[Target<'_>], port: Option<u16>, protocol: Protocol) -> Vec<RData> {
    let records = targets.iter().flat_map(|target| {
        let candidate = target
            .service
            .ports
            .iter()
            .filter(move |(candidate, _)| port.is_none() && *candidate == protocol)
            .map(|(_, port)| *port);
        candidate.chain(port).filter_map(|port| Some(RData::SRV(SRV::new(0, 1, port, dns_name(&target.full_name())?))))
    });
    records.take(MAX_RECORDS).collect()
}

/// Returns the SOA record that sets the TTL of a negative response. Its owner is the root, which is an ancestor of
/// every name.
fn start_of_authority() -> Record {
    Record::from_rdata(
        Name::root(),
        NEGATIVE_TTL,
        RData::SOA(SOA::new(Name::root(), Name::root(), 1, 0, 0, 0, NEGATIVE_TTL)),
    )
}
