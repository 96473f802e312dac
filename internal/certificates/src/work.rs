//! Does the work that is due for one domain, and stores its result.

use std::time::Duration;

use jaco_identity::WebCertificate;
use jaco_types::{
    AcmeSettings, CLUSTER_KEY, CertificateFailure, CertificateSource, FailureClass, InternalAuthority,
    ManagedCertificate,
};

use crate::acme::failure::{Failure, OrderError};
use crate::acme::{Session, diagnosis};
use crate::error::{JobError, KeyError};
use crate::job::{Edit, Job};
use crate::plan::{self, MINUTE_MS};
use crate::seal::seal_certificate;

/// How often a name that does not exist is looked up again.
const LOOKUP_EVERY: Duration = Duration::from_secs(20);
/// Failures in a row after which an order is given up for a new one.
const RESUMED_AT_MOST: u32 = 3;
/// Staging has generous limits.
const STAGING_BACKOFF_MS: u64 = 5 * MINUTE_MS;
/// Failures in a row of the same class that are audited. More would push other events out of the audit log.
const AUDITED_FAILURES: u32 = 3;

/// The kinds of jobs, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    Renew,
    /// Asks the CA when it wants the certificate renewed (ARI).
    AskRenewalTime,
    Issue,
}

impl Job {
    /// Returns the pause before the same work may be done again. The backoff after a failed order is in the store instead.
    pub(crate) async fn run(self, work: Work) -> Result<Duration, JobError> {
        // A new leader may not have applied the last order of its predecessor yet.
        let view = self.issuer.store.linearizable_view().await?;
        let (record, now_ms) = (self.record(&view), self.issuer.clock.now_ms());
        let is_due = plan::next_attempt_ms(&record, &self.goal.source, self.goal.settings_version, now_ms) <= now_ms;
        let settings = view
            .get::<AcmeSettings>(CLUSTER_KEY)
            .filter(|_| plan::settings_version(&view) == self.goal.settings_version)
            .cloned();
        drop(view);
        let Some(settings) = settings else { return Ok(Duration::ZERO) };
        match (work, &self.goal.source) {
            (Work::AskRenewalTime, _) => return Box::pin(Session::ask_renewal_time(&self, &settings)).await,
            (Work::Issue | Work::Renew, _) if !is_due => {}
            (Work::Issue | Work::Renew, CertificateSource::Internal { .. }) => self.sign().await?,
            (Work::Issue | Work::Renew, CertificateSource::Acme { .. }) => {
                return Box::pin(self.order(&settings, &record)).await;
            }
        }
        Ok(Duration::ZERO)
    }

    async fn sign(&self) -> Result<(), JobError> {
        let view = self.issuer.store.view();
        let Some(authority) = view.get::<InternalAuthority>(CLUSTER_KEY) else { return Ok(()) };
        let now_ms = self.issuer.clock.now_ms();
        // A wrong clock makes a good certificate look invalid, so the leader's clock is checked only then.
        let looks_invalid = self
            .record(&view)
            .issued
            .is_some_and(|issued| !(issued.not_before_ms..issued.not_after_ms).contains(&now_ms));
        if looks_invalid && !plan::is_clock_credible(&view, &authority.root, now_ms) {
            return Err(JobError::WrongClock);
        }
        let root = WebCertificate {
            chain: authority.root.chain.clone(),
            key: self.unseal(&view, authority, &authority.root.key)?,
        };
        self.store_certificate(&root.issue(&self.domain, now_ms).map_err(KeyError::Certificate)?, "internal").await
    }

    async fn order(&self, settings: &AcmeSettings, record: &ManagedCertificate) -> Result<Duration, JobError> {
        let on_staging = self.issuer.staging.applies(settings, record);
        if let Some(missing) = diagnosis::missing_name(&*self.issuer.surroundings, &self.domain).await {
            if record.failure.as_ref().is_none_or(|last| last.class != missing.class || last.source != self.goal.source)
            {
                self.store_failure(&missing, on_staging).await?;
            }
            return Ok(LOOKUP_EVERY);
        }
        let directory = if on_staging { &self.issuer.staging.directory } else { &settings.ca };
        match Session::obtain(self, settings, directory).await {
            Ok(_trial) if on_staging => {
                self.edit(|edit| {
                    end_staging(&mut edit.record);
                    Ok(())
                })
                .await?;
            }
            Ok(certificate) => self.store_certificate(&certificate, "production").await?,
            Err(OrderError::Failed(failure)) => self.store_failure(&failure, on_staging).await?,
            Err(OrderError::Interrupted(error)) => return Err(error),
        }
        Ok(Duration::ZERO)
    }

