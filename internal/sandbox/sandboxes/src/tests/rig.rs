//! Sets up one node with a [`FakeMachine`], and a deployment with one template.

use std::sync::Arc;

use jaco_controlplane::Encryption;
use jaco_proto::v1;
use jaco_state::Store;
use jaco_testkit::{TestStore, cluster_meta, cluster_store, deployed, deployment_spec, eventually, service};
use jaco_types::{Permissions, Requester, Role, SandboxTemplate, ServiceSpec, UserError};
use tokio::task::JoinSet;

use crate::fake::{FakeMachine, daemon, encryption_of_first_node};
use crate::{Agent, Sandboxes};

pub(super) struct Rig {
    pub(super) store: TestStore,
    pub(super) machine: Arc<FakeMachine>,
    pub(super) sandboxes: Sandboxes,
    encryption: Encryption,
    running: JoinSet<()>,
}

pub(super) fn owner(name: &str) -> Requester {
    Requester::unscoped(name, Permissions { role: Role::Sandbox, allows_privileged: false })
}

impl Rig {
    /// The deployment `boxes` has the template `base`.
    pub(super) fn new(template: SandboxTemplate) -> Rig {
        let (store, machine) = (cluster_store(&["a"]), FakeMachine::new());
        let (encryption, data_key) = encryption_of_first_node(&cluster_meta());
        store.write(|transaction| _ = transaction.put(data_key)).unwrap();
        let sandboxes = daemon(store.store.clone(), store.clock.clone(), &machine, &encryption);
        let mut rig = Rig { store, machine, sandboxes, encryption, running: JoinSet::new() };
        rig.apply(template);
        rig.restart();
        rig
    }

    pub(super) fn apply(&self, template: SandboxTemplate) {
        let base = ServiceSpec { sandbox: Some(Box::new(template)), ..service("python:3", 0) };
        self.store
            .write(|transaction| deployed(deployment_spec("boxes", [("base", base)])).put_into(transaction))
            .unwrap();
    }

    /// Starts a new daemon, which knows only the cluster state and the containers.
    pub(super) fn restart(&mut self) {
        self.running = JoinSet::new();
        self.sandboxes = daemon(self.store.store.clone(), self.store.clock.clone(), &self.machine, &self.encryption);
        let sandboxes = self.sandboxes.clone();
        self.running.spawn(async move { sandboxes.run().await });
    }

    pub(super) async fn create(&self, by: &str) -> Result<String, UserError> {
        Ok(self.sandboxes.create(v1::CreateSandboxRequest::default(), &owner(by)).await?.id)
    }

    pub(super) async fn agent(&self, id: &str) -> Result<Agent, UserError> {
        self.sandboxes.connect(&self.sandboxes.find(id, &Requester::local()).await?).await
    }

    pub(super) fn has_record(&self, id: &str) -> bool {
        crate::records::by_id(&self.store.view(), id).is_some()
    }

    pub(super) async fn wait_until_removed(&self, id: &str) {
        eventually("the container is removed", async || !self.machine.containers().contains_key(id)).await;
    }

    /// Waits until the manager tracks this many containers, and returns their IDs.
    pub(super) async fn wait_for_containers(&self, count: usize) -> Vec<String> {
        let is_tracked =
            || self.sandboxes.manager.container_count() == count && self.machine.containers().len() == count;
        eventually("the containers are held", async || is_tracked()).await;
        self.machine.containers().keys().cloned().collect()
    }
}
