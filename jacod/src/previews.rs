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
/// The interval while previews exist. Neither loop is woken by a new leader, the passing of time, or a container exit.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn spawn(supervisor: &Supervisor, store: &Arc<dyn Store>, clock: &Arc<dyn Clock>, volumes: &Volumes) {
    let watched = Arc::clone(store);
    let woken = move |wake| wake_on_changes(Arc::clone(&watched), wake, Component::Previews);
    let expiry = Expiry { store: Arc::clone(store), clock: Arc::clone(clock) };
    supervisor.spawn_woken_loop(LoopSpec::new(EXPIRY, IDLE_INTERVAL), expiry, woken.clone());
    let data = Data { store: Arc::clone(store), volumes: volumes.clone() };
    supervisor.spawn_woken_loop(LoopSpec::new(DATA, IDLE_INTERVAL), data, woken);
}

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
            // Pause, because each committed step wakes this loop. On a leader whose clock is ahead, each step would
            // otherwise trigger the next without any delay.
            context.shutdown.run_until_cancelled(tokio::time::sleep(BUSY_INTERVAL)).await;
        }
        Ok(())
    }
}

struct Data {
    store: Arc<dyn Store>,
    volumes: Volumes,
}

impl LoopBody for Data {
    type Error = UserError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), UserError> {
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
