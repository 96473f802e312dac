//! Decides which records a node may write on its own behalf, without an operator identity. Performs no I/O.
//!
//! The `writers` of a volume copy (a volume on one node) are the replicas that own its data, running or not.

use jaco_state::View;
use jaco_types::{
    AddressBlock, Claim, ClaimKind, DeploymentRevision, ExclusiveSlot, FloatingIp, Kind, LatePin, MeshPeer, Node,
    NodeId, NodeMark, Preview, PushedImage, Reboot, ReplicaDesired, ReplicaObserved, ReplicatedVolume, Sandbox, Subnet,
    VolumeCopy,
};

use super::Change;

/// Returns whether a node may make this change on its own behalf. A node may write:
///
/// - its status, its addresses, its sequence number (`NodeMark`) and the records of its volumes
/// - its status reports (`ReplicaObserved`) for replicas that are or were assigned to it
/// - the image digest that a service's first pull resolved (`LatePin`)
/// - the termination of its sandboxes
/// - whether it can hold a floating IP, and the state of those that it holds
/// - its progress in a rolling reboot
/// - whether it can store a replicated volume, and the state of those that it has a copy of
/// - the release of its exclusive slots (the lock records of replicas that must never run twice)
pub(super) fn is_own(view: &View, sender: NodeId, change: &Change<'_>, all_changes: &[Change<'_>]) -> bool {
    let own_key = || change.key == sender.to_string();
    let Some(kind) = change.kind else { return false };
    match kind {
        Kind::NodeStatus | Kind::NodeSchedulability | Kind::HostPaths => own_key() && change.record.is_some(),
        Kind::NodeMark => own_key() && is_allowed_mark(view, sender, change),
        Kind::ReplicaObserved => is_own_observation(view, sender, change),
        Kind::Subnet => is_own_subnet(view, sender, change, all_changes),
        Kind::AddressBlock => is_own_block(view, sender, change),
        Kind::MeshPeer => is_own_mesh_peer(view, sender, change),
        Kind::Claim => is_own_subnet_claim(view, sender, change, all_changes),
        Kind::VolumeCopy => is_own_volume_copy(view, sender, change),
        Kind::Preview => is_own_preview_update(view, sender, change),
        Kind::Sandbox => stops_own_sandbox(view, sender, change),
        // A node may delete a pushed image whose tag no revision uses. The leader does not check that the image has
        // expired: the view's time stands still in an idle cluster, so the node uses its own clock.
        Kind::PushedImage => {
            change.is_delete && view.get::<PushedImage>(change.key).is_none_or(|push| !view.uses_tag_of(push))
        }
        Kind::LatePin => match change.put::<LatePin>() {
            Some(pin) => change.is_new && view.needs_late_pin(pin),
            None => change.is_delete && view.get::<LatePin>(change.key).is_none_or(|pin| !view.needs_late_pin(pin)),
        },
        Kind::FloatingIp => is_own_floating_ip_update(view, sender, change),
        Kind::Reboot => is_own_reboot_update(view, sender, change),
        Kind::ReplicatedVolume => is_own_pair_update(view, sender, change),
        Kind::ExclusiveSlot => releases_own_slot(view, sender, change),
        Kind::ClusterMeta
        | Kind::Node
        | Kind::Deployment
        | Kind::DeploymentRevision
        | Kind::RevisionCounter
        | Kind::Rollout
        | Kind::Job
        | Kind::Upgrade
        | Kind::Route
        | Kind::PortRoute
        | Kind::ReplicaDesired
        | Kind::Token
        | Kind::JoinToken
        | Kind::Tombstone
        | Kind::Authority
        | Kind::DataKey
        | Kind::RecoveryRecipient
        | Kind::ExternalNetwork
        | Kind::ManagedCertificate
        | Kind::CustomCertificate
        | Kind::AcmeAccount
        | Kind::AcmeSettings
        | Kind::InternalAuthority
        | Kind::TicketSecrets
        | Kind::Secret
        | Kind::RegistryCredential
        | Kind::BackupSettings
        | Kind::BackupResult
        | Kind::AlertTarget
        | Kind::AlertSilence
        | Kind::AlertState
        | Kind::DashboardSite
        | Kind::DashboardLogin
        | Kind::DnsZone
        | Kind::DnsName
        | Kind::GitSource
        | Kind::GitRun
        | Kind::SsoProvider
        | Kind::VolumeTransfer
        | Kind::NodeOperation => false,
    }
}

