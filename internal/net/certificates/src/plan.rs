//! Decides where a domain's certificate comes from, and when the next attempt is due. Does no I/O.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;

use jaco_state::View;
use jaco_types::{
    AcmeSettings, CLOCK_SKEW_DETAIL, CLUSTER_KEY, CertificateSource, CustomCertificate, DnsZone, Domain, FailureClass,
    InternalAuthority, IssuedCertificate, ManagedCertificate, NodeStatus, RouteTls,
};

#[cfg(test)]
mod tests;

pub(crate) const MINUTE_MS: u64 = 60_000;
pub(crate) const HOUR_MS: u64 = 60 * MINUTE_MS;
pub(crate) const DAY_MS: u64 = 24 * HOUR_MS;

/// The production directory of Let's Encrypt, the default CA.
pub const LETS_ENCRYPT: &str = instant_acme::LetsEncrypt::Production.url();
/// Zones for which no public CA issues certificates.
const PRIVATE_ZONES: [&str; 10] =
    ["arpa", "corp", "example", "home", "internal", "invalid", "lan", "local", "localhost", "test"];
/// A managed certificate (from the ACME or internal CA) takes over this long before a custom certificate expires.
const TAKEOVER_WINDOW_MS: u64 = 3 * DAY_MS;
/// Number of failed staging validations after which production is tried anyway.
const MAX_STAGING_ATTEMPTS: u32 = 3;
/// Number of consecutive failures for which a busy CA may set the backoff with `Retry-After`.
const MAX_CA_REQUESTED_DELAYS: u32 = 5;
/// New domains wait once the account has this many recent orders. Let's Encrypt allows 300 per account in three hours,
/// so the rest remain for renewals.
const MAX_NEW_ORDERS: usize = 250;
pub(crate) const ORDER_WINDOW_MS: u64 = 3 * HOUR_MS;

/// A production ACME directory whose new domains are first tested on a staging directory.
#[derive(Debug, Clone)]
pub struct Staging {
    /// The production directory.
    pub production: String,
    /// Its staging directory.
    pub directory: String,
}

impl Default for Staging {
    fn default() -> Self {
        Staging { production: LETS_ENCRYPT.to_owned(), directory: instant_acme::LetsEncrypt::Staging.url().to_owned() }
    }
}

impl Staging {
    /// Returns whether the next order goes to staging. Wildcards never do, because their DNS-PERSIST-01 record names
    /// the production account.
    pub(crate) fn applies(&self, settings: &AcmeSettings, record: &ManagedCertificate) -> bool {
        settings.ca == self.production
            && !settings.skip_staging
            && !record.staging_done
            && record.domain.wildcard_base().is_none()
    }
}

/// How a domain obtains its certificate.
pub(crate) enum Provisioning<'a> {
    Custom(&'a CustomCertificate),
    Managed(CertificateSource),
    /// The domain cannot obtain a certificate until an operator intervenes.
    Blocked {
        result: &'static str,
        advice: String,
    },
}

/// Decides how a domain obtains its certificate. A custom certificate takes precedence, but a managed one is ordered if
/// the custom one is about to expire and has not been replaced.
pub(crate) fn provisioning<'a>(view: &'a View, domain: &Domain, tls: RouteTls, now_ms: u64) -> Provisioning<'a> {
    match (view.custom_certificate(domain), managed_provisioning(view, domain, tls)) {
        (Some(custom), managed @ Provisioning::Managed(_)) if is_about_to_expire(&custom.issued, now_ms) => managed,
        (Some(custom), _) => Provisioning::Custom(custom),
        (None, managed) => managed,
    }
}

/// Returns whether a custom certificate is about to expire. A certificate with a lifetime of a few days is always that
/// close to expiry, so a certificate counts only if [`is_overdue`] is also true.
fn is_about_to_expire(custom: &IssuedCertificate, now_ms: u64) -> bool {
    now_ms + TAKEOVER_WINDOW_MS >= custom.not_after_ms && is_overdue(custom, now_ms)
}

/// Returns whether this leader's clock is plausible enough to replace a certificate from the internal CA. With a wrong
/// clock, the leader would replace valid certificates with ones that no client accepts.
pub(crate) fn is_clock_plausible(view: &View, root: &IssuedCertificate, now_ms: u64) -> bool {
    let skewed_nodes =
        view.list::<NodeStatus>().filter(|status| status.details.contains_key(CLOCK_SKEW_DETAIL)).count();
    now_ms >= root.not_before_ms && skewed_nodes * 2 <= view.count::<NodeStatus>()
}

