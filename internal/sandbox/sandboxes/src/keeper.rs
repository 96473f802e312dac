//! Starts, assigns and removes this node's sandbox containers.
//!
//! Each Docker call runs in a task that the manager owns, so no container is leaked when a caller disconnects.

mod holdings;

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
use crate::error::{Fault, Refusal, Unavailable};
use crate::machine::{Found, Order};
use crate::template::Template;
use crate::{Parts, records};
use holdings::{Holdings, MOST_CONNECTIONS, Purpose};

/// The maximum number of concurrent container starts, and of concurrent removals.
const AT_ONCE: usize = 4;
/// How long an agent may take to start listening, and the delay between connection attempts. The agent populates the
/// home directory first.
const AGENT_START_LIMIT: Duration = Duration::from_secs(20);
const AGENT_START_PAUSE: Duration = Duration::from_millis(5);
/// How long a running agent may take to accept a connection, or the owner's environment variables.
const AGENT_LIMIT: Duration = Duration::from_secs(3);
/// The delay before a failed removal is retried.
const REMOVAL_PAUSE: Duration = Duration::from_secs(1);

pub(crate) struct Keeper {
    parts: Arc<Parts>,
    holdings: Mutex<Holdings>,
    /// Notified when the inventory changes.
    pub(crate) changed: Notify,
    /// Notified when Docker may have a container that is not in the inventory.
    pub(crate) needs_listing: Notify,
    starts: Semaphore,
    removals: Semaphore,
    checks: Admission,
    pub(crate) tasks: TaskTracker,
}

impl Keeper {
    pub(crate) fn new(parts: Arc<Parts>) -> Arc<Keeper> {
        Arc::new(Keeper {
            parts,
            holdings: Mutex::default(),
            changed: Notify::new(),
            needs_listing: Notify::new(),
            starts: Semaphore::new(AT_ONCE),
            removals: Semaphore::new(AT_ONCE),
            checks: Admission::default(),
            tasks: TaskTracker::new(),
        })
    }

