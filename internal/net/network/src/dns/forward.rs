//! Forwards queries for external names to the upstream DNS servers, trying each in order.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, MessageType, ResponseCode};
use ipnet::Ipv4Net;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

use super::answer::{self, Request};
use super::cache::Cache;
use super::resolv_conf::HostResolver;
use super::table::Client;
use crate::local::ipv4;

/// A query reloads the host's `resolv.conf` if the cached copy is older than this.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Forwarder {
    /// `dns.forwarders`; empty to use the host's upstream servers.
    configured: Vec<SocketAddr>,
    /// The timeout for each upstream server.
    timeout: Duration,
    host_config: Mutex<Option<(Instant, HostResolver)>>,
    cache: Mutex<Cache>,
}

impl Forwarder {
    pub(crate) fn new(configured: Vec<SocketAddr>, timeout: Duration) -> Self {
        Forwarder { configured, timeout, host_config: Mutex::default(), cache: Mutex::default() }
    }

    /// Returns a client's upstream servers. A container with only internal networks must not use the node's servers,
    /// because its queries could exfiltrate data.
    pub(super) fn upstreams(&self, client: &Client, cluster_ranges: &[Ipv4Net]) -> Vec<SocketAddr> {
        if !client.upstreams.is_empty() || !client.has_egress() {
            return client.upstreams.clone();
        }
        if !self.configured.is_empty() {
            return self.configured.clone();
        }
        let is_external = |server: &IpAddr| {
            ipv4(*server).is_none_or(|server| !cluster_ranges.iter().any(|range| range.contains(&server)))
        };
        self.host().servers.into_iter().filter(is_external).map(|server| (server, 53).into()).collect()
    }

    /// Returns a client's search domains.
    pub(super) fn search_domains(&self, client: &Client) -> Vec<String> {
        if client.search.is_empty() { self.host().search } else { client.search.clone() }
    }

    fn host(&self) -> HostResolver {
        let mut cached = self.host_config.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, host)) = cached.as_ref().filter(|(read, _)| read.elapsed() < RELOAD_INTERVAL) {
            return host.clone();
        }
        let host = HostResolver::read();
        let had_servers = cached.as_ref().is_none_or(|(_, previous)| !previous.servers.is_empty());
        if host.servers.is_empty() && had_servers && self.configured.is_empty() {
            tracing::warn!(
                "containers cannot resolve external names: /etc/resolv.conf lists no usable nameserver; set \
                 dns.forwarders in jacod.yaml"
            );
        }
        *cached = Some((Instant::now(), host.clone()));
        host
    }

    pub(super) async fn resolve(&self, upstreams: Vec<SocketAddr>, request: &Request) -> Message {
        let cache = || self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let mut query = request.for_upstream();
        let Ok(key) = query.to_vec().map(|packet| (upstreams, packet)) else { return answer::servfail() };
        if let Some(response) = cache().get(&key, Instant::now()) {
            return response;
        }
        for upstream in &key.0 {
            query.metadata.id = rand::random();
            let Ok(Ok(response)) = tokio::time::timeout(self.timeout, query_upstream(*upstream, &query)).await else {
                continue;
            };
            if !matches!(
                response.metadata.response_code,
                ResponseCode::ServFail | ResponseCode::Refused | ResponseCode::NotImp | ResponseCode::FormErr
            ) {
                cache().put(key, &response, Instant::now());
                return response;
            }
        }
        answer::servfail()
    }
}

/// Sends a query over UDP from a new random port, and retries over TCP if the response is truncated.
async fn query_upstream(upstream: SocketAddr, query: &Message) -> io::Result<Message> {
    let packet = query.to_vec().map_err(io::Error::other)?;
    let any: IpAddr = if upstream.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(upstream).await?;
    socket.send(&packet).await?;
    let mut buffer = vec![0; 4096];
    loop {
        let length = socket.recv(&mut buffer).await?;
        match parse_response(query, &buffer[..length]) {
            Some(response) if response.metadata.truncation => break,
            Some(response) => return Ok(response),
            None => {}
        }
    }
    let mut stream = TcpStream::connect(upstream).await?;
    write_frame(&mut stream, &packet).await?;
    parse_response(query, &read_frame(&mut stream, u16::MAX).await?).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

fn parse_response(query: &Message, packet: &[u8]) -> Option<Message> {
    let response = Message::from_vec(packet).ok()?;
    let is_response =
        response.metadata.message_type == MessageType::Response && response.metadata.id == query.metadata.id;
    if is_response && response.queries == query.queries { Some(response) } else { None }
}

/// Reads a length-prefixed message from a TCP stream.
pub(super) async fn read_frame(stream: &mut TcpStream, limit: u16) -> io::Result<Vec<u8>> {
    let length = Some(stream.read_u16().await?).filter(|length| *length <= limit).ok_or(io::ErrorKind::InvalidData)?;
    let mut packet = vec![0; length.into()];
    stream.read_exact(&mut packet).await?;
    Ok(packet)
}

pub(super) async fn write_frame(stream: &mut TcpStream, packet: &[u8]) -> io::Result<()> {
    let length = u16::try_from(packet.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), packet].concat()).await
}
