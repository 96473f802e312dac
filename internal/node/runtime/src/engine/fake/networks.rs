//! Simulates networks for the fake engine.

use std::net::IpAddr;

use super::{FakeEngine, missing, ready};
use crate::engine::{Call, Endpoint, EngineError, EngineNetworks, Network, NewNetwork};

impl EngineNetworks for FakeEngine {
    fn create_network(&self, request: NewNetwork) -> Call<'_, ()> {
        ready(self.respond(|state, _| {
            if state.rejected_ranges.contains(&request.subnet.to_string()) {
                let message = "Pool overlaps with other one on this address space".to_owned();
                return Err(EngineError::Rejected { status: 403, message });
            }
            state.calls.push(format!("network {}", request.name));
            let network = Network {
                id: request.name.clone(),
                name: request.name.clone(),
                labels: request.labels,
                options: request.options,
                subnet: Some(request.subnet),
                gateway: Some(request.gateway),
                ipv6_subnet: request.ipv6.map(|(subnet, _)| subnet),
                ..Network::default()
            };
            state.networks.insert(request.name, network);
            Ok(())
        }))
    }

    fn remove_network<'a>(&'a self, network: &'a str) -> Call<'a, ()> {
        ready(self.respond(|state, _| {
            if state.containers.values().any(|container| container.is_up() && container.networks.contains_key(network))
            {
                return Err(EngineError::Rejected { status: 403, message: "it has active endpoints".to_owned() });
            }
            state.networks.remove(network);
            Ok(())
        }))
    }

    fn network<'a>(&'a self, name: &'a str) -> Call<'a, Option<Network>> {
        ready(self.respond(|state, _| Ok(state.networks.get(name).cloned())))
    }

    fn networks<'a>(&'a self, label: &'a str, value: &'a str) -> Call<'a, Vec<Network>> {
        ready(self.respond(|state, _| {
            let has_label = |network: &&Network| network.labels.get(label).is_some_and(|found| found == value);
            Ok(state.networks.values().filter(has_label).cloned().collect())
        }))
    }

    fn all_networks(&self) -> Call<'_, Vec<Network>> {
        ready(self.respond(|state, _| Ok(state.networks.values().cloned().collect())))
    }

    fn connect<'a>(&'a self, network: &'a str, container: &'a str, endpoint: Endpoint) -> Call<'a, ()> {
        ready(self.respond(|state, _| {
            if !state.networks.contains_key(network) {
                return Err(missing("network", network));
            }
            state.find(container)?.networks.insert(network.to_owned(), endpoint.address.map(IpAddr::V4));
            Ok(())
        }))
    }

    fn disconnect<'a>(&'a self, network: &'a str, container: &'a str) -> Call<'a, ()> {
        ready(self.respond(|state, _| {
            state.find(container)?.networks.remove(network).map(drop).ok_or_else(|| missing("network", network))
        }))
    }

    fn uses_nftables(&self) -> Call<'_, bool> {
        ready(self.respond(|state, _| Ok(state.uses_nftables)))
    }
}
