//! Limits the calls that a worker may make to what concerns that worker.

use jaco_controlplane::UpgradeStep;
use jaco_image_store::Image;
use jaco_proto::v1;
use jaco_state::{Leadership, ProposeError, View};
use jaco_types::{Actor, BlobId, CLUSTER_KEY, ErrorCode, Node, NodeId, Upgrade, UserError, VolumeTransfer};

use crate::Api;
use crate::upgrades::outcome_from_wire;

fn denied(worker: &Node, action: &str) -> UserError {
    UserError::new(ErrorCode::PermissionDenied, format!("worker {} is not allowed to {action}", worker.hostname))
}

impl Api {
    /// Runs a check if the caller is a worker. A rejection is confirmed with an up-to-date view, because the worker has
    /// its assignment from the leader, which may be ahead of this node.
    async fn check_worker(
        &self,
        caller: NodeId,
        action: &str,
        is_allowed: impl Fn(&View, &Node) -> bool,
    ) -> Result<(), UserError> {
        let view = self.parts().store.view();
        let Some(worker) = view.worker(caller) else { return Ok(()) };
        if is_allowed(&view, worker) || is_allowed(&self.linearizable_view().await?, worker) {
            return Ok(());
        }
        Err(denied(worker, action))
    }

    pub(super) async fn check_blob_read(&self, caller: NodeId, blob: &BlobId) -> Result<(), UserError> {
        let is_assigned = |view: &View, worker: &Node| jaco_workers::assigned_blobs(view, worker).contains(blob);
        self.check_worker(caller, "read this project file", is_assigned).await
    }

    pub(super) async fn check_image_read(
        &self,
        caller: NodeId,
        request: &jaco_image_store::BlobRequest,
    ) -> Result<(), UserError> {
        let (view, store) = (self.parts().store.view(), self.parts().images()?);
        let Some(worker) = view.worker(caller) else { return Ok(()) };
        let images = |view: &View| {
            let services = jaco_workers::assigned_services(view, worker).into_iter();
            let pinned = services.map(|own| view.with_late_pin((&own.revision.deployment, own.name), own.service));
            Vec::from_iter(pinned.filter_map(|service| Image::of(&service)).chain(self.base_images_for(view, worker)))
        };
        let known = images(&view);
        if store.is_part_of(request, &known).await {
            return Ok(());
        }
        let current = images(&self.linearizable_view().await?);
        if current != known && store.is_part_of(request, &current).await {
            return Ok(());
        }
        Err(denied(worker, "read this image"))
    }

    pub(super) async fn check_volume_transfer(&self, caller: NodeId, volume: &str) -> Result<(), UserError> {
        let is_started = |view: &View, _: &Node| {
            view.list::<VolumeTransfer>().any(|transfer| {
                (transfer.source, transfer.destination) == (Some(caller), self.parts().node)
                    && transfer.volumes.contains(volume)
            })
        };
        self.check_worker(caller, "send this volume", is_started).await
    }

    /// Fails unless this node is the leader. The writes that it makes for a worker are not a node's own, so another
    /// leader would reject them.
    pub(super) fn check_leader(&self) -> Result<(), UserError> {
        let is_leader = matches!(self.parts().store.leadership(), Leadership::Leader { .. });
        if is_leader { Ok(()) } else { Err(ProposeError::NoLeader.user_error()) }
    }

    pub(super) async fn report_upgrade(&self, caller: NodeId, report: v1::UpgradeReport) -> Result<(), UserError> {
        self.check_leader()?;
        let v1::UpgradeReport { id, outcome } = report;
        let is_own = |view: &View, _: &Node| {
            view.get::<Upgrade>(CLUSTER_KEY).is_none_or(|upgrade| upgrade.id != id || upgrade.node == caller)
        };
        self.check_worker(caller, "report another node's upgrade", is_own).await?;
        let step = match outcome {
            Some(outcome) => UpgradeStep::Finish { id, outcome: outcome_from_wire(outcome) },
            None => UpgradeStep::Begin { id, node: caller },
        };
        step.commit(&*self.parts().store, Actor::System.as_str()).await
    }
}
