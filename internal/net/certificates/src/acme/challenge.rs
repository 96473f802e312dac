//! Proves domain control to the CA with HTTP-01, or for wildcards with DNS-01 or DNS-PERSIST-01.

use std::time::Duration;

use instant_acme::{AuthorizationStatus, ChallengeStatus, ChallengeType, KeyAuthorization, Order, OrderStatus};
use jaco_failover::Hook;
use jaco_types::{FailureClass, ManagedCertificate};

use super::failure::{Failure, OrderError};
use super::order::POLLING;
use super::{AccountSession, diagnosis};

/// The hook returns only once its record is visible, which takes minutes with some providers.
const HOOK_TIMEOUT: Duration = Duration::from_mins(5);

impl AccountSession<'_> {
    /// Returns when the order is ready to be finalized.
    pub(super) async fn validate(&self, order: &mut Order) -> Result<(), OrderError> {
        let authorization = order.authorizations().next().await.transpose()?.map(|authorization| authorization.status);
        match (self.job.domain.wildcard_base(), &self.job.issuer.dns_hook) {
            _ if authorization != Some(AuthorizationStatus::Pending) => Ok(await_validation(order).await?),
            (None, _) => self.validate_http01(order).await,
            (Some(base), Some(hook)) => Ok(validate_dns01_with_hook(order, base, hook).await?),
            (Some(base), None) if self.job.issuer.dns.has_credentials(&self.job.domain) => {
                Ok(self.validate_dns01(order, base).await?)
            }
            (Some(base), None) => Ok(self.validate_dns_persist01(order, base).await?),
        }
    }

    async fn validate_http01(&self, order: &mut Order) -> Result<(), OrderError> {
        let issuer = &self.job.issuer;
        let domain = &self.job.domain;
        let response = key_authorization(order, ChallengeType::Http01).await?;
        self.job
            .edit(|edit| {
                if let Some(order) = &mut edit.record.order {
                    order.key_authorization = Some(response.as_str().to_owned());
                }
                Ok(())
            })
            .await?;
        let index = issuer.store.view().version::<ManagedCertificate>(domain.as_str()).unwrap_or_default();
        issuer.network.routes_applied(index).await;
        match request_validation(order, ChallengeType::Http01).await {
            Err(failure) if failure.class == FailureClass::Validation => {
                Err(failure.with_advice(&diagnosis::explain(&*issuer.network, domain, response.as_str()).await).into())
            }
            result => Ok(result?),
        }
    }

    async fn validate_dns01(&self, order: &mut Order, base: &str) -> Result<(), Failure> {
        let (dns, domain) = (&self.job.issuer.dns, &self.job.domain);
        let value = key_authorization(order, ChallengeType::Dns01).await?.dns_value();
        let result = match Box::pin(dns.add_challenge(domain, &value)).await {
            Ok(()) => request_validation(order, ChallengeType::Dns01).await,
            // The credentials may be restricted to address records, in a zone that has a DNS-PERSIST-01 record.
            Err(error) => {
                let persisted = self.validate_dns_persist01(order, base).await;
                persisted.map_err(|_| Failure::new(FailureClass::DnsSetup, &error.message))
            }
        };
        if let Err(error) = Box::pin(dns.remove_challenge(domain, &value)).await {
            tracing::warn!(%domain, %error, "cannot remove the DNS record of a challenge");
        }
        result
    }

    async fn validate_dns_persist01(&self, order: &mut Order, base: &str) -> Result<(), Failure> {
        let Some(ca) = self.https.hints().issuer_domain.clone() else {
            let text = "a wildcard domain requires DNS validation; run `jaco dns login` for its zone, set \
                        `acme_dns_hook` in jacod.yaml on every node, or use `jaco certificate add`";
            return Err(Failure::new(FailureClass::DnsSetup, text));
        };
        match request_validation(order, ChallengeType::Unknown("dns-persist-01".to_owned())).await {
            Err(failure) if failure.class == FailureClass::Validation => {
                let advice = format!(
                    "create the DNS record `_validation-persist.{base}. TXT \"{ca}; accounturi={}; policy=wildcard\"` \
                     (needed only once) and run `jaco certificate retry '*.{base}'`, or use `jaco dns login`",
                    self.account.id()
                );
                Err(Failure { class: FailureClass::DnsSetup, ..failure.with_advice(&advice) })
            }
            result => result,
        }
    }
}

async fn validate_dns01_with_hook(order: &mut Order, base: &str, hook: &Hook) -> Result<(), Failure> {
    let name = format!("_acme-challenge.{base}.");
    let value = key_authorization(order, ChallengeType::Dns01).await?.dns_value();
    let result = match hook.run(&["present", &name, &value], HOOK_TIMEOUT).await {
        Ok(()) => request_validation(order, ChallengeType::Dns01).await,
        Err(error) => Err(Failure::new(
            FailureClass::DnsSetup,
            &format!("acme_dns_hook failed: {error}; see its output in the leader's journal"),
        )),
    };
    if let Err(error) = hook.run(&["cleanup", &name, &value], HOOK_TIMEOUT).await {
        tracing::warn!(name, %error, "acme_dns_hook failed to remove its DNS record");
    }
    result
}

fn not_offered(kind: &ChallengeType) -> Failure {
    Failure::new(FailureClass::Protocol, &format!("the CA does not offer the {kind:?} challenge"))
}

/// Returns the key authorization for a challenge. An order contains one name, and therefore one authorization.
async fn key_authorization(order: &mut Order, kind: ChallengeType) -> Result<KeyAuthorization, Failure> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await.ok_or_else(|| not_offered(&kind))??;
    Ok(authorization.challenge(kind.clone()).ok_or_else(|| not_offered(&kind))?.key_authorization())
}

async fn request_validation(order: &mut Order, kind: ChallengeType) -> Result<(), Failure> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await.ok_or_else(|| not_offered(&kind))??;
    let mut challenge = authorization.challenge(kind.clone()).ok_or_else(|| not_offered(&kind))?;
    // The previous leader may already have requested validation.
    if challenge.status == ChallengeStatus::Pending {
        challenge.set_ready().await?;
    }
    await_validation(order).await
}

/// Waits until the CA has validated or rejected the order. The error contains the CA's reason.
async fn await_validation(order: &mut Order) -> Result<(), Failure> {
    let poll_result = order.poll_ready(&POLLING).await;
    if order.state().status != OrderStatus::Invalid {
        return Ok(poll_result.map(drop)?);
    }
    // The reason is in the challenge. Only some CAs repeat it in the order.
    if let Some(mut authorization) = order.authorizations().next().await.transpose()?
        && let Some(problem) =
            authorization.refresh().await?.challenges.iter().find_map(|challenge| challenge.error.clone())
    {
        return Err(instant_acme::Error::Api(problem).into());
    }
    poll_result?;
    Err(Failure::new(FailureClass::Validation, "the CA rejected the order without giving a reason"))
}
