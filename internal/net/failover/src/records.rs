//! Watches and changes the failover records in the cluster state.

use std::collections::BTreeSet;

use futures_util::stream::{FuturesUnordered, StreamExt};
use jaco_state::{Store, Transaction, View, WatchFrom, Watcher};
use jaco_types::{ClusterMeta, Component, Stored, UserError};

use crate::Caller;
use crate::error::FailoverError;

/// Waits until a failover record changes.
pub(crate) async fn changed(watcher: &mut Watcher) {
    while let Some(event) = watcher.next().await {
        if event.wakes(Component::Failover) {
            return;
        }
    }
    std::future::pending().await
}

/// Runs one task for each record of a kind, so that a slow provider delays only its own records. A task receives the
/// record's key, and must return once the record is gone.
pub(crate) async fn for_each<T: Stored, F: Future<Output = ()>>(store: &dyn Store, start: impl Fn(String) -> F) {
    let mut watcher = store.watch(WatchFrom::Now);
    let (mut tasks, mut running) = (FuturesUnordered::new(), BTreeSet::new());
    loop {
        let keys = Vec::from_iter(store.view().list::<T>().map(Stored::key));
        for key in keys.into_iter().filter(|key| running.insert(key.clone())) {
            let task = start(key.clone());
            tasks.push(async move {
                task.await;
                key
            });
        }
        tokio::select! {
            Some(key) = tasks.next() => drop(running.take(&key)),
            () = changed(&mut watcher) => {}
        }
    }
}

/// Returns the view on which to validate a command, or `None` if this is a retry of a command that was committed.
pub(crate) async fn view_for(store: &dyn Store, caller: Caller<'_>) -> Result<Option<View>, UserError> {
    let view = store.linearizable_view().await.map_err(|error| error.user_error())?;
    if view.cluster().is_none_or(|cluster| cluster.feature_level < ClusterMeta::FAILOVER_LEVEL) {
        return Err(FailoverError::OlderNode.into());
    }
    Ok(Some(view).filter(|view| caller.request.is_none_or(|request| view.commit_of(&request).is_none())))
}

/// Returns a transaction that fails if the record changes after `view`.
pub(crate) fn changing<T: Stored>(view: &View, key: &str, actor: impl Into<jaco_types::Actor>) -> Transaction {
    let mut transaction = Transaction::new(actor);
    transaction.check_unchanged::<T>(key, view.version::<T>(key));
    transaction
}
