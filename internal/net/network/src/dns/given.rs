//! Reports the resolver's responses to the redirector, and delays a response while an outdated redirect would misroute
//! its addresses.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use tokio::sync::watch;

use super::table::{Client, Target};
use crate::redirects::{HeldAddresses, Redirects, mislead};

/// Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct GivenAnswers {
    pub(crate) held: watch::Sender<HeldAddresses>,
    /// The applied redirects, by container ID.
    pub(crate) redirects: watch::Sender<HashMap<String, Redirects>>,
}

/// A response that must wait, because its container still has a redirect for an earlier use of one of its addresses.
pub(super) struct Early {
    container: String,
    addresses: Vec<Ipv4Addr>,
}

impl Early {
    fn is_misled_by(&self, all: &HashMap<String, Redirects>) -> bool {
        all.get(&self.container).is_some_and(|redirects| mislead(redirects, &self.addresses))
    }
}

impl GivenAnswers {
    /// Records the addresses in a response. Returns `Some` if the response must be delayed.
    pub(super) fn note(&self, client: &Client, name: &str, targets: &[Target<'_>]) -> Option<Early> {
        self.held.send_if_modified(|held| held.note(client, name, targets));
        let all = self.redirects.borrow();
        all.get(&client.container).filter(|redirects| !redirects.is_empty())?;
        let addresses = targets.iter().map(|target| target.address).collect();
        Some(Early { container: client.container.clone(), addresses }).filter(|early| early.is_misled_by(&all))
    }

    /// Waits until no redirect diverts the response's addresses from their replicas.
    pub(super) async fn until_right(&self, early: Early) {
        drop(self.redirects.subscribe().wait_for(|all| !early.is_misled_by(all)).await);
    }
}
