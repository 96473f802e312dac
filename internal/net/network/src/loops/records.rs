//! Writes this node's `MeshPeer` record (its WireGuard key and address) and the audit events for firewall repairs, and
//! warns when the address pool is filling up.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use jaco_proto::v1::address_request::{Change, JoinMesh};
use jaco_state::{Transaction, View, commit};
use jaco_task::{LoopBody, PassLimiter, TaskContext};
use jaco_types::{Actor, ClusterMeta, MeshPeer, Node, PoolUsage, ReplicaDesired, UserError};

use crate::addresses::Addresses;
use crate::allocator::AddressAllocator;
use crate::error::MeshError;
use crate::host::Host;
use crate::mesh::key::{self, PrivateKey};
use crate::replace::replace;
use crate::shared::Shared;

pub(super) struct Pass {
    shared: Arc<Shared>,
    host: Arc<Host>,
    public_key: Option<String>,
    audited_repairs: u64,
    pool_warning: Option<String>,
    limiter: PassLimiter,
}

impl Pass {
    pub(super) fn new(shared: Arc<Shared>, host: Arc<Host>) -> Self {
        Pass {
            shared,
            host,
            public_key: None,
            audited_repairs: 0,
            pool_warning: None,
            limiter: PassLimiter::for_large_clusters(),
        }
    }

    async fn write(&mut self) -> Result<(), UserError> {
        self.limiter.acquire(self.shared.options.store.view().count::<ReplicaDesired>()).await;
        let view = self.shared.options.store.view();
        let local_node = view.get::<Node>(&self.shared.options.node.to_string());
        // The host's routes are known after the first pass of the main loop.
        if self.shared.status.borrow().is_none() {
            return Ok(());
        }
        let Some((cluster, local_node)) = view.cluster().zip(local_node) else { return Ok(()) };
        if replace(&mut self.pool_warning, PoolUsage::of(cluster, view.list(), view.list()).warning())
            && let Some(warning) = &self.pool_warning
        {
            tracing::warn!("{warning}");
        }
        let is_after_boot = self.host.must_announce_boot.load(Ordering::Relaxed);
        let mut is_written = true;
        if let Some(allocator) = self.shared.options.allocator.clone() {
            self.join_as_worker(&view, &*allocator, is_after_boot).await?;
        } else if cluster.has_mesh()
            && let Some(transaction) = self.mesh_record(&view, cluster, is_after_boot)?
        {
            is_written = commit(&self.shared.options.store, transaction).await.map_err(|error| error.user_error())?;
        }
        if is_after_boot && is_written {
            self.host.must_announce_boot.store(false, Ordering::Relaxed);
        }
        let repairs = *self.host.repairs.borrow();
        if repairs > self.audited_repairs {
            let mut transaction = Transaction::new(Actor::Runtime);
            let diff = "another process modified the table inet jaco";
            transaction.audit(
                "isolation_ruleset_reconciled",
                [("node", local_node.hostname.as_str()), ("action", "replaced"), ("diff", diff)],
            );
            commit(&self.shared.options.store, transaction).await.map_err(|error| error.user_error())?;
            self.audited_repairs = repairs;
        }
        Ok(())
    }

