//! Defines the job, a background task that obtains or renews one domain's certificate, and how it reads and updates the
//! domain's `ManagedCertificate` record. [`crate::work`] implements what a job does.

use std::sync::Arc;

use jaco_identity::Keyring;
use jaco_state::{Retry, Transaction, View, update};
use jaco_types::secret::SecretText;
use jaco_types::{Actor, CertificateSource, Domain, EncryptedValue, ManagedCertificate, Stored};

use crate::error::{JobError, KeyError};
use crate::issuer::Issuer;

/// The conditions under which a job was started. The job is stopped when one of them changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JobParams {
    pub(crate) source: CertificateSource,
    /// The leader's Raft term.
    pub(crate) term: u64,
    /// The version of the cluster's ACME settings.
    pub(crate) settings_version: u64,
}

pub(crate) struct Job {
    pub(crate) issuer: Arc<Issuer>,
    pub(crate) domain: Domain,
    pub(crate) params: JobParams,
    /// Shared by all jobs, so that the domains of one apply do not each create an account.
    pub(crate) account_creation_lock: Arc<tokio::sync::Mutex<()>>,
}

/// An uncommitted change to a domain's record.
pub(crate) struct Edit<'a> {
    pub(crate) record: ManagedCertificate,
    pub(crate) transaction: Transaction,
    pub(crate) view: &'a View,
    pub(crate) keyring: Keyring,
}

impl Job {
    pub(crate) fn record(&self, view: &View) -> ManagedCertificate {
        view.get(self.domain.as_str()).cloned().unwrap_or_else(|| ManagedCertificate::new(self.domain.clone()))
    }

    pub(crate) fn decrypt<T: Stored>(
        &self,
        view: &View,
        record: &T,
        value: &EncryptedValue,
    ) -> Result<SecretText, JobError> {
        Ok(self.issuer.encryption.keyring(view)?.decrypt_text(record, value).map_err(KeyError::Encryption)?)
    }

    /// Updates the domain's record, unless another leader has taken over.
    pub(crate) async fn edit(&self, change: impl Fn(&mut Edit<'_>) -> Result<(), KeyError>) -> Result<(), JobError> {
        let key = self.domain.as_str();
        let plan = |view: &View| -> Result<Option<Transaction>, JobError> {
            let mut transaction = Transaction::new(Actor::System);
            transaction
                .check_term(self.params.term)
                .check_unchanged::<ManagedCertificate>(key, view.version::<ManagedCertificate>(key));
            let keyring = self.issuer.encryption.keyring_for(&mut transaction, view)?;
            let mut edit = Edit { record: self.record(view), transaction, view, keyring };
            change(&mut edit)?;
            if view.get(key) != Some(&edit.record) {
                edit.transaction.put(edit.record);
            }
            if edit.transaction.is_empty() { Ok(None) } else { Ok(Some(edit.transaction)) }
        };
        update(&self.issuer.store, Retry::default(), plan).await?;
        Ok(())
    }
}
