//! Reads and changes the records of a zone through its provider.

use std::collections::BTreeSet;
use std::net::IpAddr;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Domain, UserError};
use serde::{Deserialize, Serialize};

use super::cloudflare::{self, Cloudflare};
use super::rfc2136::Rfc2136;
use super::{Change, Dns, Value, zone_of};
use crate::error::{FailoverError, ProviderError};
use crate::hook::Hook;

/// The decrypted content of `DnsZone::settings`. It does not implement `Debug`, because it contains credentials.
#[derive(Serialize, Deserialize)]
#[serde(tag = "provider", rename_all = "snake_case")]
pub(super) enum Provider {
    Rfc2136(Rfc2136),
    Cloudflare(Cloudflare),
    Hook { name: String },
}

/// A zone with its credentials.
pub(super) struct Zone<'a> {
    dns: &'a Dns,
    pub(super) provider: Provider,
}

impl<'a> Zone<'a> {
    /// Decrypts the credentials for the zone that contains `name`.
    pub(super) fn open(dns: &'a Dns, view: &View, name: &Domain) -> Result<Zone<'a>, UserError> {
        let zone = zone_of(view, name).ok_or_else(|| FailoverError::NoSuchZone(name.clone()))?;
        let text = dns.encryption.keyring(view)?.decrypt_text(zone, &zone.settings);
        let text = text.map_err(|error| FailoverError::Encryption(error.to_string()))?;
        // The parser's error could quote a credential.
        let unsupported = |_| FailoverError::Encryption(format!("this version does not support {}", zone.provider));
        Ok(Zone { dns, provider: serde_json::from_str(text.reveal()).map_err(unsupported)? })
    }

    /// Checks new credentials with the provider.
    pub(super) async fn log_in(
        dns: &'a Dns,
        name: &Domain,
        login: &v1::DnsLoginRequest,
    ) -> Result<Zone<'a>, UserError> {
        let v1::DnsLoginRequest { provider, endpoint, secret, .. } = login;
        let provider = match provider.as_str() {
            "rfc2136" => Provider::Rfc2136(Rfc2136::new(name, endpoint, secret)?),
            "cloudflare" => Provider::Cloudflare(Cloudflare::log_in(&dns.http, name, endpoint, secret).await?),
            "hook" => Provider::Hook { name: Hook::named(&dns.hooks, endpoint).map(|_| endpoint.clone())? },
            _ => {
                let text = "the DNS provider must be rfc2136, cloudflare or hook";
                return Err(FailoverError::InvalidDnsSetting(text.to_owned()).into());
            }
        };
        let zone = Zone { dns, provider };
        match &zone.provider {
            Provider::Rfc2136(server) => server.check().await?,
            Provider::Cloudflare(_) => zone.check_write_access(name).await?,
            Provider::Hook { .. } => {
                zone.addresses(name).await?;
                zone.check_write_access(name).await?;
            }
        }
        Ok(zone)
    }

    /// Creates and deletes a record, for providers that have no dry run.
    async fn check_write_access(&self, zone: &Domain) -> Result<(), ProviderError> {
        let (name, add) = (format!("_jaco-check.{zone}"), vec![Value::Text("jaco-dns-login".to_owned())]);
        let change = Change { name: &name, ttl: cloudflare::MIN_TTL, add, remove: Vec::new() };
        self.apply(&change).await?;
        self.apply(&Change { add: Vec::new(), remove: change.add, ..change }).await
    }

    /// Returns the content of the name's A and AAAA records.
    pub(super) async fn addresses(&self, name: &Domain) -> Result<BTreeSet<IpAddr>, ProviderError> {
        match &self.provider {
            Provider::Rfc2136(server) => server.addresses(name.as_str()).await,
            Provider::Cloudflare(cloudflare) => cloudflare.addresses(&self.dns.http, name.as_str()).await,
            Provider::Hook { name: hook } => {
                let output = self.run_hook(hook, &["list", name.as_str()]).await?;
                let addresses = output.split_whitespace().map(str::parse).collect::<Result<_, _>>();
                Ok(addresses.map_err(|_| format!("`{hook} list` must print only IP addresses, one per line"))?)
            }
        }
    }

    pub(super) async fn apply(&self, change: &Change<'_>) -> Result<(), ProviderError> {
        match &self.provider {
            Provider::Rfc2136(server) => server.apply(change).await,
            Provider::Cloudflare(cloudflare) => cloudflare.apply(&self.dns.http, change).await,
            Provider::Hook { name: hook } => {
                let ttl = change.ttl.to_string();
                for (action, values) in [("add", &change.add), ("remove", &change.remove)] {
                    for value in values {
                        self.run_hook(hook, &[action, change.name, value.record_type(), &value.content(), &ttl])
                            .await?;
                    }
                }
                Ok(())
            }
        }
    }

    /// Replaces the name's node addresses (`own`) with `wanted`, and returns its other addresses. Unless `rewrites` is
    /// set, nothing is written if the records already match. If it is set, a partial change is rolled back.
    pub(super) async fn publish(
        &self,
        records: &Records<'_>,
        rewrites: bool,
    ) -> Result<BTreeSet<IpAddr>, ProviderError> {
        let Records { name, ttl, own, wanted } = *records;
        let mut listed = self.addresses(name).await?;
        if !wanted.is_empty() && (rewrites || &listed & own != *wanted) {
            // A DNS server's answer may come from a wildcard record, which the first addition overrides.
            let adds_all = rewrites || matches!(self.provider, Provider::Rfc2136(_));
            let missing = wanted.iter().filter(|address| adds_all || !listed.contains(address));
            let add = missing.copied().map(Value::Address).collect();
            let remove = values(&(&listed & own) - wanted);
            if let Err(error) = self.apply(&Change { name: name.as_str(), ttl, add, remove }).await {
                // A dynamic update is atomic.
                let needs_rollback = rewrites && !matches!(self.provider, Provider::Rfc2136(_));
                if needs_rollback && let Err(failed) = self.restore(records, &listed).await {
                    return Err(format!("{}; some records may have changed: {}", error.reason, failed.reason).into());
                }
                return Err(error);
            }
            if !listed.is_subset(own) {
                listed = self.addresses(name).await?;
            }
        }
        Ok(&listed - own)
    }

    /// Gives the name the node addresses that it had `before`.
    async fn restore(&self, records: &Records<'_>, before: &BTreeSet<IpAddr>) -> Result<(), ProviderError> {
        let Records { name, ttl, own, .. } = *records;
        let (before, now) = (before & own, &self.addresses(name).await? & own);
        let change = Change { name: name.as_str(), ttl, add: values(&before - &now), remove: values(&now - &before) };
        if before == now { Ok(()) } else { self.apply(&change).await }
    }

    async fn run_hook(&self, name: &str, arguments: &[&str]) -> Result<String, ProviderError> {
        Ok(Hook::named(&self.dns.hooks, name).map_err(|error| error.to_string())?.output(arguments).await?)
    }
}

fn values(addresses: BTreeSet<IpAddr>) -> Vec<Value> {
    addresses.into_iter().map(Value::Address).collect()
}

/// The desired A and AAAA records of a name.
#[derive(Clone, Copy)]
pub(super) struct Records<'a> {
    pub(super) name: &'a Domain,
    pub(super) ttl: u32,
    /// The addresses that may be removed. They include `wanted`.
    pub(super) own: &'a BTreeSet<IpAddr>,
    pub(super) wanted: &'a BTreeSet<IpAddr>,
}
