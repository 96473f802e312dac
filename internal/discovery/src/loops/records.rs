//! Writes this node's mesh record and the audit events of repairs, and warns of a pool that is filling up.

use std::sync::Arc;

use jaco_state::{Transaction, View, commit};
use jaco_task::{LoopBody, TaskContext};
use jaco_types::{Actor, ClusterMeta, Node, PoolUsage, UserError};

use crate::addresses::Addresses;
use crate::error::MeshError;
use crate::host::Host;
use crate::mesh::key::{self, PrivateKey};
use crate::shared::{Shared, replace};

pub(super) struct Pass {
    shared: Arc<Shared>,
    host: Arc<Host>,
    public_key: Option<String>,
    audited_repairs: u64,
    pool_warning: Option<String>,
}

impl Pass {
    pub(super) fn new(shared: Arc<Shared>, host: Arc<Host>) -> Self {
        Pass { shared, host, public_key: None, audited_repairs: 0, pool_warning: None }
    }

    async fn write(&mut self) -> Result<(), UserError> {
        let view = self.shared.options.store.view();
        let own = view.get::<Node>(&self.shared.options.node.to_string());
        // The host's routes are known after the first pass of the main loop.
        if self.shared.status.borrow().is_none() {
            return Ok(());
        }
        let Some((cluster, own)) = view.cluster().zip(own) else { return Ok(()) };
        if replace(&mut self.pool_warning, PoolUsage::of(cluster.ipam_pool, view.list(), view.list()).warning())
            && let Some(warning) = &self.pool_warning
        {
            tracing::warn!("{warning}");
        }
        if cluster.has_mesh()
            && let Some(transaction) = self.mesh_record(&view, cluster)?
        {
            commit(&self.shared.options.store, transaction).await.map_err(|error| error.user_error())?;
        }
        let repairs = *self.host.repairs.borrow();
        if repairs > self.audited_repairs {
            let mut transaction = Transaction::new(Actor::Runtime);
            let diff = "another program had changed the table inet jaco";
            transaction.audit(
                "isolation_ruleset_reconciled",
                [("node", own.hostname.as_str()), ("action", "replaced"), ("diff", diff)],
            );
            commit(&self.shared.options.store, transaction).await.map_err(|error| error.user_error())?;
            self.audited_repairs = repairs;
        }
        Ok(())
    }

    fn mesh_record(&mut self, view: &View, cluster: &ClusterMeta) -> Result<Option<Transaction>, MeshError> {
        let load = || PrivateKey::load_or_create(&self.shared.key_file()).map(|key| key::encode(&key.public()));
        let public_key = self.public_key.take().map_or_else(load, Ok).map_err(MeshError::Key)?;
        self.public_key = Some(public_key.clone());
        let options = &self.shared.options;
        let routes = self.shared.local.borrow().host_routes.clone();
        Ok(Addresses::new(view, cluster, options.node, &routes).join_mesh(public_key, options.mesh_port, routes)?)
    }
}

impl LoopBody for Pass {
    type Error = UserError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), UserError> {
        context.shutdown.run_until_cancelled(self.write()).await.unwrap_or(Ok(()))
    }
}
