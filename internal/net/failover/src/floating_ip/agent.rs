//! Makes this node's interfaces match one floating IP record, and reports the result in that record.
//!
//! The agent follows the record only after a quorum has confirmed that it is current. Without a quorum, the network
//! decides instead: a node keeps or takes the address while no other machine responds for it, and releases it as soon
//! as one does. An address with a hook stays where it is, because no such probe can show where a provider routes it.

use std::time::Duration;

use jaco_state::{Retry, View, WatchFrom, update};
use jaco_types::{Actor, FloatingIp, Node, NodeId, UserError};
use tokio::time::{Instant, sleep_until, timeout};

use super::{FloatingIps, Link};
use crate::hook::Hook;
use crate::records::{changed, changing, for_each};

/// How often the holder renews and announces the address.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often the other nodes check their link and the quorum.
const STANDBY_INTERVAL: Duration = Duration::from_secs(2);
/// How long an announced address outlives a daemon that hangs or was killed.
const LIFETIME: Duration = Duration::from_secs(5);
/// The same if no other node will claim the address: with a hook, or without another candidate. It must exceed a hook's
/// timeout, during which the address is not renewed, and the time until systemd replaces a hung daemon.
const LONG_LIFETIME: Duration = Duration::from_secs(120);

const CONFIRM_TIMEOUT: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Ends before a client sends a delayed SYN for the third time, three seconds after the first.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(2500);
/// How long a new holder waits for the previous one to release the address.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(4);

/// A hook is run again after these delays, the last of which repeats. An earlier holder's request may reach the
/// provider after this node's.
const HOOK_REPEAT_DELAYS: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(30)];
const HOOK_RETRY_DELAY: Duration = Duration::from_secs(2);
/// After this many consecutive failures to activate the address, the node stops being a candidate for a while, so that
/// the leader tries another node.
const MAX_FAILURES: u32 = 3;
const WITHDRAWAL: Duration = Duration::from_secs(60);

impl FloatingIps {
    pub(crate) async fn run(&self) {
        let start = |key| Agent { service: self, key, state: State::default() }.run();
        for_each::<FloatingIp, _>(&*self.store, start).await;
    }
}

struct Agent<'a> {
    service: &'a FloatingIps,
    key: String,
    state: State,
}

#[derive(Default)]
struct State {
    /// The consecutive probes that no other machine has responded to.
    silent_probes: usize,
    /// When this node first saw itself as the holder.
    holder_since: Option<Instant>,
    /// When to run the hook next, if it has succeeded or failed since `holder_since`.
    next_hook_at: Option<Instant>,
    failures: u32,
    withdrawn_until: Option<Instant>,
}

/// The result of a pass.
struct Report {
    is_candidate: bool,
    /// Whether the address is no longer on this node's interface.
    has_released: bool,
    /// The result of an attempt to activate the address.
    outcome: Option<Result<(), String>>,
}

impl Report {
    fn applied_to(&self, ip: &FloatingIp, node: NodeId) -> FloatingIp {
        let mut ip = ip.clone();
        ip.candidates.retain(|candidate| *candidate != node);
        ip.candidates.extend(self.is_candidate.then_some(node));
        ip.previous.take_if(|previous| *previous == node && self.has_released);
        if let Some(outcome) = self.outcome.as_ref().filter(|_| ip.holder == Some(node)) {
            // A provider keeps its route when a later request fails.
            ip.is_active = outcome.is_ok() || (ip.is_active && !ip.hook.is_empty());
            (ip.failure, ip.previous) = (outcome.clone().err(), None);
        }
        ip
    }
}

/// Returns how many unanswered probes a node without a quorum waits for before it takes the address, or `None` if it
/// never does. The other candidates wait for longer than an election takes. They differ by more than
/// [`STANDBY_INTERVAL`], within which they notice the loss of the quorum.
fn probes_before_claim(view: &View, ip: &FloatingIp, node: NodeId) -> Option<usize> {
    if ip.holder == Some(node) {
        return Some(3);
    }
    let mut others = candidates(view, ip).filter(|other| Some(*other) != ip.holder);
    others.position(|candidate| candidate == node).map(|rank| 6 + 3 * rank)
}

/// A node that was removed from the cluster cannot remove itself from the record.
fn candidates<'a>(view: &'a View, ip: &'a FloatingIp) -> impl Iterator<Item = NodeId> + 'a {
    ip.candidates.iter().copied().filter(|node| view.get::<Node>(&node.to_string()).is_some())
}

