//! Deletes the data that ended previews have left on this node.

use std::collections::BTreeSet;

use jaco_scheduler::intent::forget_copy;
use jaco_scheduler::previews::note_cleared;
use jaco_state::{Retry, Transaction, UpdateError, View, update};
use jaco_types::{Actor, ErrorCode, Preview, UserError, VolumeCopy};

use crate::Volumes;

impl Volumes {
    /// Does so for each ended preview whose containers here are gone. A failure keeps no other preview waiting.
    pub async fn clear_ended_previews(&self) -> Result<(), UserError> {
        let (view, mut result) = (self.store.view(), Ok(()));
        for preview in view.list::<Preview>().filter(|preview| self.must_clear(&view, preview)) {
            result = result.and(self.clear(preview).await);
        }
        result
    }

    fn must_clear(&self, view: &View, preview: &Preview) -> bool {
        let has_data = || view.on_node::<VolumeCopy>(self.node).any(|copy| view.is_data_of(preview, copy));
        preview.has_ended
            && !view.nodes_of_preview(preview).any(|node| node == self.node)
            && (!preview.cleared_by.contains(&self.node) || has_data())
    }

    async fn clear(&self, ended: &Preview) -> Result<(), UserError> {
        let on_disk = self.disk.list().await?;
        // After that wait another deployment may mount a volume, or a new preview may have this name.
        let view = self.store.view();
        let Some(preview) = view.preview(&ended.name).filter(|preview| self.must_clear(&view, preview)) else {
            return Ok(());
        };
        let recorded = view.on_node::<VolumeCopy>(self.node).filter(|copy| view.is_data_of(preview, copy));
        let mut names = BTreeSet::from_iter(recorded.map(|copy| &copy.volume));
        // Content that a restore has put aside may be of an earlier deployment with this name, and goes by itself after a week.
        let present = on_disk.iter().filter(|volume| volume.replaced_at_ms == 0);
        for volume in present.filter(|volume| volume.deployment == preview.name.as_str()) {
            let name = &volume.engine_name;
            if view.copy_on(name, self.node).is_none() && !view.is_mounted_beside(preview, name) {
                names.insert(name);
            }
        }
        let mut result = Ok(());
        for name in names {
            result = result.and(self.remove_of(preview, name).await);
        }
        result?;
        self.write(|view| note_cleared(view, preview, self.node)).await
    }

    async fn remove_of(&self, preview: &Preview, volume: &str) -> Result<(), UserError> {
        match self.disk.remove(volume).await {
            Ok(()) => tracing::info!(volume, preview = %preview.name, "the volume of an ended preview was deleted"),
            // The scheduler has recorded it, and no container has started on it.
            Err(error) if error.code == ErrorCode::VolumeNotFound => {}
            Err(error) => return Err(error),
        }
        self.write(|view| forget_copy(view, volume, self.node, Actor::System.as_str())).await
    }

    async fn write(&self, plan: impl Fn(&View) -> Option<Transaction>) -> Result<(), UserError> {
        let written = update(&*self.store, Retry::default(), |view: &View| Ok::<_, UserError>(plan(view))).await;
        written.map(drop).map_err(UpdateError::into_user_error)
    }
}
