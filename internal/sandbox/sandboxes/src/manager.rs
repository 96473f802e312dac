//! Starts, assigns and removes this node's sandbox containers.
//!
//! A *warm* container is pre-started and waits in a pool. An *offered* container is reserved for a new sandbox whose
//! record is not in the cluster state yet. A *leftover* container was started before `jacod` last restarted.
//!
//! Each Docker call runs in a task that the manager owns, so no container is leaked when a caller disconnects.

mod inventory;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jaco_sandbox_agent::{Request, Variables};
use jaco_state::{Transaction, View};
use jaco_types::{Actor, Egress, LoggedContainer, Node, Sandbox, SandboxId, UserError};
use tokio::net::TcpStream;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;

use crate::admission::Admission;
use crate::agent::{Agent, AgentError};
use crate::error::{InternalError, RequestError, Unavailable};
use crate::machine::{SandboxInfo, SandboxSpec};
use crate::template::Template;
use crate::{Parts, records};
use inventory::{ContainerState, Inventory, MAX_CONNECTIONS};

/// The leader limits the audit events in a transaction of a worker. The next pass reports the rest.
const MAX_REPORTED_EXITS: usize = 200;
/// The maximum number of concurrent container starts, and of concurrent removals.
const MAX_CONCURRENT_OPERATIONS: usize = 4;
/// How long an agent may take to start listening, and the delay between connection attempts. The agent populates the
/// home directory first.
const AGENT_START_TIMEOUT: Duration = Duration::from_secs(20);
const AGENT_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a running agent may take to accept a connection, or the owner's environment variables.
const AGENT_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before a failed removal is retried.
const REMOVAL_RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) struct ContainerManager {
    parts: Arc<Parts>,
    inventory: Mutex<Inventory>,
    /// Notified when the inventory changes.
    pub(crate) changed: Notify,
    /// Notified when Docker may have a container that is not in the inventory.
    pub(crate) needs_listing: Notify,
    start_permits: Semaphore,
    removals: Semaphore,
    checks: Admission,
    pub(crate) tasks: TaskTracker,
}

impl ContainerManager {
    pub(crate) fn new(parts: Arc<Parts>) -> Arc<ContainerManager> {
        Arc::new(ContainerManager {
            parts,
            inventory: Mutex::default(),
            changed: Notify::new(),
            needs_listing: Notify::new(),
            start_permits: Semaphore::new(MAX_CONCURRENT_OPERATIONS),
            removals: Semaphore::new(MAX_CONCURRENT_OPERATIONS),
            checks: Admission::default(),
            tasks: TaskTracker::new(),
        })
    }

    fn inventory(&self) -> MutexGuard<'_, Inventory> {
        self.inventory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a container with the owner's environment variables set, or `None` if only a warm container is acceptable
    /// and there is none.
    pub(crate) async fn offer(
        self: &Arc<Self>,
        template: Template,
        variables: Variables,
        is_warm_only: bool,
    ) -> Result<Option<SandboxId>, UserError> {
        loop {
            let warm = self.inventory().take_warm(&template, self.parts.clock.monotonic());
            let Some(info) = warm else { break };
            if self.set_owner_env(&info, &variables).await.is_ok() {
                return Ok(Some(info.id));
            }
        }
        if is_warm_only {
            return Ok(None);
        }
        let manager = Arc::clone(self);
        let started = self.tasks.spawn(async move { manager.start(template, false).await }).await;
        let info = started.map_err(InternalError::Start)??;
        self.set_owner_env(&info, &variables).await?;
        Ok(Some(info.id))
    }

    /// Verifies that a container of this template can start here, and returns its ID. Uses a pooled container as proof,
    /// or starts and removes a new one.
    pub(crate) async fn check(self: &Arc<Self>, template: Template) -> Result<SandboxId, UserError> {
        // Run one check per template at a time, so that a caller that retries during a long image pull does not pile up
        // starts.
        let permit = self.checks.acquire(template.key(), || Ok(1)).await?;
        if let Some(warm) = self.inventory().tracked.values().find(|tracked| tracked.is_warm_for(&template)) {
            return Ok(warm.info.id.clone());
        }
        let manager = Arc::clone(self);
        let check = self.tasks.spawn(async move {
            let _permit = permit;
            let started = manager.start_and_remove(template.clone()).await;
            manager.record_attempt(template, started.as_ref().err());
            started
        });
        check.await.map_err(InternalError::Start)?
    }

    async fn start_and_remove(&self, template: Template) -> Result<SandboxId, UserError> {
        let info = self.start(template, false).await?;
        self.record_exit(&info.container);
        Ok(info.id)
    }

    /// Sends the owner's environment variables to the agent, and discards the container if that fails.
    async fn set_owner_env(&self, info: &SandboxInfo, variables: &Variables) -> Result<(), AgentError> {
        let set_owner_env = async {
            let mut agent = dial(info, None).await?;
            agent.call(&Request::Adopt(variables.clone())).await.map(drop)
        };
        let result = timeout(AGENT_TIMEOUT, set_owner_env)
            .await
            .unwrap_or_else(|elapsed| Err(AgentError::Broken(elapsed.into())));
        if result.is_err() {
            self.record_exit(&info.container);
        }
        result
    }

