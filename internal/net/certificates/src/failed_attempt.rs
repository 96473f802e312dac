//! Decides how a failed attempt to obtain a certificate changes the domain's record: the backoff, the stored order, and
//! whether the next order goes to the staging CA. Does no I/O.

use jaco_types::{CertificateFailure, FailureClass, ManagedCertificate};

use crate::acme::failure::Failure;
use crate::job::JobParams;
use crate::plan::{self, HOUR_MS, MINUTE_MS};

#[cfg(test)]
mod tests;

/// Number of consecutive failures after which an order is abandoned for a new one.
const MAX_ORDER_FAILURES: u32 = 3;
/// The backoff after a failure on the staging CA. It is short, because that CA has generous rate limits.
const STAGING_BACKOFF_MS: u64 = 5 * MINUTE_MS;
/// Maximum number of consecutive failures of one class that are audited. More would push other events out of the audit
/// log.
const MAX_AUDITED_FAILURES: u32 = 3;

/// An attempt that produced no certificate. Its methods expect the record as it was before the failure.
pub(crate) struct FailedAttempt<'a> {
    pub(crate) failure: &'a Failure,
    pub(crate) params: &'a JobParams,
    pub(crate) on_staging: bool,
    pub(crate) at_ms: u64,
}

impl FailedAttempt<'_> {
    pub(crate) fn is_audited(&self, record: &ManagedCertificate) -> bool {
        let is_of_new_class = record.failure.as_ref().is_none_or(|last| last.class != self.failure.class);
        is_of_new_class || self.count(record) <= MAX_AUDITED_FAILURES
    }

    pub(crate) fn write_to(&self, record: &mut ManagedCertificate) {
        let class = self.failure.class;
        let count = self.count(record);
        // Keep the order if the CA was only unreachable. After repeated failures, drop it anyway, because the order
        // itself may be stuck.
        let may_resume_order = class == FailureClass::CaUnreachable && count < MAX_ORDER_FAILURES;
        if !may_resume_order {
            record.order = None;
        }
        if self.on_staging && self.has_contacted_ca() && !plan::blocks_production(class, count) {
            end_staging(record);
            return;
        }
        record.failure = Some(CertificateFailure {
            class,
            message: self.failure.message.clone(),
            count,
            at_ms: self.at_ms,
            backoff_until_ms: self.at_ms + self.delay_ms(record, count),
            retry_not_before_ms: self.retry_not_before_ms(),
            source: self.params.source.clone(),
            settings_version: self.params.settings_version,
        });
    }

    fn has_contacted_ca(&self) -> bool {
        self.failure.class != FailureClass::NameNotFound
    }

    /// Returns the number of consecutive failures with this CA, including this one.
    fn count(&self, record: &ManagedCertificate) -> u32 {
        let last = record.failure.as_ref().filter(|last| last.source == self.params.source);
        let before = last.map_or(0, |last| last.count);
        if self.has_contacted_ca() { before + 1 } else { before }
    }

    fn delay_ms(&self, record: &ManagedCertificate, count: u32) -> u64 {
        if !self.has_contacted_ca() {
            0
        } else if let Some(delay_ms) = plan::busy_ca_delay_ms(self.failure.class, self.failure.retry_after, count) {
            delay_ms
        } else if self.on_staging {
            STAGING_BACKOFF_MS
        } else {
            plan::backoff_ms(count, record.issued.as_ref(), self.at_ms)
        }
    }

    /// Returns when the delay that the CA requested ends, or 0 if it requested none.
    fn retry_not_before_ms(&self) -> u64 {
        let Some(retry_delay) = self.failure.retry_after else { return 0 };
        // Cap the delay at an hour, so that it does not outlast a short-lived certificate. The delay of a rate limit is
        // not capped here.
        let max_ms = if self.failure.class == FailureClass::RateLimited { u64::MAX } else { HOUR_MS };
        self.at_ms + max_ms.min(retry_delay.as_millis() as u64)
    }
}

/// Makes the domain due for a production order.
pub(crate) fn end_staging(record: &mut ManagedCertificate) {
    record.staging_done = true;
    record.order = None;
    record.failure = None;
}
