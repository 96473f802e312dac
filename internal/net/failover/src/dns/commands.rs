//! Stores the credentials for DNS zones, and adds and removes managed names.

use std::ops::RangeInclusive;

use jaco_proto::v1;
use jaco_state::{Growth, View, update_once};
use jaco_types::{DnsName, DnsZone, Domain, UserError};
use tokio::time::Instant;

use super::plan::Health;
use super::provider::Zone;
use super::{Dns, cloudflare, zone_of};
use crate::error::FailoverError;
use crate::records::{changing, view_for};
use crate::{Caller, status};

const MAX_ZONES: usize = 32;
const MAX_NAMES: usize = 32;
/// In seconds. Records with a longer TTL would not fail over in any useful time.
const TTL_RANGE: RangeInclusive<u32> = 1..=3600;

impl Dns {
    /// Checks the credentials for a zone with its provider, and stores them in place of any earlier ones.
    ///
    /// Errors: `validation_failed`, `provider_failed`, `request_too_large`, `version_incompatible`.
    pub async fn login(&self, login: &v1::DnsLoginRequest, caller: Caller<'_>) -> Result<v1::DnsZone, UserError> {
        let name = parse(&login.zone)?;
        if name.wildcard_base().is_some() {
            return Err(FailoverError::InvalidDnsSetting("specify the zone without `*.`".to_owned()).into());
        }
        let key = name.as_str();
        if view_for(&*self.store, caller).await?.is_some() {
            let provider = Zone::log_in(self, &name, login).await?.provider;
            let text =
                serde_json::to_string(&provider).map_err(|error| FailoverError::Encryption(error.to_string()))?;
            let plan = |view: &View| {
                if view.get::<DnsZone>(key).is_none() && view.count::<DnsZone>() >= MAX_ZONES {
                    return Err(FailoverError::TooMany { what: "DNS zones", limit: MAX_ZONES }.into());
                }
                let mut transaction = changing::<DnsZone>(view, key, caller.identity);
                let keyring = self.encryption.keyring_for(&mut transaction, view)?;
                let settings = keyring.encrypt_text::<DnsZone>(key, &text.clone().into());
                let settings = settings.map_err(|error| FailoverError::Encryption(error.to_string()))?;
                transaction.audit("dns_login", [("zone", key), ("provider", &login.provider)]);
                transaction.within_quota(Growth::default());
                transaction.put(DnsZone { name: name.clone(), provider: login.provider.clone(), settings });
                Ok(transaction)
            };
            update_once(&*self.store, caller.request, plan).await?;
        }
        Ok(v1::DnsZone { name: name.to_string(), provider: login.provider.clone() })
    }

    /// Deletes the credentials for a zone.
    ///
    /// Errors: `dns_name_not_found`; `conflict` while a managed name is in the zone.
    pub async fn logout(&self, zone: &str, caller: Caller<'_>) -> Result<(), UserError> {
        let zone = parse(zone)?;
        let plan = |view: &View| {
            if view.get::<DnsZone>(zone.as_str()).is_none() {
                return Err(FailoverError::NoSuchZone(zone.clone()).into());
            }
            let is_in_zone = |name: &&DnsName| zone_of(view, &name.name).is_some_and(|found| found.name == zone);
            if let Some(name) = view.list::<DnsName>().find(is_in_zone) {
                return Err(FailoverError::ZoneInUse { zone: zone.clone(), name: name.name.clone() }.into());
            }
            let mut transaction = changing::<DnsZone>(view, zone.as_str(), caller.identity);
            transaction.audit("dns_logout", [("zone", zone.as_str())]).delete::<DnsZone>(zone.as_str());
            Ok(transaction)
        };
        update_once(&*self.store, caller.request, plan).await
    }

    /// Publishes the healthy nodes under a name, and then keeps it up to date. For a name that is managed already, this
    /// sets the TTL and ends a pause. Nothing is stored if the provider rejects the records.
    ///
    /// Errors: `validation_failed`, `dns_name_not_found`, `provider_failed`, `conflict`, `request_too_large`.
    pub async fn add(&self, name: &str, ttl: u32, caller: Caller<'_>) -> Result<v1::DnsName, UserError> {
        let name = parse(name)?;
        if let Some(view) = view_for(&*self.store, caller).await? {
            let mut record = plan_add(&view, &name, ttl)?;
            let healthy = Health::default().plan(&view, &[].into(), Instant::now());
            if healthy.is_empty() {
                return Err(FailoverError::NoHealthyNode.into());
            }
            let wanted = Health::default().plan(&view, &(&healthy | &record.addresses), Instant::now());
            record.foreign_addresses = self.publish(&view, &record, &wanted, true).await?;
            record.addresses = wanted;
            let plan = |view: &View| {
                plan_add(view, &name, ttl)?;
                let mut transaction = changing::<DnsName>(view, name.as_str(), caller.identity);
                transaction
                    .within_quota(Growth::default())
                    .audit("dns_add", [("name", name.as_str())])
                    .put(record.clone());
                Ok(transaction)
            };
            update_once(&*self.store, caller.request, plan).await?;
        }
        Ok(status::dns_name(find(&self.store.view(), &name)?))
    }

    /// Stops managing a name. Its records stay, so that it keeps resolving.
    ///
    /// Errors: `dns_name_not_found`.
    pub async fn remove(&self, name: &str, caller: Caller<'_>) -> Result<(), UserError> {
        let name = parse(name)?;
        let plan = |view: &View| {
            let key = find(view, &name)?.name.as_str();
            let mut transaction = changing::<DnsName>(view, key, caller.identity);
            transaction.audit("dns_remove", [("name", key)]).delete::<DnsName>(key);
            Ok(transaction)
        };
        update_once(&*self.store, caller.request, plan).await
    }
}

/// The error does not quote the text, which may be a credential in the wrong place.
fn parse(name: &str) -> Result<Domain, FailoverError> {
    let text = "invalid DNS name: specify one such as example.org, with international names in Punycode";
    Domain::new(name).map_err(|_| FailoverError::InvalidDnsSetting(text.to_owned()))
}

fn find<'a>(view: &'a View, name: &Domain) -> Result<&'a DnsName, FailoverError> {
    view.get(name.as_str()).ok_or_else(|| FailoverError::NoSuchName(name.clone()))
}

/// Validates the request, and returns the record with the addresses that the cluster has published so far.
fn plan_add(view: &View, name: &Domain, ttl: u32) -> Result<DnsName, FailoverError> {
    let zone = zone_of(view, name).ok_or_else(|| FailoverError::NoSuchZone(name.clone()))?;
    let min_ttl = if zone.provider == "cloudflare" { cloudflare::MIN_TTL } else { *TTL_RANGE.start() };
    if !(min_ttl..=*TTL_RANGE.end()).contains(&ttl) {
        let text = format!("with {}, the TTL must be {min_ttl} to {} seconds", zone.provider, TTL_RANGE.end());
        return Err(FailoverError::InvalidDnsSetting(text));
    }
    let addresses = find(view, name).ok().map(|existing| existing.addresses.clone());
    if addresses.is_none() && view.count::<DnsName>() >= MAX_NAMES {
        return Err(FailoverError::TooMany { what: "managed DNS names", limit: MAX_NAMES });
    }
    let (addresses, foreign_addresses) = (addresses.unwrap_or_default(), [].into());
    Ok(DnsName { name: name.clone(), ttl, addresses, foreign_addresses, failure: None, is_paused: false })
}
