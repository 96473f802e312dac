//! Reports the certificate status for `jaco status`, the log and the metrics. Does no I/O.

use jaco_state::View;
use jaco_types::{
    CLUSTER_KEY, CertificateSource, CustomCertificate, Domain, IssuedCertificate, ManagedCertificate, RouteTls,
};

use crate::error::format_time;
use crate::plan::{self, Provisioning, Staging};

/// The state of a domain's certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateStatus<'a> {
    /// The domain.
    pub domain: &'a Domain,
    /// `production`, `staging`, `internal` or `custom`.
    pub environment: &'static str,
    /// The certificate in use.
    pub issued: Option<&'a IssuedCertificate>,
    /// `issued`, `pending`, `unused`, or the failure class.
    pub last_result: &'static str,
    /// Whether a route or the dashboard serves the certificate.
    pub is_used: bool,
    /// The failure reason, with advice.
    pub message: Option<String>,
    /// When the next order is due, or `None` if it is due now or never.
    pub next_attempt_ms: Option<u64>,
    /// Set if the certificate is overdue for renewal.
    pub warning: Option<String>,
}

/// Returns the status of every domain that needs a certificate, followed by the custom certificates that are not yet
/// listed under their own name.
pub fn statuses(view: &View, now_ms: u64) -> Vec<CertificateStatus<'_>> {
    let domains = view.certificate_domains();
    let mut all: Vec<_> = domains.iter().map(|(domain, tls)| domain_status(view, domain, *tls, now_ms)).collect();
    for custom in view.list::<CustomCertificate>().filter(|custom| !domains.contains_key(&custom.name)) {
        let is_used = all.iter().any(|status| status.issued == Some(&custom.issued));
        let last_result = if is_used { "issued" } else { "unused" };
        all.push(CertificateStatus {
            last_result,
            is_used,
            ..CertificateStatus::new(&custom.name, "custom", Some(&custom.issued))
        });
    }
    all
}

/// Returns the reason why a domain cannot obtain a certificate until an operator intervenes, if any.
pub fn blocked_reason(view: &View, domain: &Domain, tls: RouteTls) -> Option<String> {
    match plan::provisioning(view, domain, tls, view.now_ms()) {
        Provisioning::Blocked { advice, .. } if tls.needs_certificate() => Some(advice),
        Provisioning::Blocked { .. } | Provisioning::Custom(_) | Provisioning::Managed(_) => None,
    }
}

fn domain_status<'a>(view: &'a View, domain: &'a Domain, tls: RouteTls, now_ms: u64) -> CertificateStatus<'a> {
    let record = view.get::<ManagedCertificate>(domain.as_str());
    let environment = if tls == RouteTls::Internal { "internal" } else { "production" };
    let mut status = CertificateStatus::new(domain, environment, record.and_then(|record| record.issued.as_ref()));
    let mut advice = "run `jaco certificate list` to see why it is not renewed";
    match (plan::provisioning(view, domain, tls, now_ms), record) {
        (Provisioning::Custom(custom), _) => {
            status = CertificateStatus::new(domain, "custom", Some(&custom.issued));
            advice = "replace it with `jaco certificate add`";
        }
        (Provisioning::Blocked { result, advice }, _) => (status.last_result, status.message) = (result, Some(advice)),
        (Provisioning::Managed(source), Some(record)) => status.add_attempts(view, record, &source, now_ms),
        (Provisioning::Managed(_), None) => {}
    }
    status.warning = status.issued.filter(|issued| plan::is_overdue(issued, now_ms)).map(|issued| {
        let verb = if now_ms < issued.not_after_ms { "expires" } else { "expired" };
        format!("the certificate for {domain} {verb} at {}; {advice}", format_time(issued.not_after_ms))
    });
    status
}

impl<'a> CertificateStatus<'a> {
    fn new(domain: &'a Domain, environment: &'static str, issued: Option<&'a IssuedCertificate>) -> Self {
        let last_result = if issued.is_some() { "issued" } else { "pending" };
        CertificateStatus {
            domain,
            environment,
            issued,
            last_result,
            is_used: true,
            message: None,
            next_attempt_ms: None,
            warning: None,
        }
    }

    fn add_attempts(&mut self, view: &View, record: &ManagedCertificate, source: &CertificateSource, now_ms: u64) {
        let is_acme = matches!(source, CertificateSource::Acme { .. });
        if is_acme && view.get(CLUSTER_KEY).is_some_and(|settings| Staging::default().applies(settings, record)) {
            self.environment = "staging";
        }
        if let Some(failure) = record.failure.as_ref().filter(|failure| failure.source == *source) {
            (self.last_result, self.message) = (failure.class.as_str(), Some(failure.message.clone()));
        }
        let due_ms = plan::next_attempt_ms(record, source, plan::settings_version(view), now_ms);
        self.next_attempt_ms = (due_ms > now_ms).then_some(due_ms);
    }
}