    fn holdings(&self) -> MutexGuard<'_, Holdings> {
        self.holdings.lock().unwrap_or_else(PoisonError::into_inner)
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
            let warm = self.holdings().take_warm(&template, self.parts.clock.monotonic());
            let Some(found) = warm else { break };
            if self.adopt(&found, &variables).await.is_ok() {
                return Ok(Some(found.id));
            }
        }
        if is_warm_only {
            return Ok(None);
        }
        let keeper = Arc::clone(self);
        let started = self.tasks.spawn(async move { keeper.start(template, false).await }).await;
        let found = started.map_err(Fault::Start)??;
        self.adopt(&found, &variables).await?;
        Ok(Some(found.id))
    }

    /// Verifies that a container of this template can start here, and returns its ID. Uses a pooled container as proof,
    /// or starts and removes a new one.
    pub(crate) async fn check(self: &Arc<Self>, template: Template) -> Result<SandboxId, UserError> {
        // A caller that disconnected during a long pull retries, and must not pile up starts.
        let turn = self.checks.enter(template.key(), || Ok(1)).await?;
        if let Some(warm) = self.holdings().held.values().find(|held| held.is_warm_for(&template)) {
            return Ok(warm.found.id.clone());
        }
        let keeper = Arc::clone(self);
        let check = self.tasks.spawn(async move {
            let _turn = turn;
            let started = keeper.start_and_remove(template.clone()).await;
            keeper.note_attempt(template, started.as_ref().err());
            started
        });
        check.await.map_err(Fault::Start)?
    }

    async fn start_and_remove(&self, template: Template) -> Result<SandboxId, UserError> {
        let found = self.start(template, false).await?;
        self.note_end(&found.container);
        Ok(found.id)
    }

    /// Sends the owner's environment variables to the agent, and discards the container if that fails.
    async fn adopt(&self, found: &Found, variables: &Variables) -> Result<(), AgentError> {
        let adopt = async {
            let mut agent = dial(found, None).await?;
            agent.call(&Request::Adopt(variables.clone())).await.map(drop)
        };
        let adopted = timeout(AGENT_LIMIT, adopt).await.unwrap_or_else(|late| Err(AgentError::Broken(late.into())));
        if adopted.is_err() {
            self.note_end(&found.container);
        }
        adopted
    }

    async fn prepare(&self, template: &Template) -> Result<(), UserError> {
        if !self.holdings().is_prepared(template) {
            self.parts.machine.prepare(template).await?;
            self.holdings().prepared.push(template.clone());
        }
        Ok(())
    }

    /// Starts a container for the pool or for an offer.
    async fn start(&self, template: Template, is_for_pool: bool) -> Result<Found, UserError> {
        if !self.holdings().is_listed {
            self.list().await?;
        }
        self.prepare(&template).await?;
        let order = self.holdings().order(SandboxId::of(rand::random()), template.clone())?;
        let started = self.start_agent(&order).await;
        let mut holdings = self.holdings();
        holdings.starting.remove(&order.id);
        match &started {
            Ok(found) if is_for_pool => holdings.add(found.clone(), Purpose::Pool(template)),
            Ok(found) => holdings.add(found.clone(), Purpose::offered_at(self.parts.clock.monotonic())),
            Err(_) => {
                // The image may be gone, and Docker may have created the container despite the error.
                holdings.prepared.retain(|prepared| !prepared.has_service_of(&template));
                self.needs_listing.notify_one();
            }
        }
        started
    }

    async fn start_agent(&self, order: &Order) -> Result<Found, UserError> {
        let machine = &self.parts.machine;
        let _turn = self.starts.acquire().await;
        let found = machine.start(order).await?;
        let deadline = Instant::now() + AGENT_START_LIMIT;
        let mut attempts = 0;
        let reason = loop {
            // A packet that arrives before the sandbox's network is up gets no response at all.
            let dialled = timeout(20 * AGENT_START_PAUSE, dial(&found, None)).await;
            if matches!(dialled, Ok(Ok(_))) {
                return Ok(found);
            }
            attempts += 1;
            if (dialled.is_err() || attempts % 20 == 0)
                && let Some(words) = machine.why_ended(&found.container).await
            {
                break Unavailable::EndedAtOnce(crate::agent::harmless(&words));
            }
            if Instant::now() > deadline {
                break Unavailable::AgentNeverAnswered;
            }
            sleep(AGENT_START_PAUSE).await;
        };
        drop(machine.remove(&found).await);
        Err(reason.into())
    }

    /// Connects to the agent of a sandbox on this node, once the view has reached `index`.
    pub(crate) async fn connect(&self, id: &SandboxId, index: u64) -> Result<Agent, UserError> {
        drop(timeout(AGENT_LIMIT, self.parts.store.reached(index)).await);
        let (found, connections) = {
            // Take the view under the lock, so that no reconciliation pass evaluates a recorded container against an
            // older view.
            let mut holdings = self.holdings();
            let view = self.parts.store.view();
            let now_ms = self.parts.clock.now_ms();
            let is_live =
                view.on_node::<Sandbox>(self.parts.node).any(|record| record.id == *id && record.is_live(now_ms));
            let absent = if holdings.is_listed { Unavailable::Ended } else { Unavailable::NodeStarts };
            if !is_live {
                return Err(absent(id.clone()).into());
            }
            let held = holdings.held.get_mut(id).ok_or_else(|| absent(id.clone()))?;
            held.note_record();
            (held.found.clone(), Arc::clone(&held.connections))
        };
        let permit = connections
            .try_acquire_owned()
            .map_err(|_| Refusal::TooManyConnections { id: id.clone(), limit: MOST_CONNECTIONS })?;
        let agent = timeout(AGENT_LIMIT, dial(&found, Some(permit))).await.ok().and_then(Result::ok);
        agent.ok_or_else(|| Unavailable::SilentAgent(id.clone()).into())
    }

    /// Lists Docker's containers and updates the inventory.
    pub(crate) async fn list(&self) -> Result<(), UserError> {
        let before = BTreeSet::from_iter(self.holdings().held.keys().cloned());
        let listed = self.parts.machine.list().await?;
        self.holdings().take_listing(listed, &before);
        self.changed.notify_one();
        Ok(())
    }

    /// Schedules leftover containers without a record for removal, once a quorum has confirmed the view.
    pub(crate) async fn judge_leftovers(&self) {
        let has_leftovers = self.holdings().leftovers().next().is_some();
        if has_leftovers && self.parts.store.linearizable_view().await.is_ok() {
            self.holdings().limit_leftovers(self.parts.clock.monotonic());
        }
    }

    pub(crate) fn note_end(&self, container: &str) {
        let mut holdings = self.holdings();
        holdings
            .held
            .values_mut()
            .filter(|held| held.found.container == container)
            .for_each(|held| held.found.address = None);
        self.changed.notify_one();
    }

    /// Launches the removals and starts that are due.
    pub(crate) fn tend(self: &Arc<Self>) {
        let mut holdings = self.holdings();
        let view = self.parts.store.view();
        let clock = &self.parts.clock;
        if !holdings.is_listed {
            return;
        }
        let pooled = self.pooled(&view);
        let removals = holdings.removals(&view, self.parts.node, &pooled, (clock.now_ms(), clock.monotonic()));
        let mut logs = Vec::new();
        for Found { log, address, .. } in
            holdings.held.values().filter(|held| held.has_had_record).map(|held| &held.found)
        {
            logs.extend(log.clone().map(|log| LoggedContainer { is_up: address.is_some(), ..log }));
        }
        self.parts.machine.follow_logs(logs);
        for found in removals {
            self.tasks.spawn(Arc::clone(self).remove(found));
        }
        for template in holdings.fills(&pooled, clock.monotonic()) {
            self.tasks.spawn(Arc::clone(self).fill(template));
        }
    }

    /// Returns the templates whose sandboxes may start on this node.
    fn pooled(&self, view: &View) -> Vec<Template> {
        let node = view.get::<Node>(&self.parts.node.to_string());
        let all = Template::all(view).into_iter();
        all.filter(|template| node.is_some_and(|node| template.may_start_on(view, node))).collect()
    }

    async fn remove(self: Arc<Self>, found: Found) {
        let turn = self.removals.acquire().await;
        let removed = self.parts.machine.remove(&found).await;
        drop(turn);
        if let Err(error) = removed {
            tracing::warn!(container = found.container, %error, "cannot remove a sandbox container");
            sleep(REMOVAL_PAUSE).await;
            self.holdings().held.entry(found.id).and_modify(|held| held.is_going = false);
        } else {
            self.holdings().held.remove(&found.id);
        }
        self.changed.notify_one();
    }

    async fn fill(self: Arc<Self>, template: Template) {
        let key = template.key();
        let has_failed = self.holdings().failures.contains_key(&key);
        let filled = match template.settings.pool {
            // Only a successful start shows that a failure is resolved.
            0 if has_failed => self.start_and_remove(template.clone()).await.map(drop),
            0 => self.prepare(&template).await,
            _ => self.start(template.clone(), true).await.map(drop),
        };
        self.note_attempt(template, filled.as_ref().err());
        let mut holdings = self.holdings();
        if let Some(position) = holdings.filling.iter().position(|other| *other == key) {
            holdings.filling.remove(position);
        }
        self.changed.notify_one();
    }

    fn note_attempt(&self, template: Template, failure: Option<&UserError>) {
        let failures = &mut self.holdings().failures;
        let key = template.key();
        match failure {
            None => drop(failures.remove(&key)),
            Some(error) => drop(failures.insert(key, (template, error.message.clone(), self.parts.clock.monotonic()))),
        }
    }

    /// Returns why this node cannot start sandboxes, by template key.
    pub(crate) fn failures(&self) -> BTreeMap<String, String> {
        self.holdings().failures.iter().map(|(key, (_, reason, _))| (key.clone(), reason.clone())).collect()
    }

    /// Returns the egress types whose networks must be kept, or `None` while that is unknown or a container is
    /// starting.
    pub(crate) fn needed_networks(&self) -> Option<BTreeSet<Egress>> {
        let holdings = self.holdings();
        let pooled = self.pooled(&self.parts.store.view()).into_iter().map(|template| template.settings.egress);
        (holdings.is_listed && holdings.starting.is_empty()).then(|| pooled.collect())
    }

    pub(crate) fn container_count(&self) -> usize {
        self.holdings().held.len()
    }

    /// Returns a transaction that marks the sandboxes whose containers exited on their own as stopped.
    pub(crate) fn report(&self) -> Transaction {
        let holdings = self.holdings();
        let view = self.parts.store.view();
        let mut transaction = Transaction::new(Actor::Runtime);
        for record in holdings.lost(&view, self.parts.node, self.parts.clock.now_ms()) {
            let stopped = Some("its container exited because it ran out of memory or its node went down".to_owned());
            records::put(&mut transaction, &view, Sandbox { stopped, ..record.clone() });
        }
        transaction
    }
}

/// Connects to an agent. Sends nothing until the greeting proves that the address still belongs to this container.
async fn dial(found: &Found, permit: Option<OwnedSemaphorePermit>) -> io::Result<Agent> {
    let address = found.address.ok_or(io::ErrorKind::NotConnected)?;
    let mut agent = Agent::new(TcpStream::connect((address, jaco_sandbox_agent::PORT)).await?, permit);
    if agent.receive::<String>().await? != found.greeting {
        return Err(io::ErrorKind::NotConnected.into());
    }
    Ok(agent)
}
