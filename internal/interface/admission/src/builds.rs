//! Assigns images to the built services of an apply: the active revision's image if the build inputs are unchanged, or
//! the image of a finished build, which the client identifies by its ticket (an opaque ID that only the node that ran
//! the build can resolve).
//!
//! The client never supplies a digest, so it can only refer to images that were built for its own deployment.

mod order;

use std::collections::BTreeMap;

use jaco_builds::architecture_for;
use jaco_controlplane::NOT_BUILT;
use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{
    ClusterMeta, DeploymentName, DeploymentSpec, ErrorCode, ImageSource, Node, PullPolicy, ReplicaDesired, ServiceName,
    ServiceSpec, UserError,
};

pub use self::order::check_names;
use self::order::take_in_order;

/// Checks that every node supports builds and pushes.
pub fn check_feature_level(view: &View) -> Result<(), UserError> {
    if view.cluster().is_some_and(ClusterMeta::builds_images) {
        return Ok(());
    }
    Err(UserError::new(
        ErrorCode::VersionIncompatible,
        "some nodes do not support `build` and `push`; upgrade all nodes first",
    ))
}

/// Returns the architecture to build a service for.
pub fn architecture(view: &View, deployment: &DeploymentName, name: &ServiceName, service: &ServiceSpec) -> String {
    let name = service.job.as_ref().and_then(|job| job.copy_of.as_ref()).unwrap_or(name);
    let belongs_to_service = |replica: &&ReplicaDesired| replica.deployment == *deployment && replica.service == *name;
    let replicas = |node: &Node| view.on_node::<ReplicaDesired>(node.id).filter(belongs_to_service).count();
    architecture_for(service, &Vec::from_iter(view.list::<Node>()), replicas)
}

/// Returns the tickets of the builds that this apply uses, by service.
pub(crate) fn tickets(spec: &DeploymentSpec, request: &v1::ApplyRequest) -> BTreeMap<String, v1::BuildTicket> {
    let is_built =
        |service: &ServiceSpec| service.build.as_ref().is_some_and(|build| request.build || !build.is_optional);
    let built = spec.services.iter().filter(|(_, service)| is_built(service));
    built.filter_map(|(name, _)| Some((name.to_string(), request.builds.get(name.as_str())?.ticket.clone()?))).collect()
}

/// Replaces the builds in the spec with their images. A dry run returns the builds that the apply still needs, in build
/// order.
pub(crate) fn assign_built_images(
    view: &View,
    spec: &mut DeploymentSpec,
    request: &v1::ApplyRequest,
    results: &BTreeMap<String, v1::BuiltImageResponse>,
) -> Result<Vec<v1::NeededBuild>, UserError> {
    let active = view.active_spec(&spec.name);
    let without_build = Vec::from_iter(
        spec.services.iter().filter(|(_, service)| service.build.is_none()).map(|(name, _)| name.clone()),
    );
    let mut needed: Vec<v1::NeededBuild> = Vec::new();
    for planned in take_in_order(spec, request, view.cluster().is_some_and(ClusterMeta::has_named_contexts))? {
        let (name, build, bases) = (&planned.service, &planned.build, planned.base_fingerprints(spec)?);
        let Some(service) = spec.services.get_mut(name) else { continue };
        let active_service = active.and_then(|active| active.services.get(name));
        if build.is_optional && !request.build {
            // This service is built only with `--build`. Keep the image of an earlier `--build`, like any pinned
            // digest, until `--pull` or `pull_policy: always` requests a newer one.
            let keeps_image = !request.pull && service.pull_policy != PullPolicy::Always;
            let matching = active_service
                .filter(|active_service| keeps_image && active_service.container.image == service.container.image);
            if let Some(image) = matching.and_then(built_image) {
                set_image(service, image);
            }
            continue;
        }
        check_feature_level(view)?;
        let input = request.builds.get(name.as_str()).ok_or_else(|| {
            let text = format!("the client sent no build input for service {name:?}; upgrade `jaco`");
            UserError::new(ErrorCode::VersionIncompatible, text)
        })?;
        let architecture = architecture(view, &spec.name, name, service);
        let fingerprint = build.fingerprint(&input.context_digest, &architecture, &bases);
        let image = match &input.ticket {
            None if request.build || request.pull => None,
            None if active_service
                .is_some_and(|active_service| active_service.built_from.as_ref() == Some(&fingerprint)) =>
            {
                active_service.and_then(built_image)
            }
            None => find_image(view, &spec.name, &fingerprint, None),
            Some(_) => {
                results.get(name.as_str()).and_then(|result| find_image(view, &spec.name, &fingerprint, Some(result)))
            }
        };
        match image {
            Some(image) => set_image(service, image),
            None if request.dry_run && input.ticket.is_none() => {
                match needed.iter_mut().find(|build| build.fingerprint == fingerprint) {
                    Some(matching) => matching.services.push(name.to_string()),
                    None => needed.push(v1::NeededBuild {
                        services: vec![name.to_string()],
                        architecture,
                        fingerprint: fingerprint.clone(),
                        bases,
                    }),
                }
                set_image(
                    service,
                    v1::BuiltImageResponse { fingerprint, digest: NOT_BUILT.to_owned(), ..Default::default() },
                );
            }
            None => {
                let text = format!("the cluster has no image built from these files for service {name:?}; apply again");
                return Err(UserError::new(ErrorCode::Conflict, text).with("service", name));
            }
        }
    }
    share_built_images(spec, &without_build);
    Ok(needed)
}

/// Returns the deployment's image with this fingerprint (a hash of the build inputs). It is taken from `build` if that
/// is given, and otherwise from the active revision.
pub fn find_image(
    view: &View,
    deployment: &DeploymentName,
    fingerprint: &str,
    build: Option<&v1::BuiltImageResponse>,
) -> Option<v1::BuiltImageResponse> {
    let has_fingerprint = |image: &v1::BuiltImageResponse| !image.digest.is_empty() && image.fingerprint == fingerprint;
    if build.is_some() {
        return build.cloned().filter(has_fingerprint);
    }
    let services = view.active_spec(deployment).into_iter().flat_map(|active| active.services.values());
    services.filter_map(built_image).find(has_fingerprint)
}

/// In Compose, a build tags its image with the service's `image`, so other services with that tag run it too.
fn share_built_images(spec: &mut DeploymentSpec, without_build: &[ServiceName]) {
    let built =
        spec.services.values().filter_map(|service| Some((service.container.image.clone(), built_image(service)?)));
    let built = BTreeMap::from_iter(built);
    for (_, service) in spec.services.iter_mut().filter(|(name, _)| without_build.contains(name)) {
        if let Some(image) = built.get(&service.container.image) {
            set_image(service, image.clone());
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

fn set_image(service: &mut ServiceSpec, image: v1::BuiltImageResponse) {
    service.image_source = ImageSource::Cluster;
    service.container.digest = Some(image.digest);
    service.architectures = image.architectures.into_iter().collect();
    service.built_from = Some(image.fingerprint);
}
