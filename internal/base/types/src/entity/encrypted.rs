//! Finds the values in a record that are encrypted with the cluster's data key.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::*;
use crate::name::ServiceName;
use crate::secret::SecretText;
use crate::spec::ContainerTexts;
use crate::spec::serde_help::is_default;

/// Lists the encrypted values of a record. A data key rotation re-encrypts exactly these values, so every record type
/// must implement this trait.
pub trait EncryptedValues {
    /// Returns the record's encrypted values.
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        Vec::new()
    }

    /// Returns the record's encrypted values, for replacing them.
    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        Vec::new()
    }
}

impl EncryptedValues for Authority {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        std::iter::once(&self.key).chain(self.next.iter().map(|next| &next.key)).collect()
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        std::iter::once(&mut self.key).chain(self.next.iter_mut().map(|next| &mut next.key)).collect()
    }
}

impl EncryptedValues for DeploymentRevision {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        self.sealed.iter().collect()
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        self.sealed.iter_mut().collect()
    }
}

impl EncryptedValues for ManagedCertificate {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        self.issued.iter().map(|issued| &issued.key).chain(self.order.iter().map(|order| &order.key)).collect()
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        self.issued
            .iter_mut()
            .map(|issued| &mut issued.key)
            .chain(self.order.iter_mut().map(|order| &mut order.key))
            .collect()
    }
}

impl EncryptedValues for CustomCertificate {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        vec![&self.issued.key]
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        vec![&mut self.issued.key]
    }
}

impl EncryptedValues for AcmeAccount {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        vec![&self.credentials]
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        vec![&mut self.credentials]
    }
}

impl EncryptedValues for AcmeSettings {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        self.eab_hmac_key.iter().collect()
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        self.eab_hmac_key.iter_mut().collect()
    }
}

impl EncryptedValues for InternalAuthority {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        vec![&self.root.key]
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        vec![&mut self.root.key]
    }
}

impl EncryptedValues for TicketSecrets {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        self.secrets.iter().collect()
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        self.secrets.iter_mut().collect()
    }
}

impl EncryptedValues for AlertTarget {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        vec![&self.settings]
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        vec![&mut self.settings]
    }
}

impl EncryptedValues for DnsZone {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        vec![&self.settings]
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        vec![&mut self.settings]
    }
}

impl EncryptedValues for BackupSettings {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        vec![&self.secrets]
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        vec![&mut self.secrets]
    }
}

impl EncryptedValues for GitSource {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        vec![&self.secrets]
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        vec![&mut self.secrets]
    }
}

impl EncryptedValues for GitRun {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        self.log.iter().collect()
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        self.log.iter_mut().collect()
    }
}

impl EncryptedValues for SsoProvider {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        self.client.iter().flat_map(|client| &client.secret).collect()
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        self.client.iter_mut().flat_map(|client| &mut client.secret).collect()
    }
}

/// Implements the trait for records without encrypted values. The copies in a [`DataKey`] do not count: each is
/// encrypted with a node's own key, not with a data key.
macro_rules! no_encrypted_values {
    ($($type:ty)*) => { $(impl EncryptedValues for $type {})* };
}

no_encrypted_values! {
    ClusterMeta Node NodeStatus NodeSchedulability Deployment RevisionCounter Route PortRoute ReplicaDesired ReplicaObserved Subnet
    Claim Token JoinToken Tombstone DataKey RecoveryRecipient NodeOperation ExclusiveSlot MeshPeer AddressBlock ExternalNetwork HostPaths Rollout Job
    Upgrade VolumeCopy NodeMark BackupResult AlertSilence AlertState DashboardSite DashboardLogin Preview FloatingIp
    DnsName Reboot ReplicatedVolume VolumeTransfer
}

/// The parts of a stored revision that are encrypted: both manifests, and the settings that may contain secrets.
/// `Debug` redacts them.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RevisionTexts {
    #[serde(skip_serializing_if = "is_default")]
    jaco_yaml: String,
    #[serde(skip_serializing_if = "is_default")]
    compose_yaml: String,
    #[serde(skip_serializing_if = "is_default")]
    services: BTreeMap<ServiceName, ContainerTexts>,
    /// The secrets of all routes, in order.
    #[serde(skip_serializing_if = "is_default")]
    routes: Vec<SecretText>,
    /// The values of secrets, volume options and service labels, in order.
    #[serde(skip_serializing_if = "is_default")]
    values: Vec<SecretText>,
}

