//! Filters a view for a scoped token, which may see only certain deployments.

use std::collections::BTreeSet;
use std::sync::Arc;

use jaco_types::{DeploymentLimit, ExternalNetwork, NetworkName, PushedImage, Secret, SecretName, Subnet};

use crate::record::Record;
use crate::view::{Contents, View};

impl View {
    /// Returns this view without the audit log, the deployments outside the scope, and the secrets and external
    /// networks that no deployment in the scope uses. Use the result only for responses, because a decision based on it
    /// would overlook resources that other deployments own.
    pub fn scoped_to(&self, limit: &DeploymentLimit) -> View {
        if !limit.is_limited() {
            return self.clone();
        }
        let names = || self.list::<jaco_types::Deployment>().map(|deployment| &deployment.name);
        let specs = || names().filter(|name| limit.allows(name)).filter_map(|name| self.active_spec(name));
        let secrets: BTreeSet<&SecretName> = specs().flat_map(|spec| spec.external_secrets()).collect();
        let networks: BTreeSet<&NetworkName> =
            specs().flat_map(|spec| spec.networks.values()).filter_map(|network| network.external.as_ref()).collect();
        let is_visible = |record: &&Arc<Record>| {
            let Some(entity) = &record.entity else { return false };
            if let Some(deployment) = entity.deployment() {
                limit.allows(deployment)
            } else if let Some(push) = record.entity::<PushedImage>() {
                push.is_within(limit)
            } else if let Some(secret) = record.entity::<Secret>() {
                secrets.contains(&secret.name)
            } else if let Some(network) = record.entity::<ExternalNetwork>() {
                networks.contains(&network.name)
            } else {
                record.entity::<Subnet>().is_none_or(|subnet| networks.contains(&subnet.scope.network))
            }
        };
        let mut visible =
            Contents { index: self.index(), term: self.term(), now_ms: self.now_ms(), ..Contents::default() };
        for record in self.records().filter(is_visible) {
            visible.insert_shared(Arc::clone(record));
        }
        View(Arc::new(visible))
    }
}
