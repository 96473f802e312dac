//! Authorises the writes that other nodes forward to this leader. Pure.
//!
//! The node that received a request has checked it by its own view. That view may be behind, and the node may be faulty or
//! compromised. So the leader checks again. In its own name a node may write only its observations. Any other write needs an
//! identity that is active now and has the necessary role. Joins and the sealing with a new key have no identity, so they run on the
//! leader and are never forwarded as writes.
//!
//! Invariant: a command that passes unchecked (see [`is_overtaken`]) is always refused when it is applied.

#[cfg(test)]
mod tests;

use bytes::Bytes;
use jaco_consensus::ForwardedWrites;
use jaco_scheduler::intent::{AllowedBinds, judge_host_access};
use jaco_state::{Check, Command, View};
use jaco_types::{
    Actor, AddressBlock, Claim, ClaimKind, DashboardLogin, Deployment, DeploymentRevision, Entity, ExclusiveSlot, Kind,
    LatePin, MeshPeer, Node, NodeId, NodeMark, Preview, PushedImage, ReplicaDesired, ReplicaObserved, Requester,
    Rights, Role, Sandbox, Stored, Subnet, Token, VolumeCopy,
};

/// One write of a command: a new record, or the deletion of one.
struct Change<'a> {
    kind: Option<Kind>,
    key: &'a str,
    /// The new record; `None` for a deletion, and for a record that this version cannot read.
    record: Option<Entity>,
    is_delete: bool,
    /// The command is refused if the record exists when it is applied.
    is_new: bool,
}

impl<'a> Change<'a> {
    fn read(command: &Command, (kind, key, body): (u32, &'a str, Option<&Bytes>)) -> Self {
        let kind = Kind::from_number(kind);
        let decoded = kind.zip(body).and_then(|(kind, body)| Entity::decode(kind, body).ok());
        let is_new = command.checks().any(|check| match check {
            Check::Absent { kind: checked, key: absent } => Some(checked) == kind && absent == key,
            Check::Version { .. } | Check::Term(_) => false,
        });
        Change { kind, key, record: decoded.filter(|record| record.key() == key), is_delete: body.is_none(), is_new }
    }

    fn put<T: Stored>(&self) -> Option<&T> {
        self.record.as_ref().and_then(T::from_entity)
    }

    fn deletes(&self, kind: Kind) -> bool {
        self.is_delete && self.kind == Some(kind)
    }
}

/// Authorises forwarded writes by the rules of a cluster.
#[derive(Debug, Clone, Copy, Default)]
pub struct ClusterWrites;

impl ForwardedWrites for ClusterWrites {
    fn actor_is_node(&self, command: &Command) -> bool {
        actor_is_node(command)
    }

