//! Tests the resolver on loopback, with fake upstream servers.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::CNAME;
use hickory_proto::rr::{RData, Record};
use ipnet::Ipv4Net;
use tokio::sync::watch;

use super::*;
use crate::dns::cache::Cache;
use crate::dns::forward::Forwarder;
use crate::dns::quotas::MAX_PER_NETWORK;
use crate::dns::server::{DnsSockets, Resolver};
use crate::dns::table::{Client, NameTable, Zone};

fn socket(address: &str) -> UdpSocket {
    let socket = UdpSocket::bind((address, 0)).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    socket
}

/// Returns sockets on a free port, and their address. Retries, because a free TCP port may be in use for UDP.
fn free_sockets() -> (DnsSockets, SocketAddr) {
    let sockets = (0..20).find_map(|_| DnsSockets::bind(0).ok()).unwrap();
    let address = ([127, 0, 0, 1], sockets.udp.local_addr().unwrap().port()).into();
    (sockets, address)
}

/// Starts a resolver for the networks 127.0.0.0/26 and 127.0.1.0/26.
fn resolver(upstreams: Vec<SocketAddr>, timeout: Duration) -> (Resolver, SocketAddr) {
    let mut table = NameTable::default();
    for subnet in ["127.0.0.0/26", "127.0.1.0/26"].map(|subnet| subnet.parse::<Ipv4Net>().unwrap()) {
        let client = Client { zones: vec![Arc::new(Zone::new(subnet, false, None))], ..Client::default() };
        table.by_subnet.insert(subnet.network(), (subnet, Arc::new(client)));
    }
    let (sockets, address) = free_sockets();
    let (table, forwarder) = (watch::channel(Arc::new(table)).1, Forwarder::new(upstreams, timeout));
    (Resolver::start(sockets, table, forwarder, Default::default()).unwrap(), address)
}

fn receive(socket: &UdpSocket) -> (Message, SocketAddr) {
    let mut buffer = [0; 2048];
    let (length, from) = socket.recv_from(&mut buffer).unwrap();
    (Message::from_vec(&buffer[..length]).unwrap(), from)
}

/// Responds to the next query once for each of these modifications.
fn answer(upstream: &UdpSocket, changes: &[fn(&mut Message)]) {
    let (query, from) = receive(upstream);
    for change in changes {
        let mut answer = query.clone().into_response();
        change(&mut answer);
        upstream.send_to(&answer.to_vec().unwrap(), from).unwrap();
    }
}

fn with_alias(mut answer: Message) -> Message {
    answer.add_answer(Record::from_rdata(Name::root(), 60, RData::CNAME(CNAME("cdn.example.".parse().unwrap()))));
    answer.into_response()
}

fn write(stream: &mut TcpStream, packet: &[u8]) {
    stream.write_all(&[&(packet.len() as u16).to_be_bytes(), packet].concat()).unwrap();
}

fn read(stream: &mut TcpStream) -> Message {
    let mut buffer = [0; 512];
    let length = stream.read(&mut buffer).unwrap();
    Message::from_vec(&buffer[2..length]).unwrap()
}

#[test]
fn upstreams_are_queried_in_order_until_one_gives_a_final_response() {
    let ([client, failing, unresponsive], (good, good_address)) = (["127.0.0.1"; 3].map(socket), free_sockets());
    let (_resolver, address) = resolver(
        vec![failing.local_addr().unwrap(), unresponsive.local_addr().unwrap(), good_address],
        Duration::from_secs(1),
    );
    client.send_to(&query("Www.Example", RecordType::A), address).unwrap();
    answer(
        &failing,
        &[|forged| forged.metadata.id ^= 1, |answer| answer.metadata.response_code = ResponseCode::Refused],
    );
    receive(&unresponsive);
    answer(&good.udp, &[|answer| answer.metadata.truncation = true]);
    let (mut stream, _) = good.tcp.accept().unwrap();
    let complete = with_alias(read(&mut stream));
    write(&mut stream, &complete.to_vec().unwrap());
    let (reply, _) = receive(&client);
    assert_eq!((reply.answers, reply.queries[0].name.to_ascii()), (complete.answers, "Www.Example.".to_owned()));

    let mut stream = TcpStream::connect(address).unwrap();
    write(&mut stream, &query("www.example", RecordType::A));
    assert_eq!(shown(&read(&mut stream)), "cdn.example.", "from the cache");
    client.send_to(&query("none.example", RecordType::A), address).unwrap();
    answer(&failing, &[|answer| answer.metadata.response_code = ResponseCode::NXDomain]);
    assert_eq!(shown(&receive(&client).0), "NXDomain");
}

#[test]
fn single_label_name_gets_the_upstream_response_or_nxdomain() {
    let [upstream, client] = ["127.0.0.1", "127.0.0.2"].map(socket);
    let (_resolver, address) = resolver(vec![upstream.local_addr().unwrap()], Duration::from_secs(60));
    let refuse: fn(&mut Message) = |answer| answer.metadata.response_code = ResponseCode::ServFail;
    let find: fn(&mut Message) = |answer| *answer = with_alias(answer.clone());
    for (name, change, expected) in
        [("typo", refuse, "NXDomain"), ("app", |_| {}, "NXDomain"), ("nas", find, "cdn.example.")]
    {
        client.send_to(&query(name, RecordType::A), address).unwrap();
        answer(&upstream, &[change]);
        assert_eq!(shown(&receive(&client).0), expected);
    }
}

#[test]
fn flood_exhausts_only_its_networks_quota_and_unknown_sources_are_ignored() {
    let [upstream, flooder, other, unknown_client] = ["127.0.0.1", "127.0.0.2", "127.0.1.2", "127.0.2.2"].map(socket);
    let (_resolver, address) = resolver(vec![upstream.local_addr().unwrap()], Duration::from_secs(60));
    let ask = |client: &UdpSocket, name| client.send_to(&query(name, RecordType::A), address).unwrap();
    ask(&unknown_client, "web");
    for _ in 0..MAX_PER_NETWORK {
        ask(&flooder, "slow.example");
        receive(&upstream);
    }
    for (name, expected) in [("slow.example", "ServFail"), ("web.jaco.internal", "NXDomain")] {
        ask(&flooder, name);
        assert_eq!(shown(&receive(&flooder).0), expected);
    }
    ask(&other, "fast.example");
    answer(&upstream, &[|_| {}]);
    assert_eq!(shown(&receive(&other).0), "NoError");
    unknown_client.set_nonblocking(true).unwrap();
    unknown_client.recv(&mut [0]).unwrap_err();
}

#[test]
fn the_cache_ages_its_records_and_drops_the_oldest() {
    let (mut cache, start, answer) = (Cache::default(), Instant::now(), with_alias(Message::query()));
    let key = |number: u32| (Vec::new(), number.to_be_bytes().to_vec());
    cache.put(key(0), &answer, start);
    let ttls = [0, 59, 60]
        .map(|seconds| cache.get(&key(0), start + Duration::from_secs(seconds)).map(|found| found.answers[0].ttl));
    assert_eq!(ttls, [Some(60), Some(1), None]);
    (1..=10_000).for_each(|number| cache.put(key(number), &answer, start));
    assert_eq!([0, 10_000].map(|number| cache.get(&key(number), start).is_some()), [false, true]);
}
