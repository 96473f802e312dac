//! Reads and changes the settings of `jaco cluster set`, most of which configure ACME. Does no I/O.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jaco_identity::{Keyring, WebCertificateInfo};
use jaco_state::{Transaction, View};
use jaco_types::secret::{HIDDEN, SecretText};
use jaco_types::{AcmeSettings, CLUSTER_KEY, ClusterMeta, is_email_address};

use crate::dashboard_site;
use crate::error::{KeyError, SettingError, SettingProblem};
use crate::plan::LETS_ENCRYPT;

const MAX_VALUE_BYTES: usize = 1024;

/// Returns the settings by key, with secrets hidden.
pub fn settings_of(cluster: &ClusterMeta, acme: &AcmeSettings) -> BTreeMap<&'static str, String> {
    BTreeMap::from([
        ("acme_ca", acme.ca.clone()),
        (
            "acme_ca_root",
            WebCertificateInfo::read(&acme.ca_root)
                .map(|root| format!("{} (serial {})", root.issuer, root.serial))
                .unwrap_or_default(),
        ),
        ("acme_eab_hmac_key", acme.eab_hmac_key.as_ref().map_or("", |_| HIDDEN).to_owned()),
        ("acme_eab_key_id", acme.eab_key_id.clone()),
        ("acme_email", acme.email.clone()),
        ("acme_enabled", acme.enabled.to_string()),
        ("acme_profile", acme.profile.clone()),
        ("acme_skip_staging", acme.skip_staging.to_string()),
        ("extra_ipam_pools", jaco_types::ranges::join(cluster.extra_ipam_pools.iter().copied())),
        ("node_down_after", humantime::format_duration(cluster.node_down_after()).to_string()),
    ])
}

/// Validates the value of a string setting, and returns its stored form. An empty string selects the default.
pub fn check_setting(key: &str, value: &str) -> Result<String, String> {
    stored_text(key, value).map_err(|problem| problem.to_string())
}

fn stored_text(key: &str, value: &str) -> Result<String, SettingProblem> {
    let is_https =
        || value.parse::<http::Uri>().is_ok_and(|url| url.scheme_str() == Some("https") && !value.contains('@'));
    let is_valid_text = || value.len() <= MAX_VALUE_BYTES && value.bytes().all(|byte| byte.is_ascii_graphic());
    match key {
        "acme_ca" if value.is_empty() => Ok(LETS_ENCRYPT.to_owned()),
        _ if value.is_empty() => Ok(String::new()),
        "acme_ca_root" => {
            WebCertificateInfo::read(value).map(|root| root.chain).map_err(SettingProblem::InvalidCertificate)
        }
        "acme_ca" if !is_https() => Err(SettingProblem::NotHttpsUrl),
        "acme_email" if !is_email_address(value) => Err(SettingProblem::NotEmailAddress),
        "acme_eab_hmac_key" if decode_hmac_key(value).is_none() => Err(SettingProblem::NotBase64),
        _ if !is_valid_text() => Err(SettingProblem::InvalidText),
        _ => Ok(value.to_owned()),
    }
}

pub(crate) fn decode_hmac_key(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

/// Writes all values, or none.
pub(crate) fn set(
    transaction: &mut Transaction,
    view: &View,
    keyring: &Keyring,
    values: &BTreeMap<String, SecretText>,
) -> Result<(), SettingError> {
    let (Some(mut cluster), Some(mut acme)) = (view.cluster().cloned(), view.get::<AcmeSettings>(CLUSTER_KEY).cloned())
    else {
        return Err(SettingError::NotStoredYet);
    };
    let mut site = dashboard_site::site_of(view);
    for (key, value) in values {
        if key.starts_with(dashboard_site::PREFIX) {
            dashboard_site::set_one(&mut site, key, value.reveal()).map_err(|problem| problem.for_key(key))?;
        } else if key == "extra_ipam_pools" {
            let pools = jaco_controlplane::extra_pools(view, &cluster, value.reveal());
            cluster.extra_ipam_pools = pools.map_err(|error| SettingProblem::InvalidPools(error).for_key(key))?;
        } else {
            set_one(&mut cluster, &mut acme, keyring, key, value.reveal())?;
        }
    }
    if acme.eab_key_id.is_empty() != acme.eab_hmac_key.is_none() {
        return Err(SettingError::IncompleteEab);
    }
    let all = settings_of(&cluster, &acme).into_iter().chain(dashboard_site::settings_of(&site));
    transaction.audit("cluster_set", all.filter(|(key, _)| values.contains_key(*key)));
    dashboard_site::write(transaction, view, site)?;
    if view.cluster() != Some(&cluster) {
        transaction.check_unchanged::<ClusterMeta>(CLUSTER_KEY, view.version::<ClusterMeta>(CLUSTER_KEY)).put(cluster);
    }
    if view.get(CLUSTER_KEY) != Some(&acme) {
        transaction.check_unchanged::<AcmeSettings>(CLUSTER_KEY, view.version::<AcmeSettings>(CLUSTER_KEY)).put(acme);
    }
    Ok(())
}

fn set_one(
    cluster: &mut ClusterMeta,
    acme: &mut AcmeSettings,
    keyring: &Keyring,
    key: &str,
    value: &str,
) -> Result<(), SettingError> {
    let text = || stored_text(key, value).map_err(|problem| problem.for_key(key));
    let boolean = || value.parse().map_err(|_| SettingProblem::NotBoolean.for_key(key));
    match key {
        "acme_ca" => acme.ca = text()?,
        "acme_ca_root" => acme.ca_root = text()?,
        "acme_eab_hmac_key" if value.is_empty() => acme.eab_hmac_key = None,
        "acme_eab_hmac_key" => {
            acme.eab_hmac_key =
                Some(keyring.encrypt_text::<AcmeSettings>(CLUSTER_KEY, &text()?.into()).map_err(KeyError::Encryption)?)
        }
        "acme_eab_key_id" => acme.eab_key_id = text()?,
        "acme_email" => acme.email = text()?,
        "acme_enabled" => acme.enabled = boolean()?,
        "acme_profile" => acme.profile = text()?,
        "acme_skip_staging" => acme.skip_staging = boolean()?,
        "node_down_after" => {
            let timeout =
                humantime::parse_duration(value).ok().filter(|timeout| ClusterMeta::NODE_DOWN_AFTER.contains(timeout));
            cluster.node_down_after_ms =
                timeout.ok_or_else(|| SettingProblem::TimeoutOutOfRange.for_key(key))?.as_millis() as u64;
        }
        "ipam_pool" => return Err(SettingProblem::ImmutablePool.for_key(key)),
        "mesh_cidr" => return Err(SettingProblem::Immutable.for_key(key)),
        _ => return Err(SettingProblem::UnknownKey.for_key(key)),
    }
    Ok(())
}