    fn judge(&self, view: &View, from: NodeId, command: &Command) -> Result<(), String> {
        authorise(view, from, command)
    }
}

/// Whether the actor of a command is a node and not a person. Only that node itself may send the command.
fn actor_is_node(command: &Command) -> bool {
    command.actor().is_node()
}

/// Authorises a command that node `from` sent. `view` has every change that this leader has acknowledged.
///
/// # Errors
/// The reason for the refusal, as a text for users.
fn authorise(view: &View, from: NodeId, command: &Command) -> Result<(), String> {
    if is_overtaken(view, command) {
        return Ok(());
    }
    let maker = command.actor();
    let actor = maker.as_str();
    let changes: Vec<Change<'_>> = command.written().map(|written| Change::read(command, written)).collect();
    if maker.is_node() {
        let Some(foreign) = changes.iter().find(|change| !is_own(view, from, change, &changes)) else { return Ok(()) };
        if maker == Actor::System && is_new_key_of_old_node(view, &changes) {
            return Ok(());
        }
        // These actors are reserved names. An operator cannot have one, so no rights allow the write.
        if view.get::<Token>(actor).is_none() {
            return Err(format!("node {from} may not write {}", describe(foreign)));
        }
    }
    let by = requester(view, actor)?;
    let role = by.rights.role;
    let is_login = !changes.is_empty() && changes.iter().all(|change| change.kind == Some(Kind::DashboardLogin));
    if role == Role::Viewer && !is_login {
        return Err(format!("{actor:?} has the role {role}, which changes nothing"));
    }
    if let Some(change) =
        changes.iter().find(|change| !role.allows(change.kind.map_or(Role::Admin, |kind| kind.rules().changed_by)))
    {
        return Err(format!("{actor:?} has the role {role}, which may not write {}", describe(change)));
    }
    if let Some(change) = changes.iter().find(|change| !is_within_limit(view, &by, change)) {
        return Err(format!("{actor:?} is limited to {}, and may not write {}", by.deployments, describe(change)));
    }
    changes.iter().try_for_each(|change| judge_content(view, &by, change, &changes))
}

/// Whether the record belongs to the requester's deployments, before and after the change. The claim of a domain passes between the
/// deployments that share it.
fn is_within_limit(view: &View, by: &Requester, change: &Change<'_>) -> bool {
    let before = change.kind.and_then(|kind| view.record(kind as u32, change.key)?.entity.as_ref());
    let is_within = |record: &Entity| {
        record.deployment().is_some_and(|name| by.deployments.allows(name))
            || Claim::from_entity(record).is_some_and(|claim| claim.kind == ClaimKind::Domain)
            || PushedImage::from_entity(record).is_some_and(|push| push.is_within(&by.deployments))
            || DashboardLogin::from_entity(record).is_some()
    };
    !by.deployments.is_limited() || before.into_iter().chain(&change.record).all(is_within)
}

/// Refuses records that exceed the requester's rights: a token with more rights, and a deployment that reaches the host. The
/// sending node may run a version that does not check this, or may not know yet that the requester's rights were changed.
fn judge_content(view: &View, by: &Requester, change: &Change<'_>, all: &[Change<'_>]) -> Result<(), String> {
    let is_unread = change.kind.is_some() && !change.is_delete && change.record.is_none();
    if is_unread && by.rights != Rights::ALL {
        return Err(format!("{:?} may not write {}, which this node cannot read", by.identity, describe(change)));
    }
    if change.put::<ReplicaDesired>().is_some() && !by.rights.role.allows(Role::Admin) {
        return Err(format!("{:?} may not write {}: replicas are placed by the leader", by.identity, describe(change)));
    }
    if by.rights.role == Role::Sandbox && writes_foreign_sandbox(view, by, change) {
        return Err(format!("{:?} may write only its own sandboxes", by.identity));
    }
    if let Some(token) = change.put::<Token>().filter(|token| token.revoked_at_ms.is_none())
        && !by.rights.covers(token.rights())
    {
        return Err(format!("{:?} may not issue a token with more rights than its own", by.identity));
    }
    if change.put::<PushedImage>().is_some_and(|push| push.pusher() != *by) {
        return Err(format!("{:?} may push an image only with its own name and rights", by.identity));
    }
    if change.put::<DashboardLogin>().is_some_and(|login| login.identity != by.identity) {
        return Err(format!("{:?} may log a browser in only with its own name", by.identity));
    }
    let Some(revision) = revision_to_judge(view, change, all) else { return Ok(()) };
    // The lists of allowed binds count only if the nodes check them again before they start a container.
    let allowed = if revision.limited_binds { AllowedBinds::of(view) } else { AllowedBinds::default() };
    judge_host_access(&revision.spec, by, &allowed).map(|_admitted| ()).map_err(|refusal| refusal.message)
}

/// Whether a change is of a sandbox that has another owner, before or after it.
fn writes_foreign_sandbox(view: &View, by: &Requester, change: &Change<'_>) -> bool {
    if change.kind != Some(Kind::Sandbox) {
        return false;
    }
    let before_and_after = [view.get::<Sandbox>(change.key), change.put()];
    before_and_after.into_iter().flatten().any(|sandbox| sandbox.owner != by.identity)
}

