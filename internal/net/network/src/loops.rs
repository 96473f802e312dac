//! Starts the network control loops, and defines the events that wake each one.
//!
//! The main loop reconciles the firewall, the WireGuard mesh and DNS. Work that waits for another component has its own
//! loop, so that a slow Docker daemon, a missing leader or an unresponsive node never blocks the main loop.

mod accept_rules;
mod bridges;
mod container_routes;
mod forwarding;
mod in_containers;
mod paths;
mod pings;
mod records;
mod redirects;
#[cfg(test)]
mod testing;
mod unused_subnets;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use jaco_runtime::NetworkProblem;
use jaco_state::WatchFrom;
use jaco_task::{Backoff, LoopBody, LoopSpec, PassLimiter, Supervisor, TaskContext, Wake};
use jaco_types::{Component, ReplicaDesired};
use tokio::sync::watch;

use crate::bridges::Bridges;
use crate::error::{IsolationError, LoopError};
use crate::firewall;
use crate::host::Host;
use crate::interfaces::{BRIDGE_PREFIX, MESH};
use crate::netlink::Received;
use crate::netlink::events::Events;
use crate::netlink::links::{changed_link_name, down_link_name, is_floating_ip_event};
use crate::redirector::Redirector;
use crate::shared::Shared;

/// A pattern that matches the names of all network loops, used for the shutdown order.
pub const NETWORK_LOOPS: &str = "network*";

/// The interval of a full reconciliation, in case an event was missed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// Backoff after failures. The main loop retries at least once per second.
const FAST_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
const SLOW_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

/// The components that all loops share.
#[derive(Clone)]
struct Components {
    shared: Arc<Shared>,
    host: Arc<Host>,
}

struct MainPass {
    components: Components,
    limiter: PassLimiter,
    /// Takes effect on the managers of a large cluster, where a pass reads thousands of subnets.
    large_cluster_limiter: PassLimiter,
}

impl LoopBody for MainPass {
    type Error = LoopError;

    async fn run(&mut self, _context: &TaskContext) -> Result<(), LoopError> {
        let replicas = self.components.shared.options.store.view().count::<ReplicaDesired>();
        // Bypass the rate limit on passes if another process may have removed the isolation rules.
        if !self.components.host.check_table.load(Ordering::Relaxed) {
            self.limiter.acquire(replicas).await;
            self.large_cluster_limiter.acquire(replicas).await;
        }
        self.components.finish_pass(self.components.host.sync().await)
    }
}

pub(crate) fn spawn(
    supervisor: &Supervisor,
    shared: &Arc<Shared>,
    host: &Arc<Host>,
    bridges: &Arc<Bridges>,
    redirector: &Arc<Redirector>,
) {
    let components = Components { shared: Arc::clone(shared), host: Arc::clone(host) };
    let slow = |name| LoopSpec::new(name, RESYNC_INTERVAL).backoff(SLOW_BACKOFF);
    let fast = |name| {
        LoopSpec::new(name, RESYNC_INTERVAL)
            .backoff(FAST_BACKOFF)
            .debounce(Duration::from_millis(5), Duration::from_millis(50))
    };
    let body = MainPass {
        components: components.clone(),
        limiter: PassLimiter::new(PassLimiter::MAX_ROUTING_INTERVAL),
        large_cluster_limiter: PassLimiter::for_large_clusters(),
    };
    components.spawn(supervisor, fast("network"), body, Components::wake_main_loop);
    let body = bridges::Pass::new(Arc::clone(shared), Arc::clone(bridges), RESYNC_INTERVAL);
    components.spawn(supervisor, slow("network-bridges"), body, async |components, wake| {
        tokio::join!(components.on_store(&wake), on_change(components.shared.local.subscribe(), &wake));
    });
    let body = records::Pass::new(Arc::clone(shared), Arc::clone(host));
    components.spawn(supervisor, slow("network-records"), body, async |components, wake| {
        let repairs = on_change(components.host.repairs.subscribe(), &wake);
        let first_pass = on_change(components.shared.status.subscribe(), &wake);
        tokio::join!(
            components.on_store(&wake),
            on_change(components.shared.local.subscribe(), &wake),
            repairs,
            first_pass
        );
    });
    let body = unused_subnets::Pass::new(Arc::clone(&shared.options.store));
    supervisor.spawn_loop(slow("network-unused-subnets"), Wake::new(), body);
    let body = container_routes::Pass::new(Arc::clone(shared), Arc::clone(host));
    components.spawn(supervisor, fast("network-routes"), body, async |components, wake| {
        tokio::join!(
            on_change(components.host.container_routes.subscribe(), &wake),
            on_change(components.shared.status.subscribe(), &wake)
        );
    });
    let body = redirects::Pass::new(Arc::clone(shared), Arc::clone(redirector));
    components.spawn(supervisor, fast("network-redirects"), body, async |components, wake| {
        let responses = on_change(components.shared.options.resolver.tracker.resolved.subscribe(), &wake);
        let reconnections = on_change(components.shared.status.subscribe(), &wake);
        tokio::join!(on_change(components.host.names.subscribe(), &wake), responses, reconnections);
    });
    let body = accept_rules::Pass::new(Arc::clone(shared), Arc::clone(host));
    let spec = slow("network-iptables").debounce(Duration::from_millis(100), Duration::from_millis(500));
    components.spawn(supervisor, spec, body, async |components, wake| {
        let deletions = on_events(Events::nftables, firewall::may_remove_accept_rule, || wake.notify());
        tokio::join!(
            deletions,
            on_change(components.host.has_ipv6.subscribe(), &wake),
            on_change(components.shared.status.subscribe(), &wake)
        );
    });
    let body = paths::Pass::new(Arc::clone(shared), Arc::clone(host));
    components.spawn(supervisor, slow("network-paths"), body, async |components, wake| {
        let pings = on_change(components.shared.options.pings.subscribe(), &wake);
        tokio::join!(on_change(components.host.peers.subscribe(), &wake), pings);
    });
    let body = pings::Pass::new(Arc::clone(shared), Arc::clone(host));
    let spec = LoopSpec::new("network-echoes", pings::INTERVAL).backoff(SLOW_BACKOFF);
    components.spawn(supervisor, spec, body, async |components, wake| {
        on_change(components.host.peers.subscribe(), &wake).await
    });
    components.spawn(
        supervisor,
        LoopSpec::new("network-forwarding", forwarding::INTERVAL).backoff(SLOW_BACKOFF),
        forwarding::Pass::new(Arc::clone(shared), Arc::clone(host)),
        async |components, wake| {
            let changes = on_events(Events::ipv4_settings, |_, _| true, || wake.notify());
            tokio::join!(changes, on_change(components.shared.status.subscribe(), &wake));
        },
    );
}

