//! Detects domains whose certificate is missing or not renewed in time. Does no I/O.

use jaco_certificates::{CertificateStatus, statuses};
use jaco_state::View;
use jaco_types::{ManagedCertificate, Route};

use crate::problem::{Kind, Problem};

/// A certificate that expires within this window is critical.
const CRITICAL_WINDOW_MS: u64 = 3 * 86_400_000;

pub(crate) fn find(view: &View, now_ms: u64) -> Vec<Problem> {
    let used = statuses(view, now_ms).into_iter().filter(|status| status.is_used);
    used.filter_map(|status| domain_problem(view, &status, now_ms)).collect()
}

/// A failed renewal is not a problem while there is time for more attempts.
fn domain_problem(view: &View, status: &CertificateStatus<'_>, now_ms: u64) -> Option<Problem> {
    let domain = status.domain;
    let (what, is_critical) = match status.issued {
        Some(issued) => (status.warning.clone()?, issued.not_after_ms < now_ms + CRITICAL_WINDOW_MS),
        None => (format!("{domain} has no certificate: {}", status.message.as_ref()?), true),
    };
    let last_failure = view.get::<ManagedCertificate>(domain.as_str()).and_then(|record| record.failure.as_ref());
    let route = view.list_prefix::<Route>(domain.as_str()).find(|route| route.domain == *domain);
    Some(Problem {
        deployment: route.map(|route| route.deployment.clone()),
        is_critical,
        since_ms: last_failure.filter(|failure| failure.count == 1).map(|failure| failure.at_ms),
        ..Problem::new(
            Kind::Certificate,
            domain.as_str(),
            &what,
            "`jaco certificate list` shows the last and the next attempt",
        )
    })
}