/// The revision that a change writes, or the stored one that it makes the active revision of a deployment.
fn revision_to_judge<'a>(view: &'a View, change: &'a Change<'_>, all: &[Change<'_>]) -> Option<&'a DeploymentRevision> {
    if let Some(written) = change.put::<DeploymentRevision>() {
        return Some(written);
    }
    let deployment = change.put::<Deployment>()?;
    let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
    // A revision that the command writes is judged with its own change.
    let is_written = all.iter().any(|change| change.put::<DeploymentRevision>().is_some() && change.key == key);
    if is_written { None } else { view.get(&key) }
}

fn describe(change: &Change<'_>) -> String {
    format!("{} {:?}", change.kind.map_or("a record of an unknown kind", Kind::as_str), change.key)
}

/// Whether a check can never hold again. Then the command is refused when it is applied, whatever it writes. It passes
/// here, so that the proposer learns that it was overtaken and tries again, and not that it lacks a right.
fn is_overtaken(view: &View, command: &Command) -> bool {
    command.checks().any(|check| match check {
        // A version is a log index. After the record was written or deleted at a higher index, the version never comes back.
        Check::Version { kind, key, version } => {
            version <= view.index() && view.record(kind as u32, &key).is_none_or(|record| record.version > version)
        }
        Check::Absent { .. } | Check::Term(_) => false,
    })
}

/// An identity with its present rights.
fn requester(view: &View, actor: &str) -> Result<Requester, String> {
    if actor == Actor::Local.as_str() {
        return Ok(Requester::local());
    }
    match view.get::<Token>(actor) {
        Some(token) if token.revoked_at_ms.is_none() => Ok(token.requester()),
        Some(_) => Err(format!("the identity {actor:?} was revoked")),
        None => Err(format!("there is no identity {actor:?}")),
    }
}

/// Whether a node may write this in its own name: its state, its observations of replicas that are or were assigned to
/// it, its addresses, its marks, what it finds of its volumes, the image of a first pull, the end of its sandboxes, and that it gives
/// back its own exclusive slots.
fn is_own(view: &View, from: NodeId, change: &Change<'_>, all: &[Change<'_>]) -> bool {
    let own_key = || change.key == from.to_string();
    let Some(kind) = change.kind else { return false };
    match kind {
        Kind::NodeStatus | Kind::NodeSchedulability | Kind::HostPaths => own_key() && change.record.is_some(),
        Kind::NodeMark => own_key() && is_allowed_mark(view, from, change),
        Kind::ReplicaObserved => is_own_observation(view, from, change),
        Kind::Subnet => is_own_subnet(view, from, change, all),
        Kind::AddressBlock => is_own_block(view, from, change),
        Kind::MeshPeer => is_own_mesh_peer(view, from, change),
        Kind::Claim => is_own_range(view, from, change, all),
        Kind::VolumeCopy => is_own_copy(view, from, change),
        Kind::Preview => is_own_note_on_preview(view, from, change),
        Kind::Sandbox => is_end_of_own_sandbox(view, from, change),
        // The time of the view stands still in an idle cluster, so the node's clock decides about the age.
        Kind::PushedImage => {
            change.is_delete && view.get::<PushedImage>(change.key).is_none_or(|push| !view.uses_tag_of(push))
        }
        Kind::LatePin => match change.put::<LatePin>() {
            Some(pin) => change.is_new && view.needs_late_pin(pin),
            None => change.is_delete && view.get::<LatePin>(change.key).is_none_or(|pin| !view.needs_late_pin(pin)),
        },
        Kind::ExclusiveSlot => gives_back_own_slot(view, from, change),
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
        | Kind::NodeOperation => false,
    }
}