/// Only an operator can accept data that was restored from a snapshot, and a node cannot change its own `is_ahead`
/// flag.
fn is_allowed_mark(view: &View, sender: NodeId, change: &Change<'_>) -> bool {
    let Some(put) = change.put::<NodeMark>() else { return false };
    let before = view.get::<NodeMark>(change.key).cloned().unwrap_or(NodeMark::initial(sender));
    let accepts_data = before.data_waits && !put.data_waits;
    put.is_ahead == before.is_ahead && !accepts_data
}

/// Any node may change its own candidacy, and report that it has deleted its copy. The two nodes of the pair may change
/// the pair, and the primary may complete a conversion.
fn is_own_pair_update(view: &View, sender: NodeId, change: &Change<'_>) -> bool {
    use jaco_types::ReplicationPhase::{Active, Disabling, Enabling, Removed};
    let Some((before, put)) = view.get::<ReplicatedVolume>(change.key).zip(change.put::<ReplicatedVolume>()) else {
        return false;
    };
    let (candidates, cleared_by) = (put.candidates.clone(), put.cleared_by.clone());
    let mut allowed = ReplicatedVolume { candidates, cleared_by, ..before.clone() };
    if before.has_role(sender) {
        allowed.pair = put.pair;
    }
    if before.pair.primary.node == sender
        && matches!((before.phase, put.phase), (Enabling, Active) | (Disabling, Removed))
    {
        allowed.phase = put.phase;
    }
    let changed = before.candidates.symmetric_difference(&put.candidates);
    *put == allowed
        && changed.chain(before.cleared_by.symmetric_difference(&put.cleared_by)).all(|node| *node == sender)
}

fn is_own_observation(view: &View, sender: NodeId, change: &Change<'_>) -> bool {
    let observed_on = view.get::<ReplicaObserved>(change.key).map(|observed| observed.node);
    let Some(put) = change.put::<ReplicaObserved>() else {
        return change.is_delete && observed_on.is_none_or(|node| node == sender);
    };
    let desired_on = view.get::<ReplicaDesired>(change.key).map(|desired| desired.node);
    put.node == sender && (observed_on == Some(sender) || desired_on == Some(sender))
}

/// A node may only add itself to a preview's `began_empty_on` set (nodes without older volumes under the preview's
/// name) or, after the preview has ended, to its `cleared_by` set (nodes that have deleted the preview's data).
fn is_own_preview_update(view: &View, sender: NodeId, change: &Change<'_>) -> bool {
    let Some(before) = view.get::<Preview>(change.key) else { return false };
    let mut expected = before.clone();
    if before.has_ended {
        expected.cleared_by.insert(sender);
    } else {
        expected.began_empty_on.insert(sender);
    }
    change.put::<Preview>() == Some(&expected)
}

fn stops_own_sandbox(view: &View, sender: NodeId, change: &Change<'_>) -> bool {
    let Some(before) = view.get::<Sandbox>(change.key) else { return false };
    let Some(put) = change.put::<Sandbox>() else { return false };
    let changes_nothing_else = *put == Sandbox { stopped: put.stopped.clone(), ..before.clone() };
    before.node == sender && put.stopped.is_some() && changes_nothing_else
}

