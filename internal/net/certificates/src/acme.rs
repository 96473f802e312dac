//! Talks to an ACME CA (RFC 8555): loads or creates the account, and queries renewal times. [`order`] obtains the
//! certificates.

use std::time::Duration;

use instant_acme::{Account, CertificateIdentifier, ExternalAccountKey, NewAccount};
use jaco_identity::WebCertificateInfo;
use jaco_state::View;
use jaco_types::{AcmeAccount, AcmeSettings, Claim, ClaimKind, IssuedCertificate, is_email_address};

use crate::error::{JobError, KeyError};
use crate::job::Job;
use crate::plan;
use crate::settings::decode_hmac_key;
use failure::OrderError;
use https::Https;

mod challenge;
pub(crate) mod diagnosis;
pub(crate) mod failure;
mod https;
mod order;

/// Once this many accounts exist, deployments with a new `acme_email` use the cluster's account.
const MAX_ACCOUNTS: usize = 100;
/// Bounds for the interval between renewal information (ARI) queries. The CA chooses the interval within them.
const MAX_ARI_INTERVAL: Duration = Duration::from_hours(6);
const MIN_ARI_INTERVAL: Duration = Duration::from_secs(60);

/// An ACME account that is loaded for one [`Job`], the task that works on one domain's certificate.
pub(crate) struct AccountSession<'a> {
    job: &'a Job,
    settings: &'a AcmeSettings,
    account: Account,
    /// The key of the [`AcmeAccount`] record.
    account_name: String,
    https: Https,
}

impl<'a> AccountSession<'a> {
    /// Loads the account for the domain's contact address, creating it if necessary.
    async fn open(
        job: &'a Job,
        settings: &'a AcmeSettings,
        directory: &str,
        https: &Https,
    ) -> Result<Self, OrderError> {
        let name_for = |contact: &str| format!("{directory} {contact} {}", settings.eab_key_id);
        let view = job.issuer.store.view();
        let is_within_limit = |contact: &&str| {
            view.count::<AcmeAccount>() < MAX_ACCOUNTS || view.get::<AcmeAccount>(&name_for(contact)).is_some()
        };
        let contact = deployment_contact(job, &view).filter(is_within_limit).unwrap_or(&settings.email);
        let account_name = name_for(contact);
        if view.get::<AcmeAccount>(&account_name).is_none() {
            let _guard = job.account_creation_lock.lock().await;
            if job.issuer.store.view().get::<AcmeAccount>(&account_name).is_none() {
                create_account(job, settings, https, &Registration { directory, contact, name: &account_name }).await?;
            }
        }
        let view = job.issuer.store.view();
        let stored = view.get::<AcmeAccount>(&account_name).ok_or(KeyError::AccountNotFound)?;
        let credentials = serde_json::from_str(job.decrypt(&view, stored, &stored.credentials)?.reveal())
            .map_err(|_| KeyError::AccountCorrupt)?;
        let account = Account::builder_with_http(Box::new(https.clone())).from_credentials(credentials).await?;
        Ok(AccountSession { job, settings, account, account_name, https: https.clone() })
    }

    /// Stores the renewal time that the CA suggests (RFC 9773), and returns the delay until the next query.
    pub(crate) async fn query_renewal_time(job: &'a Job, settings: &'a AcmeSettings) -> Result<Duration, JobError> {
        let issued = job.record(&job.issuer.store.view()).issued;
        let Some(issued) = issued else { return Ok(MAX_ARI_INTERVAL) };
        let Some(id) = renewal_id(&issued) else { return Ok(MAX_ARI_INTERVAL) };
        let https = Https::new(&settings.ca_root, &job.issuer.proxies).await?;
        let query = async {
            Ok::<_, OrderError>(
                AccountSession::open(job, settings, &settings.ca, &https).await?.account.renewal_info(&id).await?,
            )
        };
        // Many CAs suggest no time. The certificate is then renewed after two thirds of its lifetime.
        let Ok((info, delay)) = query.await else { return Ok(MAX_ARI_INTERVAL) };
        let window = info.suggested_window;
        let [start_ms, end_ms] =
            [window.start, window.end].map(|time| u64::try_from(time.unix_timestamp()).unwrap_or(0) * 1000);
        job.edit(|edit| {
            edit.record.suggested_renewal_ms = Some(plan::time_in_window(&issued, start_ms, end_ms));
            Ok(())
        })
        .await?;
        Ok(delay.clamp(MIN_ARI_INTERVAL, MAX_ARI_INTERVAL))
    }
}

fn renewal_id(issued: &IssuedCertificate) -> Option<CertificateIdentifier<'static>> {
    let (key_id, serial) = WebCertificateInfo::read(&issued.chain).ok()?.renewal_id?;
    Some(CertificateIdentifier { authority_key_identifier: key_id.into(), serial: serial.into() })
}

/// Returns the `acme_email` of the deployment that first added a route for the domain. A deployment that adds a route
/// later must not be able to break the domain's renewals.
fn deployment_contact<'v>(job: &Job, view: &'v View) -> Option<&'v str> {
    let claim = view.get::<Claim>(&Claim::key_of(ClaimKind::Domain, job.domain.as_str()))?;
    view.active_spec(&claim.owner)?.acme_email.as_deref().filter(|address| is_email_address(address))
}

/// An account that is about to be created.
struct Registration<'a> {
    directory: &'a str,
    /// An email address, or empty.
    contact: &'a str,
    /// The key of the [`AcmeAccount`] record.
    name: &'a str,
}

async fn create_account(
    job: &Job,
    settings: &AcmeSettings,
    https: &Https,
    registration: &Registration<'_>,
) -> Result<(), OrderError> {
    let Registration { directory, contact, name } = *registration;
    let hmac_key =
        settings.eab_hmac_key.as_ref().map(|key| job.decrypt(&job.issuer.store.view(), settings, key)).transpose()?;
    let binding = hmac_key
        .and_then(|key| decode_hmac_key(key.reveal()))
        .map(|key| ExternalAccountKey::new(settings.eab_key_id.clone(), &key));
    let mailto = format!("mailto:{contact}");
    let contact = (!contact.is_empty()).then_some(mailto.as_str());
    let new = NewAccount { contact: contact.as_slice(), terms_of_service_agreed: true, only_return_existing: false };
    let (account, credentials) = Account::builder_with_http(Box::new(https.clone()))
        .create(&new, directory.to_owned(), binding.as_ref())
        .await?;
    let credentials = serde_json::to_string(&credentials).map_err(KeyError::AccountNotEncoded)?.into();
    let stored = job.edit(|edit| {
        let credentials = edit.keyring.encrypt_text::<AcmeAccount>(name, &credentials)?;
        edit.transaction.check_absent::<AcmeAccount>(name).put(AcmeAccount {
            name: name.to_owned(),
            url: account.id().to_owned(),
            credentials,
            orders_ms: Vec::new(),
        });
        Ok(())
    });
    Ok(stored.await?)
}