/// Only an operator accepts data that has gone back, and a node does not say itself whether it is ahead.
fn is_allowed_mark(view: &View, from: NodeId, change: &Change<'_>) -> bool {
    let Some(put) = change.put::<NodeMark>() else { return false };
    let before = view.get::<NodeMark>(change.key).cloned().unwrap_or(NodeMark::unmarked(from));
    let accepts_data = before.data_waits && !put.data_waits;
    put.is_ahead == before.is_ahead && !accepts_data
}

fn is_own_observation(view: &View, from: NodeId, change: &Change<'_>) -> bool {
    let observed_on = view.get::<ReplicaObserved>(change.key).map(|observed| observed.node);
    let Some(put) = change.put::<ReplicaObserved>() else {
        return change.is_delete && observed_on.is_none_or(|node| node == from);
    };
    let desired_on = view.get::<ReplicaDesired>(change.key).map(|desired| desired.node);
    put.node == from && (observed_on == Some(from) || desired_on == Some(from))
}

/// A node adds only itself to those that began empty or, after the end, to those that have deleted the data.
fn is_own_note_on_preview(view: &View, from: NodeId, change: &Change<'_>) -> bool {
    let Some(before) = view.get::<Preview>(change.key) else { return false };
    let mut noted = before.clone();
    if before.has_ended {
        noted.cleared_by.insert(from);
    } else {
        noted.began_empty_on.insert(from);
    }
    change.put::<Preview>() == Some(&noted)
}

fn is_end_of_own_sandbox(view: &View, from: NodeId, change: &Change<'_>) -> bool {
    let Some(before) = view.get::<Sandbox>(change.key) else { return false };
    let Some(put) = change.put::<Sandbox>() else { return false };
    let changes_nothing_else = *put == Sandbox { stopped: put.stopped.clone(), ..before.clone() };
    before.node == from && put.stopped.is_some() && changes_nothing_else
}

fn gives_back_own_slot(view: &View, from: NodeId, change: &Change<'_>) -> bool {
    let Some(held) = view.get::<ExclusiveSlot>(change.key) else { return false };
    let given_back = ExclusiveSlot { released: true, ..held.clone() };
    held.owner == from && change.put::<ExclusiveSlot>() == Some(&given_back)
}

fn is_own_subnet(view: &View, from: NodeId, change: &Change<'_>, all: &[Change<'_>]) -> bool {
    match change.put::<Subnet>() {
        Some(subnet) => subnet.node == from && is_in_own_range(view, subnet, all),
        None => change.is_delete && view.get::<Subnet>(change.key).is_none_or(|subnet| subnet.node == from),
    }
}

fn is_own_block(view: &View, from: NodeId, change: &Change<'_>) -> bool {
    let is_block = |cidr| {
        AddressBlock::around(cidr) == cidr && view.cluster().is_some_and(|cluster| cluster.ipam_pool.contains(&cidr))
    };
    let is_valid = match change.put::<AddressBlock>() {
        Some(block) => block.node == from && is_block(block.cidr),
        None => change.is_delete,
    };
    let owner = view.get::<AddressBlock>(change.key).map(|block| block.node);
    is_valid && may_take(view, from, change, owner)
}

fn is_own_mesh_peer(view: &View, from: NodeId, change: &Change<'_>) -> bool {
    let Some(peer) = change.put::<MeshPeer>() else { return false };
    let owner = view.get::<MeshPeer>(change.key).map(|known| known.node);
    peer.node == from && is_valid_peer(view, peer) && may_take(view, from, change, owner)
}

/// Whether a node may write a record of addresses that has this owner now. A command that expects the record to be absent passes, and is
/// refused when it is applied.
fn may_take(view: &View, from: NodeId, change: &Change<'_>, owner: Option<NodeId>) -> bool {
    change.is_new || owner.is_some_and(|owner| owner == from || view.get::<Node>(&owner.to_string()).is_none())
}

