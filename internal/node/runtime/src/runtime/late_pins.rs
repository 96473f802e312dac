//! Pulls a service's image to this node. If the tag could not be resolved to a digest at apply time, the first pull
//! pins the digest (a *late pin*).

use jaco_state::Transaction;
use jaco_types::{Actor, DeploymentName, LatePin, ServiceName, ServiceSpec, Stored};

use super::Shared;
use crate::engine::PullProgress;
use crate::pull::{PullError, PullRequest};

impl Shared {
    /// Ensures that the image is on this node. `service` must come from the stored revision, because a [`LatePin`] is
    /// looked up by its hash. The callbacks are passed to [`crate::pull::Pulls::ensure`].
    pub(super) async fn ensure_image(
        &self,
        names: (&DeploymentName, &ServiceName),
        service: &ServiceSpec,
        on_progress: impl Fn(PullProgress),
        on_begin: impl FnOnce(),
    ) -> Result<(), PullError> {
        let request = || PullRequest::of(&self.store.view().with_late_pin(names, service));
        let auth = || self.runner.specs.registry_auth(&service.container.image);
        let pulled = self.pulls.ensure(request(), auth(), &on_progress, on_begin).await?;
        let Some(digest) = pulled else { return Ok(()) };
        // A worker must not choose the image that other nodes run.
        let view = self.store.view();
        if !view.is_pinned_by_pull(service) || view.worker(self.node).is_some() {
            return Ok(());
        }
        let pin = LatePin { deployment: names.0.clone(), service: names.1.clone(), spec_hash: service.hash(), digest };
        let mut transaction = Transaction::new(Actor::Runtime);
        transaction.check_absent::<LatePin>(pin.key()).put(pin);
        // A node without a leader must still start its replicas. A later pull pins the digest.
        if let Err(error) = jaco_state::commit(&*self.store, transaction).await {
            tracing::warn!(image = %service.container.image, %error, "cannot pin the digest of the pulled image");
            return Ok(());
        }
        // Pull again with the digest that is pinned now, because another node may have pinned a different one first.
        self.pulls.ensure(request(), auth(), on_progress, || ()).await.map(drop)
    }
}
