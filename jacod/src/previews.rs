//! Runs the control loops that clean up previews (short-lived copies of a deployment): expiry on the leader, and data
//! deletion on each node.

use std::sync::Arc;
use std::time::Duration;

use jaco_controlplane::{clean_up_previews, wake_on_changes};
use jaco_state::{Clock, Leadership, ProposeError, Store, commit};
use jaco_task::{LoopBody, LoopSpec, Supervisor, TaskContext};
use jaco_types::{Component, Preview, UserError};
use jaco_volumes::Volumes;
use tokio::time::Instant;

const EXPIRY: &str = "preview-expiry";
const DATA: &str = "preview-data";
pub(crate) const PREVIEW_LOOPS: [&str; 2] = [EXPIRY, DATA];

/// The interval while there are no previews, when only changes to their records matter.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The interval while previews exist. It is short because the loops must poll: a new leader, a passed expiry time and a
/// container exit do not wake them.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn spawn(supervisor: &Supervisor, store: &Arc<dyn Store>, clock: &Arc<dyn Clock>, volumes: &Volumes) {
    let watched = Arc::clone(store);
    let woken = move |wake| wake_on_changes(Arc::clone(&watched), wake, Component::Previews);
    let expiry = Expiry { store: Arc::clone(store), clock: Arc::clone(clock) };
    supervisor.spawn_woken_loop(LoopSpec::new(EXPIRY, IDLE_INTERVAL), expiry, woken.clone());
    let data = Data { store: Arc::clone(store), volumes: volumes.clone() };
    supervisor.spawn_woken_loop(LoopSpec::new(DATA, IDLE_INTERVAL), data, woken);
}

/// On the leader, deletes expired previews, and then their records once the nodes have deleted their data.
struct Expiry {
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
}

impl LoopBody for Expiry {
    type Error = ProposeError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), ProposeError> {
        let view = self.store.view();
        if view.count::<Preview>() > 0 {
            context.run_again_at(Instant::now() + BUSY_INTERVAL);
        }
        let Leadership::Leader { term } = self.store.leadership() else { return Ok(()) };
        let steps = clean_up_previews(&view, term, self.clock.now_ms());
        let has_steps = !steps.is_empty();
        for transaction in steps {
            commit(&self.store, transaction).await?;
        }
        if has_steps {
            // Pause, because each commit wakes this loop. A preview expires by cluster time, the latest time that a
            // majority of the voters' clocks have reached. While only the leader's clock is past the expiry, every run
            // commits a no-op write to refresh the cluster time, so the loop would spin.
            context.shutdown.run_until_cancelled(tokio::time::sleep(BUSY_INTERVAL)).await;
        }
        Ok(())
    }
}

/// Deletes the volumes that deleted previews left on this node.
struct Data {
    store: Arc<dyn Store>,
    volumes: Volumes,
}

impl LoopBody for Data {
    type Error = UserError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), UserError> {
        // A volume named after a preview may be older than the preview, and must then not be deleted with it. If this
        // node did not respond when a preview was created, it looks for such volumes now.
        let check = Box::pin(self.volumes.check_preexisting_preview_data());
        let checked = context.shutdown.run_until_cancelled(check).await.unwrap_or(Ok(()));
        if !self.store.view().list::<Preview>().any(|preview| preview.has_ended) {
            return checked;
        }
        context.run_again_at(Instant::now() + BUSY_INTERVAL);
        let clear = Box::pin(self.volumes.clear_ended_previews());
        checked.and(context.shutdown.run_until_cancelled(clear).await.unwrap_or(Ok(())))
    }
}
