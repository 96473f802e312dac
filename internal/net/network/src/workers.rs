//! Writes the address records of workers, on the leader.
//!
//! A subnet admits its node to a network, so a worker gets one only for a network that its services join, and loses it
//! when it keeps one that they have left.

use std::collections::BTreeMap;
use std::time::Duration;

use ipnet::Ipv4Net;
use jaco_proto::v1::{self, address_request::Change};
use jaco_state::{Retry, Store, Transaction, UpdateError, View, update};
use jaco_types::{ErrorCode, MeshPeer, NetworkScope, NetworkSpec, Node, NodeId, Stored, Subnet, UserError};

use crate::addresses::Addresses;
use crate::bridges::service_networks;
use crate::mesh::key;

/// Each range is compared with every candidate subnet.
const MAX_RANGES: usize = 2048;
/// Other workers may take the same free address at the same time.
const MAX_ATTEMPTS: u32 = 50;
/// How long a worker keeps a subnet that it no longer needs, so that its containers can stop gracefully.
const UNUSED_SUBNET_TIMEOUT: Duration = Duration::from_secs(600);

/// Makes the change that a worker has requested.
///
/// # Errors
/// `permission_denied` for a network that the worker has no service in; an exhausted address range; write errors.
pub async fn change_addresses(store: &dyn Store, worker: NodeId, request: v1::AddressRequest) -> Result<(), UserError> {
    let retry = Retry { attempts: MAX_ATTEMPTS, ..Retry::default() };
    update(store, retry, |view| plan(view, worker, &request)).await.map(drop).map_err(UpdateError::into_user_error)
}

fn denied(action: &str) -> UserError {
    UserError::new(ErrorCode::PermissionDenied, format!("this node is not allowed to {action}"))
}

fn plan(view: &View, worker: NodeId, request: &v1::AddressRequest) -> Result<Option<Transaction>, UserError> {
    let ((cluster, node), change) = view
        .cluster()
        .zip(view.worker(worker))
        .zip(request.change.as_ref())
        .ok_or_else(|| denied("request this change"))?;
    let ranges = |texts: &[String]| -> Vec<Ipv4Net> {
        texts.iter().take(MAX_RANGES).filter_map(|text| text.parse().ok()).collect()
    };
    let addresses = Addresses::new(view, cluster, worker, &ranges(&request.host_routes));
    match change {
        Change::JoinMesh(peer) => {
            let is_taken = view
                .list::<MeshPeer>()
                .any(|other| other.node != worker && key::decode(&other.public_key) == key::decode(&peer.public_key));
            let is_valid = peer.public_key.len() == MeshPeer::KEY_LENGTH && key::decode(&peer.public_key).is_some();
            let port = u16::try_from(peer.port).ok().filter(|_| is_valid && !is_taken);
            let port = port.ok_or_else(|| denied("use this mesh key or port"))?;
            // Its host routes are not recorded, because they would make the other nodes give up their subnets.
            Ok(addresses.join_mesh(peer.public_key.clone(), port, Vec::new(), true)?)
        }
        Change::Allocate(name) => {
            let network = networks_of(view, node).into_iter().find(|(scope, _)| scope.engine_name() == *name);
            let (scope, spec) = network.ok_or_else(|| denied("join a network in which it has no replica"))?;
            Ok(addresses.allocate(&scope, &spec, &ranges(&request.avoid))?)
        }
        Change::Free(name) => {
            let subnet = view.on_node::<Subnet>(worker).find(|subnet| subnet.scope.engine_name() == *name);
            Ok(subnet.and_then(|subnet| addresses.free(&subnet.scope)))
        }
    }
}

fn networks_of(view: &View, worker: &Node) -> BTreeMap<NetworkScope, NetworkSpec> {
    view.services_on(worker).flat_map(|own| service_networks(view, &own.revision.spec, own.service)).collect()
}

/// When each subnet of a worker was first seen unused, by its key.
#[derive(Default)]
pub(crate) struct UnusedSubnets(BTreeMap<String, Duration>);

