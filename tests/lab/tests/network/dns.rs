//! Tests DNS resolution from inside containers.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, ensure};
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{RData, Record, RecordType};

use super::fixture::{Container, Fixture};

/// Queries the server in the container's `resolv.conf`, and returns the response code and the addresses.
pub(crate) fn look_up(container: &Container<'_>, name: &str) -> anyhow::Result<(ResponseCode, Vec<Ipv4Addr>)> {
    query(container, name, RecordType::A)
}

fn query<T: FromStr>(
    container: &Container<'_>,
    name: &str,
    kind: RecordType,
) -> anyhow::Result<(ResponseCode, Vec<T>)> {
    let file = std::fs::read_to_string(container.host.path(&container.resolv_conf)?)?;
    let server: Ipv4Addr = file.split_whitespace().nth(1).context("no nameserver")?.parse()?;
    let socket = container.inside(|| UdpSocket::bind("0.0.0.0:0"))?;
    socket.set_read_timeout(Some(Duration::from_secs(3)))?;
    socket.connect((server, 53))?;
    socket.send(&Message::query().add_query(Query::query(name.parse()?, kind)).to_vec()?)?;
    let mut buffer = [0; 512];
    let length = socket.recv(&mut buffer).with_context(|| format!("{} asks for {name}", container.name))?;
    let response = Message::from_vec(&buffer[..length])?;
    Ok((
        response.metadata.response_code,
        response.answers.iter().filter_map(|record| record.data.to_string().parse().ok()).collect(),
    ))
}

/// Checks that each container resolves each service to exactly those of `containers` that share a network with it, with
/// the replica on its own host first.
pub(crate) fn check_records(containers: &[Container<'_>]) -> anyhow::Result<()> {
    let services: BTreeSet<&String> = containers.iter().filter_map(|container| container.service.as_ref()).collect();
    for (client, service) in containers
        .iter()
        .filter(|client| client.service.is_some())
        .flat_map(|client| services.iter().map(move |service| (client, *service)))
    {
        let shared = |replica: &Container<'_>| {
            client.addresses.keys().rev().find_map(|network| replica.addresses.get(network).copied())
        };
        let replicas = || containers.iter().filter(|replica| replica.service.as_ref() == Some(service));
        let wanted: BTreeSet<Ipv4Addr> = replicas().filter_map(shared).collect();
        let nearest = replicas().filter(|replica| replica.host.number() == client.host.number()).find_map(shared);
        let (code, found) = look_up(client, service)?;
        let is_right = BTreeSet::from_iter(found.clone()) == wanted
            && found.first() == nearest.as_ref()
            && (code == ResponseCode::NXDomain) == wanted.is_empty();
        ensure!(is_right, "{} resolves {service} to {found:?} ({code}), not to {wanted:?}", client.name);
        let shared = |replica: &Container<'_>| {
            client.addresses.keys().rev().find_map(|network| replica.ipv6_addresses.get(network).copied())
        };
        let wanted: BTreeSet<Ipv6Addr> = replicas().filter_map(shared).collect();
        let found = BTreeSet::from_iter(query(client, service, RecordType::AAAA)?.1);
        ensure!(found == wanted, "{} resolves {service} to {found:?}, not to {wanted:?}", client.name);
    }
    Ok(())
}

/// The switch stands in for the internet, and for the upstream DNS server in the hosts' `resolv.conf`.
pub(crate) fn outside_names_are_forwarded_except_from_internal_networks(fixture: &mut Fixture) -> anyhow::Result<()> {
    let outside = fixture.lab.network().address();
    let upstream = fixture.lab.network().inside(|| UdpSocket::bind((outside, 53)))??;
    upstream.set_read_timeout(Some(Duration::from_secs(3)))?;
    for host in fixture.lab.hosts() {
        let [api, db] = fixture.named([&format!("shop-api-{}", host.name()), &format!("shop-db-{}", host.name())])?;
        let mut buffer = [0; 512];
        let found = std::thread::scope(|scope| {
            scope.spawn(|| {
                let (length, from) = upstream.recv_from(&mut buffer)?;
                let mut response = Message::from_vec(&buffer[..length])?.into_response();
                response.add_answer(Record::from_rdata(response.queries[0].name.clone(), 60, RData::A(A(outside))));
                anyhow::Ok(upstream.send_to(&response.to_vec()?, from)?)
            });
            look_up(&api, "outside.example")
        })?;
        ensure!(found.1 == [outside], "{found:?}");
        ensure!(look_up(&db, "outside.example")?.0 == ResponseCode::ServFail);
        for container in [&db, &api] {
            container.inside(|| UdpSocket::bind("0.0.0.0:0")?.send_to(container.name.as_bytes(), (outside, 53)))?;
        }
        let (length, from) = upstream.recv_from(&mut buffer).context("the way out")?;
        ensure!(
            &buffer[..length] == api.name.as_bytes() && from.ip() == host.address(),
            "the first packet outside is from {from}"
        );
        api.fetch("host1.db")?;
    }
    Ok(())
}
