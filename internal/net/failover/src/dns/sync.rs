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
    /// The addresses of the last attempt.
    attempted: BTreeSet<IpAddr>,
    /// When to contact the provider even if no node has changed.
    due_at: Instant,
    /// The end of the delay that the provider has requested.
    not_before: Instant,
    retry_delay: Duration,
}

impl Schedule {
    fn new(term: u64) -> Schedule {
        let (health, now) = (Health::default(), Instant::now());
        Schedule {
            term,
            health,
            attempted: BTreeSet::new(),
            due_at: now,
            not_before: now,
            retry_delay: MIN_RETRY_DELAY,
        }
    }

    fn back_off(&mut self) {
        self.due_at = Instant::now() + self.retry_delay;
        self.retry_delay = (2 * self.retry_delay).min(MAX_RETRY_DELAY);
    }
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
                self.pass(&view, name, schedule.get_or_insert_with(|| Schedule::new(term))).await;
            }
            drop(view);
            sleep(INTERVAL).await;
        }
    }

    async fn pass(&self, view: &View, name: &DnsName, schedule: &mut Schedule) {
        let now = Instant::now();
        let wanted = schedule.health.plan(view, &name.addresses, now);
        if now < schedule.not_before || (wanted == schedule.attempted && now < schedule.due_at) {
            return;
        }
        schedule.attempted = wanted.clone();
        let updated = match self.publish(view, name, &wanted, false).await {
            Ok(foreign_addresses) => DnsName { addresses: wanted, foreign_addresses, failure: None, ..name.clone() },
            Err(ProviderError { reason, retry_after }) => {
                schedule.not_before = Instant::now() + retry_after.unwrap_or_default().min(MAX_RETRY_AFTER);
                DnsName { failure: Some(reason), ..name.clone() }
            }
        };
        let is_published = updated.failure.is_none();
        let is_stored = updated == *name || self.store_result(view, updated, schedule.term).await;
        if is_published && is_stored {
            (schedule.due_at, schedule.retry_delay) = (Instant::now() + VERIFY_INTERVAL, MIN_RETRY_DELAY);
        } else {
            schedule.back_off();
        }
    }

    async fn store_result(&self, view: &View, name: DnsName, term: u64) -> bool {
        match &name.failure {
            Some(reason) => tracing::warn!(name = %name.name, reason, "cannot update the DNS records"),
            None => tracing::info!(name = %name.name, addresses = ?name.addresses, "updated the DNS records"),
        }
        let mut transaction = changing::<DnsName>(view, name.name.as_str(), Actor::System);
        transaction.check_term(term).put(name);
        matches!(commit(&*self.store, transaction).await, Ok(true))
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
