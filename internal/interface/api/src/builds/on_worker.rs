//! Runs a build on a worker: gives it only what this build needs, and imports the image.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt};
use jaco_admission::builder_label;
use jaco_builds::{Job, Login};
use jaco_image_store::Image;
use jaco_proto::v1::{self, build_event::Event};
use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentName, DeploymentSpec, ErrorCode, ImageInfo, Node, RegistryCredential, UserError,
};

use super::Messages;
use crate::Api;
use crate::daemon::Responses;
use crate::long_calls::requester;

impl Api {
    /// Returns the credentials for the images that the spec names, which the worker would also need to run it.
    pub(super) fn logins_for_worker(
        &self,
        view: &View,
        spec: &DeploymentSpec,
        identity: &str,
    ) -> Result<Vec<Login>, UserError> {
        jaco_controlplane::authorize_image_names(view, spec, &requester(view, identity)?)?;
        let images = spec.services.values().map(|service| &service.container.image);
        let credentials = images.filter_map(|image| RegistryCredential::for_image(view.list(), image));
        let by_registry = BTreeMap::from_iter(credentials.map(|credential| (&credential.registry, credential)));
        by_registry.into_values().map(|credential| self.login(view, credential)).collect()
    }

    /// Relays the worker's events, but replaces its ticket with one of this node.
    pub(super) async fn build_on_worker(
        &self,
        worker: &Node,
        job: Job,
        messages: Messages,
    ) -> Result<Responses<v1::BuildEvent>, UserError> {
        let deployment = job.deployment.clone();
        let first = v1::NodeBuildRequest { authorized: Some(job.into_wire()?), ..Default::default() };
        let events = self.forward_build(worker, first, messages).await?;
        let (api, worker) = (self.clone(), worker.clone());
        let relay = move |event: v1::BuildEvent| {
            let (api, worker, deployment) = (api.clone(), worker.clone(), deployment.clone());
            async move {
                let Some(Event::Built(ticket)) = event.event else { return Ok(event) };
                api.import_result(&worker, deployment, ticket.id).await.map(|ticket| api.built_event(ticket))
            }
        };
        Ok(events.and_then(relay).boxed())
    }

    async fn import_result(
        &self,
        worker: &Node,
        deployment: DeploymentName,
        ticket: String,
    ) -> Result<String, UserError> {
        let request = v1::BuiltImageRequest { deployment: deployment.to_string(), ticket };
        let v1::BuiltImageResponse { fingerprint, digest, architectures } = self.call_node(worker.id, request).await?;
        self.parts().images()?.import(worker, digest.parse()?).await.map_err(|error| {
            let text = format!("cannot copy the image from worker {}: {error}", worker.hostname);
            UserError::new(ErrorCode::BuildFailed, text).with("host", &worker.hostname)
        })?;
        let image = ImageInfo { digest, architectures: architectures.into_iter().collect() };
        self.replicate_image(&image).await?;
        Ok(self.parts().builder.store_result(deployment, fingerprint, image))
    }

    /// Returns the images that may be base images in the builds that are assigned to a worker.
    pub(crate) fn base_images_for(&self, view: &View, worker: &Node) -> Vec<Image> {
        if worker.labels.is_empty() {
            return Vec::new();
        }
        let is_assigned =
            |name: &DeploymentName| worker.labels.get(&builder_label(view, name)).is_some_and(|value| value == "true");
        let assigned = view.list::<Deployment>().filter(|deployment| is_assigned(&deployment.name));
        let services = assigned.filter_map(|own| view.active_spec(&own.name)).flat_map(|spec| spec.services.values());
        let active = services.filter(|service| service.built_from.is_some()).filter_map(Image::of);
        let built = self.parts().builder.built_images().into_iter().filter(|(deployment, _)| is_assigned(deployment));
        let built = built.filter_map(|(_, digest)| Some(Image { digest: digest.parse().ok()?, repository: None }));
        active.chain(built).collect()
    }
}