impl Agent<'_> {
    async fn run(mut self) {
        let store = &*self.service.store;
        let mut watcher = store.watch(WatchFrom::Now);
        let mut last_seen = None;
        loop {
            let started = Instant::now();
            let confirmed = timeout(CONFIRM_TIMEOUT, store.linearizable_view()).await.ok().and_then(Result::ok);
            let is_confirmed = confirmed.is_some();
            let record = confirmed.unwrap_or_else(|| store.view()).get::<FloatingIp>(&self.key).cloned();
            // The address may have been removed and added again, for another interface.
            let is_outdated = |last: &mut FloatingIp| {
                record.as_ref().is_none_or(|ip| (&ip.interface, &ip.hook) != (&last.interface, &last.hook))
            };
            if let Some(outdated) = last_seen.take_if(is_outdated) {
                self.release(&outdated).await;
            }
            let Some(ip) = record else { return };
            if !ip.is_paused {
                let report = self.pass(&ip, is_confirmed).await;
                if is_confirmed {
                    self.report(&ip, &report).await;
                }
            }
            let is_standby = is_confirmed && ip.holder != Some(self.service.node);
            last_seen = Some(ip);
            tokio::select! {
                () = sleep_until(started + if is_standby { STANDBY_INTERVAL } else { INTERVAL }) => {}
                () = changed(&mut watcher) => {}
            }
        }
    }

    async fn pass(&mut self, ip: &FloatingIp, is_confirmed: bool) -> Report {
        let is_holder = ip.holder == Some(self.service.node);
        if !is_holder {
            (self.state.holder_since, self.state.next_hook_at, self.state.failures) = (None, None, 0);
        }
        let link = self.service.host.inspect(ip).await.map_err(|error| format!("cannot list interfaces: {error}"));
        let link = link.and_then(|link| link.obstacle(ip).map_or(Ok(link), Err));
        let hook = Hook::named(&self.service.hooks, &ip.hook).ok();
        let mut is_candidate = link.is_ok() && hook.as_ref().is_none_or(Hook::is_installed);
        let outcome = match (link, hook) {
            (Err(reason), _) => Some(Err(reason)),
            (Ok(link), Some(hook)) => self.route(ip, link, is_confirmed.then_some(&hook)).await,
            (Ok(link), None) if is_confirmed => self.follow_record(ip, link).await,
            (Ok(link), None) => self.follow_network(ip, link).await,
        };
        match &outcome {
            Some(Err(_)) if is_candidate && is_holder && !ip.is_active => self.state.failures += 1,
            Some(Ok(())) => self.state.failures = 0,
            Some(Err(_)) | None => {}
        }
        if self.state.failures >= MAX_FAILURES {
            let until = Instant::now() + WITHDRAWAL;
            (self.state.withdrawn_until, self.state.next_hook_at, self.state.failures) = (Some(until), Some(until), 0);
        }
        is_candidate &= self.state.withdrawn_until.is_none_or(|until| until <= Instant::now());
        Report { is_candidate, has_released: !is_holder, outcome }
    }

    async fn follow_record(&mut self, ip: &FloatingIp, link: Link) -> Option<Result<(), String>> {
        let FloatingIps { node, host, .. } = self.service;
        self.state.silent_probes = 0;
        if ip.holder == Some(*node) {
            let waited = self.state.holder_since.get_or_insert_with(Instant::now).elapsed();
            if ip.previous.is_some() && waited < RELEASE_TIMEOUT {
                return None;
            }
            return Some(self.hold(ip, link).await);
        }
        if link == Link::Assigned && ip.previous == Some(*node) {
            let drained = async { host.assign(ip, LIFETIME).await.and(host.drain(ip, DRAIN_TIMEOUT).await) };
            match drained.await {
                Ok(()) => tracing::info!(address = %ip.address, "drained and released the floating IP"),
                Err(error) => tracing::warn!(address = %ip.address, %error, "cannot drain the floating IP"),
            }
        }
        if link == Link::Assigned {
            self.release(ip).await;
        }
        None
    }

    async fn follow_network(&mut self, ip: &FloatingIp, link: Link) -> Option<Result<(), String>> {
        // If the probe itself fails, this node neither gives up the address nor takes it.
        match self.service.host.find_other_owner(ip, PROBE_TIMEOUT).await {
            Ok(Some(_)) => {
                self.state.silent_probes = 0;
                if link == Link::Assigned {
                    self.release(ip).await;
                }
                return None;
            }
            Ok(None) => self.state.silent_probes += 1,
            Err(error) => tracing::debug!(address = %ip.address, %error, "cannot probe for the floating IP"),
        }
        let may_claim = probes_before_claim(&self.service.store.view(), ip, self.service.node)
            .is_some_and(|due| self.state.silent_probes >= due);
        if link == Link::Assigned || may_claim { Some(self.hold(ip, link).await) } else { None }
    }

    /// Every pass announces the address, because an announcement may be lost, or be overridden by a node that had the
    /// address during a partition.
    async fn hold(&self, ip: &FloatingIp, link: Link) -> Result<(), String> {
        let FloatingIps { node, host, store, .. } = self.service;
        let lifetime = if candidates(&store.view(), ip).any(|other| other != *node) { LIFETIME } else { LONG_LIFETIME };
        host.assign(ip, lifetime).await.map_err(|error| format!("cannot add the address: {error}"))?;
        if link != Link::Assigned {
            tracing::info!(address = %ip.address, "took the floating IP");
        }
        host.announce(ip).await.map_err(|error| format!("cannot announce the address: {error}"))
    }

    /// Every node keeps the address configured, so that it serves whatever the provider routes to it.
    async fn route(&mut self, ip: &FloatingIp, link: Link, hook: Option<&Hook>) -> Option<Result<(), String>> {
        let FloatingIps { node, store, host, .. } = self.service;
        if link != Link::Static
            && let Err(error) = host.assign(ip, LONG_LIFETIME).await
        {
            return Some(Err(format!("cannot add the address: {error}")));
        }
        // The address may have left and returned while the hook was running.
        let needs_activation = !ip.is_active && ip.failure.is_none();
        let is_due = needs_activation || self.state.next_hook_at.is_none_or(|at| at <= Instant::now());
        let hook = hook.filter(|_| ip.holder == Some(*node) && is_due)?;
        let hostname = store.view().hostname(*node)?.to_string();
        let arguments = ["assign", &self.key, &hostname];
        let outcome = tokio::select! {
            output = hook.output(&arguments) => output.map(drop),
            // A hook that keeps retrying would take the address back from the next holder.
            () = self.until_moved() => return None,
        };
        let [first_repeat, repeat] = HOOK_REPEAT_DELAYS;
        let delay = match outcome {
            _ if ip.is_active => repeat,
            Ok(()) => first_repeat,
            Err(_) => HOOK_RETRY_DELAY,
        };
        self.state.next_hook_at = Some(Instant::now() + delay);
        Some(outcome)
    }

    async fn until_moved(&self) {
        let FloatingIps { node, store, .. } = self.service;
        let mut watcher = store.watch(WatchFrom::Now);
        while store.view().get::<FloatingIp>(&self.key).is_some_and(|ip| ip.holder == Some(*node)) {
            changed(&mut watcher).await;
        }
    }

    async fn release(&self, ip: &FloatingIp) {
        let host = &self.service.host;
        if !matches!(host.inspect(ip).await, Ok(Link::Assigned)) {
            return;
        }
        match host.release(ip).await {
            Ok(()) => tracing::info!(address = %ip.address, "released the floating IP"),
            Err(error) => tracing::warn!(address = %ip.address, %error, "cannot release the floating IP"),
        }
    }

    /// A report that is not committed is made again by a later pass.
    async fn report(&self, seen: &FloatingIp, report: &Report) {
        let FloatingIps { node, store, .. } = self.service;
        if report.applied_to(seen, *node) == *seen {
            return;
        }
        let plan = |view: &View| {
            let Some(before) = view.get::<FloatingIp>(&self.key).filter(|ip| !ip.is_paused) else { return Ok(None) };
            let after = report.applied_to(before, *node);
            let mut transaction = changing::<FloatingIp>(view, &self.key, Actor::System);
            let is_changed = after != *before;
            transaction.put(after);
            Ok::<_, UserError>(is_changed.then_some(transaction))
        };
        if let Ok(Err(error)) = timeout(REPORT_TIMEOUT, update(&**store, Retry::default(), plan)).await {
            tracing::debug!(address = self.key, %error, "cannot report the state of the floating IP");
        }
    }
}
