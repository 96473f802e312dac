//! Performs the work that is due for one domain, and stores the result.

use std::time::Duration;

use jaco_identity::WebCertificate;
use jaco_types::{AcmeSettings, CLUSTER_KEY, CertificateSource, InternalAuthority, ManagedCertificate};

use crate::acme::failure::{Failure, OrderError};
use crate::acme::{AccountSession, diagnosis};
use crate::encrypt::encrypt_certificate;
use crate::error::{JobError, KeyError};
use crate::failed_attempt::{FailedAttempt, end_staging};
use crate::job::{Edit, Job};
use crate::plan;

/// How often a nonexistent name is resolved again.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(20);

/// The job kinds, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    Renew,
    /// Queries the CA for the suggested renewal time (ARI).
    QueryRenewalTime,
    Issue,
}

impl Job {
    /// Runs the job, and returns the delay before the same work may be repeated. The backoff after a failed order is
    /// kept in the cluster state instead.
    pub(crate) async fn run(self, work: Work) -> Result<Duration, JobError> {
        // A new leader may not have applied the last order that its predecessor stored, so wait for the latest cluster
        // state.
        let view = self.issuer.store.linearizable_view().await?;
        let record = self.record(&view);
        let now_ms = self.issuer.clock.now_ms();
        let is_due =
            plan::next_attempt_ms(&record, &self.params.source, self.params.settings_version, now_ms) <= now_ms;
        if plan::settings_version(&view) != self.params.settings_version {
            return Ok(Duration::ZERO);
        }
        let Some(settings) = view.get::<AcmeSettings>(CLUSTER_KEY).cloned() else { return Ok(Duration::ZERO) };
        drop(view);
        match (work, &self.params.source) {
            (Work::QueryRenewalTime, _) => return Box::pin(AccountSession::query_renewal_time(&self, &settings)).await,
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
        // Check the leader's clock only if the current certificate looks invalid, because a wrong clock may be the
        // cause.
        let looks_invalid = self
            .record(&view)
            .issued
            .is_some_and(|issued| !(issued.not_before_ms..issued.not_after_ms).contains(&now_ms));
        if looks_invalid && !plan::is_clock_plausible(&view, &authority.root, now_ms) {
            return Err(JobError::WrongClock);
        }
        let root = WebCertificate {
            chain: authority.root.chain.clone(),
            key: self.decrypt(&view, authority, &authority.root.key)?,
        };
        self.store_certificate(&root.issue(&self.domain, now_ms).map_err(KeyError::Certificate)?, "internal").await
    }

    async fn order(&self, settings: &AcmeSettings, record: &ManagedCertificate) -> Result<Duration, JobError> {
        let on_staging = self.issuer.staging.applies(settings, record);
        if let Some(lookup_failure) = diagnosis::check_name_exists(&*self.issuer.network, &self.domain).await {
            let is_stored = record
                .failure
                .as_ref()
                .is_some_and(|last| last.class == lookup_failure.class && last.source == self.params.source);
            if !is_stored {
                self.store_failure(&lookup_failure, on_staging).await?;
            }
            return Ok(LOOKUP_INTERVAL);
        }
        let directory = if on_staging { &self.issuer.staging.directory } else { &settings.ca };
        match AccountSession::obtain(self, settings, directory).await {
            Ok(_untrusted) if on_staging => {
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
                encrypt_certificate::<ManagedCertificate>(keyring, domain, certificate, self.issuer.clock.now_ms())?;
            let event = if record.issued.is_some() { "certificate_renewed" } else { "certificate_issued" };
            transaction
                .audit(event, [("domain", domain), ("acme_environment", environment), ("serial", &issued.serial)]);
            *record = ManagedCertificate {
                issued: Some(issued),
                source: Some(self.params.source.clone()),
                staging_done: matches!(self.params.source, CertificateSource::Acme { .. }),
                ..ManagedCertificate::new(self.domain.clone())
            };
            Ok(())
        })
        .await?;
        tracing::info!(domain, environment, "issued a new certificate");
        Ok(())
    }

    async fn store_failure(&self, failure: &Failure, on_staging: bool) -> Result<(), JobError> {
        let domain = self.domain.as_str();
        let class = failure.class;
        let environment = if on_staging { "staging" } else { "production" };
        tracing::warn!(
            domain,
            environment,
            class = class.as_str(),
            error = failure.message,
            "failed to obtain a certificate"
        );
        self.edit(|Edit { record, transaction, .. }| {
            let attempt =
                FailedAttempt { failure, params: &self.params, on_staging, at_ms: self.issuer.clock.now_ms() };
            if attempt.is_audited(record) {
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
            attempt.write_to(record);
            Ok(())
        })
        .await
    }
}