    async fn store_certificate(&self, certificate: &WebCertificate, environment: &str) -> Result<(), JobError> {
        let domain = self.domain.as_str();
        self.edit(|Edit { record, transaction, keyring, .. }| {
            let issued =
                seal_certificate::<ManagedCertificate>(keyring, domain, certificate, self.issuer.clock.now_ms())?;
            let event = if record.issued.is_some() { "certificate_renewed" } else { "certificate_issued" };
            transaction
                .audit(event, [("domain", domain), ("acme_environment", environment), ("serial", &issued.serial)]);
            *record = ManagedCertificate {
                issued: Some(issued),
                source: Some(self.goal.source.clone()),
                staging_done: matches!(self.goal.source, CertificateSource::Acme { .. }),
                ..ManagedCertificate::new(self.domain.clone())
            };
            Ok(())
        })
        .await?;
        tracing::info!(domain, environment, "a new certificate is in place");
        Ok(())
    }

    async fn store_failure(&self, failure: &Failure, on_staging: bool) -> Result<(), JobError> {
        let (domain, class) = (self.domain.as_str(), failure.class);
        let environment = if on_staging { "staging" } else { "production" };
        tracing::warn!(
            domain,
            environment,
            class = class.as_str(),
            error = failure.message,
            "no certificate was issued"
        );
        self.edit(|Edit { record, transaction, .. }| {
            let stored = self.failure_record(record, failure, on_staging);
            if stored.count <= AUDITED_FAILURES || record.failure.as_ref().is_none_or(|last| last.class != class) {
                transaction.audit(
                    "certificate_failed",
                    [
                        ("domain", domain),
                        ("acme_environment", environment),
                        ("failure_class", class.as_str()),
                        ("error", &failure.message),
                    ],
                );
            }
            // An order is still good when the CA was only away, unless the order itself is stuck.
            record.order.take_if(|_| class != FailureClass::CaUnreachable || stored.count >= RESUMED_AT_MOST);
            if on_staging && class != FailureClass::NameNotFound && !plan::holds_production_back(class, stored.count) {
                end_staging(record);
            } else {
                record.failure = Some(stored);
            }
            Ok(())
        })
        .await
    }

    fn failure_record(&self, record: &ManagedCertificate, failure: &Failure, on_staging: bool) -> CertificateFailure {
        let at_ms = self.issuer.clock.now_ms();
        let before =
            record.failure.as_ref().filter(|last| last.source == self.goal.source).map_or(0, |last| last.count);
        let (count, backoff_ms) = if failure.class == FailureClass::NameNotFound {
            // The CA was not asked.
            (before, 0)
        } else if let Some(pause_ms) = plan::pause_of_busy_ca(failure.class, failure.retry_after, before + 1) {
            (before + 1, pause_ms)
        } else if on_staging {
            (before + 1, STAGING_BACKOFF_MS)
        } else {
            (before + 1, plan::backoff_ms(before + 1, record.issued.as_ref(), at_ms))
        };
        // A wait that is no rate limit must not outlast a short-lived certificate.
        let longest_wait_ms = if failure.class == FailureClass::RateLimited { u64::MAX } else { plan::HOUR_MS };
        CertificateFailure {
            class: failure.class,
            message: failure.message.clone(),
            count,
            at_ms,
            backoff_until_ms: at_ms + backoff_ms,
            retry_not_before_ms: failure
                .retry_after
                .map_or(0, |wait| at_ms + longest_wait_ms.min(wait.as_millis() as u64)),
            source: self.goal.source.clone(),
            settings_version: self.goal.settings_version,
        }
    }
}

/// Makes the domain due for an order in production.
fn end_staging(record: &mut ManagedCertificate) {
    (record.staging_done, record.order, record.failure) = (true, None, None);
}
