//! Parses the manifests of an apply into a spec, and enforces the daemon's limits on it.

use std::collections::BTreeSet;

use jaco_manifest::model::Options;
use jaco_manifest::{Diagnostic, Resolution, Severity, SourceNames, resolve as resolve_texts};
use jaco_proto::v1;
use jaco_types::secret::HIDDEN;
use jaco_types::{DeploymentSpec, ErrorCode, ServiceSpec, UserError};

/// The daemon's limits on a deployment.
#[derive(Debug)]
pub struct ManifestLimits {
    /// Maximum size of `jaco.yaml` and of the compose file, each.
    pub max_bytes: usize,
    /// Maximum number of replicas of all services together.
    pub max_replicas: u64,
    /// The daemon's own ports, which no service may publish.
    pub reserved_ports: BTreeSet<u16>,
}

/// A valid manifest.
pub struct Resolved {
    /// The spec, without project files, secrets and image digests.
    pub spec: DeploymentSpec,
    /// The parser's notes and warnings.
    pub remarks: Vec<v1::Remark>,
}

/// Parses the request's `jaco.yaml` and compose file. The error describes the first problem, and its details list all
/// of them.
pub fn resolve(request: &v1::ApplyRequest, limits: &ManifestLimits) -> Result<Resolved, UserError> {
    for (name, text) in [("jaco.yaml", &request.jaco_yaml), ("compose.yaml", &request.compose_yaml)] {
        check_size(name, text.len(), limits.max_bytes)?;
    }
    let options = Options { daemon_ports: limits.reserved_ports.iter().copied().collect() };
    let Resolution { spec, mut diagnostics } =
        resolve_texts(&request.jaco_yaml, &request.compose_yaml, &SourceNames::default(), &options);
    if request.strict {
        diagnostics.make_strict();
    }
    let diagnostics = diagnostics.into_vec();
    let errors: Vec<&Diagnostic> = diagnostics.iter().filter(|d| d.severity == Severity::Error).collect();
    if let Some(combined_error) = combined_error(&errors) {
        return Err(combined_error);
    }
    let spec = spec.ok_or_else(|| {
        UserError::internal("the manifest did not produce a deployment", "no diagnostic was reported")
    })?;
    check_replicas(&spec, limits.max_replicas)?;
    reject_redacted(&spec)?;
    Ok(Resolved { spec, remarks: diagnostics.iter().filter_map(remark).collect() })
}

/// Like [`resolve`], but keeps a deployment in the `compose-up` mode for a client that does not know that mode.
/// Leaving it by accident would open mail ports through the proxy.
pub(crate) fn resolve_in_active_mode(
    view: &jaco_state::View,
    request: &mut v1::ApplyRequest,
    limits: &ManifestLimits,
) -> Result<Resolved, UserError> {
    let resolved = resolve(request, limits)?;
    let was_compose_up = view.active_spec(&resolved.spec.name).is_some_and(|active| active.is_compose_up);
    if !was_compose_up
        || resolved.spec.is_compose_up
        || jaco_manifest::chooses_mode(&request.jaco_yaml, &request.compose_yaml)
    {
        return Ok(resolved);
    }
    request.compose_yaml = jaco_manifest::ParsingMode::ComposeUp.mark(&request.compose_yaml);
    resolve(request, limits)
}

fn check_size(name: &str, bytes: usize, limit: usize) -> Result<(), UserError> {
    if bytes <= limit {
        return Ok(());
    }
    Err(UserError::new(
        ErrorCode::RequestTooLarge,
        format!(
            "{name} is {bytes} bytes, which exceeds the limit of {limit} bytes; split the deployment into smaller \
             ones"
        ),
    )
    .with("limit", limit)
    .with("size", bytes)
    .with("unit", "bytes"))
}

/// Rejects a manifest copied from `jaco get deployment`, which replaces each secret with a placeholder. Containers
/// would otherwise receive the placeholder.
fn reject_redacted(spec: &DeploymentSpec) -> Result<(), UserError> {
    let has_placeholder = |service: &ServiceSpec| service.container.has_text(HIDDEN);
    let Some((name, _)) = spec.services.iter().find(|(_, service)| has_placeholder(service)) else { return Ok(()) };
    let message = format!(
        "service {name:?} contains the text {HIDDEN}, which `jaco get deployment` prints in place of a secret; \
         replace it with the actual secret, or apply the original file"
    );
    Err(UserError::new(ErrorCode::ValidationFailed, message).with("service", name))
}

fn check_replicas(spec: &DeploymentSpec, limit: u64) -> Result<(), UserError> {
    let requested: u64 = spec.services.values().map(|service| u64::from(service.replicas)).sum();
    if requested <= limit {
        return Ok(());
    }
    Err(UserError::new(
        ErrorCode::RequestTooLarge,
        format!(
            "deployment {} requests {requested} replicas, which exceeds the limit of {limit} per deployment",
            spec.name
        ),
    )
    .with("limit", limit)
    .with("size", requested)
    .with("unit", "replicas"))
}

/// Combines all problems into one error, with the code and message of the first. If there are several,
/// `details.problems` lists them all, one per line.
fn combined_error(errors: &[&Diagnostic]) -> Option<UserError> {
    let (first, more) = errors.split_first()?;
    let mut error = first.to_user_error();
    if !more.is_empty() {
        let all: Vec<String> = errors.iter().map(|problem| format!("{}: {problem}", problem.code)).collect();
        error.message = format!("{} (and {} more)", error.message, more.len());
        error = error.with("problems", all.join("\n"));
    }
    Some(error)
}

fn remark(diagnostic: &Diagnostic) -> Option<v1::Remark> {
    let severity = match diagnostic.severity {
        Severity::Note => v1::remark::Severity::Note,
        Severity::Warning => v1::remark::Severity::Warning,
        Severity::Error => return None,
    };
    Some(jaco_proto::remark_to_wire(severity, diagnostic.to_user_error()))
}
