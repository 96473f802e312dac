//! Runs a node's sandbox control loops. Each loop waits on only one dependency, so a missing leader or a slow Docker
//! daemon blocks no other loop.
//!
//! In a cluster without sandboxes, no loop wakes on a timer, calls Docker or opens a port.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use jaco_state::{Leadership, WatchFrom, Watcher, commit};
use jaco_types::{Component, Deployment, SANDBOX_RELAY_PORT, Sandbox};
use tokio::time::sleep;

use crate::{Sandboxes, records, relay};

/// The loops must poll, because deadlines, leader changes and node state changes do not wake them.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The delay after a Docker or listener failure, and the interval between network checks.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(2);

impl Sandboxes {
    /// Maintains the pools, terminates sandboxes, and relays connections for other nodes. Never returns. Containers
    /// keep running when the future is dropped.
    pub async fn run(&self) {
        if !self.parts.machine.has_been_used() {
            let mut watcher = self.parts.store.watch(WatchFrom::Now);
            while !self.is_in_use() {
                changed(&mut watcher).await;
            }
        }
        tokio::join!(
            self.follow_engine(),
            self.reconcile_containers(),
            self.reconcile_records(),
            self.reconcile_networks(),
            self.relay()
        );
    }

    /// Returns why this node cannot start sandboxes, by template key.
    pub fn failures(&self) -> BTreeMap<String, String> {
        self.manager.failures()
    }

    fn is_in_use(&self) -> bool {
        let view = self.parts.store.view();
        let mut specs = view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name));
        self.manager.container_count() > 0
            || view.count::<Sandbox>() > 0
            || specs.any(|spec| spec.sandbox_templates().next().is_some())
    }

    /// Waits for a record change, or for `interval` while there are sandboxes or templates.
    async fn wait_for_change(&self, watcher: &mut Watcher, interval: Duration) {
        tokio::select! {
            () = changed(watcher) => {}
            () = sleep(interval), if self.is_in_use() => {}
        }
    }

    async fn follow_engine(&self) {
        loop {
            let mut exits = self.parts.machine.exits();
            if let Err(error) = self.manager.list().await {
                tracing::debug!(%error, "cannot list sandbox containers");
            } else {
                let follow = async {
                    while let Some(container) = exits.next().await {
                        self.manager.record_exit(&container);
                    }
                };
                tokio::select! {
                    () = follow => {}
                    () = self.manager.needs_listing.notified() => {}
                }
            }
            sleep(SLOW_POLL_INTERVAL).await;
        }
    }

    async fn reconcile_containers(&self) {
        let mut watcher = self.parts.store.watch(WatchFrom::Now);
        loop {
            self.manager.reconcile();
            tokio::select! {
                () = self.wait_for_change(&mut watcher, POLL_INTERVAL) => {}
                () = self.manager.changed.notified() => {}
            }
        }
    }

    async fn reconcile_records(&self) {
        let store = &self.parts.store;
        let mut watcher = store.watch(WatchFrom::Now);
        loop {
            self.manager.expire_leftovers().await;
            let expiry = match store.leadership() {
                Leadership::Leader { term } => records::expire(&store.view(), term, self.parts.clock.now_ms()),
                Leadership::Follower { .. } => None,
            };
            for transaction in
                expiry.into_iter().chain([self.manager.report_exited()]).filter(|candidate| !candidate.is_empty())
            {
                if let Err(error) = commit(store, transaction).await {
                    tracing::debug!(%error, "cannot record terminated sandboxes yet");
                }
            }
            self.wait_for_change(&mut watcher, POLL_INTERVAL).await;
        }
    }

    async fn reconcile_networks(&self) {
        let mut watcher = self.parts.store.watch(WatchFrom::Now);
        let mut reconciled_for = None;
        loop {
            let needed = self.manager.needed_networks().map(|needed| (needed, self.manager.container_count()));
            if needed != reconciled_for
                && let Some((egress_types, _)) = &needed
                && self.parts.machine.remove_networks(egress_types).await.is_ok()
            {
                reconciled_for.clone_from(&needed);
            }
            if needed.is_some() && needed == reconciled_for && !self.is_in_use() {
                changed(&mut watcher).await;
            }
            sleep(SLOW_POLL_INTERVAL).await;
        }
    }

    async fn relay(&self) {
        let mut watcher = self.parts.store.watch(WatchFrom::Now);
        let wanted = || {
            let address = relay::address_of(&self.parts.store.view(), self.parts.node)?;
            self.is_in_use().then_some(address)
        };
        loop {
            let Some(address) = wanted() else {
                self.wait_for_change(&mut watcher, POLL_INTERVAL).await;
                continue;
            };
            let is_outdated = async {
                while wanted() == Some(address) {
                    sleep(SLOW_POLL_INTERVAL).await;
                }
            };
            tokio::select! {
                () = is_outdated => {}
                Err(error) = async { relay::serve(relay::listen(address)?, &self.manager).await } => {
                    tracing::warn!(%error, port = SANDBOX_RELAY_PORT, "other nodes cannot reach the sandboxes on this node");
                    sleep(SLOW_POLL_INTERVAL).await;
                }
            }
        }
    }
}

async fn changed(watcher: &mut Watcher) {
    while let Some(event) = watcher.next().await {
        if event.wakes(Component::Sandboxes) {
            return;
        }
    }
    // The store has stopped, and the daemon is shutting down.
    std::future::pending().await
}
