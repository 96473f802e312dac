//! Formats the output of `network`.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_types::UserError;
use serde::Serialize;

use super::remark::{Remark, remarks};
use super::simple::list_or_dash;
use crate::printable::Printable;
use crate::screen::{Screen, wrapped};
use crate::table::Table;

#[derive(Debug, Serialize)]
pub struct List {
    pub networks: Vec<Network>,
    pool: String,
    used_blocks: u32,
    total_blocks: u32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<Remark>,
}

#[derive(Debug, Serialize)]
pub struct Network {
    name: String,
    external: bool,
    internal: bool,
    bridge: String,
    services: Vec<String>,
    subnets: Vec<Subnet>,
}

#[derive(Debug, Serialize)]
struct Subnet {
    host: String,
    subnet: String,
    gateway: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    ipv6_subnet: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    replicas: BTreeMap<String, String>,
}

/// The result of `create` and `remove`.
#[derive(Debug, Serialize)]
pub struct Changed {
    pub network: String,
    pub exists: bool,
}

impl TryFrom<v1::ListNetworksResponse> for List {
    type Error = UserError;

    fn try_from(wire: v1::ListNetworksResponse) -> Result<Self, UserError> {
        let subnet = |v1::NetworkSubnet { host, subnet, gateway, ipv6_subnet, replicas }| Subnet {
            host,
            subnet,
            gateway,
            ipv6_subnet,
            replicas,
        };
        let network = |v1::Network { name, external, internal, bridge, services, subnets }| Network {
            name,
            external,
            internal,
            bridge,
            services,
            subnets: subnets.into_iter().map(subnet).collect(),
        };
        Ok(List {
            networks: wire.networks.into_iter().map(network).collect(),
            pool: wire.pool,
            used_blocks: wire.used_blocks,
            total_blocks: wire.total_blocks,
            remarks: remarks(wire.remarks)?,
        })
    }
}

impl Network {
    fn kind(&self) -> &'static str {
        match (self.external, self.internal) {
            (true, _) => "external",
            (false, true) => "internal",
            (false, false) => "ordinary",
        }
    }
}

impl List {
    fn text(&self, screen: Option<&Screen>) -> String {
        let mut table = Table::new(&["NETWORK", "KIND", "SERVICES", "HOSTS"]);
        for network in &self.networks {
            let hosts = list_or_dash(network.subnets.iter().map(|subnet| &subnet.host));
            table.row([network.name.clone(), network.kind().to_owned(), network.services.len().to_string(), hosts]);
        }
        let pool =
            format!("\nAddress pool {}: {} of {} blocks in use.\n", self.pool, self.used_blocks, self.total_blocks);
        table.text(screen) + &wrapped(&pool, screen)
    }
}

impl Printable for List {
    fn table(&self) -> String {
        self.text(None)
    }

    fn on_screen(&self, screen: &Screen) -> String {
        self.text(Some(screen))
    }

    fn quiet(&self) -> String {
        self.networks.iter().map(Network::quiet).collect()
    }
}

impl Network {
    fn text(&self, screen: Option<&Screen>) -> String {
        let mut subnets = Table::new(&["HOST", "SUBNET", "GATEWAY"]);
        let mut replicas = Table::new(&["REPLICA", "HOST", "ADDRESS"]);
        for subnet in &self.subnets {
            subnets.row([&subnet.host, &subnet.subnet, &subnet.gateway].map(String::clone));
            if !subnet.ipv6_subnet.is_empty() {
                subnets.row([subnet.host.clone(), subnet.ipv6_subnet.clone(), "-".to_owned()]);
            }
            subnet
                .replicas
                .iter()
                .for_each(|(id, address)| replicas.row([id, &subnet.host, address].map(String::clone)));
        }
        let Network { name, bridge, .. } = self;
        let kind = self.kind();
        let services = list_or_dash(&self.services);
        let header = format!("Network:   {name}\nKind:      {kind}\nBridge:    {bridge}\nServices:  {services}\n");
        [wrapped(&header, screen), subnets.text(screen), replicas.text(screen)].join("\n")
    }
}

impl Printable for Network {
    fn table(&self) -> String {
        self.text(None)
    }

    fn on_screen(&self, screen: &Screen) -> String {
        self.text(Some(screen))
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.name)
    }
}

impl Printable for Changed {
    fn table(&self) -> String {
        let name = &self.network;
        if !self.exists {
            return format!("Removed network {name}.\n");
        }
        format!(
            "Created network {name}. Declare it in a compose file like this:\n\nnetworks:\n  {name}:\n    external: \
             true\n"
        )
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.network)
    }
}
