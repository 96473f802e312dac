//! Records and removes pushed images, and finds the pushed image that a service runs. Does no I/O.

use jaco_state::{Growth, Transaction, View};
use jaco_types::{DeploymentSpec, ImageInfo, ImageSource, PushedImage, Requester, ServiceSpec, Stored, UserError};

use super::host_access::could_apply;
use crate::error::ImageError;

/// Maximum number of pushed tags per identity.
const MAX_TAGS: usize = 500;

/// Returns the latest image that was pushed under the service's image tag. A push counts only if the pusher has
/// permission to apply this service, because the pushed code runs with the service's privileges.
pub(super) fn pushed_for<'v>(view: &'v View, spec: &DeploymentSpec, service: &ServiceSpec) -> Option<&'v PushedImage> {
    let is_built = service.image_source == ImageSource::Cluster && !service.has_pushed_image();
    if is_built || view.count::<PushedImage>() == 0 || !service.container.is_tag_reference() {
        return None;
    }
    view.pushes_of(&service.container.image).into_iter().find(|push| could_apply(view, spec, service, &push.pusher()))
}

/// Validates a push before its layers are uploaded.
///
/// Errors: `validation_failed` for a name that is not a tag; `request_too_large`.
pub fn validate_push(view: &View, image: &str, requester: &Requester) -> Result<(), UserError> {
    let container = jaco_types::ContainerSpec { image: image.to_owned(), ..Default::default() };
    if image.len() > 255
        || !container.is_tag_reference()
        || jaco_types::RegistryCredential::repository_of(image).is_none()
    {
        return Err(ImageError::NoTag(image.to_owned()).into());
    }
    let is_new = view.pushes_of(image).iter().all(|push| push.identity != requester.identity);
    if is_new && view.list::<PushedImage>().filter(|push| push.identity == requester.identity).count() >= MAX_TAGS {
        return Err(ImageError::TooManyTags { identity: requester.identity.clone(), limit: MAX_TAGS }.into());
    }
    Ok(())
}

/// Records an image that a quorum of voters has stored. Errors: those of [`validate_push`].
pub fn push_image(
    view: &View,
    (image, pushed): (&str, ImageInfo),
    requester: &Requester,
    now_ms: u64,
) -> Result<Transaction, UserError> {
    validate_push(view, image, requester)?;
    let mut transaction = Transaction::new(requester.identity.as_str());
    transaction.within_quota(Growth::default());
    transaction.audit("image_push", [("image", image), ("digest", pushed.digest.as_str())]).put(PushedImage {
        image: image.to_owned(),
        digest: pushed.digest,
        architectures: pushed.architectures,
        identity: requester.identity.clone(),
        role: requester.permissions.role,
        allows_privileged: requester.permissions.allows_privileged,
        deployments: requester.deployments.clone(),
        pushed_at_ms: now_ms,
    });
    Ok(transaction)
}

/// Removes the records of the images pushed under a tag, so that the next apply looks the tag up in the registry again.
/// A record is kept if its pusher had permissions or a deployment scope that the requester lacks.
///
/// Errors: `validation_failed` if there is no push to remove.
pub fn remove_image(view: &View, image: &str, requester: &Requester) -> Result<Transaction, UserError> {
    let mut pushes = view.pushes_of(image);
    pushes.retain(|push| {
        push.is_within(&requester.deployments) && requester.permissions.covers(push.pusher().permissions)
    });
    if pushes.is_empty() {
        return Err(
            ImageError::NothingToRemove { identity: requester.identity.clone(), image: image.to_owned() }.into()
        );
    }
    Ok(delete_pushes(view, &pushes, &requester.identity))
}

/// Deletes the records of these pushes, unless one of them has changed.
pub fn delete_pushes(view: &View, pushes: &[&PushedImage], identity: &str) -> Transaction {
    let mut transaction = Transaction::new(identity);
    for push in pushes {
        let key = push.key();
        transaction.check_unchanged::<PushedImage>(&key, view.version::<PushedImage>(&key)).delete::<PushedImage>(key);
        transaction.audit("image_remove", [("image", &push.image), ("digest", &push.digest)]);
    }
    transaction
}
