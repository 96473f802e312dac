//! Changes a zone with dynamic updates (RFC 2136), which BIND, Knot and PowerDNS accept. Uses only TCP.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime};

use hickory_proto::op::{Message, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::TsigError;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use jaco_types::Domain;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Change, Value, tsig_key};
use crate::error::{FailoverError, ProviderError};

pub(super) const DNS_PORT: u16 = 53;
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// A zone's primary server. It does not implement `Debug`, because the key is secret.
#[derive(Serialize, Deserialize)]
pub(super) struct Rfc2136 {
    zone: Domain,
    /// `host:port`.
    server: String,
    key: String,
}

impl Rfc2136 {
    pub(super) fn new(zone: &Domain, server: &str, key: &str) -> Result<Rfc2136, FailoverError> {
        let invalid = |text: &str| FailoverError::InvalidDnsSetting(text.to_owned());
        tsig_key::parse(key).map_err(invalid)?;
        let server = with_port(server).ok_or_else(|| invalid("specify the DNS server as HOST or HOST:PORT"))?;
        Ok(Rfc2136 { zone: zone.clone(), server, key: key.to_owned() })
    }

    /// Sends an empty update, which the server authorizes like any other.
    pub(super) async fn check(&self) -> Result<(), ProviderError> {
        self.update(Vec::new(), Vec::new()).await
    }

    pub(super) async fn addresses(&self, name: &str) -> Result<BTreeSet<IpAddr>, ProviderError> {
        let mut records = query(&self.server, name, RecordType::A).await?;
        records.extend(query(&self.server, name, RecordType::AAAA).await?);
        Ok(records.iter().filter_map(RData::ip_addr).collect())
    }

    pub(super) async fn name_servers(&self) -> Result<Vec<String>, ProviderError> {
        let records = query(&self.server, self.zone.as_str(), RecordType::NS).await?;
        Ok(records.iter().filter(|data| data.record_type() == RecordType::NS).map(ToString::to_string).collect())
    }

    /// Sends the change as one atomic update.
    pub(super) async fn apply(&self, change: &Change<'_>) -> Result<(), ProviderError> {
        let name = fully_qualified(change.name)?;
        let record = |value: &Value, ttl| {
            let data = match value {
                Value::Address(address) => RData::from(*address),
                Value::Text(text) => {
                    RData::TXT(TXT::try_new([text.as_bytes()].into_iter()).map_err(|error| error.to_string())?)
                }
            };
            Ok::<_, String>(Record::from_rdata(name.clone(), ttl, data))
        };
        // In an update, the class NONE means "delete". In a prerequisite, it means "must not exist".
        let negated = |mut record: Record| {
            record.dns_class = DNSClass::NONE;
            record
        };
        let additions = change.add.iter().map(|value| record(value, change.ttl));
        let updates = additions
            .chain(change.remove.iter().map(|value| record(value, 0).map(negated)))
            .collect::<Result<_, _>>()?;
        // A server ignores additions to an alias, and reports success.
        let is_no_alias = negated(Record::update0(name.clone(), 0, RecordType::CNAME));
        self.update(vec![is_no_alias], updates).await
    }

    async fn update(&self, prerequisites: Vec<Record>, updates: Vec<Record>) -> Result<(), ProviderError> {
        let Rfc2136 { zone, server, key } = self;
        let mut request = Message::query();
        request.metadata.op_code = OpCode::Update;
        request.add_query(Query::query(fully_qualified(zone.as_str())?, RecordType::SOA));
        (request.answers, request.authorities) = (prerequisites, updates);
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let signed = request.finalize(&tsig_key::parse(key).map_err(str::to_owned)?, now);
        let verifier = signed.map_err(|error| format!("cannot sign the DNS update: {error}"))?;
        let (response, bytes) = exchange(server, &request).await?;
        let reason = match (response.metadata.response_code, response.signature().and_then(|tsig| tsig.data.error)) {
            (_, Some(TsigError::BadTime)) => "its clock differs from this node's by more than five minutes".to_owned(),
            (_, Some(TsigError::BadSig)) => "the TSIG key's secret is wrong".to_owned(),
            (_, Some(_)) => "it has no TSIG key with this name and algorithm that may update the zone".to_owned(),
            (ResponseCode::NoError, None) => match verifier.is_some_and(|mut verifier| verifier.verify(&bytes).is_ok())
            {
                true => return Ok(()),
                false => "its response is not signed with the TSIG key".to_owned(),
            },
            (ResponseCode::YXRRSet, None) => "the name is an alias; remove its CNAME record first".to_owned(),
            (ResponseCode::Refused | ResponseCode::NotAuth, None) => {
                "check the zone's name, that this is its primary server, and that the key may make updates".to_owned()
            }
            (code, None) => format!("it responded with {code}"),
        };
        Err(format!("DNS server {server} did not accept an update of {zone}: {reason}").into())
    }
}

/// Returns `host:port`, or `None` if the text is not a host with an optional port.
fn with_port(server: &str) -> Option<String> {
    if let Ok(address) = server.trim_matches(['[', ']']).parse() {
        return Some(SocketAddr::new(address, DNS_PORT).to_string());
    }
    let (host, port) = server.rsplit_once(':').map_or((server, Ok(DNS_PORT)), |(host, port)| (host, port.parse()));
    (server.parse::<SocketAddr>().is_ok() || Domain::new(host).is_ok()).then_some(format!("{host}:{}", port.ok()?))
}

fn fully_qualified(name: &str) -> Result<Name, String> {
    Name::from_ascii(format!("{name}.")).map_err(|error| format!("{name} is not a valid DNS name: {error}"))
}

/// Asks an authoritative server for the name's own records, without those that an alias leads to.
pub(super) async fn query(server: &str, name: &str, record_type: RecordType) -> Result<Vec<RData>, ProviderError> {
    let owner = fully_qualified(name)?;
    let mut request = Message::query();
    request.add_query(Query::query(owner.clone(), record_type));
    let (response, _) = exchange(server, &request).await?;
    let is_answered = matches!(response.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
    if !is_answered || !response.metadata.authoritative {
        return Err(format!("DNS server {server} is not authoritative for {name}, or refuses queries").into());
    }
    Ok(response.answers.into_iter().filter(|record| record.name == owner).map(|record| record.data).collect())
}

async fn exchange(server: &str, request: &Message) -> Result<(Message, Vec<u8>), String> {
    let exchange = async {
        let bytes = request.to_vec().map_err(io::Error::other)?;
        let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
        let mut stream = TcpStream::connect(server).await?;
        stream.write_all(&[&length.to_be_bytes()[..], &bytes].concat()).await?;
        let mut bytes = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut bytes).await?;
        let response = Message::from_vec(&bytes).map_err(|_| io::Error::other("the response is not a DNS message"))?;
        Ok((response, bytes))
    };
    let response = jaco_http_client::within(EXCHANGE_TIMEOUT, exchange).await;
    response.map_err(|error| format!("no response from DNS server {server} over TCP: {error}"))
}
