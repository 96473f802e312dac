//! Converts the resolver's part of a [`NameTable`] to and from the form that is sent to the data plane. Does no I/O.
//!
//! All containers in a network share its zone, which can be large. Each zone is therefore sent once, and clients refer
//! to it by its index.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::table::{Client, NameTable, Zone};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Names {
    zones: Vec<Arc<Zone>>,
    subnets: Vec<(Ipv4Net, ClientWithZones)>,
    containers: Vec<(Ipv4Addr, ClientWithZones)>,
    container_ids: Option<HashSet<String>>,
    all_services: HashSet<String>,
    cluster_ranges: Vec<Ipv4Net>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct ClientWithZones {
    client: Arc<Client>,
    /// Indexes into [`Names::zones`].
    zones: Vec<usize>,
}

impl Names {
    /// Equal tables give equal results, so that an unchanged table is not sent again.
    pub(super) fn of(table: &NameTable) -> Names {
        let (mut zones, mut indexes) = (Vec::new(), HashMap::new());
        let mut with_zones = |client: &Arc<Client>| {
            let index_of = |zone: &Arc<Zone>| {
                *indexes.entry(Arc::as_ptr(zone)).or_insert_with(|| {
                    zones.push(Arc::clone(zone));
                    zones.len() - 1
                })
            };
            ClientWithZones { client: Arc::clone(client), zones: client.zones.iter().map(index_of).collect() }
        };
        let subnets = table.by_subnet.values().map(|(subnet, client)| (*subnet, with_zones(client))).collect();
        let by_address = BTreeMap::from_iter(&table.by_address).into_iter();
        let containers = by_address.map(|(address, client)| (*address, with_zones(client))).collect();
        Names {
            zones,
            subnets,
            containers,
            container_ids: table.containers.clone(),
            all_services: table.all_services.clone(),
            cluster_ranges: table.cluster_ranges.clone(),
        }
    }

    pub(super) fn to_table(&self) -> NameTable {
        let client = |sent: &ClientWithZones| {
            let zones = sent.zones.iter().filter_map(|index| self.zones.get(*index).cloned()).collect();
            Arc::new(Client { zones, ..Client::clone(&sent.client) })
        };
        NameTable {
            by_address: self.containers.iter().map(|(address, sent)| (*address, client(sent))).collect(),
            by_subnet: self.subnets.iter().map(|(subnet, sent)| (subnet.network(), (*subnet, client(sent)))).collect(),
            containers: self.container_ids.clone(),
            all_services: self.all_services.clone(),
            cluster_ranges: self.cluster_ranges.clone(),
            ..NameTable::default()
        }
    }
}
