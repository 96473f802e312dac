//! Orders the builds of an apply so that each one comes after the images that it depends on. Does no I/O.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_types::{AdditionalContext, BuildSpec, DeploymentSpec, ErrorCode, ServiceName, UserError};

/// The build of one service.
pub(super) struct ServiceBuild {
    pub(super) service: ServiceName,
    pub(super) build: BuildSpec,
    /// The services whose images this build depends on, keyed by their names in the Dockerfile.
    pub(super) bases: BTreeMap<String, String>,
}

impl ServiceBuild {
    /// Returns the fingerprints of the base images, which must already be assigned in `spec`.
    ///
    /// A base service that is not built runs the registry image, and a Dockerfile that names its tag gets the same
    /// image.
    pub(super) fn base_fingerprints(&self, spec: &DeploymentSpec) -> Result<BTreeMap<String, String>, UserError> {
        let mut fingerprints = BTreeMap::new();
        for (name, base) in &self.bases {
            if let Some(fingerprint) = spec.services.get(base.as_str()).and_then(|base| base.built_from.clone()) {
                fingerprints.insert(name.clone(), fingerprint);
            } else if let Some(AdditionalContext::Service(_)) = self.build.additional_contexts.get(name) {
                let text = format!(
                    "the build of {} depends on `service:{base}`, which is not built; that service needs a `build` \
                     section and an active profile, and `pull_policy: build` if it also sets `image`",
                    self.service
                );
                return Err(UserError::new(ErrorCode::ValidationFailed, text).with("service", &self.service));
            }
        }
        Ok(fingerprints)
    }
}

/// Removes the builds from the spec and returns them in dependency order. Unless every node supports named build
/// contexts (`has_named_contexts`), the base images that the client detected are ignored.
pub(super) fn take_in_order(
    spec: &mut DeploymentSpec,
    request: &v1::ApplyRequest,
    has_named_contexts: bool,
) -> Result<Vec<ServiceBuild>, UserError> {
    let mut pending = Vec::new();
    for (name, service) in &mut spec.services {
        let Some(build) = service.build.take() else { continue };
        let mut bases = BTreeMap::new();
        if request.build || !build.is_optional {
            if !has_named_contexts && !build.additional_contexts.is_empty() {
                let text = "some nodes do not support `additional_contexts`; upgrade all nodes first";
                return Err(UserError::new(ErrorCode::VersionIncompatible, text).with("service", name));
            }
            let input = request.builds.get(name.as_str()).filter(|_| has_named_contexts);
            bases.extend(input.into_iter().flat_map(|input| input.bases.clone()));
            check_names(bases.keys())?;
            for (key, context) in &build.additional_contexts {
                if let AdditionalContext::Service(base) = context {
                    bases.insert(key.clone(), base.to_string());
                }
            }
        }
        pending.push(ServiceBuild { service: name.clone(), build: *build, bases });
    }
    let mut ordered = Vec::new();
    while !pending.is_empty() {
        let is_pending = |base: &String| pending.iter().any(|other| other.service.as_str() == base);
        let Some(next) = pending.iter().position(|build| !build.bases.values().any(is_pending)) else {
            let services = Vec::from_iter(pending.iter().map(|build| build.service.as_str())).join(", ");
            let text = format!(
                "the builds of {services} have a circular dependency on each other's images; remove one of the \
                 references"
            );
            return Err(UserError::new(ErrorCode::ValidationFailed, text).with("services", services));
        };
        ordered.push(pending.remove(next));
    }
    Ok(ordered)
}

/// Validates the base image names that a client sent, because each becomes part of a builder argument.
pub fn check_names<'a>(mut names: impl ExactSizeIterator<Item = &'a String>) -> Result<(), UserError> {
    let limit = BuildSpec::MAX_NAMED_CONTEXTS;
    if names.len() <= limit && names.all(|name| BuildSpec::is_context_name(name)) {
        return Ok(());
    }
    let text = format!("a build can use at most {limit} images from other services, and each must have a valid name");
    Err(UserError::new(ErrorCode::ValidationFailed, text))
}
