//! Manages the upgrade lock, so that nodes upgrade one at a time, and expires the lock if its node stops reporting.
//!
//! The upgrade itself requires root, so `jaco` performs it on the node, whether run by an operator, by a package
//! script, or as the upgrade helper.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use jaco_scheduler::intent::find_node;
use jaco_state::{Leadership, ProposeError, Retry, Store, Transaction, View, commit, update};
use jaco_task::{LoopBody, LoopSpec, Supervisor, TaskContext};
use jaco_types::{
    Actor, CLUSTER_KEY, ClusterMeta, Component, ErrorCode, Hostname, Node, NodeId, Reboot, Upgrade, UpgradeOutcome,
    UpgradeState, UserError, check_release_url,
};
use tokio::time::Instant;

use crate::error::UpgradeError;
use crate::wake::wake_on_changes;

/// Name of the control loop.
pub const UPGRADES_LOOP: &str = "upgrades";

/// Timeout for a node to start a requested upgrade.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a node to finish, or to repeat its `Begin`, which it does between the download and the install.
const FINISH_TIMEOUT: Duration = Duration::from_secs(600);
const ACTIVE_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of characters in each text field of an outcome.
const MAX_OUTCOME_CHARACTERS: usize = 1000;

/// A change to the upgrade record. Each step carries its upgrade's ID, and is idempotent.
#[derive(Debug, Clone)]
#[allow(missing_docs)]
pub enum UpgradeStep {
    /// An operator requests that a node install a release.
    Request { id: u64, hostname: Hostname, url: String, allow_downgrade: bool },
    /// A node starts the requested upgrade, or one that it initiated itself.
    Begin { id: u64, node: NodeId },
    /// The node reports the outcome.
    Finish { id: u64, outcome: UpgradeOutcome },
}

impl UpgradeStep {
    /// Commits the step.
    ///
    /// # Errors
    /// `conflict` while another upgrade is in progress; `version_incompatible`; `node_not_found`; `validation_failed`
    /// for an invalid URL.
    pub async fn commit(&self, store: &dyn Store, identity: &str) -> Result<(), UserError> {
        let committed = update(store, Retry::default(), |view: &View| self.plan(view, identity)).await;
        committed.map(drop).map_err(|error| error.into_user_error())
    }

    /// Returns the step's transaction, or `None` if it was already committed. Does no I/O.
    fn plan(&self, view: &View, identity: &str) -> Result<Option<Transaction>, UserError> {
        if view.cluster().is_none_or(|cluster| cluster.feature_level < ClusterMeta::UPGRADES_LEVEL) {
            return Err(UpgradeError::NotSupported.into());
        }
        let (UpgradeStep::Request { id, .. } | UpgradeStep::Begin { id, .. } | UpgradeStep::Finish { id, .. }) = *self;
        let stored = view.get::<Upgrade>(CLUSTER_KEY);
        let same_upgrade = stored.filter(|stored| stored.id == id);
        let in_progress = stored.filter(|stored| stored.is_open());
        let new_upgrade = |node, state| Upgrade {
            id,
            node,
            state,
            url: String::new(),
            allow_downgrade: false,
            outcome: UpgradeOutcome::default(),
        };
        let mut transaction = checked_transaction(view, identity);
        match (self, same_upgrade) {
            (UpgradeStep::Request { .. }, Some(_)) => return Ok(None),
            (UpgradeStep::Request { hostname, url, allow_downgrade, .. }, None) => {
                check_release_url(url)?;
                let node = find_node(view, hostname)?.id;
                check_lock_free(view, in_progress)?;
                let upgrade = new_upgrade(node, UpgradeState::Requested);
                transaction.put(Upgrade { url: url.clone(), allow_downgrade: *allow_downgrade, ..upgrade });
                transaction.audit("upgrade_requested", [("hostname", hostname.as_str()), ("url", url)]);
            }
            (UpgradeStep::Begin { node, .. }, Some(same_upgrade))
                if same_upgrade.is_open() && same_upgrade.node == *node =>
            {
                transaction.put(Upgrade { state: UpgradeState::Running, ..same_upgrade.clone() });
            }
            (UpgradeStep::Begin { node, .. }, None) => {
                // A local lock allows only one upgrade process per node, so the process that started the earlier
                // upgrade must have exited.
                let is_abandoned =
                    |in_progress: &Upgrade| in_progress.node == *node && in_progress.state != UpgradeState::Requested;
                check_lock_free(view, in_progress.filter(|in_progress| !is_abandoned(in_progress)))?;
                transaction.put(new_upgrade(*node, UpgradeState::Running));
            }
            (UpgradeStep::Finish { outcome, .. }, Some(same_upgrade)) if same_upgrade.is_open() => {
                finish(&mut transaction, view, same_upgrade, outcome);
            }
            (UpgradeStep::Finish { .. }, Some(_)) => return Ok(None),
            (UpgradeStep::Begin { .. }, Some(_)) | (UpgradeStep::Finish { .. }, None) => {
                return Err(UpgradeError::LockLost.into());
            }
        }
        Ok(Some(transaction))
    }
}

