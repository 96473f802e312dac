//! Limits an owner's concurrent container starts to the number of sandboxes that the owner may still create.
//!
//! Writing a sandbox's record to the cluster state enforces the per-owner limit, but only after the container has
//! started. Without this module, twenty calls would start twenty containers even if only three may get a record.

use std::collections::BTreeMap;

use jaco_types::UserError;
use tokio::sync::watch;

/// The starts in progress on this node, by the key that they count toward, such as an owner's record prefix.
#[derive(Clone, Default)]
pub(crate) struct Admission(watch::Sender<BTreeMap<String, usize>>);

/// Counts as a start in progress until it is dropped.
pub(crate) struct AdmissionPermit(Admission, String);

impl Admission {
    /// Admits a start. If the starts in progress would use up `capacity`, waits instead of failing, because one of them
    /// may still fail.
    pub(crate) async fn acquire(
        &self,
        prefix: String,
        capacity: impl Fn() -> Result<usize, UserError>,
    ) -> Result<AdmissionPermit, UserError> {
        let mut changes = self.0.subscribe();
        loop {
            let capacity = capacity()?;
            let mut is_admitted = false;
            self.0.send_if_modified(|in_progress| {
                let count = in_progress.entry(prefix.clone()).or_default();
                is_admitted = *count < capacity;
                *count += usize::from(is_admitted);
                false
            });
            if is_admitted {
                return Ok(AdmissionPermit(self.clone(), prefix));
            }
            drop(changes.changed().await);
        }
    }
}

impl Drop for AdmissionPermit {
    fn drop(&mut self) {
        let AdmissionPermit(Admission(in_progress), prefix) = self;
        in_progress.send_modify(|in_progress| {
            if let Some(count) = in_progress.remove(prefix).filter(|count| *count > 1) {
                in_progress.insert(prefix.clone(), count - 1);
            }
        });
    }
}
