//! Updates the services with `auto_update` whose tags have moved, while this node is the leader.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_controlplane::{Lookups, ServiceChange, ServicesCommand};
use jaco_state::{Leadership, View};
use jaco_types::{
    Actor, Deployment, DeploymentRevision, DeploymentStatus, ImageSource, Permissions, Requester, Role, ServiceName,
    ServiceSpec, UserError,
};

use crate::Api;
use crate::pins::Pinned;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// A new leader makes up for the checks of this period. Repeating one does no harm.
const CATCH_UP_MS: u64 = 600_000;

/// Returns the services whose schedule fires in this period, and that can be updated now.
pub(crate) fn due<'a>(
    view: &'a View,
    deployment: &Deployment,
    (after_ms, now_ms): (u64, u64),
) -> Vec<(&'a ServiceName, &'a ServiceSpec)> {
    let spec = view.active_spec(&deployment.name);
    let spec = spec.filter(|spec| spec.preview.is_none() && deployment.status == DeploymentStatus::Active);
    let is_due = |(_, service): &(&ServiceName, &ServiceSpec)| {
        let fires = service.auto_update.as_ref().is_some_and(|at| at.next_after(after_ms).is_ok_and(|at| at <= now_ms));
        let follows_tag = service.image_source == ImageSource::Registry && service.container.digest.is_some();
        fires && follows_tag && service.stopped.is_none()
    };
    spec.into_iter().flat_map(|spec| &spec.services).filter(is_due).collect()
}

/// Returns whether a service should move to this image. It should not if it already moved there from its current image,
/// because then the update was rolled back.
pub(crate) fn is_new(view: &View, deployment: &Deployment, name: &ServiceName, digest: &str) -> bool {
    let pinned = |revision| view.spec(&deployment.name, revision)?.services.get(name)?.container.digest.as_deref();
    let current = pinned(deployment.active_revision);
    let stored = view.list::<DeploymentRevision>().filter(|stored| stored.deployment == deployment.name);
    let mut since_current = stored.map(|stored| pinned(stored.revision)).skip_while(|pinned| *pinned != current);
    since_current.all(|pinned| pinned != Some(digest))
}

impl Api {
    /// Checks the services whose schedule has fired since `checked_at_ms`, and advances that time.
    pub async fn update_images(&self, checked_at_ms: &mut u64) {
        if !matches!(self.parts().store.leadership(), Leadership::Leader { .. }) {
            return;
        }
        let (view, now_ms) = (self.parts().store.view(), self.now_ms());
        let period = (std::mem::replace(checked_at_ms, now_ms).max(now_ms.saturating_sub(CATCH_UP_MS)), now_ms);
        for deployment in view.list::<Deployment>() {
            let services = due(&view, deployment, period);
            let tags = BTreeSet::from_iter(services.iter().map(|(_, service)| service.container.image.clone()));
            let lookups = self.check_tags(tags, LOOKUP_TIMEOUT).await;
            let has_moved = |(name, service): &(&ServiceName, &ServiceSpec)| {
                found(&lookups, service).is_some_and(|digest| is_new(&view, deployment, name, digest))
            };
            let moved = BTreeSet::from_iter(services.into_iter().filter(has_moved).map(|(name, _)| name.clone()));
            if !moved.is_empty()
                && let Err(error) = Box::pin(self.update_services(deployment, moved)).await
            {
                tracing::warn!(deployment = %deployment.name, %error, "cannot update the images");
            }
        }
    }

    async fn update_services(&self, deployment: &Deployment, services: BTreeSet<ServiceName>) -> Result<(), UserError> {
        let view = self.linearizable_view().await?;
        let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
        let is_unchanged = |_: &&DeploymentRevision| {
            view.get::<Deployment>(deployment.name.as_str()).is_some_and(|now| now.attempt == deployment.attempt)
        };
        let Some(active) = view.get::<DeploymentRevision>(&key).filter(is_unchanged) else { return Ok(()) };
        let change = ServiceChange::Restart(services.clone());
        let Pinned { lookups, configs, remarks } =
            self.look_up_restarted(&view, deployment.name.as_str(), &change).await?;
        // A restart would keep the old image after a failed lookup, or if the new one endangers data in a volume that
        // the image declares.
        let resolves = |name| active.spec.services.get(name).is_some_and(|service| found(&lookups, service).is_some());
        let warning = remarks.iter().find(|remark| remark.severity() == jaco_proto::v1::remark::Severity::Warning);
        if warning.is_some() || !services.iter().all(resolves) {
            tracing::warn!(deployment = %deployment.name, ?warning, "skipped an automatic update");
            return Ok(());
        }
        // Keep the check of the nodes' `allowed_binds` that the revision's author was subject to.
        let limited = Permissions { role: Role::Deployer, allows_privileged: false };
        let permissions = if active.limited_binds { limited } else { Permissions::ALL };
        let command = ServicesCommand {
            change,
            lookups,
            configs,
            deployment: deployment.name.to_string(),
            max_replicas: u64::MAX,
            requester: Requester::unscoped(Actor::System.as_str(), permissions),
            request_id: None,
        };
        self.commit_revision(&view, async move |deployments| deployments.change_services(&command).await)
            .await
            .map(drop)
    }
}

fn found<'a>(lookups: &'a Lookups, service: &ServiceSpec) -> Option<&'a str> {
    match lookups.get(&service.container.image)? {
        Ok(image) => Some(&image.digest),
        Err(reason) => {
            tracing::warn!(image = service.container.image, reason, "cannot check for a newer image");
            None
        }
    }
}