/// Any node may change its own candidacy. The holder may also report its state or pass the address on, and the previous
/// holder may report that it has released the address.
fn is_own_floating_ip_update(view: &View, sender: NodeId, change: &Change<'_>) -> bool {
    let Some((before, put)) = view.get::<FloatingIp>(change.key).zip(change.put::<FloatingIp>()) else { return false };
    let mut allowed = FloatingIp { candidates: put.candidates.clone(), ..before.clone() };
    if before.holder == Some(sender) {
        let FloatingIp { holder, previous, is_active, failure, .. } = put.clone();
        allowed = FloatingIp { holder, previous, is_active, failure, ..allowed };
    } else if before.previous == Some(sender) && put.previous.is_none() {
        allowed.previous = None;
    }
    *put == allowed && before.candidates.symmetric_difference(&put.candidates).all(|node| *node == sender)
}

/// The node that is being rebooted may report its boot ID, its boot or a failure. It may not start another node's reboot.
fn is_own_reboot_update(view: &View, sender: NodeId, change: &Change<'_>) -> bool {
    let Some((before, put)) = view.get::<Reboot>(change.key).zip(change.put::<Reboot>()) else { return false };
    let Reboot { step, boot_id, owns_drain, message, .. } = put.clone();
    let is_current = before.is_open() && before.current() == view.hostname(sender);
    is_current && *put == Reboot { step, boot_id, owns_drain, message, ..before.clone() }
}

fn releases_own_slot(view: &View, sender: NodeId, change: &Change<'_>) -> bool {
    let Some(slot) = view.get::<ExclusiveSlot>(change.key) else { return false };
    let released = ExclusiveSlot { released: true, ..slot.clone() };
    slot.owner == sender && change.put::<ExclusiveSlot>() == Some(&released)
}

fn is_own_subnet(view: &View, sender: NodeId, change: &Change<'_>, all_changes: &[Change<'_>]) -> bool {
    match change.put::<Subnet>() {
        Some(subnet) => subnet.node == sender && is_in_own_range(view, subnet, all_changes),
        None => change.is_delete && view.get::<Subnet>(change.key).is_none_or(|subnet| subnet.node == sender),
    }
}

fn is_own_block(view: &View, sender: NodeId, change: &Change<'_>) -> bool {
    let is_block =
        |cidr| AddressBlock::containing(cidr) == cidr && view.cluster().is_some_and(|cluster| cluster.is_in_pool(cidr));
    let is_valid = match change.put::<AddressBlock>() {
        Some(block) => block.node == sender && is_block(block.cidr),
        None => change.is_delete,
    };
    let owner = view.get::<AddressBlock>(change.key).map(|block| block.node);
    is_valid && may_write_address(view, sender, change, owner)
}

fn is_own_mesh_peer(view: &View, sender: NodeId, change: &Change<'_>) -> bool {
    let Some(peer) = change.put::<MeshPeer>() else { return false };
    let owner = view.get::<MeshPeer>(change.key).map(|stored| stored.node);
    peer.node == sender && is_valid_peer(view, peer) && may_write_address(view, sender, change, owner)
}

/// Returns whether a node may write an address record that currently belongs to `owner`. A create-only command is
/// always authorized, because it fails when applied if the record exists.
fn may_write_address(view: &View, sender: NodeId, change: &Change<'_>, owner: Option<NodeId>) -> bool {
    change.is_new || owner.is_some_and(|owner| owner == sender || view.get::<Node>(&owner.to_string()).is_none())
}

/// A node must have exactly one address in the WireGuard mesh, and a unique key.
fn is_valid_peer(view: &View, peer: &MeshPeer) -> bool {
    let mut other_peers = view.list::<MeshPeer>().filter(|other| other.address != peer.address);
    view.cluster().is_some_and(|cluster| cluster.mesh_cidr.contains(&peer.address))
        && peer.public_key.len() == MeshPeer::KEY_LENGTH
        && peer.host_routes.len() <= MeshPeer::MAX_HOST_ROUTES
        && other_peers.all(|other| other.node != peer.node && other.public_key != peer.public_key)
}

