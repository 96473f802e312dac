//! Assigns each record type its kind number and its key in the store.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::*;

/// The closed set of record kinds. The numbers are stored: never reuse or change one. Never rename a kind either: see
/// [`Kind::as_str`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u32)]
pub enum Kind {
    /// [`ClusterMeta`].
    ClusterMeta = 1,
    /// [`Node`].
    Node = 2,
    /// [`NodeStatus`].
    NodeStatus = 3,
    /// [`NodeSchedulability`].
    NodeSchedulability = 4,
    /// [`Deployment`].
    Deployment = 5,
    /// [`DeploymentRevision`].
    DeploymentRevision = 6,
    /// [`RevisionCounter`].
    RevisionCounter = 7,
    /// [`Route`].
    Route = 8,
    /// [`PortRoute`].
    PortRoute = 9,
    /// [`ReplicaDesired`].
    ReplicaDesired = 10,
    /// [`ReplicaObserved`].
    ReplicaObserved = 11,
    /// [`Subnet`].
    Subnet = 12,
    /// [`Claim`].
    Claim = 13,
    /// [`Token`].
    Token = 14,
    /// [`JoinToken`].
    JoinToken = 15,
    /// [`Tombstone`].
    Tombstone = 16,
    /// [`Authority`].
    Authority = 17,
    /// [`DataKey`].
    DataKey = 18,
    /// [`RecoveryRecipient`].
    RecoveryRecipient = 19,
    /// [`NodeOperation`].
    NodeOperation = 20,
    /// [`ExclusiveSlot`].
    ExclusiveSlot = 21,
    /// [`MeshPeer`].
    MeshPeer = 22,
    /// [`AddressBlock`].
    AddressBlock = 23,
    /// [`ExternalNetwork`].
    ExternalNetwork = 24,
    /// [`ManagedCertificate`].
    ManagedCertificate = 25,
    /// [`CustomCertificate`].
    CustomCertificate = 26,
    /// [`AcmeAccount`].
    AcmeAccount = 27,
    /// [`AcmeSettings`].
    AcmeSettings = 28,
    /// [`InternalAuthority`].
    InternalAuthority = 29,
    /// [`TicketSecrets`].
    TicketSecrets = 30,
    /// [`Secret`].
    Secret = 31,
    /// [`RegistryCredential`].
    RegistryCredential = 32,
    /// [`HostPaths`].
    HostPaths = 33,
    /// [`Rollout`].
    Rollout = 34,
    /// [`Job`].
    Job = 35,
    /// [`Upgrade`].
    Upgrade = 36,
    /// [`VolumeCopy`].
    VolumeCopy = 37,
    /// [`NodeMark`].
    NodeMark = 38,
    /// [`LatePin`].
    LatePin = 39,
    /// [`PushedImage`].
    PushedImage = 40,
    /// [`BackupSettings`].
    BackupSettings = 41,
    /// [`BackupResult`].
    BackupResult = 42,
    /// [`AlertTarget`].
    AlertTarget = 43,
    /// [`AlertSilence`].
    AlertSilence = 44,
    /// [`AlertState`].
    AlertState = 45,
    /// [`DashboardSite`].
    DashboardSite = 46,
    /// [`DashboardLogin`].
    DashboardLogin = 47,
    /// [`Preview`].
    Preview = 48,
    /// [`Sandbox`].
    Sandbox = 49,
    /// [`FloatingIp`].
    FloatingIp = 50,
    /// [`DnsZone`].
    DnsZone = 51,
    /// [`DnsName`].
    DnsName = 52,
    /// [`Reboot`].
    Reboot = 53,
    /// [`ReplicatedVolume`].
    ReplicatedVolume = 54,
    /// [`GitSource`].
    GitSource = 55,
    /// [`GitRun`].
    GitRun = 56,
    /// [`SsoProvider`].
    SsoProvider = 57,
    /// [`VolumeTransfer`].
    VolumeTransfer = 58,
}

