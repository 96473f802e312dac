//! Watches and changes the failover records in the cluster state.

use std::collections::BTreeSet;

use futures_util::stream::{FuturesUnordered, StreamExt};
use jaco_state::{Retry, Store, Transaction, UpdateError, View, WatchFrom, Watcher, update};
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
    Ok(Some(view).filter(|view| !is_committed(view, caller)))
}

fn is_committed(view: &View, caller: Caller<'_>) -> bool {
    caller.request.is_some_and(|request| view.commit_of(&request).is_some())
}

/// Commits a command once, however often it is retried.
pub(crate) async fn commit(
    store: &dyn Store,
    caller: Caller<'_>,
    plan: impl Fn(&View) -> Result<Transaction, UserError>,
) -> Result<(), UserError> {
    let plan_once = |view: &View| {
        if is_committed(view, caller) {
            return Ok(None);
        }
        let mut transaction = plan(view)?;
        if let Some(request) = caller.request {
            transaction.request_id(request);
        }
        Ok(Some(transaction).filter(|transaction| !transaction.is_empty()))
    };
    update(store, Retry::default(), plan_once).await.map(drop).map_err(UpdateError::<UserError>::into_user_error)
}

/// Returns a transaction that fails if the record changes after `view`.
pub(crate) fn changing<T: Stored>(view: &View, key: &str, actor: impl Into<jaco_types::Actor>) -> Transaction {
    let mut transaction = Transaction::new(actor);
    transaction.check_unchanged::<T>(key, view.version::<T>(key));
    transaction
}
