//! Removes a deployment's revision counter a month after the deployment was deleted.
//!
//! Otherwise, names that were used only once would fill the cluster state.

use std::collections::BTreeSet;

use jaco_state::{Change, Transaction, View};
use jaco_types::{Actor, Deployment, DeploymentName, RevisionCounter};

/// How long a counter outlives its deployment, in milliseconds. A deployment that is recreated within this time
/// continues the old revision numbers.
pub(crate) const COUNTER_TTL_MS: u64 = 30 * 24 * 3600 * 1000;
/// Maximum number of counters that one transaction writes. The next pass writes the rest.
const MAX_COUNTERS_PER_TRANSACTION: usize = 500;

/// The revision counters that have no deployment. Updated incrementally from view to view, so that a pass does not scan
/// all counters.
#[derive(Debug, Clone, Default)]
pub(crate) struct OrphanedCounters {
    /// Counters whose record has no deletion time yet.
    undated: BTreeSet<DeploymentName>,
    /// All other counters, ordered by deletion time on the cluster clock.
    dated: BTreeSet<(u64, DeploymentName)>,
}

impl OrphanedCounters {
    /// Handles a changed counter.
    pub(crate) fn on_counter_change(&mut self, change: &Change, view: &View) {
        if let Some(RevisionCounter { deployment, deleted_at_ms, .. }) = change.before() {
            self.undated.remove(deployment);
            self.dated.remove(&(deleted_at_ms.unwrap_or_default(), deployment.clone()));
        }
        if let Some(counter) = change.after::<RevisionCounter>() {
            self.add(counter, view);
        }
    }

    /// Handles a created, changed or deleted deployment.
    pub(crate) fn on_deployment_change(&mut self, change: &Change, view: &View) {
        let [before, after] =
            [change.before(), change.after()].map(|record: Option<&Deployment>| record.map(|record| &record.name));
        if let Some(name) = after {
            self.undated.remove(name);
        } else if let Some(counter) = before.and_then(|name| view.get::<RevisionCounter>(name.as_str())) {
            self.add(counter, view);
        }
    }

    fn add(&mut self, counter: &RevisionCounter, view: &View) {
        let name = counter.deployment.clone();
        if let Some(deleted_at_ms) = counter.deleted_at_ms {
            self.dated.insert((deleted_at_ms, name));
        } else if view.get::<Deployment>(name.as_str()).is_none() {
            self.undated.insert(name);
        }
    }

    /// Sets the deletion time of undated counters to the cluster time, and deletes expired counters.
    pub(crate) fn plan(&self, view: &View, term: u64) -> Option<Transaction> {
        let now_ms = view.now_ms();
        let is_due = |deleted_at_ms: u64| deleted_at_ms.saturating_add(COUNTER_TTL_MS) <= now_ms;
        let mut transaction = Transaction::new(Actor::System);
        transaction.check_term(term);
        let due = self.dated.iter().take_while(|(deleted_at_ms, _)| is_due(*deleted_at_ms)).map(|(_, name)| name);
        for name in self.undated.iter().chain(due).take(MAX_COUNTERS_PER_TRANSACTION) {
            let key = name.as_str();
            let Some(counter) = view.get::<RevisionCounter>(key) else { continue };
            transaction.check_absent::<Deployment>(key);
            transaction.check_unchanged::<RevisionCounter>(key, view.version::<RevisionCounter>(key));
            match counter.deleted_at_ms {
                None => transaction.put(RevisionCounter { deleted_at_ms: Some(now_ms), ..counter.clone() }),
                Some(_) => transaction.delete::<RevisionCounter>(key),
            };
        }
        (!transaction.writes.is_empty()).then_some(transaction)
    }
}