/// A record type in the store.
pub trait Stored: Serialize + DeserializeOwned + Sized + EncryptedValues {
    /// The record kind.
    const KIND: Kind;
    /// Returns the record's key, which is unique within its kind.
    fn key(&self) -> String;
    /// Returns the record in `entity`, or `None` if it is of another kind.
    fn from_entity(entity: &Entity) -> Option<&Self>;
    /// Wraps the record as an [`Entity`].
    fn into_entity(self) -> Entity;
}

macro_rules! entities {
    ($($type:ident, |$record:ident| $key:expr;)*) => {
        /// A record of any kind.
        #[derive(Debug, Clone, PartialEq, Eq)]
        #[allow(missing_docs, clippy::large_enum_variant)]
        pub enum Entity { $($type($type),)* }

        impl Kind {
            /// Every kind.
            pub const ALL: &'static [Kind] = &[$(Kind::$type,)*];

            /// Returns the name of the record type. Encrypted values are bound to this name, and clients use it to
            /// watch records.
            pub fn as_str(self) -> &'static str {
                match self { $(Kind::$type => stringify!($type),)* }
            }

            /// Returns the kind with this stored number, or `None` if a newer version wrote it.
            pub fn from_number(number: u32) -> Option<Kind> {
                Kind::ALL.iter().copied().find(|kind| *kind as u32 == number)
            }
        }

        impl Entity {
            /// Returns the record's kind.
            pub fn kind(&self) -> Kind {
                match self { $(Entity::$type(_) => Kind::$type,)* }
            }

            /// Returns the record's key.
            pub fn key(&self) -> String {
                match self { $(Entity::$type(record) => record.key(),)* }
            }

            /// Returns the record's encrypted values.
            pub fn encrypted_values(&self) -> Vec<&EncryptedValue> {
                match self { $(Entity::$type(record) => record.encrypted_values(),)* }
            }

            /// Returns the record's encrypted values, for replacing them.
            pub fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
                match self { $(Entity::$type(record) => record.encrypted_values_mut(),)* }
            }

            /// Encodes the body for storage.
            pub fn encode(&self) -> Result<Vec<u8>, serde_json::Error> {
                match self { $(Entity::$type(record) => serde_json::to_vec(record),)* }
            }

            /// Decodes a stored body. Fields that this version does not know are ignored; the store keeps the original
            /// bytes.
            pub fn decode(kind: Kind, body: &[u8]) -> Result<Entity, serde_json::Error> {
                match kind { $(Kind::$type => serde_json::from_slice(body).map(Entity::$type),)* }
            }
        }

        $(impl Stored for $type {
            const KIND: Kind = Kind::$type;
            fn key(&self) -> String {
                let $record = self;
                $key
            }
            fn from_entity(entity: &Entity) -> Option<&Self> {
                #[allow(unreachable_patterns)]
                match entity { Entity::$type(record) => Some(record), _ => None }
            }
            fn into_entity(self) -> Entity {
                Entity::$type(self)
            }
        })*
    };
}

