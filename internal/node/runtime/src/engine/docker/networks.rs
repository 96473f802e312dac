//! Creates, lists and removes Docker networks, and connects containers to them.

use bollard::models::{NetworkConnectRequest, NetworkDisconnectRequest};
use bollard::query_parameters::{InspectNetworkOptions, ListNetworksOptions, ListNetworksOptionsBuilder};
use futures_util::FutureExt;

use super::{DockerEngine, LONG_TIMEOUT, SHORT_TIMEOUT, by_label, convert, ignore_not_found, optional, requests};
use crate::engine::{Call, Endpoint, EngineNetworks, Network, NewNetwork};

/// The minor API version of Docker 29.
const FIRST_API_WITH_NFTABLES: usize = 52;

impl EngineNetworks for DockerEngine {
    fn create_network(&self, network: NewNetwork) -> Call<'_, ()> {
        async move {
            let docker = self.client().await?;
            self.with_timeout("create network", LONG_TIMEOUT, docker.create_network(requests::network(network)))
                .await
                .map(|_| ())
        }
        .boxed()
    }

    fn remove_network<'a>(&'a self, network: &'a str) -> Call<'a, ()> {
        async move {
            let docker = self.client().await?;
            ignore_not_found(self.with_timeout("remove network", LONG_TIMEOUT, docker.remove_network(network)).await)
        }
        .boxed()
    }

    fn network<'a>(&'a self, name: &'a str) -> Call<'a, Option<Network>> {
        async move {
            let docker = self.client().await?;
            let call = docker.inspect_network(name, None::<InspectNetworkOptions>);
            let found = optional(self.with_timeout("inspect network", SHORT_TIMEOUT, call).await)?;
            // Docker also matches networks by ID prefix.
            Ok(found.map(convert::inspected_network).filter(|network| network.name == name))
        }
        .boxed()
    }

    fn networks<'a>(&'a self, label: &'a str, value: &'a str) -> Call<'a, Vec<Network>> {
        async move {
            let docker = self.client().await?;
            let options = ListNetworksOptionsBuilder::new().filters(&by_label(label, value)).build();
            let found = self.with_timeout("list networks", SHORT_TIMEOUT, docker.list_networks(Some(options))).await?;
            Ok(found.into_iter().map(convert::network).collect())
        }
        .boxed()
    }

    fn all_networks(&self) -> Call<'_, Vec<Network>> {
        async move {
            let docker = self.client().await?;
            let found = self
                .with_timeout("list networks", SHORT_TIMEOUT, docker.list_networks(None::<ListNetworksOptions>))
                .await?;
            Ok(found.into_iter().map(convert::network).collect())
        }
        .boxed()
    }

    fn connect<'a>(&'a self, network: &'a str, container: &'a str, endpoint: Endpoint) -> Call<'a, ()> {
        async move {
            let docker = self.client().await?;
            let request = NetworkConnectRequest {
                container: container.to_owned(),
                endpoint_config: Some(requests::endpoint(endpoint)),
            };
            self.with_timeout("connect", LONG_TIMEOUT, docker.connect_network(network, request)).await
        }
        .boxed()
    }

    fn disconnect<'a>(&'a self, network: &'a str, container: &'a str) -> Call<'a, ()> {
        async move {
            let docker = self.client().await?;
            let request = NetworkDisconnectRequest { container: container.to_owned(), force: Some(true) };
            self.with_timeout("disconnect", LONG_TIMEOUT, docker.disconnect_network(network, request)).await
        }
        .boxed()
    }

    fn uses_nftables(&self) -> Call<'_, bool> {
        async move {
            let docker = self.client().await?;
            // `docker info` spawns several processes, so skip it for versions that do not support nftables.
            if docker.client_version().minor_version < FIRST_API_WITH_NFTABLES {
                return Ok(false);
            }
            let backend = self.with_timeout("info", SHORT_TIMEOUT, docker.info()).await?.firewall_backend;
            Ok(backend.and_then(|backend| backend.driver).is_some_and(|driver| driver.starts_with("nftables")))
        }
        .boxed()
    }
}
