//! Defines, for each record kind, who may write and read it, and which daemon components a change wakes.

use super::{Entity, Kind};
use crate::{DeploymentName, NodeId, Role};

/// A daemon component that is woken by record changes. The component that runs a node's containers is not listed,
/// because it watches only changes to that node's replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Component {
    /// The leader's control loop that places replicas.
    Scheduler,
    /// The leader's control loops for Raft membership, drains and removals.
    Membership,
    /// Each node's ingress (reverse proxy) routing table.
    Ingress,
    /// Each node's firewall, WireGuard mesh, DNS and bridges.
    Discovery,
    /// The permission checks for callers with open streams.
    Access,
    /// Each node's renewal of its own certificate.
    Certificate,
    /// The leader's control loop that rotates the data key.
    Rotation,
    /// The leader's control loop that obtains domain certificates.
    Issuer,
    /// Each node's control loops for uploaded project files, secrets and host paths.
    Files,
    /// Each node's control loop for upgrades.
    Upgrade,
    /// Each node's control loop that ends previews and deletes their data.
    Previews,
    /// Each node's control loop that manages its sandboxes and their prestarted containers.
    Sandboxes,
    /// Each node's tasks for floating IPs and managed DNS records.
    Failover,
    /// Each node's control loop for rolling reboots.
    Reboot,
    /// The leader's tasks that follow Git branches.
    Git,
}

/// Which clients may read the raw records of a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    /// No client. Keys and hashes leave the daemon only in backups.
    Hidden,
    /// Only clients on the control socket. The records contain manifests with their secrets.
    ControlSocket,
    /// Any client with read permission.
    Readable,
}

/// The rules for one record kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KindRules {
    /// The role that an operator needs to change records of this kind.
    pub write_role: Role,
    /// Which clients may read records of this kind.
    pub visibility: Visibility,
    /// The daemon components that a change wakes immediately. Others may read the record on their own schedule.
    pub wakes: &'static [Component],
}

