//! Wakes a loop when a record that it depends on changes.

use std::sync::Arc;

use jaco_state::{Store, WatchFrom};
use jaco_task::Wake;
use jaco_types::Part;

/// Follows the store until it stops. The loop is also woken when changes may have been missed.
pub async fn wake_on_changes(store: Arc<dyn Store>, wake: Wake, part: Part) {
    let mut watcher = store.watch(WatchFrom::Now);
    while let Some(event) = watcher.next().await {
        if event.wakes(part) {
            wake.notify();
        }
    }
}
