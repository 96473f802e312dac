//! Runs the agent of one replicated volume, and the work around it that is not part of the protocol.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use jaco_replication::{Agent, Health, Resource, Status, Storage};
use jaco_state::{Transaction, View, commit};
use jaco_types::{Actor, ReplicatedVolume, ReplicationPhase, Stored, UserError};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::CopyStatus;
use crate::error::ReplicationError;
use crate::files::Files;
use crate::files::gates::Gate;
use crate::runtime::Shared;

const RESYNC_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A retry that runs for this long has probably got past the error. It may copy data for hours, and `jaco apply --wait`
/// gives up on an error that lasts.
const ERROR_LIFETIME: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// How often a node checks whether it can store a copy. It must fail twice in a row, because the mesh may not be up yet
/// after a boot, and a standby that is no candidate is replaced.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_COMMIT_ATTEMPTS: usize = 5;

/// This node's work for one record. Errors are reported in the copy's status, and the work is retried.
pub(super) struct Worker {
    pub(super) shared: Arc<Shared>,
    pub(super) number: u8,
    pub(super) id: u64,
    /// The Docker volume name.
    pub(super) volume: String,
    /// Notified when the record, the gate or the agent's status changes.
    pub(super) wake: Notify,
}

impl Worker {
    pub(super) fn new(shared: Arc<Shared>, record: &ReplicatedVolume) -> Worker {
        Worker { shared, number: record.number, id: record.id, volume: record.volume.clone(), wake: Notify::new() }
    }

    /// Returns the record's number once the record is deleted.
    pub(super) async fn run(self: Arc<Self>, storage: Arc<dyn Storage>) -> u8 {
        let (node, store) = (self.shared.node, Arc::clone(&self.shared.store));
        let (key, health) = (self.number.to_string(), watch::Sender::default());
        let agent = Agent { node, key, store, driver: storage, containers: self.clone(), health };
        tokio::select! {
            () = agent.run() => {}
            () = self.follow_agent(agent.health.subscribe()) => {}
            () = Box::pin(self.follow_record()) => {}
            () = self.report_periodically() => {}
            () = self.probe_periodically() => {}
            () = Box::pin(self.pull_images()) => {}
        }
        self.number
    }

    pub(super) fn files(&self) -> &Files {
        &self.shared.runner.files
    }

    pub(super) fn gate(&self) -> Gate {
        self.files().gates.get(self.number)
    }

    pub(super) fn update_gate(&self, change: impl FnOnce(&mut Gate)) {
        self.files().gates.update(self.number, change);
    }

    pub(super) fn with_status<T>(&self, access: impl FnOnce(&mut CopyStatus) -> T) -> T {
        access(self.shared.replication.statuses().entry(self.number).or_default())
    }

    fn record_in(&self, view: &View) -> Option<ReplicatedVolume> {
        view.get::<ReplicatedVolume>(&self.number.to_string()).filter(|record| record.id == self.id).cloned()
    }

    pub(super) fn record(&self) -> Option<ReplicatedVolume> {
        self.record_in(&self.shared.store.view())
    }

    pub(super) fn resource(&self, record: &ReplicatedVolume) -> Resource {
        Resource::new(&self.shared.store.view(), record, self.shared.node)
    }

    async fn current_view(&self) -> Result<View, UserError> {
        let view = timeout(STORE_TIMEOUT, self.shared.store.linearizable_view()).await;
        view.unwrap_or(Err(jaco_state::ProposeError::QuorumLost)).map_err(|error| error.user_error())
    }

    /// Commits the current record with a change, and returns it. `change` returns whether it still applies.
    pub(super) async fn commit(
        &self,
        change: impl Fn(&View, &mut ReplicatedVolume, &mut Transaction) -> bool,
    ) -> Result<ReplicatedVolume, UserError> {
        for _ in 0..MAX_COMMIT_ATTEMPTS {
            let view = self.current_view().await?;
            let (Some(mut record), mut transaction) = (self.record_in(&view), Transaction::new(Actor::System)) else {
                break;
            };
            if !change(&view, &mut record, &mut transaction) {
                break;
            }
            let key = record.key();
            transaction
                .check_unchanged::<ReplicatedVolume>(&key, view.version::<ReplicatedVolume>(&key))
                .put(record.clone());
            if commit(&*self.shared.store, transaction).await.map_err(|error| error.user_error())? {
                return Ok(record);
            }
        }
        Err(ReplicationError::Changed.into())
    }

    async fn follow_agent(&self, mut health: watch::Receiver<Health>) {
        while health.changed().await.is_ok() {
            self.with_status(|status| status.health = health.borrow().clone());
            self.wake.notify_one();
        }
    }

