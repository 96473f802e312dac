//! Lists the images that the retained revisions refer to by digest. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use jaco_controlplane::Lookups;
use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Deployment, DeploymentRevision, ImageSource, Node, PushedImage, ServiceSpec, UserError};

fn is_pinned_tag(service: &ServiceSpec) -> bool {
    service.container.digest.is_some() && service.image_source == ImageSource::Registry
}

/// Returns the pinned tags of the active revisions.
pub(super) fn active_tags(view: &View) -> BTreeSet<String> {
    let active =
        view.retained_services().filter(|(revision, _, service)| is_active(view, revision) && is_pinned_tag(service));
    active.map(|(.., service)| service.container.image.clone()).collect()
}

fn is_active(view: &View, revision: &DeploymentRevision) -> bool {
    let deployment = view.get::<Deployment>(revision.deployment.as_str());
    deployment.is_some_and(|deployment| deployment.active_revision == revision.revision)
}

pub(super) fn render(
    view: &View,
    nodes: &[(&Node, Result<v1::NodeImages, UserError>)],
    lookups: &Lookups,
) -> v1::ListImagesResponse {
    let mut images = BTreeMap::new();
    for (revision, name, service) in view.retained_services() {
        let Some(digest) = service.container.pinned_digest() else { continue };
        let tag = &service.container.image;
        let is_active = is_active(view, revision);
        let image = images
            .entry((tag.clone(), digest.to_owned()))
            .or_insert_with(|| image_without_users(&service, digest, nodes));
        add_user(image, revision, name.as_str(), is_active);
        if !is_active || !is_pinned_tag(&service) {
            continue;
        }
        match lookups.get(tag) {
            Some(Ok(latest)) if latest.digest != digest => image.moved_to = latest.digest.clone(),
            Some(Err(reason)) => image.lookup_error = reason.clone(),
            Some(Ok(_)) | None => {}
        }
    }
    for push in view.list::<PushedImage>() {
        let pushed_image = || v1::ClusterImage {
            image: push.image.clone(),
            digest: push.digest.clone(),
            is_only_in_cluster: true,
            architectures: push.architectures.iter().cloned().collect(),
            copies: copies(&push.digest, nodes),
            ..Default::default()
        };
        images.entry((push.image.clone(), push.digest.clone())).or_insert_with(pushed_image).pushed_by =
            push.identity.clone();
    }
    let mut images = Vec::from_iter(images.into_values());
    let newest = |image: &v1::ClusterImage| image.users.iter().flat_map(|user| &user.revisions).max().copied();
    images.sort_by_key(|image| (image.image.clone(), std::cmp::Reverse(newest(image))));
    v1::ListImagesResponse { images, nodes: nodes.iter().map(store_status).collect() }
}

fn image_without_users(
    service: &ServiceSpec,
    digest: &str,
    nodes: &[(&Node, Result<v1::NodeImages, UserError>)],
) -> v1::ClusterImage {
    v1::ClusterImage {
        image: service.container.image.clone(),
        digest: digest.to_owned(),
        is_only_in_cluster: service.image_source == ImageSource::Cluster,
        architectures: service.architectures.iter().cloned().collect(),
        copies: copies(digest, nodes),
        ..Default::default()
    }
}

fn copies(digest: &str, nodes: &[(&Node, Result<v1::NodeImages, UserError>)]) -> Vec<String> {
    let has_digest = |response: &v1::NodeImages| response.digests.iter().any(|stored| stored == digest);
    let copies = nodes.iter().filter(|(_, response)| response.as_ref().is_ok_and(has_digest));
    BTreeSet::from_iter(copies.map(|(node, _)| node.hostname.to_string())).into_iter().collect()
}

fn add_user(image: &mut v1::ClusterImage, revision: &DeploymentRevision, service: &str, is_active: bool) {
    let deployment = revision.deployment.as_str();
    match image.users.iter_mut().find(|user| user.deployment == deployment && user.service == service) {
        Some(user) => {
            user.revisions.push(revision.revision);
            user.is_active |= is_active;
        }
        None => image.users.push(v1::ImageUser {
            deployment: deployment.to_owned(),
            service: service.to_owned(),
            revisions: vec![revision.revision],
            is_active,
        }),
    }
}

fn store_status((node, response): &(&Node, Result<v1::NodeImages, UserError>)) -> v1::ImageStore {
    let hostname = node.hostname.to_string();
    match response {
        Ok(response) => v1::ImageStore {
            hostname,
            stored_bytes: response.stored_bytes,
            free_bytes: response.free_bytes,
            error: String::new(),
        },
        Err(error) => v1::ImageStore { hostname, error: error.message.clone(), ..Default::default() },
    }
}
