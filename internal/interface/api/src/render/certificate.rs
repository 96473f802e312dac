//! Renders the certificate status of domains.

use std::collections::BTreeMap;

use jaco_certificates::{CertificateStatus, blocked_reason, statuses};
use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{DeploymentSpec, Domain, ErrorCode, ManagedCertificate, UserError};

/// The maximum number of domains without a certificate that an apply lists. `status` shows all of them.
const MAX_REMARKS: usize = 5;

pub(crate) fn certificates(view: &View, now_ms: u64) -> Vec<v1::Certificate> {
    let render = |status: CertificateStatus<'_>| v1::Certificate {
        domain: status.domain.to_string(),
        environment: status.environment.to_owned(),
        issuer: status.issued.map(|issued| issued.issuer.clone()),
        serial: status.issued.map(|issued| issued.serial.clone()),
        not_after_ms: status.issued.map(|issued| issued.not_after_ms),
        last_renewal_at_ms: status.issued.map(|issued| issued.stored_at_ms),
        last_result: status.last_result.to_owned(),
        message: status.message,
        next_attempt_at_ms: status.next_attempt_ms,
        warning: status.warning,
    };
    statuses(view, now_ms).into_iter().map(render).collect()
}

/// Returns notes about the domains in a spec that cannot get a certificate until an operator intervenes.
pub(crate) fn certificate_remarks(view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    let domains: BTreeMap<_, _> = spec.routes.iter().map(|route| (&route.domain, route.tls)).collect();
    let remarks = domains.into_iter().filter_map(|(domain, tls)| {
        let text = format!("cannot obtain a certificate for {domain}: {}", blocked_reason(view, domain, tls)?);
        Some(jaco_proto::remark_to_wire(
            v1::remark::Severity::Note,
            UserError::new(ErrorCode::CertFailed, text).with("domain", domain),
        ))
    });
    let has_certificate = |domain: &Domain| {
        view.custom_certificate(domain).is_some()
            || view.get::<ManagedCertificate>(domain.as_str()).is_some_and(|record| record.issued.is_some())
    };
    let exposed = spec.routes.iter().filter(|route| {
        !route.options.basic_auth.is_empty() && route.tls.needs_certificate() && !has_certificate(&route.domain)
    });
    let warnings = exposed.map(|route| {
        let text = format!(
            "{} prompts for its password over plain HTTP until it has a certificate; see `jaco certificate list`",
            route.domain
        );
        jaco_proto::remark_to_wire(
            v1::remark::Severity::Warning,
            UserError::new(ErrorCode::CertFailed, text).with("domain", &route.domain),
        )
    });
    remarks.take(MAX_REMARKS).chain(warnings.take(MAX_REMARKS)).collect()
}