// Numbers in keys are zero-padded so that keys sort in numeric order.
entities! {
    ClusterMeta, |_record| CLUSTER_KEY.to_owned();
    Node, |record| record.id.to_string();
    NodeStatus, |record| record.id.to_string();
    NodeSchedulability, |record| record.id.to_string();
    Deployment, |record| record.name.to_string();
    DeploymentRevision, |record| DeploymentRevision::key_of(&record.deployment, record.revision);
    RevisionCounter, |record| record.deployment.to_string();
    Route, |record| Route::key_of(&record.domain, &record.path);
    PortRoute, |record| PortRoute::key_of(record.protocol, record.host_port) + &record.binding.range_suffix();
    ReplicaDesired, |record| record.id.to_string();
    ReplicaObserved, |record| record.id.to_string();
    Subnet, |record| Subnet::key_of(&record.scope, record.node);
    Claim, |record| Claim::key_of(record.kind, &record.key);
    Token, |record| record.identity.to_string();
    JoinToken, |record| record.hash.clone();
    Tombstone, |record| record.node.to_string();
    Authority, |_record| "authority".to_owned();
    DataKey, |record| DataKey::key_of(record.epoch);
    RecoveryRecipient, |_record| "recovery".to_owned();
    NodeOperation, |record| record.node.to_string();
    ExclusiveSlot, |record| record.replica.to_string();
    MeshPeer, |record| record.address.to_string();
    AddressBlock, |record| record.cidr.to_string();
    ExternalNetwork, |record| record.name.to_string();
    ManagedCertificate, |record| record.domain.to_string();
    CustomCertificate, |record| record.name.to_string();
    AcmeAccount, |record| record.name.clone();
    AcmeSettings, |_record| CLUSTER_KEY.to_owned();
    InternalAuthority, |_record| CLUSTER_KEY.to_owned();
    TicketSecrets, |_record| CLUSTER_KEY.to_owned();
    Secret, |record| record.name.to_string();
    RegistryCredential, |record| record.registry.clone();
    HostPaths, |record| record.node.to_string();
    Rollout, |record| service_key(&record.deployment, &record.service);
    Job, |record| service_key(&record.deployment, &record.name);
    Upgrade, |_record| CLUSTER_KEY.to_owned();
    VolumeCopy, |record| VolumeCopy::key_of(&record.volume, record.node);
    NodeMark, |record| record.node.to_string();
    PushedImage, |record| PushedImage::prefix_of(&record.image) + &record.identity;
    BackupSettings, |_record| CLUSTER_KEY.to_owned();
    BackupResult, |record| record.subject.key();
    AlertTarget, |record| record.name.clone();
    AlertSilence, |record| record.subject.clone();
    AlertState, |_record| CLUSTER_KEY.to_owned();
    DashboardSite, |_record| CLUSTER_KEY.to_owned();
    DashboardLogin, |record| record.hash.clone();
    Preview, |record| Preview::key_of(&record.original, record.slot);
    Sandbox, |record| Sandbox::prefix_of(&record.deployment, &record.template, &record.owner) + &record.slot.to_string();
    FloatingIp, |record| record.address.to_string();
    DnsZone, |record| record.name.to_string();
    DnsName, |record| record.name.to_string();
    Reboot, |_record| CLUSTER_KEY.to_owned();
    ReplicatedVolume, |record| record.number.to_string();
    GitSource, |record| record.name.to_string();
    GitRun, |record| GitRun::key_of(&record.deployment, record.number);
    SsoProvider, |record| record.name.clone();
    VolumeTransfer, |record| format!("{}/{}", record.destination, record.volumes.first().map_or("", String::as_str));
    LatePin, |record| LatePin::key_of(&record.deployment, &record.service, &record.spec_hash);
}

/// The key of [`ClusterMeta`] and the other singleton records.
pub const CLUSTER_KEY: &str = "cluster";

impl DeploymentRevision {
    /// Returns the key of a revision. A deployment's keys sort in revision order.
    pub fn key_of(deployment: &crate::DeploymentName, revision: u64) -> String {
        format!("{deployment}/{revision:020}")
    }
}

impl Route {
    /// Returns the key of the route for a domain and a normalized path.
    pub fn key_of(domain: &crate::Domain, path: &str) -> String {
        format!("{domain}{path}")
    }
}

impl PortRoute {
    /// Returns the key of a published port.
    pub fn key_of(protocol: crate::Protocol, host_port: u16) -> String {
        format!("{}/{host_port:05}", protocol.as_str())
    }
}

impl Subnet {
    /// Returns the key of a network's subnet on a node.
    pub fn key_of(scope: &crate::NetworkScope, node: crate::NodeId) -> String {
        format!("{}/{}/{node}", scope.owner(), scope.network)
    }
}

impl Claim {
    /// Returns the key of a claim.
    pub fn key_of(kind: ClaimKind, key: &str) -> String {
        format!("{}:{key}", kind.as_str())
    }
}
