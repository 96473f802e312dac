//! Deletes the records of images that no stored deployment revision needs.

use jaco_state::{Transaction, View};
use jaco_types::{Actor, LatePin, PushedImage, Stored, UserError};

use crate::images::Images;

/// Well below the size limit of a transaction.
const BATCH_SIZE: usize = 1000;

fn delete_batch<'v, T: Stored + 'v>(transaction: &mut Transaction, view: &View, records: impl Iterator<Item = &'v T>) {
    for key in records.map(Stored::key).take(BATCH_SIZE) {
        transaction.check_unchanged::<T>(&key, view.version::<T>(&key)).delete::<T>(key);
    }
}

impl Images {
    /// Deletes obsolete records. Every node does this in its periodic cleanup, and the first one wins.
    pub(crate) async fn delete_obsolete_records(&self) -> Result<(), UserError> {
        let view = self.store.view();
        let mut transaction = Transaction::new(Actor::Runtime);
        delete_batch(&mut transaction, &view, view.list::<LatePin>().filter(|pin| !view.needs_late_pin(pin)));
        let expired = view.list::<PushedImage>().filter(|push| view.is_expired(push, self.clock.now_ms()));
        delete_batch(&mut transaction, &view, expired);
        if !transaction.is_empty() {
            jaco_state::commit(&*self.store, transaction).await.map_err(|error| error.user_error())?;
        }
        Ok(())
    }
}
