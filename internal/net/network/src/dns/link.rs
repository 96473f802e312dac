//! Connects the network loops in the daemon with the resolver in the data plane process.
//!
//! The daemon sends the names and the applied redirects. The resolver returns the addresses that containers have
//! resolved. Both sides keep a copy of those addresses, so that they survive a restart of either process.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::forward::Forwarder;
use super::names::Names;
use super::server::{DnsSockets, Resolver};
use super::table::NameTable;
use super::tracker::ResponseTracker;
use crate::redirects::{Redirects, ResolvedAddresses};
use crate::replace::replace;

/// How long to wait for the resolver to confirm new names. It takes this long only if the data plane is hung.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);

/// A message from the daemon to the resolver.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DnsUpdate {
    /// `None` if the names are unchanged.
    names: Option<Arc<Names>>,
    redirects: HashMap<String, Redirects>,
    resolved: ResolvedAddresses,
}

/// The daemon's side. Clones share their state.
#[derive(Clone, Default)]
pub struct ResolverLink {
    pub(crate) tracker: ResponseTracker,
    /// The latest names, and their version. Version 0 has no names.
    names: watch::Sender<(u64, Option<Arc<Names>>)>,
    confirmed_version: watch::Sender<u64>,
}

impl ResolverLink {
    pub(crate) fn publish(&self, table: &NameTable) {
        let names = Some(Arc::new(Names::of(table)));
        self.names.send_if_modified(|(version, latest)| {
            let is_new = replace(latest, names);
            *version += u64::from(is_new);
            is_new
        });
    }

    /// Waits until the resolver serves the latest names. Returns immediately if no resolver is connected.
    pub(crate) async fn until_served(&self) {
        let version = self.names.borrow().0;
        if self.names.receiver_count() > 0 {
            let mut confirmed = self.confirmed_version.subscribe();
            drop(tokio::time::timeout(CONFIRMATION_TIMEOUT, confirmed.wait_for(|served| *served >= version)).await);
        }
    }

    /// Records the addresses that the resolver has given to containers.
    pub fn record(&self, resolved: ResolvedAddresses) {
        self.tracker.resolved.send_if_modified(|known| known.merge(resolved));
    }

    /// Returns the updates for one resolver. The first one has the complete state.
    pub fn subscribe(&self) -> DnsUpdates {
        DnsUpdates {
            link: self.clone(),
            names: self.names.subscribe(),
            redirects: self.tracker.redirects.subscribe(),
            resolved: self.tracker.resolved.subscribe(),
            sent_version: 0,
            sent: DnsUpdate::default(),
        }
    }
}

/// The updates that one resolver still needs.
pub struct DnsUpdates {
    link: ResolverLink,
    names: watch::Receiver<(u64, Option<Arc<Names>>)>,
    redirects: watch::Receiver<HashMap<String, Redirects>>,
    resolved: watch::Receiver<ResolvedAddresses>,
    sent_version: u64,
    /// The last update, without its names.
    sent: DnsUpdate,
}

impl DnsUpdates {
    /// Waits for a change. Nothing is returned before the daemon has rendered its first names, so that a running
    /// resolver keeps those of the previous daemon.
    pub async fn next(&mut self) -> DnsUpdate {
        loop {
            let (version, names) = self.names.borrow_and_update().clone();
            let redirects = self.redirects.borrow_and_update().clone();
            let resolved = self.resolved.borrow_and_update().clone();
            let has_new_names = replace(&mut self.sent_version, version);
            let has_other_changes = replace(&mut self.sent, DnsUpdate { names: None, redirects, resolved });
            if names.is_some() && (has_new_names || has_other_changes) {
                return DnsUpdate { names: names.filter(|_| has_new_names), ..self.sent.clone() };
            }
            // `link` holds the senders, so none of these fails.
            tokio::select! {
                _ = self.names.changed() => {}
                _ = self.redirects.changed() => {}
                _ = self.resolved.changed() => {}
            }
        }
    }

    /// Records that the resolver has applied the last update. `resolved` includes every response that it sent from the
    /// previous names.
    pub fn confirm(&self, resolved: ResolvedAddresses) {
        self.link.record(resolved);
        self.link.confirmed_version.send_replace(self.sent_version);
    }
}

/// The data plane's side.
pub struct DnsService {
    forwarders: Vec<SocketAddr>,
    forwarder_timeout: Duration,
    table: watch::Sender<Arc<NameTable>>,
    tracker: ResponseTracker,
    resolver: Mutex<Option<Resolver>>,
}

impl DnsService {
    /// Creates the service. It reads no query before the first update, because it would not know the clients.
    pub fn new(forwarders: Vec<SocketAddr>, forwarder_timeout: Duration) -> Self {
        let (table, tracker, resolver) = Default::default();
        DnsService { forwarders, forwarder_timeout, table, tracker, resolver }
    }

    /// Applies an update, and starts the resolver on `sockets` unless it is running.
    pub fn update(&self, update: DnsUpdate, sockets: DnsSockets) -> io::Result<()> {
        let DnsUpdate { names, redirects, resolved: mut merged } = update;
        self.tracker.redirects.send_replace(redirects);
        if let Some(names) = names {
            self.table.send_replace(Arc::new(names.to_table()));
        }
        let table = Arc::clone(&self.table.borrow());
        // No event is needed, because the response to the update has the result.
        self.tracker.resolved.send_if_modified(|own| {
            merged.merge(std::mem::take(own));
            merged.retain(|container| table.containers.as_ref().is_none_or(|all| all.contains(container)));
            *own = merged;
            false
        });
        if !self.is_running() {
            let forwarder = Forwarder::new(self.forwarders.clone(), self.forwarder_timeout);
            *self.resolver() = Some(Resolver::start(sockets, self.table.subscribe(), forwarder, self.tracker.clone())?);
        }
        Ok(())
    }

    /// Returns the addresses that containers have resolved.
    pub fn resolved(&self) -> watch::Receiver<ResolvedAddresses> {
        self.tracker.resolved.subscribe()
    }

    /// Returns whether the resolver is reading queries.
    pub fn is_running(&self) -> bool {
        self.resolver().as_ref().is_some_and(Resolver::is_running)
    }

    /// Stops the resolver. Blocks briefly, while forwarded queries finish.
    pub fn stop(&self) {
        *self.resolver() = None;
    }

    fn resolver(&self) -> MutexGuard<'_, Option<Resolver>> {
        self.resolver.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
