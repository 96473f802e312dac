//! Reports the resolver's responses to the redirector, which adds DNAT rules (redirects) for addresses that a container
//! has resolved and that have become stale. Delays a response while an outdated redirect would misroute its addresses.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use tokio::sync::watch;

use super::table::{Client, Target};
use crate::redirects::{Redirects, ResolvedAddresses, misroutes};

/// Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct ResponseTracker {
    pub(crate) resolved: watch::Sender<ResolvedAddresses>,
    /// The applied redirects, by container ID.
    pub(crate) redirects: watch::Sender<HashMap<String, Redirects>>,
}

/// A response that must wait, because its container still has a redirect for an earlier use of one of its addresses.
pub(super) struct DelayedResponse {
    container: String,
    addresses: Vec<Ipv4Addr>,
}

impl DelayedResponse {
    fn is_misrouted_by(&self, by_container: &HashMap<String, Redirects>) -> bool {
        by_container.get(&self.container).is_some_and(|redirects| misroutes(redirects, &self.addresses))
    }
}

impl ResponseTracker {
    /// Records the addresses in a response. Returns `Some` if the response must be delayed.
    pub(super) fn record(&self, client: &Client, name: &str, targets: &[Target<'_>]) -> Option<DelayedResponse> {
        self.resolved.send_if_modified(|resolved| resolved.record(client, name, targets));
        let by_container = self.redirects.borrow();
        by_container.get(&client.container).filter(|redirects| !redirects.is_empty())?;
        let addresses = targets.iter().map(|target| target.address).collect();
        Some(DelayedResponse { container: client.container.clone(), addresses })
            .filter(|delayed| delayed.is_misrouted_by(&by_container))
    }

    /// Waits until no redirect diverts the response's addresses from their replicas.
    pub(super) async fn wait_for_redirects(&self, delayed: DelayedResponse) {
        drop(self.redirects.subscribe().wait_for(|by_container| !delayed.is_misrouted_by(by_container)).await);
    }
}
