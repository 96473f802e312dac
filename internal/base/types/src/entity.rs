//! Defines the records of the replicated cluster state.
//!
//! API handlers write what users request: deployments, revisions, routes, ports and claims (cluster-wide reservations
//! of names and ports). The scheduler on the leader writes [`ReplicaDesired`] and the deployment status. Each node
//! writes only its own observations ([`NodeStatus`], [`ReplicaObserved`]) and its addresses ([`MeshPeer`],
//! [`AddressBlock`], [`Subnet`]).
//!
//! A record's body is stored as JSON. Fields that have their default value are omitted.
//!
//! Two terms recur in these records. *Cluster time* is the leader's timestamp on Raft log entries: the latest time that
//! the clocks of a majority of the voters have reached. A *feature level* is a version of the stored formats: a field
//! marked "since feature level 7" is written only once every node supports that level.

mod access;
mod alert;
mod backup;
mod certificate;
mod cluster;
mod credentials;
mod dashboard;
mod deployment;
mod encrypted;
mod failover;
mod git;
mod image;
mod job;
mod key;
mod mark;
mod membership;
mod network;
mod preview;
mod reboot;
mod replica;
mod replicated_volume;
mod rollout;
mod rules;
mod sandbox;
mod sso;
mod transfer;
mod upgrade;
mod volume;

pub use access::{Authority, DataKey, EncryptedValue, NextAuthority, RecoveryRecipient, Token};
pub use alert::{Alert, AlertSilence, AlertState, AlertTarget, DeliveryFailure, TargetTest};
pub use backup::{
    BackupFailure, BackupOverrides, BackupPolicy, BackupResult, BackupSettings, BackupSubject, Retention, SavedVolume,
};
pub use certificate::{
    AcmeAccount, AcmeOrder, AcmeSettings, CertificateFailure, CertificateSource, CustomCertificate, FailureClass,
    InternalAuthority, IssuedCertificate, ManagedCertificate, TicketSecrets,
};
pub use cluster::{
    Amounts, CPUS, Claim, ClaimKind, ClusterMeta, HostPaths, MEMORY, Node, NodeSchedulability, NodeStatus, ShortOutages,
};
pub use credentials::{RegistryCredential, Secret};
pub use dashboard::{DashboardLogin, DashboardSite};
pub use deployment::{Deployment, DeploymentRevision, PortRoute, RevisionCounter, RevisionKind, Route};
pub use encrypted::{EncryptedValues, RevisionTexts};
pub use failover::{DnsName, DnsZone, FloatingIp, is_public_address};
pub use git::{GitRun, GitRunState, GitSource};
pub use image::{LatePin, PushedImage};
pub use job::{Job, JobRun, JobTimer};
pub use key::{CLUSTER_KEY, Entity, Kind, Stored};
pub use mark::{NodeMark, SequenceNumber};
pub use membership::{ExclusiveSlot, JoinToken, Joiner, MigratedReplica, NodeOperation, NodeOperationKind, Tombstone};
pub use network::{AddressBlock, ExternalNetwork, MeshPeer, Subnet};
pub use preview::Preview;
pub use reboot::Reboot;
pub use replica::{
    Endpoint, FailureHistory, LastEnding, OutgoingContainer, ReplaceOrder, ReplicaDesired, ReplicaIndex,
    ReplicaObserved, ReplicaRole, StateChange,
};
pub use replicated_volume::{
    AttachmentId, CopyContent, Pair, PairMember, PairRequest, PairState, ReplicatedVolume, ReplicationPhase,
};
pub use rollout::{ErrorRateIncrease, HealthVerification, RevisionOutcomes, Rollout, VerificationState, service_key};
pub use rules::{Component, KindRules, Visibility};
pub use sandbox::Sandbox;
pub use sso::{SsoClient, SsoProvider, SsoRule};
pub use transfer::VolumeTransfer;
pub use upgrade::{Upgrade, UpgradeOutcome};
pub use volume::{
    CopyKind, CopyState, DataOwner, Divergence, MAX_FREEZE, OwnedData, OwnerIndex, VolumeCopy, Writer, is_random_name,
};
