//! Deletes the data that ended previews (temporary copies of a deployment) left on this node, but never data that
//! predates them.

use std::collections::BTreeSet;

use jaco_proto::v1;
use jaco_scheduler::intent::delete_copy_record;
use jaco_scheduler::previews::{record_cleared, record_empty};
use jaco_state::{Retry, Transaction, UpdateError, View, update};
use jaco_types::{Actor, ErrorCode, Preview, UserError, VolumeCopy};

use crate::Volumes;

impl Volumes {
    /// Handles the previews that started while this node did not respond. If the node has no older data under such a
    /// preview's name, records that the preview began empty here. Only then can the preview run on this node, because
    /// its volumes are deleted with it, and older data must not be.
    pub async fn check_preexisting_preview_data(&self) -> Result<(), UserError> {
        let view = self.store.view();
        let is_unchecked = |preview: &&Preview| !preview.has_ended && !preview.began_empty_on.contains(&self.node);
        let unchecked = Vec::from_iter(view.list::<Preview>().filter(is_unchecked));
        if unchecked.is_empty() {
            return Ok(());
        }
        let on_disk = self.disk.list().await?;
        for preview in unchecked {
            if volumes_under_name(&on_disk, preview).next().is_none() {
                self.write(|view| record_empty(view, &preview.name, self.node)).await?;
            }
        }
        Ok(())
    }

    /// Deletes the data of each ended preview whose containers on this node are gone. One failure does not delay the
    /// other previews.
    pub async fn clear_ended_previews(&self) -> Result<(), UserError> {
        let view = self.store.view();
        let mut result = Ok(());
        for preview in view.list::<Preview>().filter(|preview| self.must_clear(&view, preview)) {
            result = result.and(self.clear(preview).await);
        }
        result
    }

    fn must_clear(&self, view: &View, preview: &Preview) -> bool {
        if !preview.has_ended {
            return false;
        }
        let has_replica_here = view.nodes_of_preview(preview).any(|node| node == self.node);
        if has_replica_here {
            return false;
        }
        let was_cleared = preview.cleared_by.contains(&self.node);
        let has_data = || view.on_node::<VolumeCopy>(self.node).any(|copy| view.is_preview_data(preview, copy));
        !was_cleared || has_data()
    }

    async fn clear(&self, ended: &Preview) -> Result<(), UserError> {
        let on_disk = self.disk.list().await?;
        // While the volumes were being listed, another deployment may have mounted one, or a new preview may have taken
        // this name.
        let view = self.store.view();
        let Some(preview) = view.preview(&ended.name).filter(|preview| self.must_clear(&view, preview)) else {
            return Ok(());
        };
        let recorded = view.on_node::<VolumeCopy>(self.node).filter(|copy| view.is_preview_data(preview, copy));
        let mut names = BTreeSet::from_iter(recorded.map(|copy| &copy.volume));
        if preview.began_empty_on.contains(&self.node) {
            let has_no_record = |name: &&String| view.copy_on(name, self.node).is_none();
            let unrecorded = volumes_under_name(&on_disk, preview).filter(has_no_record);
            names.extend(unrecorded.filter(|name| !view.is_mounted_outside_preview(preview, name)));
        }
        let mut result = Ok(());
        for name in names {
            result = result.and(self.remove_preview_volume(preview, name).await);
        }
        result?;
        self.write(|view| record_cleared(view, preview, self.node)).await
    }

    async fn remove_preview_volume(&self, preview: &Preview, volume: &str) -> Result<(), UserError> {
        if let Some(owner) = self.other_owner(volume, &preview.name).await? {
            // Delete the record anyway, or the preview would never be cleared. The node later writes a new record from
            // the volume's label.
            tracing::warn!(volume, preview = %preview.name, %owner, "keeping the volume because it belongs to another deployment");
        } else {
            match self.disk.remove(volume).await {
                Ok(()) => tracing::info!(volume, preview = %preview.name, "deleted the volume of an ended preview"),
                // The scheduler recorded the volume, but no container ever started on it.
                Err(error) if error.code == ErrorCode::VolumeNotFound => {}
                Err(error) => return Err(error),
            }
        }
        self.write(|view| delete_copy_record(view, volume, self.node, Actor::System.as_str())).await
    }

    async fn write(&self, plan: impl Fn(&View) -> Option<Transaction>) -> Result<(), UserError> {
        let written = update(&*self.store, Retry::default(), |view: &View| Ok::<_, UserError>(plan(view))).await;
        written.map(drop).map_err(UpdateError::into_user_error)
    }
}

/// Ignores content that a restore saved, which is deleted automatically after a week.
fn volumes_under_name<'a>(on_disk: &'a [v1::Volume], preview: &'a Preview) -> impl Iterator<Item = &'a String> {
    let present = on_disk.iter().filter(|volume| volume.replaced_at_ms == 0);
    present.filter(|volume| volume.deployment == preview.name.as_str()).map(|volume| &volume.engine_name)
}