impl fmt::Debug for RevisionTexts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RevisionTexts").finish_non_exhaustive()
    }
}

impl DeploymentRevision {
    /// Removes and returns the values to encrypt. Each service stores its original spec hash in `sealed_hash`, so that
    /// its containers still count as up to date.
    pub fn take_texts(&mut self) -> RevisionTexts {
        let mut services = BTreeMap::new();
        for (name, service) in &mut Arc::make_mut(&mut self.spec).services {
            service.sealed_hash = Some(service.container_hash());
            services.insert(name.clone(), service.container.take_texts());
        }
        RevisionTexts {
            jaco_yaml: std::mem::take(&mut self.jaco_yaml),
            compose_yaml: std::mem::take(&mut self.compose_yaml),
            services,
            routes: self.route_secrets().map(std::mem::take).collect(),
            values: self.secret_values().map(std::mem::take).collect(),
        }
    }

    /// Like [`DeploymentRevision::take_texts`], but returns only the values that these services need, and with
    /// `has_routes`, those of the routes. The other services remain [sealed](crate::ServiceSpec::sealed_hash) when the
    /// values are restored.
    pub fn take_texts_of(&mut self, services: &BTreeSet<ServiceName>, has_routes: bool) -> RevisionTexts {
        let spec = Arc::make_mut(&mut self.spec);
        let needed =
            || spec.services.iter().filter(|(name, _)| services.contains(*name)).map(|(_, own)| &own.container);
        let secrets = BTreeSet::from_iter(needed().flat_map(|own| &own.secrets).map(|mount| mount.source.clone()));
        let volumes = BTreeSet::from_iter(needed().flat_map(|own| own.volumes()).cloned());
        let other_secrets = spec.secrets.iter_mut().filter(|(key, _)| !secrets.contains(*key));
        let other_volumes = spec.volumes.iter_mut().filter(|(key, _)| !volumes.contains(*key));
        let other_services = spec.services.iter_mut().filter(|(name, _)| !services.contains(*name));
        let withheld = other_secrets
            .map(|(_, secret)| &mut secret.value)
            .chain(other_volumes.flat_map(|(_, volume)| volume.driver_opts.values_mut()))
            .chain(other_services.flat_map(|(_, service)| service.deploy_labels.values_mut()));
        withheld.for_each(|value| *value = SecretText::default());
        let RevisionTexts { services: mut texts, routes, values, jaco_yaml: _, compose_yaml: _ } = self.take_texts();
        texts.retain(|name, _| services.contains(name));
        let routes = if has_routes { routes } else { Vec::new() };
        RevisionTexts { services: texts, routes, values, ..RevisionTexts::default() }
    }

    fn secret_values(&mut self) -> impl Iterator<Item = &mut SecretText> {
        let spec = Arc::make_mut(&mut self.spec);
        let options = spec.volumes.values_mut().flat_map(|volume| volume.driver_opts.values_mut());
        let labels = spec.services.values_mut().flat_map(|service| service.deploy_labels.values_mut());
        spec.secrets.values_mut().map(|secret| &mut secret.value).chain(options).chain(labels)
    }

    fn route_secrets(&mut self) -> impl Iterator<Item = &mut SecretText> {
        Arc::make_mut(&mut self.spec).routes.iter_mut().flat_map(|route| route.options.secrets_mut())
    }

    /// Restores the values that [`DeploymentRevision::take_texts`] removed.
    pub fn put_texts(&mut self, texts: RevisionTexts) {
        let RevisionTexts { jaco_yaml, compose_yaml, mut services, routes, values } = texts;
        self.secret_values().zip(values).for_each(|(field, secret)| *field = secret);
        self.route_secrets().zip(routes).for_each(|(field, secret)| *field = secret);
        for (name, service) in &mut Arc::make_mut(&mut self.spec).services {
            if let Some(texts) = services.remove(name) {
                service.sealed_hash = None;
                service.container.put_texts(texts);
            }
        }
        (self.jaco_yaml, self.compose_yaml) = (jaco_yaml, compose_yaml);
    }
}