fn checked_transaction(view: &View, actor: impl Into<Actor>) -> Transaction {
    let mut transaction = Transaction::new(actor);
    transaction.check_unchanged::<Upgrade>(CLUSTER_KEY, view.version::<Upgrade>(CLUSTER_KEY));
    // An older node does not know the kind, and no reboot can exist before every node does.
    if view.cluster().is_some_and(|cluster| cluster.feature_level >= ClusterMeta::FAILOVER_LEVEL) {
        transaction.check_unchanged::<Reboot>(CLUSTER_KEY, view.version::<Reboot>(CLUSTER_KEY));
    }
    transaction
}

fn hostname(view: &View, upgrade: &Upgrade) -> String {
    view.get::<Node>(&upgrade.node.to_string())
        .map_or_else(|| "a removed node".to_owned(), |node| node.hostname.to_string())
}

fn check_lock_free(view: &View, in_progress: Option<&Upgrade>) -> Result<(), UpgradeError> {
    if view.get::<Reboot>(CLUSTER_KEY).is_some_and(Reboot::is_open) {
        return Err(UpgradeError::RebootInProgress);
    }
    let Some(in_progress) = in_progress else { return Ok(()) };
    Err(UpgradeError::LockHeld { hostname: hostname(view, in_progress) })
}

fn finish(transaction: &mut Transaction, view: &View, upgrade: &Upgrade, outcome: &UpgradeOutcome) {
    let [from, to, message] = [&outcome.from, &outcome.to, &outcome.message]
        .map(|text| String::from_iter(text.chars().take(MAX_OUTCOME_CHARACTERS)));
    let (state, event) = match outcome.code {
        None => (UpgradeState::Succeeded, "upgrade_succeeded"),
        Some(_) => (UpgradeState::Failed, "upgrade_failed"),
    };
    if outcome.code.is_some() || from != to {
        let details = [
            ("hostname", hostname(view, upgrade)),
            ("from", from.clone()),
            ("to", to.clone()),
            ("reason", message.clone()),
        ];
        transaction.audit(event, details.into_iter().filter(|(_, value)| !value.is_empty()));
    }
    transaction.put(Upgrade {
        state,
        outcome: UpgradeOutcome { from, to, code: outcome.code, message },
        ..upgrade.clone()
    });
}

/// Returns the transaction that marks an upgrade as failed, if the upgrade has timed out in its current state.
/// Does no I/O.
fn expire(view: &View, term: u64, upgrade: &Upgrade, waited: Duration) -> Option<Transaction> {
    let message = match upgrade.state {
        UpgradeState::Requested if waited >= BEGIN_TIMEOUT => {
            "the node did not start the upgrade; run `systemctl status jaco-upgrade.socket jaco-upgrade` on it"
        }
        UpgradeState::Running if waited >= FINISH_TIMEOUT => {
            "the node did not report the upgrade result; run `journalctl -u jaco-upgrade -u jaco` on it"
        }
        UpgradeState::Requested | UpgradeState::Running | UpgradeState::Succeeded | UpgradeState::Failed => {
            return None;
        }
    };
    let outcome =
        UpgradeOutcome { code: Some(ErrorCode::UpgradeFailed), message: message.to_owned(), ..Default::default() };
    let mut transaction = checked_transaction(view, Actor::System);
    finish(transaction.check_term(term), view, upgrade, &outcome);
    Some(transaction)
}

/// The body of the loop, which runs on every node.
struct UpgradePass<F> {
    store: Arc<dyn Store>,
    node: NodeId,
    start_helper: F,
    /// The version of the in-progress upgrade record, and when this node first saw it.
    seen: Option<(Option<u64>, Instant)>,
}

impl<F: Fn() + Send + Sync + 'static> LoopBody for UpgradePass<F> {
    type Error = ProposeError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), ProposeError> {
        let view = self.store.view();
        let Some(upgrade) = view.get::<Upgrade>(CLUSTER_KEY).filter(|upgrade| upgrade.is_open()) else { return Ok(()) };
        context.run_again_at(Instant::now() + ACTIVE_INTERVAL);
        if upgrade.node == self.node && upgrade.state == UpgradeState::Requested {
            (self.start_helper)();
        }
        let version = view.version::<Upgrade>(CLUSTER_KEY);
        self.seen.take_if(|(seen, _)| *seen != version);
        let (_, since) = *self.seen.get_or_insert((version, Instant::now()));
        if let Leadership::Leader { term } = self.store.leadership()
            && let Some(transaction) = expire(&view, term, upgrade, since.elapsed())
        {
            commit(&self.store, transaction).await?;
        }
        Ok(())
    }
}

/// Starts the loop, which calls `start_helper` every second while an upgrade of this node is requested.
pub fn spawn_upgrade_loop(
    supervisor: &Supervisor,
    store: Arc<dyn Store>,
    node: NodeId,
    start_helper: impl Fn() + Send + Sync + 'static,
) {
    let pass = UpgradePass { store: Arc::clone(&store), node, start_helper, seen: None };
    let waker = move |wake| wake_on_changes(Arc::clone(&store), wake, Component::Upgrade);
    supervisor.spawn_woken_loop(LoopSpec::new(UPGRADES_LOOP, IDLE_INTERVAL), pass, waker);
}
