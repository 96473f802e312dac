//! Asks the registries for the tags of a new revision, through the engine of this node.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use jaco_controlplane::{Lookups, Pinning, ServiceChange};
use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Deployment, DeploymentSpec, UserError};
use tokio::time::{Instant, timeout_at};

use crate::Api;

/// The time for all lookups of one call. It lets a registry answer after a dead name server or two, and is within the client's 30 s.
const LOOKUPS_LIMIT: Duration = Duration::from_secs(15);
const LOOKUPS_AT_ONCE: usize = 16;

impl Api {
    /// Asks the registries for these tags, within one limit for all.
    pub(crate) async fn look_up_tags(&self, tags: BTreeSet<String>, limit: Duration) -> Lookups {
        let deadline = Instant::now() + limit;
        let look_up = |tag: String| async move {
            let answer = timeout_at(deadline, self.parts().containers.look_up_image(&tag)).await;
            let too_slow = |_| Err(format!("its registry has not answered within {} s", limit.as_secs()));
            (tag, answer.unwrap_or_else(too_slow))
        };
        stream::iter(tags).map(look_up).buffer_unordered(LOOKUPS_AT_ONCE).collect().await
    }

    /// Pins the images of a spec, and returns the answers of the registries and the warnings.
    pub(crate) async fn pin_images(
        &self,
        view: &View,
        spec: &mut DeploymentSpec,
        pinning: Pinning,
    ) -> Result<(Lookups, Vec<v1::Remark>), UserError> {
        // Both steps hash every service.
        let (view, mut pinned) = (view.clone(), spec.clone());
        let tags = {
            let (view, spec) = (view.clone(), spec.clone());
            self.offload(move |_| Ok(pinning.tags(&view, &spec)))
        };
        let lookups = self.look_up_tags(tags.await?, LOOKUPS_LIMIT).await;
        let pin = self.offload(move |_| Ok((pinning.pin(&view, &mut pinned, &lookups)?, pinned, lookups)));
        let (warnings, pinned, lookups) = pin.await?;
        *spec = pinned;
        let remark = |warning| jaco_proto::remark_to_wire(v1::remark::Severity::Warning, warning);
        Ok((lookups, warnings.into_iter().map(remark).collect()))
    }

    /// The same for the services that a change restarts. The change itself reports what is wrong with it.
    pub(crate) async fn look_up_restarted(
        &self,
        view: &View,
        deployment: &str,
        change: &ServiceChange,
    ) -> Result<(Lookups, Vec<v1::Remark>), UserError> {
        let restarted = || {
            let deployment = view.get::<Deployment>(deployment)?;
            change.apply_to(view.active_spec(&deployment.name)?, &deployment.outcomes.skipped, u64::MAX).ok()
        };
        if matches!(change, ServiceChange::Restart(_))
            && let Some(mut spec) = restarted()
        {
            return self.pin_images(view, &mut spec, Pinning::Restart).await;
        }
        Ok(Default::default())
    }
}
