//! Gives the built services of an apply their images: that of the active revision if the inputs are the same, or that of a ticket.
//!
//! No digest comes from the client, so it can only ever name an image that was built for its own deployment.

use std::collections::BTreeMap;

use jaco_builds::architecture_for;
use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{
    ClusterMeta, DeploymentName, DeploymentSpec, ErrorCode, ImageSource, Node, NodeId, PullPolicy, ReplicaDesired,
    ServiceName, ServiceSpec, UserError,
};

use crate::Api;
use crate::questions::Answerable;

/// What a dry run shows in place of a digest.
const NOT_BUILT: &str = "(to be built)";

pub(crate) fn check_level(view: &View) -> Result<(), UserError> {
    if view.cluster().is_some_and(ClusterMeta::builds_images) {
        return Ok(());
    }
    Err(UserError::new(
        ErrorCode::VersionIncompatible,
        "a node knows neither `build` nor `push`: upgrade every node first",
    ))
}

/// The architecture for which a service is built.
pub(super) fn architecture(
    view: &View,
    deployment: &DeploymentName,
    name: &ServiceName,
    service: &ServiceSpec,
) -> String {
    let name = service.job.as_ref().and_then(|job| job.copy_of.as_ref()).unwrap_or(name);
    let is_its = |replica: &&ReplicaDesired| replica.deployment == *deployment && replica.service == *name;
    let replicas = |node: &Node| view.on_node::<ReplicaDesired>(node.id).filter(is_its).count();
    architecture_for(service, &Vec::from_iter(view.list::<Node>()), replicas)
}

impl Api {
    /// Takes the builds out of the spec, and puts their images in. A dry run returns the builds that the apply still needs.
    pub(crate) async fn put_built_images(
        &self,
        view: &View,
        spec: &mut DeploymentSpec,
        request: &v1::ApplyRequest,
    ) -> Result<Vec<v1::NeededBuild>, UserError> {
        let active = view.active_spec(&spec.name);
        let without_build = Vec::from_iter(
            spec.services.iter().filter(|(_, service)| service.build.is_none()).map(|(name, _)| name.clone()),
        );
        let mut needed: BTreeMap<String, v1::NeededBuild> = BTreeMap::new();
        for (name, service) in &mut spec.services {
            let Some(build) = service.build.take() else { continue };
            let before = active.and_then(|active| active.services.get(name));
            if build.is_optional && !request.build {
                // An image of `--build` stays like any pin, until a newer one is asked for.
                let stays = !request.pull && service.pull_policy != PullPolicy::Always;
                let same = before.filter(|before| stays && before.container.image == service.container.image);
                if let Some(image) = same.and_then(built_image) {
                    put(service, image);
                }
                continue;
            }
            check_level(view)?;
            let input = request.builds.get(name.as_str()).ok_or_else(|| {
                let text = format!("the client has sent nothing for the build of service {name:?}; upgrade `jaco`");
                UserError::new(ErrorCode::VersionIncompatible, text)
            })?;
            let architecture = architecture(view, &spec.name, name, service);
            let fingerprint = build.fingerprint(&input.context_digest, &architecture);
            let image = match &input.ticket {
                Some(ticket) => {
                    let question =
                        v1::BuiltImageRequest { deployment: spec.name.to_string(), ticket: ticket.id.clone() };
                    Some(self.ask(NodeId(ticket.node_id), question).await?)
                        .filter(|image| image.fingerprint == fingerprint)
                }
                None if request.build || request.pull => None,
                None => {
                    let all = before.into_iter().chain(active.iter().flat_map(|active| active.services.values()));
                    all.filter_map(built_image).find(|image| image.fingerprint == fingerprint)
                }
            };
            match image {
                Some(image) => put(service, image),
                None if request.dry_run && input.ticket.is_none() => {
                    let first =
                        v1::NeededBuild { services: Vec::new(), architecture, fingerprint: fingerprint.clone() };
                    needed.entry(fingerprint.clone()).or_insert(first).services.push(name.to_string());
                    put(
                        service,
                        v1::BuiltImageResponse { fingerprint, digest: NOT_BUILT.to_owned(), ..Default::default() },
                    );
                }
                None => {
                    let text =
                        format!("the cluster has no image that was built from these files for {name:?}; apply again");
                    return Err(UserError::new(ErrorCode::Conflict, text).with("service", name));
                }
            }
        }
        share_built_images(spec, &without_build);
        let mut needed = Vec::from_iter(needed.into_values());
        needed.sort_by(|a, b| a.services.cmp(&b.services));
        Ok(needed)
    }
}

/// A build gives its image the service's tag, so under compose the other services with that tag run it too.
fn share_built_images(spec: &mut DeploymentSpec, without_build: &[ServiceName]) {
    let built =
        spec.services.values().filter_map(|service| Some((service.container.image.clone(), built_image(service)?)));
    let built = BTreeMap::from_iter(built);
    for (_, service) in spec.services.iter_mut().filter(|(name, _)| without_build.contains(name)) {
        if let Some(image) = built.get(&service.container.image) {
            put(service, image.clone());
        }
    }
}

fn built_image(service: &ServiceSpec) -> Option<v1::BuiltImageResponse> {
    Some(v1::BuiltImageResponse {
        fingerprint: service.built_from.clone()?,
        digest: service.container.digest.clone()?,
        architectures: service.architectures.iter().cloned().collect(),
    })
}

fn put(service: &mut ServiceSpec, image: v1::BuiltImageResponse) {
    service.image_source = ImageSource::Cluster;
    service.container.digest = Some(image.digest);
    service.architectures = image.architectures.into_iter().collect();
    service.built_from = Some(image.fingerprint);
}

impl Answerable for v1::BuiltImageRequest {
    async fn answer(self, api: &Api) -> Result<v1::BuiltImageResponse, UserError> {
        Ok(api.parts().builder.result(&DeploymentName::new(self.deployment)?, &self.ticket))
    }
}
