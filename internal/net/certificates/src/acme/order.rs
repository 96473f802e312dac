//! Completes an ACME order: creates or resumes it, validates it, and downloads and verifies the certificate.

use std::time::Duration;

use instant_acme::{Identifier, NewOrder, Order, OrderStatus, RetryPolicy};
use jaco_identity::WebCertificate;
use jaco_types::secret::SecretText;
use jaco_types::{AcmeAccount, AcmeOrder, AcmeSettings, FailureClass, ManagedCertificate};

use super::failure::{Failure, OrderError, Remedy};
use super::https::Https;
use super::{AccountSession, renewal_id};
use crate::error::KeyError;
use crate::job::{Edit, Job};
use crate::plan::{self, ORDER_WINDOW_MS};

/// The polling policy while the CA validates or signs.
pub(super) const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));
/// Timeout for one try at completing the order, including the DNS hook. A CA that sends `Retry-After: 0` could
/// otherwise be polled forever.
const TRY_TIMEOUT: Duration = Duration::from_mins(15);
/// Maximum number of tries after transient errors. All tries together count as one attempt, which is stored as one
/// failure.
const MAX_TRIES: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(500);

impl AccountSession<'_> {
    /// Makes one attempt to obtain the job's certificate from the ACME `directory`.
    pub(crate) async fn obtain(
        job: &Job,
        settings: &AcmeSettings,
        directory: &str,
    ) -> Result<WebCertificate, OrderError> {
        let https = Https::new(&settings.ca_root, &job.issuer.proxies).await?;
        let mut tries = 0;
        let mut may_replace = true;
        loop {
            tries += 1;
            let try_future = Box::pin(async {
                let account = AccountSession::open(job, settings, directory, &https).await?;
                let result = account.complete_order(&mut may_replace).await;
                if matches!(result, Err(OrderError::Failed(Failure { remedy: Remedy::NewAccount, .. }))) {
                    account.delete_account().await?;
                }
                result
            });
            let result =
                tokio::time::timeout(TRY_TIMEOUT, try_future).await.map_err(|_| instant_acme::Error::Timeout(None))?;
            let Err(OrderError::Failed(mut failure)) = result else { return result };
            failure.retry_after = failure.retry_after.or(https.hints().retry_after);
            let must_wait = failure.remedy == Remedy::Backoff || failure.retry_after.is_some();
            if must_wait || tries >= MAX_TRIES {
                return Err(failure.into());
            }
            tokio::time::sleep(RETRY_DELAY * tries).await;
        }
    }

    async fn complete_order(&self, may_replace: &mut bool) -> Result<WebCertificate, OrderError> {
        let Some((order, key)) = self.resume_order().await? else {
            let (order, key) = self.new_order(may_replace).await?;
            return self.advance(order, key).await;
        };
        match self.advance(order, key).await {
            // An earlier leader or try may have requested the same step. If the CA completed it after the order was
            // read, it rejects the second request. The next try reads the order again.
            Err(OrderError::Failed(failure)) if failure.class == FailureClass::Protocol && failure.is_rejection() => {
                Err(Failure { remedy: Remedy::Retry, ..failure }.into())
            }
            result => result,
        }
    }

    /// Performs the remaining steps of an order.
    async fn advance(&self, mut order: Order, key: SecretText) -> Result<WebCertificate, OrderError> {
        let domain = &self.job.domain;
        if order.state().status == OrderStatus::Pending {
            Box::pin(self.validate(&mut order)).await?;
        }
        if order.state().status == OrderStatus::Ready {
            order.finalize_csr(&WebCertificate::request(domain, &key).map_err(KeyError::Certificate)?).await?;
        }
        let certificate = WebCertificate { chain: order.poll_certificate(&POLLING).await?, key };
        let problem = match certificate.check() {
            Err(error) => error.to_string(),
            Ok(info) if !info.domains.contains(domain) => "it was issued for a different name".to_owned(),
            Ok(info) if info.not_after_ms <= info.not_before_ms => "its validity period is empty".to_owned(),
            Ok(_) => return Ok(certificate),
        };
        Err(Failure::new(FailureClass::Protocol, &format!("cannot use the certificate from the CA: {problem}")).into())
    }

    /// Returns the stored order, if it still exists at the CA and can still succeed.
    async fn resume_order(&self) -> Result<Option<(Order, SecretText)>, OrderError> {
        let view = self.job.issuer.store.view();
        let record = self.job.record(&view);
        let Some(stored) = record.order.as_ref().filter(|order| order.account == self.account_name) else {
            return Ok(None);
        };
        let key = self.job.decrypt(&view, &record, &stored.key)?;
        match self.account.order(stored.url.clone()).await.map_err(Failure::from) {
            Ok(mut order) => match order.state().status {
                OrderStatus::Invalid => Ok(None),
                _ => Ok(Some((order, key))),
            },
            Err(failure) if failure.is_rejection() => Ok(None),
            Err(failure) => Err(failure.into()),
        }
    }

    async fn new_order(&self, may_replace: &mut bool) -> Result<(Order, SecretText), OrderError> {
        let job = self.job;
        let name = self.account_name.as_str();
        let view = job.issuer.store.view();
        let now_ms = job.issuer.clock.now_ms();
        let record = job.record(&view);
        let paused_until =
            view.get::<AcmeAccount>(name).and_then(|account| plan::orders_paused_until(&account.orders_ms, now_ms));
        let is_new_domain = record.issued.is_none();
        if is_new_domain && let Some(end_ms) = paused_until {
            let failure = Failure::new(
                FailureClass::RateLimited,
                "the ACME account has placed too many orders in the last three hours; this order is delayed",
            );
            return Err(Failure { retry_after: Some(Duration::from_millis(end_ms - now_ms)), ..failure }.into());
        }
        let order = self.send_order(&record, may_replace).await?;
        let key = WebCertificate::new_key().map_err(KeyError::Certificate)?;
        job.edit(|Edit { record, transaction, view, keyring }| {
            let key = keyring.encrypt_text::<ManagedCertificate>(job.domain.as_str(), &key)?;
            record.order =
                Some(AcmeOrder { account: name.to_owned(), url: order.url().to_owned(), key, key_authorization: None });
            if let Some(mut account) = view.get::<AcmeAccount>(name).cloned() {
                account.orders_ms.retain(|at| at.abs_diff(now_ms) < ORDER_WINDOW_MS);
                account.orders_ms.push(now_ms);
                transaction.check_unchanged::<AcmeAccount>(name, view.version::<AcmeAccount>(name)).put(account);
            }
            Ok(())
        })
        .await?;
        Ok((order, key))
    }

    async fn send_order(&self, record: &ManagedCertificate, may_replace: &mut bool) -> Result<Order, Failure> {
        let names = [Identifier::Dns(record.domain.to_string())];
        let base_order = || match self.settings.profile.as_str() {
            "" => NewOrder::new(&names),
            profile => NewOrder::new(&names).profile(profile),
        };
        // An order that names the certificate it replaces is exempt from the CA's rate limits. If the CA rejects it, it
        // is resent without `replaces`. After any other error, the next try omits it: a CA that does not know the
        // certificate may respond with 500, which looks like an outage.
        let is_from_this_ca = record.source.as_ref() == Some(&self.job.params.source);
        if is_from_this_ca
            && *may_replace
            && let Some(id) = record.issued.as_ref().and_then(renewal_id)
        {
            match self.account.new_order(&base_order().replaces(id)).await.map_err(Failure::from) {
                Ok(order) => return Ok(order),
                Err(failure) if failure.is_rejection() => {}
                Err(failure) => {
                    *may_replace = false;
                    return Err(failure);
                }
            }
        }
        self.account.new_order(&base_order()).await.map_err(|error| match Failure::from(error) {
            // Nothing has been validated yet, so the CA is rejecting the account, which was deactivated.
            failure if failure.class == FailureClass::Validation => {
                Failure { class: FailureClass::Protocol, remedy: Remedy::NewAccount, ..failure }
            }
            failure => failure,
        })
    }

    /// Deletes an account that the CA deactivated, or lost when it was reinstalled. The next try creates a new account.
    async fn delete_account(&self) -> Result<(), OrderError> {
        let deleted = self.job.edit(|edit| {
            // Another job may have replaced the account already.
            let stored = edit.view.get::<AcmeAccount>(&self.account_name);
            let is_rejected_account = stored.is_some_and(|stored| stored.url == self.account.id());
            if is_rejected_account {
                let version = edit.view.version::<AcmeAccount>(&self.account_name);
                edit.transaction.check_unchanged::<AcmeAccount>(&self.account_name, version);
                edit.transaction.delete::<AcmeAccount>(&self.account_name);
            }
            edit.record.order = None;
            Ok(())
        });
        Ok(deleted.await?)
    }
}
