//! Runs the one-off container of `jaco run` with a service's settings. It has no replica record in the cluster state,
//! so it receives no traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jaco_types::{
    Deployment, DeploymentName, DeploymentRevision, Hostname, ReplaceOrder, ReplicaDesired, ReplicaId, ReplicaIndex,
    ReplicaRole, ServiceName, UserError,
};

use super::Runtime;
use super::interventions::{Intervention, Interventions};
use crate::act::{Job, Target};
use crate::engine::{ExecCommand, StartedExec};
use crate::error::OneOffError;
use crate::plan::Step;

impl Runtime {
    /// Starts the container. The returned `Intervention` is a guard: the reconciler ignores the container until the
    /// guard is dropped, and then stops and removes it. `revision` is the one for which the operator's permissions were
    /// checked.
    pub async fn run_one_off(
        &self,
        deployment: &DeploymentName,
        revision: u64,
        service: &ServiceName,
        command: ExecCommand,
    ) -> Result<(StartedExec, Intervention), UserError> {
        let shared = &self.shared;
        let view = self.shared.store.view();
        let terminal = command.terminal;
        let changed = || OneOffError::DeploymentChanged;
        let stored =
            view.get::<DeploymentRevision>(&DeploymentRevision::key_of(deployment, revision)).ok_or_else(changed)?;
        let (cluster, spec) = view.cluster().zip(stored.spec.services.get(service)).ok_or_else(changed)?;
        let name = Hostname::new(format!("run-{:08x}", rand::random::<u32>())).map_err(|_| changed())?;
        let id = ReplicaId::global(deployment, service, &name).map_err(OneOffError::Name)?;
        let desired = ReplicaDesired {
            id: id.clone(),
            deployment: deployment.clone(),
            service: service.clone(),
            index: ReplicaIndex::Host(name.clone()),
            role: ReplicaRole::Current,
            node: shared.node,
            hostname: view.get::<jaco_types::Node>(&shared.node.to_string()).map_or(name, |node| node.hostname.clone()),
            revision,
            spec_hash: spec.hash(),
            generation: 0,
            attempt: view.get::<Deployment>(deployment.as_str()).ok_or_else(changed)?.attempt,
            order: ReplaceOrder::StartFirst,
            waiting_on: Vec::new(),
            trial: None,
            outgoing_revision: None,
        };
        let mut target = Target {
            desired,
            raft_index: view.index(),
            epoch: None,
            spec: Arc::clone(&stored.spec),
            peers: BTreeMap::new(),
            limited_binds: stored.limited_binds,
            volumes: BTreeMap::new(),
            one_off: Some(command),
        };
        target.spec = target.adjusted(Arc::clone(&stored.spec));
        let api = shared.runner.engine.version().await?.api;
        let job = Job {
            id: id.clone(),
            step: Step::Create,
            cluster: cluster.clone(),
            api,
            target: Some(target),
            addresses: Vec::new(),
            kept_volumes: BTreeSet::new(),
            data_mounts: None,
            pre_stop: Vec::new(),
        };
        self.pull((deployment, service), spec).await?;
        let intervention =
            Intervention::begin(&shared.interventions, Interventions { one_offs: [id].into(), ..Default::default() });
        let mut created = shared.runner.perform(job.clone()).await;
        created.result?;
        let container = created.inspections.pop().ok_or_else(changed)?.id;
        if shared
            .interventions
            .borrow()
            .write_locks
            .keys()
            .flatten()
            .any(|volume| stored.spec.mounts_volume(spec, volume))
        {
            return Err(OneOffError::VolumeLocked.into());
        }
        let attached = shared.runner.engine.attach(&container, terminal.is_some()).await?;
        shared.runner.perform(Job { step: Step::Start { container, has_run_before: false }, ..job }).await.result?;
        Ok((attached, intervention))
    }
}
