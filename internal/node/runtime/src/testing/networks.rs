//! Provides plain Docker networks for the runtime's tests, without subnet records, a firewall or DNS.

use std::collections::BTreeMap;
use std::sync::Arc;

use jaco_state::{BoxFuture, Store};
use jaco_types::{DeploymentSpec, NodeId, ReplicaDesired, label, ranges};
use tokio::sync::{Mutex, watch};

use crate::engine::{Container, Engine, NewNetwork};
use crate::network::{Addressing, NetworkError, NetworkStatus, Networks};
use crate::runtime::Options;

struct PlainNetworks {
    engine: Arc<dyn Engine>,
    store: Arc<dyn Store>,
    one_at_a_time: Mutex<()>,
    status: watch::Sender<Option<NetworkStatus>>,
}

impl Options {
    pub(crate) fn for_test(engine: Arc<dyn Engine>, store: Arc<dyn Store>, node: NodeId) -> Self {
        let status = watch::Sender::new(Some(NetworkStatus::default()));
        let networks =
            PlainNetworks { engine: engine.clone(), store: store.clone(), one_at_a_time: Mutex::default(), status };
        Options::new(engine, store, Arc::new(networks), node)
    }
}

impl Networks for PlainNetworks {
    fn prepare<'a>(
        &'a self,
        replica: &'a ReplicaDesired,
        spec: &'a DeploymentSpec,
    ) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async move {
            let _lock = self.one_at_a_time.lock().await;
            let cluster = self.store.view().cluster().unwrap().clone();
            for name in
                spec.networks_of(&spec.services[&replica.service]).iter().map(|network| network.scope.engine_name())
            {
                let existing = self.engine.networks(label::CLUSTER_ID, &cluster.cluster_id).await?;
                if existing.iter().all(|network| network.name != name) {
                    let subnet = cluster.ipam_pool.subnets(26).unwrap().nth(existing.len()).unwrap();
                    let labels = [(label::CLUSTER_ID.to_owned(), cluster.cluster_id.clone())].into();
                    self.engine
                        .create_network(NewNetwork {
                            ipv6: None,
                            name,
                            labels,
                            options: BTreeMap::new(),
                            subnet,
                            gateway: ranges::first_host(subnet),
                        })
                        .await?;
                }
            }
            Ok(())
        })
    }

    fn assign(&self, _: &ReplicaDesired, _: &DeploymentSpec) -> Result<Addressing, NetworkError> {
        Ok(Addressing::default())
    }

    fn sync_containers(&self, _: &BTreeMap<String, Container>) {}

    fn status(&self) -> watch::Receiver<Option<NetworkStatus>> {
        self.status.subscribe()
    }
}