/// A node has one mesh address, and a key that no other node has.
fn is_valid_peer(view: &View, peer: &MeshPeer) -> bool {
    let mut others = view.list::<MeshPeer>().filter(|other| other.address != peer.address);
    view.cluster().is_some_and(|cluster| cluster.mesh_cidr.contains(&peer.address))
        && peer.public_key.len() == MeshPeer::KEY_CHARACTERS
        && peer.host_routes.len() <= MeshPeer::MAX_HOST_ROUTES
        && others.all(|other| other.node != peer.node && other.public_key != peer.public_key)
}

/// Every node routes a subnet to its owner. So it must be in a block that the command writes, or be fixed by a revision of its deployment.
fn is_in_own_range(view: &View, subnet: &Subnet, all: &[Change<'_>]) -> bool {
    let Some(cluster) = view.cluster() else { return false };
    if cluster.ipam_pool.contains(&subnet.cidr) {
        let mut blocks = all.iter().filter_map(|change| change.put::<AddressBlock>());
        return !cluster.has_mesh() || blocks.any(|block| block.cidr.contains(&subnet.cidr));
    }
    let prefix = format!("{}/", subnet.scope.owner());
    let mut fixed = view
        .list_prefix::<DeploymentRevision>(&prefix)
        .filter_map(|revision| revision.spec.networks.get(&subnet.scope.network)?.fixed);
    fixed.any(|fixed| fixed.subnet == subnet.cidr)
}

/// A node never says that a copy is valid again, or whose data a named volume is. Only it knows the owners of its data without a name.
fn is_own_copy(view: &View, from: NodeId, change: &Change<'_>) -> bool {
    let before = view.get::<VolumeCopy>(change.key);
    let Some(put) = change.put::<VolumeCopy>() else {
        let is_spent = |copy: &VolumeCopy| {
            copy.is_older || (copy.owner.is_some() && !copy.is_written) || view.is_left_by_preview(copy)
        };
        return change.is_delete && before.is_some_and(|before| before.node == from && is_spent(before));
    };
    if put.node != from {
        return false;
    }
    if put.owner.is_some() {
        let keeps_standing = before.is_none_or(|before| before.owner.is_some() && before.is_older == put.is_older);
        let has_only_owner_as_writer = put.writers.is_empty() || (!put.is_older && *put == put.clone().attached());
        return jaco_types::is_random_name(&put.volume) && keeps_standing && has_only_owner_as_writer;
    }
    match before {
        Some(before) => *put == VolumeCopy { is_written: true, seed: put.seed.clone(), ..before.clone() },
        None => put.writers.is_empty(),
    }
}

/// Whether a claim is for the range of a subnet that the node takes or gives back in the same command, and that no
/// other node has. Two nodes may want the same free range at once. The later command passes here and is refused when it
/// is applied, so that the node learns that it was overtaken.
fn is_own_range(view: &View, from: NodeId, change: &Change<'_>, all: &[Change<'_>]) -> bool {
    let claimed = |subnet: &Subnet| Claim::key_of(ClaimKind::Subnet, &subnet.cidr.to_string()) == change.key;
    if !change.is_new && view.list::<Subnet>().any(|subnet| subnet.node != from && claimed(subnet)) {
        return false;
    }
    let taken = all.iter().filter_map(|change| change.put::<Subnet>()).any(claimed);
    let freed = all.iter().filter(|change| change.deletes(Kind::Subnet));
    let freed = freed.filter_map(|change| view.get::<Subnet>(change.key)).any(claimed);
    if change.is_delete { freed } else { taken && change.put::<Claim>().is_some() }
}

/// A node below feature level 2 renews its certificate with a new key, and writes the key into its record. It must be
/// able to do so during a long upgrade.
fn is_new_key_of_old_node(view: &View, changes: &[Change<'_>]) -> bool {
    let [change] = changes else { return false };
    let is_old = view.cluster().is_some_and(|cluster| cluster.feature_level < 2);
    let Some((node, known)) = change.put::<Node>().zip(view.get::<Node>(change.key)) else { return false };
    is_old && *known == Node { public_keys: known.public_keys.clone(), ..node.clone() }
}
