//! Formats the lists of secrets and registry credentials.

use jaco_proto::v1::{RegistryLogin, SecretSummary};

use super::facts::{Login, Logins, SecretFacts, Secrets};
use super::simple::{Listing, list_or_dash};
use crate::text::{timestamp, timestamp_seconds};

pub fn secrets(secrets: Vec<SecretSummary>) -> Listing {
    let row = |SecretSummary { name, updated_at_ms, deployments }| {
        let cells = [name.clone(), timestamp_seconds(updated_at_ms), list_or_dash(&deployments)];
        (SecretFacts { name, updated_at: timestamp(updated_at_ms), deployments }, cells)
    };
    Listing::new(|secrets| Secrets { secrets }, ["NAME", "UPDATED", "USED_BY"], secrets.into_iter().map(row))
}

pub fn logins(logins: Vec<RegistryLogin>) -> Listing {
    let row = |RegistryLogin { registry, username, updated_at_ms }| {
        let cells = [registry.clone(), username.clone(), timestamp_seconds(updated_at_ms)];
        (Login { registry, username, updated_at: timestamp(updated_at_ms) }, cells)
    };
    Listing::new(|credentials| Logins { credentials }, ["REGISTRY", "USERNAME", "UPDATED"], logins.into_iter().map(row))
}
