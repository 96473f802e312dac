//! Formats the lists of secrets and of registry logins.

use jaco_proto::v1::{RegistryLogin, SecretSummary};
use serde_json::json;

use super::simple::{Listing, listed};
use crate::text::{timestamp, timestamp_seconds};

pub fn secrets(secrets: Vec<SecretSummary>) -> Listing {
    let row = |SecretSummary { name, updated_at_ms, deployments }| {
        let object = json!({"name": name, "updated_at": timestamp(updated_at_ms), "deployments": deployments});
        (object, [name, timestamp_seconds(updated_at_ms), listed(&deployments)])
    };
    Listing::new("secrets", ["NAME", "UPDATED", "USED_BY"], secrets.into_iter().map(row))
}

pub fn logins(logins: Vec<RegistryLogin>) -> Listing {
    let row = |RegistryLogin { registry, username, updated_at_ms }| {
        let object = json!({"registry": registry, "username": username, "updated_at": timestamp(updated_at_ms)});
        (object, [registry, username, timestamp_seconds(updated_at_ms)])
    };
    Listing::new("credentials", ["REGISTRY", "USERNAME", "UPDATED"], logins.into_iter().map(row))
}