    async fn follow_record(&self) {
        let mut retry_delay = RETRY_DELAY;
        while let Some(record) = self.record() {
            let mut pass = pin!(self.pass(record));
            let result = match timeout(ERROR_LIFETIME, &mut pass).await {
                Ok(result) => result,
                Err(_elapsed) => {
                    self.with_status(|status| status.error = None);
                    pass.await
                }
            };
            let error = result.err().map(|error| error.message);
            if error.is_some() && self.with_status(|status| status.error != error) {
                tracing::warn!(volume = self.volume, error, "cannot set up the replicated volume");
            }
            let delay = if error.is_some() { retry_delay } else { RESYNC_INTERVAL };
            retry_delay = if error.is_some() { PROBE_INTERVAL.min(retry_delay * 2) } else { RETRY_DELAY };
            self.with_status(|status| (status.error, status.conversion) = (error, None));
            let _elapsed = timeout(delay, self.wake.notified()).await;
        }
    }

    async fn pass(&self, record: ReplicatedVolume) -> Result<(), UserError> {
        let record = self.finish_conversion(record).await?;
        self.update_link(&record).await?;
        self.convert(&record).await?;
        if self.with_status(|status| status.health.status) == Some(Status::Unused) {
            self.delete_unused_copy(&record).await?;
        }
        Ok(())
    }

    /// A replaced standby keeps its copy until the new one is in sync.
    async fn delete_unused_copy(&self, record: &ReplicatedVolume) -> Result<(), UserError> {
        let node = self.shared.node;
        let is_unused = |record: &ReplicatedVolume| {
            let is_redundant = record.phase == ReplicationPhase::Removed || record.pair.state.is_in_sync();
            is_redundant && !record.has_role(node) && !record.diverged.contains(&node)
        };
        let must_confirm = record.phase == ReplicationPhase::Removed && !record.cleared_by.contains(&node);
        if !is_unused(record) || !(must_confirm || self.with_status(|status| status.report.exists)) {
            return Ok(());
        }
        if self.record_in(&self.current_view().await?).is_some_and(|current| is_unused(&current)) {
            let resource = self.resource(record);
            self.files().with_storage(|storage| storage.delete(&resource)).await?;
            self.with_status(|status| status.report.exists = false);
            if must_confirm {
                self.commit(|_, record, _| record.cleared_by.insert(node)).await?;
            }
        }
        Ok(())
    }

    async fn report_periodically(&self) {
        let mut is_known = false;
        while let Some(record) = self.record() {
            if !is_known || record.has_role(self.shared.node) || self.with_status(|status| status.report.exists) {
                let resource = self.resource(&record);
                match self.files().with_storage(|storage| storage.maintain(&resource)).await {
                    Ok(report) => {
                        self.with_status(|status| (status.report, status.maintenance_error) = (report, None));
                        is_known = true;
                    }
                    Err(error) => self.with_status(|status| status.maintenance_error = Some(error.message)),
                }
            }
            sleep(REPORT_INTERVAL).await;
        }
    }

    async fn probe_periodically(&self) {
        let (node, mut has_failed) = (self.shared.node, false);
        while let Some(record) = self.record() {
            let available = self.files().with_storage(|storage| storage.probe()).await;
            let has_copy = self.with_status(|status| status.report.exists);
            let is_fit = self.with_status(|status| status.health.unfit_until).is_none_or(|at| at <= Instant::now());
            let is_able = is_fit && available.is_ok_and(|bytes| has_copy || bytes >= record.size);
            let is_settled = is_able || has_failed;
            has_failed = !is_able;
            if is_settled && record.candidates.contains(&node) != is_able {
                let change = |_: &View, record: &mut ReplicatedVolume, _: &mut Transaction| {
                    if is_able { record.candidates.insert(node) } else { record.candidates.remove(&node) }
                };
                // The next probe tries again.
                drop(self.commit(change).await);
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    /// Keeps the images of the volume's services on the standby, so that a takeover does not depend on a registry.
    async fn pull_images(&self) {
        let mut pulled = None;
        while let Some(record) = self.record() {
            let view = self.shared.store.view();
            let is_standby = record.has_role(self.shared.node) && record.pair.standby.node == self.shared.node;
            let revision =
                view.get::<jaco_types::Deployment>(record.deployment.as_str()).map(|own| own.active_revision);
            if let Some(spec) = view.active_spec(&record.deployment).filter(|_| is_standby && pulled != revision) {
                pulled = revision;
                for (name, service) in spec.services.iter().filter(|(_, own)| spec.mounts_volume(own, &self.volume)) {
                    if let Err(error) = self.shared.ensure_image((&spec.name, name), service, |_| (), || ()).await {
                        tracing::warn!(volume = self.volume, %error, "cannot pull an image for the standby");
                        pulled = None;
                        sleep(PROBE_INTERVAL).await;
                    }
                }
            }
            sleep(REPORT_INTERVAL).await;
        }
    }
}