/// Returns whether a subnet is in an address block that the command writes, or is a static subnet in a revision of its
/// deployment. This check is needed because every node routes the subnet to its owner.
fn is_in_own_range(view: &View, subnet: &Subnet, all_changes: &[Change<'_>]) -> bool {
    let Some(cluster) = view.cluster() else { return false };
    if cluster.is_in_pool(subnet.cidr) {
        let mut blocks = all_changes.iter().filter_map(|change| change.put::<AddressBlock>());
        return !cluster.has_mesh() || blocks.any(|block| block.cidr.contains(&subnet.cidr));
    }
    let prefix = format!("{}/", subnet.scope.owner());
    let mut fixed = view
        .list_prefix::<DeploymentRevision>(&prefix)
        .filter_map(|revision| revision.spec.networks.get(&subnet.scope.network)?.fixed);
    fixed.any(|fixed| fixed.subnet == subnet.cidr)
}

/// A node may never mark an outdated copy of a volume as current again, or assign a named volume to a replica. It may
/// assign its anonymous volumes and writable file mounts, because only the node knows which replicas they belong to.
fn is_own_volume_copy(view: &View, sender: NodeId, change: &Change<'_>) -> bool {
    let before = view.get::<VolumeCopy>(change.key);
    let Some(put) = change.put::<VolumeCopy>() else {
        let is_obsolete = |copy: &VolumeCopy| {
            copy.is_superseded() || (copy.owner().is_some() && !copy.is_written) || view.is_data_of_ended_preview(copy)
        };
        return change.is_delete && before.is_some_and(|before| before.node == sender && is_obsolete(before));
    };
    if put.node != sender {
        return false;
    }
    if put.owner().is_some() {
        let keeps_state = before.is_none_or(|before| before.owner().is_some() && before.state == put.state);
        let has_only_owner_as_writer =
            put.writers.is_empty() || (!put.is_superseded() && *put == put.clone().attached());
        return jaco_types::is_random_name(&put.volume) && keeps_state && has_only_owner_as_writer;
    }
    match before {
        Some(before) => *put == VolumeCopy { is_written: true, seed: put.seed.clone(), ..before.clone() },
        None => put.writers.is_empty(),
    }
}

/// Returns whether an ownership record (`Claim`) covers a subnet that the node allocates or releases in the same
/// command, and that no other node owns. If two nodes race for the same free range, the later command is authorized but
/// fails when applied, so its sender sees a conflict.
fn is_own_subnet_claim(view: &View, sender: NodeId, change: &Change<'_>, all_changes: &[Change<'_>]) -> bool {
    let matches_claim = |subnet: &Subnet| Claim::key_of(ClaimKind::Subnet, &subnet.cidr.to_string()) == change.key;
    if !change.is_new && view.list::<Subnet>().any(|subnet| subnet.node != sender && matches_claim(subnet)) {
        return false;
    }
    let is_allocated = all_changes.iter().filter_map(|change| change.put::<Subnet>()).any(matches_claim);
    let freed = all_changes.iter().filter(|change| change.deletes(Kind::Subnet));
    let freed = freed.filter_map(|change| view.get::<Subnet>(change.key)).any(matches_claim);
    if change.is_delete { freed } else { is_allocated && change.put::<Claim>().is_some() }
}

/// Returns whether the changes only replace a node's public keys. Below feature level 2, a node renews its certificate
/// with a new key and writes that key to its record. Such renewals must keep working during a long upgrade.
pub(super) fn is_legacy_key_renewal(view: &View, changes: &[Change<'_>]) -> bool {
    let [change] = changes else { return false };
    let is_old = view.cluster().is_some_and(|cluster| cluster.feature_level < 2);
    let Some((node, stored)) = change.put::<Node>().zip(view.get::<Node>(change.key)) else { return false };
    is_old && *stored == Node { public_keys: stored.public_keys.clone(), ..node.clone() }
}