    async fn join_as_worker(
        &mut self,
        view: &View,
        allocator: &(dyn AddressAllocator + 'static),
        is_after_boot: bool,
    ) -> Result<(), UserError> {
        let (public_key, options) = (self.public_key()?, &self.shared.options);
        let is_current = |own: &MeshPeer| (&own.public_key, own.port) == (&public_key, options.mesh_port);
        if !is_after_boot && view.on_node::<MeshPeer>(options.node).any(is_current) {
            return Ok(());
        }
        let change = Change::JoinMesh(JoinMesh { public_key, port: options.mesh_port.into() });
        let routes = self.shared.local.borrow().host_routes.clone();
        allocator.request(&*options.store, change, (&routes, &[])).await
    }

    fn public_key(&mut self) -> Result<String, MeshError> {
        let load = || PrivateKey::load_or_create(&self.shared.key_file()).map(|key| key::encode(&key.public()));
        let public_key = self.public_key.take().map_or_else(load, Ok).map_err(MeshError::Key)?;
        self.public_key = Some(public_key.clone());
        Ok(public_key)
    }

    fn mesh_record(
        &mut self,
        view: &View,
        cluster: &ClusterMeta,
        is_after_boot: bool,
    ) -> Result<Option<Transaction>, MeshError> {
        let public_key = self.public_key()?;
        let options = &self.shared.options;
        let routes = self.shared.local.borrow().host_routes.clone();
        let addresses = Addresses::new(view, cluster, options.node, &routes);
        Ok(addresses.join_mesh(public_key, options.mesh_port, routes, is_after_boot)?)
    }
}

impl LoopBody for Pass {
    type Error = UserError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), UserError> {
        context.shutdown.run_until_cancelled(self.write()).await.unwrap_or(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use ipnet::Ipv4Net;
    use jaco_state::ProposeError;
    use jaco_types::NodeId;

    use super::*;
    use crate::loops::testing::{TestNode, failure, failure_of, stopping};

    fn pass(node: &TestNode) -> Pass {
        Pass::new(Arc::clone(&node.shared), Arc::clone(&node.host))
    }

    fn own_record(node: &TestNode) -> Option<MeshPeer> {
        node.cluster.view().on_node::<MeshPeer>(NodeId(1)).next().cloned()
    }

    #[tokio::test]
    async fn mesh_record_uses_the_key_file_and_is_written_only_on_change_or_boot() {
        let node = TestNode::isolated();
        let mut pass = pass(&node);
        assert_eq!(failure_of(&mut pass).await, None);
        let first = MeshPeer {
            address: Ipv4Addr::new(10, 245, 0, 1),
            node: NodeId(1),
            public_key: key::encode(&PrivateKey::load(&node.shared.key_file()).unwrap().public()),
            port: 51820,
            host_routes: Vec::new(),
        };
        assert_eq!(own_record(&node).as_ref(), Some(&first));

        let index = node.cluster.view().index();
        assert_eq!(failure_of(&mut pass).await, None);
        assert_eq!(node.cluster.view().index(), index);

        node.host.must_announce_boot.store(true, Ordering::Relaxed);
        assert_eq!([failure_of(&mut pass).await, failure_of(&mut pass).await], [None, None]);
        assert_eq!(node.cluster.view().version::<MeshPeer>("10.245.0.1"), Some(index + 1));

        let host_routes: Vec<Ipv4Net> = vec!["10.244.7.0/24".parse().unwrap()];
        node.shared.set_local(|local| &mut local.host_routes, host_routes.clone());
        assert_eq!(failure_of(&mut pass).await, None);
        assert_eq!(own_record(&node), Some(MeshPeer { host_routes, ..first }));
    }

    #[tokio::test]
    async fn no_key_or_record_before_the_first_pass_after_removal_or_without_a_mesh() {
        let removed = TestNode::isolated();
        removed.cluster.write(|transaction| transaction.delete::<Node>(NodeId(1).to_string()));
        let without_mesh = TestNode::isolated();
        without_mesh.cluster.put(ClusterMeta { feature_level: 2, ..jaco_testkit::cluster_meta() });
        for (case, node) in [("starting", TestNode::starting()), ("removed", removed), ("no mesh", without_mesh)] {
            assert_eq!(failure_of(&mut pass(&node)).await, None, "{case}");
            assert_eq!(own_record(&node), None, "{case}");
            assert!(!node.shared.key_file().exists(), "{case}");
        }
    }

    #[tokio::test]
    async fn key_that_cannot_be_saved_is_not_published() {
        let node = TestNode::isolated();
        let mut pass = pass(&node);
        let data_dir = &node.shared.options.data_dir;
        std::fs::write(data_dir, "a file in place of the directory").unwrap();
        assert_eq!(
            failure_of(&mut pass).await.as_deref(),
            Some("internal: cannot load or save the mesh key: Not a directory (os error 20)")
        );
        assert_eq!(own_record(&node), None);

        std::fs::remove_file(data_dir).unwrap();
        assert_eq!(failure_of(&mut pass).await, None);
        assert!(own_record(&node).is_some());
    }

    #[tokio::test]
    async fn table_repairs_are_audited_once_when_the_store_accepts_the_event() {
        let node = TestNode::isolated();
        let mut pass = pass(&node);
        assert_eq!(failure_of(&mut pass).await, None);
        node.host.repairs.send_replace(2);
        assert_eq!(failure(pass.run(&stopping()).await), None);
        node.cluster.0.fail_next(ProposeError::NoLeader);
        assert_eq!(failure_of(&mut pass).await, Some(ProposeError::NoLeader.user_error().to_string()));
        assert_eq!(node.cluster.view().audit().count(), 0);

        for _ in 0..2 {
            assert_eq!(failure_of(&mut pass).await, None);
        }
        let view = node.cluster.view();
        let events: Vec<String> = view
            .audit()
            .map(|record| format!("{} {} {}", record.identity, record.event, record.payload["node"]))
            .collect();
        assert_eq!(events, ["runtime isolation_ruleset_reconciled n1"]);
    }

    #[tokio::test]
    async fn the_warning_about_the_pool_lasts_while_the_pool_is_nearly_full() {
        let node = TestNode::isolated();
        let mut pass = pass(&node);
        node.cluster.join_mesh(2, [2; 32], &["10.244.0.0/17", "10.244.128.0/18"]);
        assert_eq!(failure_of(&mut pass).await, None);
        assert!(pass.pool_warning.as_ref().unwrap().starts_with("75 % or more of the address pool 10.244.0.0/16"));
        node.cluster.join_mesh(2, [2; 32], &["10.244.0.0/17"]);
        assert_eq!(failure_of(&mut pass).await, None);
        assert_eq!(pass.pool_warning, None);
    }
}
