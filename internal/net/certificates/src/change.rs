//! Commits operator commands: `jaco certificate …` and `jaco cluster set`.

use std::collections::BTreeMap;

use jaco_controlplane::Encryption;
use jaco_identity::{Keyring, WebCertificate, WebCertificateInfo};
use jaco_state::{RequestId, Retry, Store, Transaction, UpdateError, View, update};
use jaco_types::secret::SecretText;
use jaco_types::{
    CLUSTER_KEY, ClusterMeta, CustomCertificate, Domain, InternalAuthority, ManagedCertificate, UserError,
};

use crate::encrypt::encrypt_certificate;
use crate::error::{ChangeError, KeyError};
use crate::plan::{MINUTE_MS, join_domains};
use crate::settings;

/// Maximum number of custom certificates. Every routing table update scans all of them.
const MAX_CUSTOM_CERTIFICATES: usize = 256;
/// Maximum number of domains that the internal CA covers.
const MAX_CA_DOMAINS: usize = 64;

/// An operator command.
#[derive(Debug)]
pub enum Change {
    /// Adds a custom certificate, or replaces the one with the same first domain.
    Add(WebCertificate),
    /// Removes a custom certificate.
    Remove(Domain),
    /// Ends the backoff after a failed order.
    Retry(Domain),
    /// Creates the internal CA.
    Authority {
        /// The CA's name constraints.
        domains: Vec<Domain>,
        /// Whether to replace an existing CA.
        replace: bool,
    },
    /// Changes cluster settings.
    Set(BTreeMap<String, SecretText>),
}

impl Change {
    /// Commits the change. A retry of a request that was already committed also succeeds.
    pub async fn commit(
        &self,
        store: &dyn Store,
        encryption: &Encryption,
        actor: &str,
        request: Option<RequestId>,
        now_ms: u64,
    ) -> Result<(), UserError> {
        let plan = |view: &View| {
            if request.is_some_and(|request| view.commit_of(&request).is_some()) {
                return Ok(None);
            }
            if !view.cluster().is_some_and(ClusterMeta::has_https) {
                return Err(ChangeError::UpgradePending);
            }
            let mut transaction = Transaction::new(actor);
            let keyring = encryption.keyring_for(&mut transaction, view)?;
            match self {
                Change::Add(certificate) => add(&mut transaction, view, &keyring, certificate, now_ms),
                Change::Remove(name) => remove(&mut transaction, view, name),
                Change::Retry(domain) => retry(&mut transaction, view, domain, now_ms),
                Change::Authority { domains, replace } => {
                    create_internal_ca(&mut transaction, view, &keyring, domains, *replace, now_ms)
                }
                Change::Set(values) => {
                    settings::set(&mut transaction, view, &keyring, values).map_err(ChangeError::Setting)
                }
            }?;
            if let Some(request) = request {
                transaction.request_id(request);
            }
            if transaction.is_empty() { Ok(None) } else { Ok(Some(transaction)) }
        };
        update(store, Retry::default(), plan).await.map(drop).map_err(UpdateError::<ChangeError>::into_user_error)
    }
}

fn add(
    transaction: &mut Transaction,
    view: &View,
    keyring: &Keyring,
    certificate: &WebCertificate,
    now_ms: u64,
) -> Result<(), ChangeError> {
    let WebCertificateInfo { domains, not_before_ms, not_after_ms, .. } =
        certificate.check().map_err(ChangeError::BadCertificate)?;
    let name = domains.first().cloned().ok_or(ChangeError::NoDnsName)?;
    if now_ms > not_after_ms {
        return Err(ChangeError::Expired { name, at_ms: not_after_ms });
    }
    if now_ms + MINUTE_MS < not_before_ms {
        return Err(ChangeError::NotValidYet { name, from_ms: not_before_ms });
    }
    if view.count::<CustomCertificate>() >= MAX_CUSTOM_CERTIFICATES
        && view.get::<CustomCertificate>(name.as_str()).is_none()
    {
        return Err(ChangeError::TooManyCertificates { limit: MAX_CUSTOM_CERTIFICATES });
    }
    let loses_coverage = |routed: &&Domain| {
        let is_served_by_replaced = view.custom_certificate(routed).is_some_and(|existing| existing.name == name);
        let stays_covered = domains.iter().any(|domain| domain.covers(routed));
        is_served_by_replaced && !stays_covered
    };
    if let Some(routed) = view.certificate_domains().into_keys().find(loses_coverage) {
        return Err(ChangeError::LosesCoverage { name, routed: routed.clone() });
    }
    let issued = encrypt_certificate::<CustomCertificate>(keyring, name.as_str(), certificate, now_ms)?;
    // Fail if a concurrent command has stored a certificate under this name, because it may cover more domains. A
    // concurrently added route needs no check: if the new certificate does not cover it, it receives a managed
    // certificate, just as if it were added after this command.
    transaction.check_unchanged::<CustomCertificate>(name.as_str(), view.version::<CustomCertificate>(name.as_str()));
    transaction.audit("certificate_add", [("domain", name.as_str()), ("serial", &issued.serial)]);
    transaction.put(CustomCertificate { name, domains, issued });
    Ok(())
}