const INTERNAL_CA_ADVICE: &str = "run `jaco cluster set dashboard_tls=internal`";

fn managed_provisioning<'a>(view: &'a View, domain: &Domain, tls: RouteTls) -> Provisioning<'a> {
    let blocked = |result, advice: &str| Provisioning::Blocked { result, advice: advice.to_owned() };
    let Some(acme) = view.get::<AcmeSettings>(CLUSTER_KEY) else {
        return blocked("upgrade_pending", "certificates are issued once all nodes run a version that supports HTTPS");
    };
    let is_private = !domain.as_str().contains('.') || PRIVATE_ZONES.iter().any(|zone| domain.is_within(zone));
    let is_dashboard = view.dashboard_domain() == Some(domain);
    if domain.as_str().parse::<IpAddr>().is_ok() {
        blocked("not_a_name", "cannot issue a certificate for an IP address; use a domain name, or set `tls: off`")
    } else if tls == RouteTls::Internal {
        internal_provisioning(view.get(CLUSTER_KEY), domain)
    } else if !acme.enabled && is_private && is_dashboard {
        blocked("acme_disabled", &format!("ACME is disabled; {INTERNAL_CA_ADVICE} or `jaco certificate add`"))
    } else if !acme.enabled {
        blocked("acme_disabled", "ACME is disabled; run `jaco cluster set acme_enabled=true` or `jaco certificate add`")
    } else if is_private && acme.ca == LETS_ENCRYPT {
        let remedy = if is_dashboard { INTERNAL_CA_ADVICE } else { "set `tls: internal` or `tls: off` on its routes" };
        blocked("not_public", &format!("no public CA issues certificates for this domain; {remedy}"))
    } else {
        Provisioning::Managed(CertificateSource::Acme { directory: acme.ca.clone() })
    }
}

fn internal_provisioning<'a>(authority: Option<&InternalAuthority>, domain: &Domain) -> Provisioning<'a> {
    let name = domain.wildcard_base().unwrap_or(domain.as_str());
    let zone = ["home.arpa"].into_iter().chain(PRIVATE_ZONES).find(|zone| domain.is_within(zone)).unwrap_or(name);
    let advice = match authority {
        Some(authority) if authority.domains.iter().any(|zone| domain.is_within(zone.as_str())) => {
            return Provisioning::Managed(CertificateSource::Internal { root: authority.root.serial.clone() });
        }
        Some(authority) => {
            let zones = join_domains(&authority.domains);
            format!(
                "the internal CA covers only {zones}; create a new root certificate with `jaco certificate \
                 authority --replace --domains {zones},{zone}`"
            )
        }
        None => format!(
            "the internal CA does not exist yet; create it, listing all your private domains separated by commas: \
             `jaco certificate authority --domains {zone}`"
        ),
    };
    Provisioning::Blocked { result: "no_authority", advice }
}

pub(crate) fn join_domains(domains: &[Domain]) -> String {
    domains.iter().map(Domain::as_str).collect::<Vec<_>>().join(",")
}

pub(crate) fn settings_version(view: &View) -> u64 {
    let zones = view.list::<DnsZone>().filter_map(|zone| view.version::<DnsZone>(zone.name.as_str()));
    zones.chain(view.version::<AcmeSettings>(CLUSTER_KEY)).max().unwrap_or_default()
}

/// Returns when the domain is due for a certificate from `source`. A time at or before `now_ms` means immediately.
pub(crate) fn next_attempt_ms(
    record: &ManagedCertificate,
    source: &CertificateSource,
    settings_version: u64,
    now_ms: u64,
) -> u64 {
    let is_from_source = record.source.as_ref() == Some(source);
    let due_ms = match &record.issued {
        Some(issued) if is_from_source => renewal_ms(record, issued, now_ms),
        Some(_) | None => 0,
    };
    let Some(failure) = &record.failure else { return due_ms };
    if failure.source != *source || is_from_future(failure.at_ms, now_ms) {
        return due_ms;
    }
    // New settings may have fixed the cause, so they end the backoff. A delay that the CA requested still applies.
    let backoff_until_ms = if failure.settings_version == settings_version { failure.backoff_until_ms } else { 0 };
    due_ms.max(backoff_until_ms).max(failure.retry_not_before_ms)
}