impl Components {
    fn spawn<F>(
        &self,
        supervisor: &Supervisor,
        spec: LoopSpec,
        body: impl LoopBody,
        waker: impl Fn(Components, Wake) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let components = self.clone();
        supervisor.spawn_woken_loop(spec, body, move |wake| waker(components.clone(), wake));
    }

    /// Returns the result of a pass. A mesh problem also counts as a failure, so that the pass is retried soon.
    fn finish_pass(&self, synced: Result<(), IsolationError>) -> Result<(), LoopError> {
        synced?;
        let status = self.shared.status.borrow();
        match status.as_ref().and_then(|status| status.problems.get(&NetworkProblem::Mesh)) {
            Some(reason) => Err(LoopError::Mesh(reason.clone())),
            None => Ok(()),
        }
    }

    async fn wake_main_loop(self, wake: Wake) {
        let [check_table, check_routes] = [&self.host.check_table, &self.host.check_routes].map(|flag| {
            || {
                flag.store(true, Ordering::Relaxed);
                wake.notify();
            }
        });
        let tick = async {
            loop {
                tokio::time::sleep(RESYNC_INTERVAL).await;
                check_table();
                check_routes();
            }
        };
        tokio::join!(
            self.on_store(&wake),
            on_change(self.shared.local.subscribe(), &wake),
            on_change(self.shared.options.unavailable_ports.clone(), &wake),
            on_events(Events::nftables, |_, body| firewall::is_about_our_table(body), check_table),
            on_events(
                Events::routing,
                |kind, body| {
                    (changed_link_name(kind, body).is_none_or(|name| name == MESH) && !is_floating_ip_event(kind, body))
                        || down_link_name(kind, body).is_some_and(|name| name.starts_with(BRIDGE_PREFIX))
                },
                check_routes
            ),
            tick,
        );
    }

    async fn on_store(&self, wake: &Wake) {
        let mut watcher = self.shared.options.store.watch(WatchFrom::Now);
        while let Some(event) = watcher.next().await {
            if event.wakes(Component::Discovery) {
                wake.notify();
            }
        }
    }
}

/// Wakes the loop on each change. Also wakes it once initially, to cover a change between the loop's first pass and the
/// subscription.
async fn on_change<T>(mut value: watch::Receiver<T>, wake: &Wake) {
    value.mark_changed();
    while value.changed().await.is_ok() {
        wake.notify();
    }
}

async fn on_events(
    subscribe: fn() -> io::Result<Events>,
    is_relevant: fn(u16, Received<'_>) -> bool,
    notify: impl Fn(),
) {
    loop {
        let follow = async {
            let mut events = subscribe()?;
            loop {
                events.next(is_relevant).await?;
                notify();
            }
        };
        let Err(error): io::Result<std::convert::Infallible> = follow.await;
        tracing::debug!(%error, "cannot receive netlink notifications; changes are detected at the next periodic sync");
        tokio::time::sleep(RESYNC_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::testing::{TestNode, failure};
    use super::*;

    #[test]
    fn the_main_loop_fails_without_isolation_or_mesh_and_for_no_other_problem() {
        let node = TestNode::isolated();
        let components = Components { shared: Arc::clone(&node.shared), host: Arc::clone(&node.host) };
        node.shared.report(NetworkProblem::MeshPeers, Some("no answer"));
        assert_eq!(failure(components.finish_pass(Ok(()))), None);

        node.shared.report(NetworkProblem::Mesh, Some("no device"));
        assert_eq!(failure(components.finish_pass(Ok(()))).as_deref(), Some("no device"));
        assert_eq!(
            failure(components.finish_pass(Err(IsolationError::Routes(io::Error::other("refused"))))).as_deref(),
            Some("isolation_unavailable: cannot read the host's routes: refused")
        );
    }
}