    async fn prepare(&self, template: &Template) -> Result<(), UserError> {
        if !self.inventory().is_prepared(template) {
            self.parts.machine.prepare(template).await?;
            self.inventory().prepared.push(template.clone());
        }
        Ok(())
    }

    /// Starts a container for the pool or for an offer.
    async fn start(&self, template: Template, is_for_pool: bool) -> Result<SandboxInfo, UserError> {
        if !self.inventory().is_listed {
            self.list().await?;
        }
        self.prepare(&template).await?;
        let spec = self.inventory().reserve_spec(SandboxId::of(rand::random()), template.clone())?;
        let started = self.start_agent(&spec).await;
        let mut inventory = self.inventory();
        inventory.starting.remove(&spec.id);
        match &started {
            Ok(info) if is_for_pool => inventory.add(info.clone(), ContainerState::Pool(template)),
            Ok(info) => inventory.add(info.clone(), ContainerState::offered_at(self.parts.clock.monotonic())),
            Err(_) => {
                // The image may be gone, and Docker may have created the container despite the error.
                inventory.prepared.retain(|prepared| !prepared.has_same_service(&template));
                self.needs_listing.notify_one();
            }
        }
        started
    }

    async fn start_agent(&self, spec: &SandboxSpec) -> Result<SandboxInfo, UserError> {
        let machine = &self.parts.machine;
        let _permit = self.start_permits.acquire().await;
        let info = machine.start(spec).await?;
        let deadline = Instant::now() + AGENT_START_TIMEOUT;
        let mut attempts = 0;
        let reason = loop {
            // Use a short timeout and retry, because a packet that arrives before the sandbox's network is up gets no
            // response at all.
            let dialed = timeout(20 * AGENT_POLL_INTERVAL, dial(&info, None)).await;
            if matches!(dialed, Ok(Ok(_))) {
                return Ok(info);
            }
            attempts += 1;
            if (dialed.is_err() || attempts % 20 == 0)
                && let Some(output) = machine.exit_reason(&info.container).await
            {
                break Unavailable::ExitedImmediately(crate::agent::sanitize(&output));
            }
            if Instant::now() > deadline {
                break Unavailable::AgentStartTimedOut;
            }
            sleep(AGENT_POLL_INTERVAL).await;
        };
        drop(machine.remove(&info).await);
        Err(reason.into())
    }

    /// Connects to the agent of a sandbox on this node, once this node's cluster state has reached the Raft log
    /// `index`.
    pub(crate) async fn connect(&self, id: &SandboxId, index: u64) -> Result<Agent, UserError> {
        drop(timeout(AGENT_TIMEOUT, self.parts.store.reached(index)).await);
        let (info, connections) = {
            // Take the view under the lock. Otherwise a reconciliation pass could check a container that is marked as
            // recorded against an older view that lacks its record.
            let mut inventory = self.inventory();
            let view = self.parts.store.view();
            let now_ms = self.parts.clock.now_ms();
            let is_live =
                view.on_node::<Sandbox>(self.parts.node).any(|record| record.id == *id && record.is_live(now_ms));
            let unavailable = if inventory.is_listed { Unavailable::Terminated } else { Unavailable::NodeStarting };
            if !is_live {
                return Err(unavailable(id.clone()).into());
            }
            let tracked = inventory.tracked.get_mut(id).ok_or_else(|| unavailable(id.clone()))?;
            tracked.mark_recorded();
            (tracked.info.clone(), Arc::clone(&tracked.connections))
        };
        let permit = connections
            .try_acquire_owned()
            .map_err(|_| RequestError::TooManyConnections { id: id.clone(), limit: MAX_CONNECTIONS })?;
        let agent = timeout(AGENT_TIMEOUT, dial(&info, Some(permit))).await.ok().and_then(Result::ok);
        agent.ok_or_else(|| Unavailable::AgentUnresponsive(id.clone()).into())
    }

    /// Lists Docker's containers and updates the inventory.
    pub(crate) async fn list(&self) -> Result<(), UserError> {
        let before = BTreeSet::from_iter(self.inventory().tracked.keys().cloned());
        let listed = self.parts.machine.list().await?;
        self.inventory().apply_listing(listed, &before);
        self.changed.notify_one();
        Ok(())
    }

    /// Schedules leftover containers without a record for removal, once a quorum has confirmed the view.
    pub(crate) async fn expire_leftovers(&self) {
        let has_leftovers = self.inventory().leftovers().next().is_some();
        if has_leftovers && self.parts.store.linearizable_view().await.is_ok() {
            self.inventory().expire_leftovers(self.parts.clock.monotonic());
        }
    }

    pub(crate) fn record_exit(&self, container: &str) {
        let mut inventory = self.inventory();
        inventory
            .tracked
            .values_mut()
            .filter(|tracked| tracked.info.container == container)
            .for_each(|tracked| tracked.info.address = None);
        self.changed.notify_one();
    }

