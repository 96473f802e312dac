//! Limits an owner's concurrent container starts to the owner's number of free slots.
//!
//! The record is what enforces the limit. Without this module, twenty calls would start twenty containers, of which
//! only three get a record.

use std::collections::BTreeMap;

use jaco_types::UserError;
use tokio::sync::watch;

/// The starts in progress on this node, by the key that they count toward, such as an owner's record prefix.
#[derive(Clone, Default)]
pub(crate) struct Admission(watch::Sender<BTreeMap<String, usize>>);

/// Counts as a start in progress until it is dropped.
pub(crate) struct Admitted(Admission, String);

impl Admission {
    /// Waits while the starts in progress could exhaust `capacity`, because one of them may still fail.
    pub(crate) async fn enter(
        &self,
        prefix: String,
        room: impl Fn() -> Result<usize, UserError>,
    ) -> Result<Admitted, UserError> {
        let mut changes = self.0.subscribe();
        loop {
            let room = room()?;
            let mut is_admitted = false;
            self.0.send_if_modified(|under_way| {
                let count = under_way.entry(prefix.clone()).or_default();
                is_admitted = *count < room;
                *count += usize::from(is_admitted);
                false
            });
            if is_admitted {
                return Ok(Admitted(self.clone(), prefix));
            }
            drop(changes.changed().await);
        }
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let Admitted(Admission(under_way), prefix) = self;
        under_way.send_modify(|under_way| {
            if let Some(count) = under_way.remove(prefix).filter(|count| *count > 1) {
                under_way.insert(prefix.clone(), count - 1);
            }
        });
    }
}