/// Returns whether this time was written by a leader whose clock was ahead. Waiting for it could let a certificate
/// expire.
pub(crate) fn is_from_future(time_ms: u64, now_ms: u64) -> bool {
    time_ms > now_ms + HOUR_MS
}

fn renewal_ms(record: &ManagedCertificate, issued: &IssuedCertificate, now_ms: u64) -> u64 {
    let due = record.suggested_renewal_ms.unwrap_or(issued.not_before_ms + issued.lifetime_ms() / 3 * 2);
    match (is_from_future(issued.stored_at_ms, now_ms), &record.source) {
        // A leader whose clock was ahead issued this certificate, so it is not valid yet. Renew it immediately.
        (true, Some(CertificateSource::Internal { .. })) => 0,
        (true, Some(CertificateSource::Acme { .. }) | None) => due,
        // If the leader's clock is far ahead, every new certificate looks due. The minimum age prevents an endless
        // series of orders.
        (false, _) => due.max(issued.stored_at_ms + (issued.lifetime_ms() / 10).min(6 * HOUR_MS)),
    }
}

/// Picks a time in the renewal window that the CA suggests. The jitter is derived from the serial number, so the same
/// window always yields the same time, and the record need not be rewritten. A fifth of the lifetime is always left for
/// retries.
pub(crate) fn time_in_window(issued: &IssuedCertificate, start_ms: u64, end_ms: u64) -> u64 {
    let mut jitter = DefaultHasher::new();
    issued.serial.hash(&mut jitter);
    (start_ms + jitter.finish() % end_ms.saturating_sub(start_ms).max(1))
        .min(issued.not_after_ms - issued.lifetime_ms() / 5)
}

/// Returns whether a certificate is so close to expiry that it should already have been renewed.
pub(crate) fn is_overdue(issued: &IssuedCertificate, now_ms: u64) -> bool {
    now_ms + (issued.lifetime_ms() / 6).min(30 * DAY_MS) >= issued.not_after_ms
}

/// Returns the backoff after this many consecutive failures. A very short-lived certificate still gets several attempts
/// before it expires.
///
/// From the 25th failure, about a day in, the backoff doubles again until it reaches one day, because Let's Encrypt
/// pauses issuance for a name that keeps failing more than once a day.
pub(crate) fn backoff_ms(failures: u32, issued: Option<&IssuedCertificate>, now_ms: u64) -> u64 {
    const FIRST_BACKOFF_MS: u64 = 15 * MINUTE_MS;
    let doublings = failures.clamp(1, 3) - 1 + failures.saturating_sub(24).min(5);
    let backoff = (FIRST_BACKOFF_MS << doublings).min(DAY_MS);
    issued
        .filter(|issued| now_ms < issued.not_after_ms)
        .map_or(backoff, |issued| backoff.min(issued.lifetime_ms() / 12))
}

/// Returns the delay that a busy CA requested, if any. It applies only to the first few failures; after that, the
/// regular backoff protects the CA.
pub(crate) fn busy_ca_delay_ms(
    class: FailureClass,
    retry_after: Option<std::time::Duration>,
    failures: u32,
) -> Option<u64> {
    if class != FailureClass::CaUnreachable || failures > MAX_CA_REQUESTED_DELAYS {
        return None;
    }
    let requested = retry_after?;
    Some(u64::try_from(requested.as_millis()).unwrap_or(HOUR_MS).clamp(5_000, HOUR_MS))
}

/// Returns whether a staging failure blocks the production order. Only validation and CAA failures do, because they are
/// likely to recur in production. They block it for a limited number of attempts, because the staging CA itself may be
/// at fault.
pub(crate) fn blocks_production(class: FailureClass, failures: u32) -> bool {
    matches!(class, FailureClass::Validation | FailureClass::Caa) && failures < MAX_STAGING_ATTEMPTS
}

/// Returns when an account with these recent orders may next place an order for a new domain, or `None` if it may do so
/// now.
pub(crate) fn orders_paused_until(orders_ms: &[u64], now_ms: u64) -> Option<u64> {
    let oldest = orders_ms.iter().rev().filter(|at| !is_from_future(**at, now_ms)).nth(MAX_NEW_ORDERS - 1)?;
    let end_ms = oldest + ORDER_WINDOW_MS;
    (end_ms > now_ms).then_some(end_ms)
}
