//! Defines the DNS service of a node, and what the providers have in common.
//!
//! Invariants:
//! - Only records with the current or a former address of a node are removed.
//! - A name is never left without an address, nor without an address family that the nodes have.
//! - Without a quorum, nothing is changed.

mod challenge;
mod cloudflare;
mod commands;
mod plan;
mod provider;
mod rfc2136;
mod sync;
#[cfg(test)]
mod tests;
mod tsig_key;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use jaco_controlplane::Encryption;
use jaco_http_client::{Client, Proxies};
use jaco_state::{Store, View};
use jaco_types::{DnsZone, Domain};

/// The DNS service of one node. Cheap to clone.
#[derive(Clone)]
pub struct Dns {
    store: Arc<dyn Store>,
    encryption: Encryption,
    http: Arc<Client>,
    hooks: PathBuf,
}

impl Dns {
    /// Creates the service. `hooks` is the directory that contains the hooks.
    pub fn new(store: Arc<dyn Store>, encryption: Encryption, proxies: Proxies, hooks: PathBuf) -> Dns {
        Dns { store, encryption, http: Arc::new(Client::new(proxies)), hooks }
    }

    /// Returns whether the cluster has the credentials to change the records of this name.
    pub fn has_credentials(&self, name: &Domain) -> bool {
        zone_of(&self.store.view(), name).is_some()
    }
}

/// Returns the most specific zone that contains the name.
fn zone_of<'a>(view: &'a View, name: &Domain) -> Option<&'a DnsZone> {
    let zones = view.list::<DnsZone>().filter(|zone| name.is_within(zone.name.as_str()));
    zones.max_by_key(|zone| zone.name.as_str().len())
}

/// The content of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Value {
    Address(IpAddr),
    Text(String),
}

impl Value {
    fn record_type(&self) -> &'static str {
        match self {
            Value::Address(IpAddr::V4(_)) => "A",
            Value::Address(IpAddr::V6(_)) => "AAAA",
            Value::Text(_) => "TXT",
        }
    }

    fn content(&self) -> String {
        match self {
            Value::Address(address) => address.to_string(),
            Value::Text(text) => text.clone(),
        }
    }
}

/// A change to the records of one name. It is idempotent, and leaves the name's other records as they are.
#[derive(Debug)]
struct Change<'a> {
    /// The fully qualified name, without the trailing dot.
    name: &'a str,
    /// In seconds.
    ttl: u32,
    /// These are added before the others are removed.
    add: Vec<Value>,
    remove: Vec<Value>,
}