impl Kind {
    /// Returns the rules for this kind. Add a row here for each new kind.
    pub const fn rules(self) -> KindRules {
        use Component::{Access, Certificate, Discovery, Files, Ingress, Issuer, Membership, Rotation, Scheduler};
        use Role::{Admin, Deployer, Viewer};
        use Visibility::{ControlSocket, Hidden, Readable};

        let (write_role, visibility, wakes): (Role, Visibility, &[Component]) = match self {
            Kind::ClusterMeta => (Admin, Readable, &[Files, Scheduler, Membership, Ingress, Access, Discovery, Issuer]),
            Kind::Node => (Admin, Readable, &[Files, Scheduler, Membership, Access, Certificate, Discovery, Ingress]),
            Kind::NodeStatus => (Admin, Readable, &[Scheduler, Membership, Ingress, Discovery]),
            Kind::NodeSchedulability => (Admin, Readable, &[Scheduler, Membership]),
            Kind::NodeOperation => (Admin, Readable, &[Scheduler, Membership]),
            Kind::Tombstone => (Admin, Hidden, &[Membership, Access]),
            Kind::Deployment => (Deployer, Readable, &[Files, Scheduler, Ingress, Discovery, Component::Sandboxes]),
            Kind::DeploymentRevision => (Deployer, ControlSocket, &[Files, Scheduler, Ingress, Rotation]),
            Kind::Rollout | Kind::Job => (Deployer, Readable, &[Scheduler]),
            Kind::RevisionCounter => (Deployer, Readable, &[]),
            Kind::Route => (Deployer, Readable, &[Ingress, Issuer]),
            Kind::PortRoute => (Deployer, Readable, &[Ingress]),
            Kind::Claim => (Deployer, Readable, &[]),
            Kind::ReplicaDesired => (Deployer, Readable, &[Files, Scheduler, Membership, Ingress, Discovery]),
            Kind::ReplicaObserved => (Admin, Readable, &[Scheduler, Membership, Ingress, Discovery]),
            Kind::ExclusiveSlot => (Admin, Readable, &[Scheduler]),
            Kind::Subnet => (Admin, Readable, &[Discovery]),
            Kind::AddressBlock => (Admin, Readable, &[Discovery]),
            Kind::MeshPeer => (Admin, Readable, &[Ingress, Discovery]),
            Kind::ExternalNetwork => (Admin, Readable, &[]),
            Kind::ManagedCertificate => (Admin, Hidden, &[Ingress, Issuer, Rotation]),
            Kind::CustomCertificate => (Admin, Hidden, &[Ingress, Issuer, Rotation]),
            Kind::AcmeAccount => (Admin, Hidden, &[Rotation]),
            Kind::AcmeSettings => (Admin, Hidden, &[Ingress, Issuer, Rotation]),
            Kind::InternalAuthority => (Admin, Hidden, &[Issuer, Rotation]),
            Kind::TicketSecrets => (Admin, Hidden, &[Ingress, Rotation]),
            Kind::Secret => (Deployer, Hidden, &[Files, Rotation]),
            Kind::LatePin | Kind::PushedImage => (Deployer, Hidden, &[Files]),
            Kind::RegistryCredential => (Admin, Hidden, &[Rotation]),
            Kind::HostPaths | Kind::VolumeCopy | Kind::NodeMark => (Admin, Hidden, &[Scheduler]),
            Kind::Upgrade => (Admin, Hidden, &[Component::Upgrade]),
            Kind::Reboot => (Admin, Hidden, &[Component::Reboot]),
            Kind::ReplicatedVolume => (Deployer, Hidden, &[Scheduler, Membership, Discovery]),
            Kind::Token => (Admin, Hidden, &[Access]),
            Kind::JoinToken | Kind::VolumeTransfer => (Admin, Hidden, &[]),
            Kind::Authority => (Admin, Hidden, &[Rotation]),
            Kind::DataKey => (Admin, Hidden, &[Rotation, Ingress]),
            Kind::RecoveryRecipient => (Admin, Hidden, &[]),
            Kind::BackupSettings | Kind::AlertTarget => (Admin, Hidden, &[Rotation]),
            Kind::BackupResult | Kind::AlertSilence | Kind::AlertState => (Admin, Hidden, &[]),
            Kind::DashboardSite => (Admin, Hidden, &[Ingress, Issuer, Discovery]),
            Kind::DashboardLogin => (Viewer, Hidden, &[Access]),
            Kind::Preview => (Deployer, Hidden, &[Component::Previews, Scheduler]),
            Kind::FloatingIp => (Admin, Hidden, &[Component::Failover, Discovery]),
            Kind::DnsZone => (Admin, Hidden, &[Issuer, Rotation]),
            Kind::DnsName => (Admin, Hidden, &[Component::Failover]),
            Kind::GitSource => (Admin, Hidden, &[Component::Git, Rotation]),
            Kind::GitRun => (Deployer, Hidden, &[Component::Git, Rotation]),
            Kind::SsoProvider => (Admin, Hidden, &[Rotation]),
            Kind::Sandbox => (Role::Sandbox, Hidden, &[Component::Sandboxes, Rotation]),
        };
        KindRules { write_role, visibility, wakes }
    }

    /// Whether a change to a record of this kind wakes the component.
    pub fn wakes(self, component: Component) -> bool {
        self.rules().wakes.contains(&component)
    }
}