impl UnusedSubnets {
    /// Returns a transaction that frees a subnet which has been unused for too long. `now` is on a monotonic clock.
    pub(crate) fn pass(&mut self, view: &View, term: u64, now: Duration) -> Option<Transaction> {
        let (before, mut overdue) = (std::mem::take(&mut self.0), None);
        for worker in view.list::<Node>().filter(|node| !node.is_manager()) {
            let needed = networks_of(view, worker);
            for subnet in view.on_node::<Subnet>(worker.id).filter(|subnet| !needed.contains_key(&subnet.scope)) {
                let since = before.get(&subnet.key()).copied().unwrap_or(now);
                self.0.insert(subnet.key(), since);
                overdue = overdue.or((now.saturating_sub(since) >= UNUSED_SUBNET_TIMEOUT).then_some(subnet));
            }
        }
        let subnet = overdue?;
        let mut transaction = Addresses::new(view, view.cluster()?, subnet.node, &[]).free(&subnet.scope)?;
        transaction.check_term(term);
        Some(transaction)
    }
}

#[cfg(test)]
mod tests {
    use jaco_testkit::{TestStore, cluster_store, deployed, deployment_spec, ready_node, replica_desired, service};
    use jaco_types::{NodeRole, ReplicaDesired};

    use super::*;
    use crate::testing::scope;

    const WORKER: NodeId = NodeId(2);

    /// Returns a cluster with `shop` and `bank`, whose worker has a replica of `shop`.
    fn cluster() -> TestStore {
        let store = cluster_store(&["a", "b"]);
        let worker = Node { role: NodeRole::Worker, ..ready_node(WORKER.0, "b").node };
        let [shop, bank] = ["shop", "bank"].map(|name| deployed(deployment_spec(name, [("web", service("web", 1))])));
        let fill = |all: &mut Transaction| {
            all.put(replica_desired(&shop.revision, "web", 0, &worker)).put(worker);
            shop.put_into(all);
            bank.put_into(all);
        };
        store.write(fill).unwrap();
        store
    }

    async fn request(store: &TestStore, node: NodeId, change: Change) -> Result<(), ErrorCode> {
        let request = v1::AddressRequest { change: Some(change), ..Default::default() };
        change_addresses(&**store, node, request).await.map_err(|error| error.code)
    }

    #[tokio::test]
    async fn a_worker_joins_only_the_networks_of_its_replicas_and_loses_those_that_it_has_left() {
        let store = cluster();
        let join = |network| request(&store, WORKER, Change::Allocate(scope(network).engine_name()));
        assert_eq!(join("bank/default").await, Err(ErrorCode::PermissionDenied));
        join("shop/default").await.unwrap();
        let mut unused = UnusedSubnets::default();
        let mut pass = |seconds| unused.pass(&store.view(), 1, Duration::from_secs(seconds));
        assert!(pass(0).is_none() && pass(1000).is_none());
        store.write(|all| _ = all.delete::<ReplicaDesired>("shop-web-0")).unwrap();
        assert!(pass(2000).is_none() && pass(2599).is_none());
        assert_eq!(store.view().count::<Subnet>(), 1);
        store.commit(pass(2600).unwrap()).unwrap();
        assert_eq!(store.view().count::<Subnet>(), 0);
    }

    #[tokio::test]
    async fn a_worker_cannot_take_the_mesh_key_of_another_node() {
        let store = cluster();
        let key = |letter: &str| format!("{}A=", letter.repeat(42));
        let address = [10, 245, 0, 1].into();
        let manager = MeshPeer { address, node: NodeId(1), public_key: key("a"), port: 1, host_routes: Vec::new() };
        store.write(|all| _ = all.put(manager)).unwrap();
        let join = |public_key| {
            request(&store, WORKER, Change::JoinMesh(v1::address_request::JoinMesh { public_key, port: 1 }))
        };
        assert_eq!([join(key("a")).await, join("short".into()).await], [Err(ErrorCode::PermissionDenied); 2]);
        join(key("b")).await.unwrap();
        assert_eq!(store.view().on_node::<MeshPeer>(WORKER).count(), 1);
    }
}
