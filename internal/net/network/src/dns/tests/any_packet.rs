//! Passes a packet through the resolver without sockets.

use std::sync::Arc;

use jaco_types::Protocol;

use crate::dns::answer::{self, Content, Request};
use crate::dns::table::{Client, Distance, NameTable, Replica, Service, Zone};

/// Returns the UDP response for a client whose network has the service `web` with 100 replicas.
pub(super) fn respond_to_packet(packet: &[u8]) -> Option<Vec<u8>> {
    let request = match Request::read(packet, Protocol::Udp) {
        Ok(request) => request,
        Err(error_response) => return error_response,
    };
    let subnet = "10.244.0.0/24".parse().ok()?;
    let replica = |index: u8| Replica {
        id: format!("shop-web-{index}"),
        index: index.to_string(),
        serving: Some((Distance::Local, [10, 244, 0, index].into())),
        hostname: None,
        starting: None,
    };
    let ports = [(Protocol::Tcp, 80)].into();
    let replicas = (0..100).map(replica).collect();
    let mut zone = Zone::new(subnet, false, Some(jaco_types::Ipv6Range::DEFAULT));
    zone.add(
        Service { name: "web".to_owned(), deployment: "shop".to_owned(), ports, ipv6_address: None, replicas },
        [],
        None,
    );
    let client = Client { zones: vec![Arc::new(zone)], ..Client::default() };
    let table = NameTable { cluster_ranges: vec![subnet], ..NameTable::default() };
    let answer = answer::from_table(&table, &client, &request, packet.len());
    request.reply(answer.map_or_else(|| Content::Other(answer::servfail()), |answer| answer.content))
}