fn remove(transaction: &mut Transaction, view: &View, name: &Domain) -> Result<(), ChangeError> {
    let Some(version) = view.version::<CustomCertificate>(name.as_str()) else {
        return Err(match view.custom_certificate(name) {
            Some(custom) => ChangeError::NameMismatch { name: name.clone(), covering: custom.name.clone() },
            None => ChangeError::NotCustom(name.clone()),
        });
    };
    transaction.check_version::<CustomCertificate>(name.as_str(), version).delete::<CustomCertificate>(name.as_str());
    transaction.audit("certificate_remove", [("domain", name.as_str())]);
    Ok(())
}

fn retry(transaction: &mut Transaction, view: &View, domain: &Domain, now_ms: u64) -> Result<(), ChangeError> {
    let key = domain.as_str();
    let mut record = view.get(key).cloned().unwrap_or_else(|| ManagedCertificate::new(domain.clone()));
    let Some(failure) = &mut record.failure else {
        return Err(ChangeError::NothingToRetry(domain.clone()));
    };
    if failure.retry_not_before_ms > now_ms {
        return Err(ChangeError::DelayedByCa { domain: domain.clone(), until_ms: failure.retry_not_before_ms });
    }
    failure.backoff_until_ms = 0;
    // Discard the stored order, because it may be the cause of the failures.
    record.order = None;
    transaction.check_unchanged::<ManagedCertificate>(key, view.version::<ManagedCertificate>(key)).put(record);
    transaction.audit("certificate_retry", [("domain", key)]);
    Ok(())
}

fn create_internal_ca(
    transaction: &mut Transaction,
    view: &View,
    keyring: &Keyring,
    domains: &[Domain],
    replace: bool,
    now_ms: u64,
) -> Result<(), ChangeError> {
    if !(1..=MAX_CA_DOMAINS).contains(&domains.len()) || domains.iter().any(|domain| domain.wildcard_base().is_some()) {
        return Err(ChangeError::BadCaDomains { limit: MAX_CA_DOMAINS });
    }
    if !replace && let Some(existing) = view.get::<InternalAuthority>(CLUSTER_KEY) {
        let is_same =
            domains.len() == existing.domains.len() && existing.domains.iter().all(|domain| domains.contains(domain));
        return if is_same {
            Ok(())
        } else {
            Err(ChangeError::AuthorityExists { zones: join_domains(&existing.domains) })
        };
    }
    // Clients may have the root certificates of several clusters installed, and distinguish them by name.
    let root = WebCertificate::new_root(&format!("JACO internal {:08x}", rand::random::<u32>()), domains, now_ms)
        .map_err(KeyError::Certificate)?;
    let root = encrypt_certificate::<InternalAuthority>(keyring, CLUSTER_KEY, &root, now_ms)?;
    transaction.check_unchanged::<InternalAuthority>(CLUSTER_KEY, view.version::<InternalAuthority>(CLUSTER_KEY));
    transaction
        .put(InternalAuthority { domains: domains.to_vec(), root })
        .audit("certificate_authority", [("domains", join_domains(domains))]);
    Ok(())
}