impl Entity {
    /// Returns the node that the record is assigned to, for kinds that have many records per node. Records about a node
    /// itself are looked up by key.
    pub fn assigned_node(&self) -> Option<NodeId> {
        match self {
            Entity::ReplicaDesired(record) => Some(record.node),
            Entity::ReplicaObserved(record) => Some(record.node),
            Entity::Subnet(record) => Some(record.node),
            Entity::AddressBlock(record) => Some(record.node),
            Entity::MeshPeer(record) => Some(record.node),
            Entity::ExclusiveSlot(record) => Some(record.owner),
            Entity::VolumeCopy(record) => Some(record.node),
            Entity::Sandbox(record) => Some(record.node),
            Entity::ClusterMeta(_)
            | Entity::Node(_)
            | Entity::NodeStatus(_)
            | Entity::NodeSchedulability(_)
            | Entity::NodeMark(_)
            | Entity::NodeOperation(_)
            | Entity::Tombstone(_)
            | Entity::Deployment(_)
            | Entity::DeploymentRevision(_)
            | Entity::RevisionCounter(_)
            | Entity::Rollout(_)
            | Entity::Job(_)
            | Entity::Route(_)
            | Entity::PortRoute(_)
            | Entity::Claim(_)
            | Entity::Token(_)
            | Entity::JoinToken(_)
            | Entity::Authority(_)
            | Entity::DataKey(_)
            | Entity::ExternalNetwork(_)
            | Entity::ManagedCertificate(_)
            | Entity::CustomCertificate(_)
            | Entity::AcmeAccount(_)
            | Entity::AcmeSettings(_)
            | Entity::InternalAuthority(_)
            | Entity::TicketSecrets(_)
            | Entity::Secret(_)
            | Entity::RegistryCredential(_)
            | Entity::HostPaths(_)
            | Entity::Upgrade(_)
            | Entity::Reboot(_)
            | Entity::ReplicatedVolume(_)
            | Entity::LatePin(_)
            | Entity::PushedImage(_)
            | Entity::BackupSettings(_)
            | Entity::AlertTarget(_)
            | Entity::AlertSilence(_)
            | Entity::AlertState(_)
            | Entity::DashboardSite(_)
            | Entity::DashboardLogin(_)
            | Entity::FloatingIp(_)
            | Entity::DnsZone(_)
            | Entity::DnsName(_)
            | Entity::Preview(_)
            | Entity::BackupResult(_)
            | Entity::GitSource(_)
            | Entity::GitRun(_)
            | Entity::SsoProvider(_)
            | Entity::VolumeTransfer(_)
            | Entity::RecoveryRecipient(_) => None,
        }
    }

    /// Returns the deployment that the record belongs to.
    pub fn deployment(&self) -> Option<&DeploymentName> {
        match self {
            Entity::Deployment(record) => Some(&record.name),
            Entity::DeploymentRevision(record) => Some(&record.deployment),
            Entity::RevisionCounter(record) => Some(&record.deployment),
            Entity::Rollout(record) => Some(&record.deployment),
            Entity::Job(record) => Some(&record.deployment),
            Entity::Route(record) => Some(&record.deployment),
            Entity::PortRoute(record) => Some(&record.deployment),
            Entity::ReplicaDesired(record) => Some(&record.deployment),
            Entity::ReplicaObserved(record) => Some(&record.deployment),
            Entity::Subnet(record) => record.scope.deployment.as_ref(),
            Entity::Claim(record) => Some(&record.owner),
            Entity::VolumeCopy(record) => Some(&record.deployment),
            Entity::ReplicatedVolume(record) => Some(&record.deployment),
            Entity::LatePin(record) => Some(&record.deployment),
            Entity::Preview(record) => Some(&record.name),
            Entity::Sandbox(record) => Some(&record.deployment),
            Entity::GitSource(record) => Some(&record.name),
            Entity::GitRun(record) => Some(&record.deployment),
            Entity::BackupResult(record) => record.subject.deployment(),
            Entity::ClusterMeta(_)
            | Entity::Node(_)
            | Entity::NodeStatus(_)
            | Entity::NodeSchedulability(_)
            | Entity::NodeMark(_)
            | Entity::Token(_)
            | Entity::JoinToken(_)
            | Entity::Tombstone(_)
            | Entity::Authority(_)
            | Entity::DataKey(_)
            | Entity::RecoveryRecipient(_)
            | Entity::NodeOperation(_)
            | Entity::MeshPeer(_)
            | Entity::AddressBlock(_)
            | Entity::ExternalNetwork(_)
            | Entity::ManagedCertificate(_)
            | Entity::CustomCertificate(_)
            | Entity::AcmeAccount(_)
            | Entity::AcmeSettings(_)
            | Entity::InternalAuthority(_)
            | Entity::TicketSecrets(_)
            | Entity::Secret(_)
            | Entity::RegistryCredential(_)
            | Entity::HostPaths(_)
            | Entity::Upgrade(_)
            | Entity::Reboot(_)
            | Entity::PushedImage(_)
            | Entity::BackupSettings(_)
            | Entity::AlertTarget(_)
            | Entity::AlertSilence(_)
            | Entity::AlertState(_)
            | Entity::DashboardSite(_)
            | Entity::DashboardLogin(_)
            | Entity::FloatingIp(_)
            | Entity::DnsZone(_)
            | Entity::DnsName(_)
            | Entity::SsoProvider(_)
            | Entity::VolumeTransfer(_)
            | Entity::ExclusiveSlot(_) => None,
        }
    }
}
