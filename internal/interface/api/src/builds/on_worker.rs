//! Runs a build on a worker, and imports the image.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use jaco_admission::is_builder;
use jaco_builds::Job;
use jaco_image_store::Image;
use jaco_proto::v1::{self, build_event::Event};
use jaco_state::View;
use jaco_types::{Deployment, DeploymentName, ErrorCode, ImageInfo, Node, UserError};

use super::Messages;
use crate::Api;
use crate::daemon::Responses;

/// No image is cleaned up during an import, so a worker must not be able to prolong it.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(900);

impl Api {
    /// Relays the worker's events until its ticket, which is replaced with one of this node.
    pub(super) async fn build_on_worker(
        &self,
        worker: &Node,
        job: Job,
        messages: Messages,
    ) -> Result<Responses<v1::BuildEvent>, UserError> {
        let (deployment, architecture) = (job.deployment.clone(), job.architecture.clone());
        let first = v1::NodeBuildRequest { authorized: Some(job.into_wire()?), ..Default::default() };
        let events = self.forward_build(worker, first, messages).await?;
        let relay = Some((events, self.clone(), worker.clone(), deployment, architecture));
        let relayed = stream::unfold(relay, async |mut relay| {
            let (events, api, worker, deployment, architecture) = relay.as_mut()?;
            let event = events.next().await?;
            let Ok(v1::BuildEvent { event: Some(Event::Built(ticket)) }) = event else { return Some((event, relay)) };
            let imported = api.import_result(worker, deployment.clone(), architecture.clone(), ticket.id).await;
            Some((imported.map(|ticket| api.built_event(ticket)), None))
        });
        Ok(relayed.boxed())
    }

    async fn import_result(
        &self,
        worker: &Node,
        deployment: DeploymentName,
        architecture: String,
        ticket: String,
    ) -> Result<String, UserError> {
        let request = v1::BuiltImageRequest { deployment: deployment.to_string(), ticket };
        let v1::BuiltImageResponse { fingerprint, digest, .. } = self.call_node(worker.id, request).await?;
        let import = tokio::time::timeout(IMPORT_TIMEOUT, self.parts().images()?.import(worker, digest.parse()?)).await;
        let import =
            import.map_err(|elapsed| elapsed.to_string()).and_then(|own| own.map_err(|error| error.to_string()));
        import.map_err(|error| {
            let text = format!("cannot copy the image from worker {}: {error}", worker.hostname);
            UserError::new(ErrorCode::BuildFailed, text).with("host", &worker.hostname)
        })?;
        let image = ImageInfo { digest, architectures: [architecture].into() };
        self.replicate_image(&image).await?;
        Ok(self.parts().builder.store_result(deployment, fingerprint, image))
    }

    /// Returns the images that may be base images in the builds that are assigned to a worker.
    pub(crate) fn base_images_for(&self, view: &View, worker: &Node) -> Vec<Image> {
        if worker.labels.is_empty() {
            return Vec::new();
        }
        let is_assigned = |name: &DeploymentName| is_builder(view, worker, name);
        let assigned = view.list::<Deployment>().filter(|deployment| is_assigned(&deployment.name));
        let services = assigned.filter_map(|own| view.active_spec(&own.name)).flat_map(|spec| spec.services.values());
        let active = services.filter(|service| service.built_from.is_some()).filter_map(Image::of);
        let built = self.parts().builder.built_images().into_iter().filter(|(deployment, _)| is_assigned(deployment));
        let built = built.filter_map(|(_, digest)| Some(Image { digest: digest.parse().ok()?, repository: None }));
        active.chain(built).collect()
    }
}
