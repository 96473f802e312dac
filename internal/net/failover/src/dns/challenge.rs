//! Creates and removes the TXT records for DNS-01 challenges.

use std::time::Duration;

use futures_util::future::join_all;
use hickory_proto::rr::{RData, RecordType};
use jaco_types::{Domain, UserError};
use tokio::time::{sleep, timeout};

use super::provider::{Provider, Zone};
use super::rfc2136::{DNS_PORT, query};
use super::{Change, Dns, Value, cloudflare};

/// How long the zone's name servers have to serve a new record. After that, the CA is asked anyway.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

fn record_name(domain: &Domain) -> String {
    format!("_acme-challenge.{}", domain.wildcard_base().unwrap_or(domain.as_str()))
}

impl Dns {
    /// Creates the record for a domain's challenge, and waits until the zone's name servers have it. A hook must do
    /// that waiting itself.
    ///
    /// Errors: `dns_name_not_found`, `provider_failed`.
    pub async fn add_challenge(&self, domain: &Domain, text: &str) -> Result<(), UserError> {
        let (zone, name) = (Zone::open(self, &self.store.view(), domain)?, record_name(domain));
        let add = vec![Value::Text(text.to_owned())];
        zone.apply(&Change { name: &name, ttl: cloudflare::MIN_TTL, add, remove: Vec::new() }).await?;
        let servers = match &zone.provider {
            Provider::Rfc2136(primary) => primary.name_servers().await.unwrap_or_default(),
            Provider::Cloudflare(cloudflare) => cloudflare.name_servers.clone(),
            Provider::Hook { .. } => Vec::new(),
        };
        let served = servers.iter().map(|server| until_served(format!("{server}:{DNS_PORT}"), &name, text));
        let _elapsed = timeout(PROPAGATION_TIMEOUT, join_all(served)).await;
        Ok(())
    }

    /// Removes the record for a domain's challenge.
    ///
    /// Errors: `dns_name_not_found`, `provider_failed`.
    pub async fn remove_challenge(&self, domain: &Domain, text: &str) -> Result<(), UserError> {
        let (zone, name) = (Zone::open(self, &self.store.view(), domain)?, record_name(domain));
        let remove = vec![Value::Text(text.to_owned())];
        Ok(zone.apply(&Change { name: &name, ttl: cloudflare::MIN_TTL, add: Vec::new(), remove }).await?)
    }
}

/// Also returns if the server cannot be queried, as behind a firewall that blocks outgoing DNS.
async fn until_served(server: String, name: &str, text: &str) {
    let is_challenge = |data: &RData| data.to_string() == text;
    while query(&server, name, RecordType::TXT).await.is_ok_and(|records| !records.iter().any(is_challenge)) {
        sleep(POLL_INTERVAL).await;
    }
}
