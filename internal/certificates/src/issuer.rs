//! Defines the parts that the leader needs to get certificates. [`crate::issuer_loop`] runs with them.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use jaco_controlplane::Sealing;
use jaco_state::{BoxFuture, Clock, Store};
use jaco_types::{AcmeSettings, Domain};

use crate::acme::hook::DnsHook;
use crate::plan::Staging;

/// The other nodes and the DNS, as the issuer needs them.
pub trait Surroundings: Send + Sync {
    /// Waits, for a limited time, until the ingress of every reachable node has applied this log index.
    fn routes_applied(&self, index: u64) -> BoxFuture<'_, ()>;

    /// The addresses at which a CA would look for an HTTP-01 challenge. `NotFound` means that the name does not exist.
    fn resolve<'a>(&'a self, domain: &'a Domain) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>>;
}

/// The parts that the leader needs to get certificates.
pub struct Issuer {
    /// The replicated store.
    pub store: Arc<dyn Store>,
    /// This node's key for sealed values.
    pub sealing: Sealing,
    /// Decides when certificates are due.
    pub clock: Arc<dyn Clock>,
    /// Other nodes and the DNS.
    pub surroundings: Arc<dyn Surroundings>,
    /// The settings in this node's file. They become the cluster's if it has none.
    pub first_settings: AcmeSettings,
    /// Sets the records of DNS-01.
    pub dns_hook: Option<DnsHook>,
    /// Where new domains are tried first.
    pub staging: Staging,
}
