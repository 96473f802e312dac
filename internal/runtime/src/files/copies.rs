//! Holds this node's volumes against their records: it refuses a container on a copy that is not valid, and reports what is written.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, DeploymentName, DeploymentSpec, ErrorCode, Reschedule, ServiceSpec, UserError, VolumeCopy, label,
};

use super::Files;
use super::layout::Location;
use super::ledger::{Ledger, Phase};
use crate::engine::Volume;

impl Volume {
    /// Its deployment, and what commands call it after that.
    pub fn origin(&self) -> (&str, &str) {
        let deployment = self.labels.get(label::DEPLOYMENT).map_or("", String::as_str);
        let key = self.name.strip_prefix(&format!("jaco_{deployment}_")).unwrap_or(&self.name);
        (deployment, self.labels.get(label::PROJECT_PATH).map_or(key, String::as_str))
    }
}

impl Files {
    /// A volume with its ledger; `None` when the engine lacks it.
    async fn find(&self, name: &str) -> Result<Option<(Volume, Ledger)>, UserError> {
        let Some(found) = self.engine.volume(name).await? else { return Ok(None) };
        let ledger = Ledger::read(&self.options.layout, &Location::Volume(name.to_owned())).await?;
        Ok(Some((found, ledger.unwrap_or_default())))
    }

    /// Whether the node has a volume, and that is not one that was made or emptied for content which has not arrived.
    pub(crate) async fn has_content(&self, name: &str) -> Result<bool, UserError> {
        Ok(self.find(name).await?.is_some_and(|(_, ledger)| ledger.phase.has_content()))
    }

    /// Errors: `data_missing` when a volume of the service is an older copy, or had data and is gone.
    pub(super) async fn check_copies(
        &self,
        view: &View,
        spec: &DeploymentSpec,
        service: &ServiceSpec,
    ) -> Result<(), UserError> {
        for key in service.container.volumes() {
            let Some(copy) = view.copy_on(&spec.engine_volume(key), self.node) else { continue };
            let may_be_new = service.reschedule == Reschedule::Always || !spec.holds_its_data(key);
            if let Some(why) = copy.objection(may_be_new || self.has_content(&copy.volume).await?) {
                return Err(UserError::new(ErrorCode::DataMissing, why));
            }
        }
        Ok(())
    }

    /// Brings the records of all volumes up to date. So a cluster also gets those of volumes from before its feature level had any.
    pub(crate) async fn report_volumes(&self) -> Result<(), UserError> {
        let view = self.store.view();
        let mut names: BTreeSet<String> = view
            .on_node::<VolumeCopy>(self.node)
            .map(|copy| copy.volume.clone())
            .chain(self.volumes_with_ledger())
            .collect();
        // A node that has joined anew has volumes without ledgers. None can be added while the daemon runs.
        let unlisted =
            view.cluster().filter(|cluster| cluster.records_volumes() && !self.has_listed.load(Ordering::Relaxed));
        if let Some(cluster) = unlisted {
            names.extend(
                self.engine
                    .volumes(label::CLUSTER_ID, &cluster.cluster_id)
                    .await?
                    .into_iter()
                    .map(|volume| volume.name),
            );
        }
        let mut result = Ok(());
        // The report of a merge may have failed, so a record with a seed is never final.
        let is_settled = |name: &String| {
            view.copy_on(name, self.node).is_some_and(|copy| copy.is_written && !copy.is_older && copy.seed.is_none())
        };
        for name in names.into_iter().filter(|name| !is_settled(name)) {
            result = result.and(self.report_volume(&name).await);
        }
        self.has_listed.fetch_or(unlisted.is_some() && result.is_ok(), Ordering::Relaxed);
        result
    }

    pub(super) async fn report_volume(&self, name: &str) -> Result<(), UserError> {
        if !self.store.view().records_volumes() {
            return Ok(());
        }
        // A removal of the volume must not come between the look and the commit.
        let _writing = self.writing.lock(name).await;
        let (view, found) = (self.store.view(), self.find(name).await?);
        let (key, before) = (VolumeCopy::key_of(name, self.node), view.copy_on(name, self.node));
        let after = match (before, found) {
            (Some(before), None | Some((_, Ledger { phase: Phase::New, .. }))) if before.is_older => None,
            (Some(before), Some((_, ledger))) if ledger.phase.has_content() => {
                Some(VolumeCopy { is_written: true, seed: ledger.blob, ..before.clone() })
            }
            (None, Some((volume, ledger))) => self.first_record(&view, &volume, ledger),
            (before, _) => before.cloned(),
        };
        if after.as_ref() == before {
            return Ok(());
        }
        let mut transaction = Transaction::new(Actor::Runtime);
        transaction.check_unchanged::<VolumeCopy>(&key, view.version::<VolumeCopy>(&key));
        match after {
            Some(after) => transaction.put(after),
            None => transaction.delete::<VolumeCopy>(key),
        };
        jaco_state::commit(&*self.store, transaction).await.map(drop).map_err(|error| error.user_error())
    }

    /// The record of a volume of the cluster that has none, if it may hold data.
    fn first_record(&self, view: &View, volume: &Volume, ledger: Ledger) -> Option<VolumeCopy> {
        volume
            .labels
            .get(label::CLUSTER_ID)
            .filter(|id| view.cluster().is_some_and(|cluster| cluster.cluster_id == **id))?;
        let is_older = match ledger.phase {
            Phase::InUse => false,
            // Both ends of a move look alike. This is the old one if the scheduler has found the data elsewhere.
            Phase::Moved if view.copies_of(&volume.name).any(|copy| !copy.writers.is_empty()) => true,
            Phase::Moved | Phase::New | Phase::Receiving => return None,
        };
        let (deployment, source) = volume.origin();
        let copy =
            VolumeCopy::new(volume.name.clone(), self.node, DeploymentName::new(deployment).ok()?, source.to_owned());
        Some(VolumeCopy { is_older, is_written: true, seed: ledger.blob, ..copy })
    }
}