    /// Launches the removals and starts that are due.
    pub(crate) fn reconcile(self: &Arc<Self>) {
        let mut inventory = self.inventory();
        let view = self.parts.store.view();
        let clock = &self.parts.clock;
        if !inventory.is_listed {
            return;
        }
        let eligible_templates = self.eligible_templates(&view);
        let removals =
            inventory.removals(&view, self.parts.node, &eligible_templates, (clock.now_ms(), clock.monotonic()));
        let mut logs = Vec::new();
        for SandboxInfo { log, address, .. } in
            inventory.tracked.values().filter(|tracked| tracked.has_had_record).map(|tracked| &tracked.info)
        {
            logs.extend(log.clone().map(|log| LoggedContainer { is_up: address.is_some(), ..log }));
        }
        self.parts.machine.follow_logs(logs);
        for info in removals {
            self.tasks.spawn(Arc::clone(self).remove(info));
        }
        for template in inventory.pool_fills(&eligible_templates, clock.monotonic()) {
            self.tasks.spawn(Arc::clone(self).fill_pool(template));
        }
    }

    /// Returns the templates whose sandboxes may start on this node.
    fn eligible_templates(&self, view: &View) -> Vec<Template> {
        let node = view.get::<Node>(&self.parts.node.to_string());
        let all = Template::all(view).into_iter();
        all.filter(|template| node.is_some_and(|node| template.may_start_on(view, node))).collect()
    }

    async fn remove(self: Arc<Self>, info: SandboxInfo) {
        let permit = self.removals.acquire().await;
        let removed = self.parts.machine.remove(&info).await;
        drop(permit);
        if let Err(error) = removed {
            tracing::warn!(container = info.container, %error, "cannot remove a sandbox container");
            sleep(REMOVAL_RETRY_DELAY).await;
            self.inventory().tracked.entry(info.id).and_modify(|tracked| tracked.is_removing = false);
        } else {
            self.inventory().tracked.remove(&info.id);
        }
        self.changed.notify_one();
    }

    async fn fill_pool(self: Arc<Self>, template: Template) {
        let key = template.key();
        let has_failed = self.inventory().failures.contains_key(&key);
        let filled = match template.settings.pool {
            // Start a container even though the template has no pool, because only a successful start shows that a
            // failure is resolved.
            0 if has_failed => self.start_and_remove(template.clone()).await.map(drop),
            0 => self.prepare(&template).await,
            _ => self.start(template.clone(), true).await.map(drop),
        };
        self.record_attempt(template, filled.as_ref().err());
        let mut inventory = self.inventory();
        if let Some(position) = inventory.filling.iter().position(|other| *other == key) {
            inventory.filling.remove(position);
        }
        self.changed.notify_one();
    }

    fn record_attempt(&self, template: Template, failure: Option<&UserError>) {
        let failures = &mut self.inventory().failures;
        let key = template.key();
        match failure {
            None => drop(failures.remove(&key)),
            Some(error) => drop(failures.insert(key, (template, error.message.clone(), self.parts.clock.monotonic()))),
        }
    }

    /// Returns why this node cannot start sandboxes, by template key.
    pub(crate) fn failures(&self) -> BTreeMap<String, String> {
        self.inventory().failures.iter().map(|(key, (_, reason, _))| (key.clone(), reason.clone())).collect()
    }

    /// Returns the egress policies whose networks must be kept, or `None` while that is unknown or a container is
    /// starting.
    pub(crate) fn needed_networks(&self) -> Option<BTreeSet<Egress>> {
        let inventory = self.inventory();
        let eligible_templates =
            self.eligible_templates(&self.parts.store.view()).into_iter().map(|template| template.settings.egress);
        (inventory.is_listed && inventory.starting.is_empty()).then(|| eligible_templates.collect())
    }

    pub(crate) fn container_count(&self) -> usize {
        self.inventory().tracked.len()
    }

    /// Returns a transaction that marks the sandboxes whose containers exited on their own as stopped.
    pub(crate) fn report_exited(&self) -> Transaction {
        let inventory = self.inventory();
        let view = self.parts.store.view();
        let mut transaction = Transaction::new(Actor::Runtime);
        for record in
            inventory.lost(&view, self.parts.node, self.parts.clock.now_ms()).into_iter().take(MAX_REPORTED_EXITS)
        {
            records::audit(&mut transaction, &view, "sandbox_stop", record);
            let stopped = Some("its container exited because it ran out of memory or its node went down".to_owned());
            records::put(&mut transaction, &view, Sandbox { stopped, ..record.clone() });
        }
        transaction
    }
}

/// Connects to an agent. Sends nothing until the agent's first message (its greeting) proves that the address still
/// belongs to this container.
async fn dial(info: &SandboxInfo, permit: Option<OwnedSemaphorePermit>) -> io::Result<Agent> {
    let address = info.address.ok_or(io::ErrorKind::NotConnected)?;
    let mut agent = Agent::new(TcpStream::connect((address, jaco_sandbox_agent::PORT)).await?, permit);
    if agent.receive::<String>().await? != info.greeting {
        return Err(io::ErrorKind::NotConnected.into());
    }
    Ok(agent)
}
