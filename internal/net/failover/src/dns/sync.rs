//! Keeps the records of each managed name up to date while this node is the leader.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use jaco_controlplane::dns_addresses;
use jaco_state::{Leadership, View, commit};
use jaco_types::{Actor, DnsName};
use tokio::time::{Instant, sleep};

use super::Dns;
use super::plan::Health;
use super::provider::{Records, Zone};
use crate::error::ProviderError;
use crate::records::{changing, for_each};

const INTERVAL: Duration = Duration::from_secs(1);
/// How often the records are compared with the provider's, which an operator or a delayed request may have changed.
const VERIFY_INTERVAL: Duration = Duration::from_secs(60);
/// The delay after a failure doubles from the first of these to the second.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The longest `Retry-After` that is honored. Cloudflare blocks a client for five minutes.
const MAX_RETRY_AFTER: Duration = Duration::from_mins(10);

/// What one leader remembers about a name.
struct Schedule {
    term: u64,
    health: Health,
    /// When to contact the provider even if no node has changed.
    due_at: Instant,
    /// The last retry delay, if the last attempt failed. Nothing is then sent before `due_at`.
    retry_delay: Option<Duration>,
}

impl Dns {
    pub(crate) async fn run(&self) {
        for_each::<DnsName, _>(&*self.store, |key| self.sync(key)).await;
    }

    async fn sync(&self, key: String) {
        let mut schedule = None::<Schedule>;
        loop {
            let view = self.store.view();
            let Some(name) = view.get::<DnsName>(&key) else { return };
            if let (Leadership::Leader { term }, false) = (self.store.leadership(), name.is_paused) {
                schedule.take_if(|schedule| schedule.term != term);
                let fresh = || Schedule { term, health: Health::default(), due_at: Instant::now(), retry_delay: None };
                self.pass(&view, name, schedule.get_or_insert_with(fresh)).await;
            }
            drop(view);
            sleep(INTERVAL).await;
        }
    }

    async fn pass(&self, view: &View, name: &DnsName, schedule: &mut Schedule) {
        let wanted = schedule.health.plan(view, &name.addresses, Instant::now());
        let is_outdated = wanted != name.addresses && schedule.retry_delay.is_none();
        if !is_outdated && Instant::now() < schedule.due_at {
            return;
        }
        let (updated, delay) = match self.publish(view, name, &wanted, false).await {
            Ok(foreign_addresses) => {
                schedule.retry_delay = None;
                (DnsName { addresses: wanted, foreign_addresses, failure: None, ..name.clone() }, VERIFY_INTERVAL)
            }
            Err(ProviderError { reason, retry_after }) => {
                let delay = schedule.retry_delay.map_or(MIN_RETRY_DELAY, |delay| (2 * delay).min(MAX_RETRY_DELAY));
                schedule.retry_delay = Some(delay);
                let delay = delay.max(retry_after.unwrap_or_default().min(MAX_RETRY_AFTER));
                (DnsName { failure: Some(reason), ..name.clone() }, delay)
            }
        };
        schedule.due_at = Instant::now() + delay;
        if updated == *name {
            return;
        }
        match &updated.failure {
            Some(reason) => tracing::warn!(name = %name.name, reason, "cannot update the DNS records"),
            None => tracing::info!(name = %name.name, addresses = ?updated.addresses, "updated the DNS records"),
        }
        let mut transaction = changing::<DnsName>(view, name.name.as_str(), Actor::System);
        transaction.check_term(schedule.term).put(updated);
        // While the store cannot write, the record stays outdated, and the provider must not be asked every second.
        if commit(&*self.store, transaction).await.is_err() && schedule.retry_delay.is_none() {
            (schedule.retry_delay, schedule.due_at) = (Some(MIN_RETRY_DELAY), Instant::now() + MIN_RETRY_DELAY);
        }
    }

    /// Publishes `wanted` as the name's node addresses, and returns its other addresses.
    pub(super) async fn publish(
        &self,
        view: &View,
        name: &DnsName,
        wanted: &BTreeSet<IpAddr>,
        rewrites: bool,
    ) -> Result<BTreeSet<IpAddr>, ProviderError> {
        let zone = Zone::open(self, view, &name.name).map_err(|error| error.message)?;
        let own = dns_addresses(view).into_keys().chain(name.addresses.iter().copied()).collect();
        zone.publish(&Records { name: &name.name, ttl: name.ttl, own: &own, wanted }, rewrites).await
    }
}
