//! Authorizes the writes that other nodes forward to this leader. Performs no I/O.
//!
//! The forwarding node has already authorized the request against its copy of the cluster state. That copy may be
//! stale, and the node may be faulty or compromised, so the leader checks again. On its own behalf, a node may write
//! only its own records, such as its status (see `own_records`). Any other write requires an unrevoked operator
//! identity with the necessary role. No operator identity authorizes a join or a re-encryption with a new key, so both
//! run on the leader and are never forwarded as writes. A worker is not trusted to name an operator, and may write
//! fewer records than a manager (see `worker_records`).
//!
//! Invariant: a command that skips authorization (see [`is_outdated`]) always fails when it is applied.

mod own_records;
#[cfg(test)]
mod tests;
mod worker_records;

use bytes::Bytes;
use jaco_consensus::WriteAuthorizer;
use jaco_scheduler::intent::{AllowedBinds, authorize_host_access};
use jaco_state::{Check, Command, View};
use jaco_types::{
    Actor, Claim, ClaimKind, DashboardLogin, Deployment, DeploymentRevision, Entity, Kind, NodeId, Permissions,
    PushedImage, Reboot, ReplicaDesired, Requester, Role, Sandbox, Stored, Token, Tombstone,
};

use self::own_records::{is_legacy_key_renewal, is_own};
use crate::error::WriteRejection;

/// One write in a command: a put or a delete.
struct Change<'a> {
    kind: Option<Kind>,
    key: &'a str,
    /// The new record. `None` for a delete, or for a record that this version cannot decode.
    record: Option<Entity>,
    is_delete: bool,
    /// Whether the command fails if the record already exists when it is applied.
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

/// Authorizes forwarded writes according to the cluster's rules.
#[derive(Debug, Clone, Copy, Default)]
pub struct ClusterWrites;

impl WriteAuthorizer for ClusterWrites {
    fn actor_is_node(&self, command: &Command) -> bool {
        actor_is_node(command)
    }

    fn authorize(&self, view: &View, sender: NodeId, command: &Command) -> Result<(), String> {
        authorize(view, sender, command).map_err(|rejection| rejection.to_string())
    }
}

/// Returns whether a daemon component (`system`, `runtime` or `ingress`) issued the command, rather than an operator.
/// Such a command is authorized as a write of the node that sent it, so only the node that issued it may send it.
fn actor_is_node(command: &Command) -> bool {
    command.actor().is_node()
}

/// Authorizes a command from the node `sender`. `view` includes every change that this leader has acknowledged.
fn authorize(view: &View, sender: NodeId, command: &Command) -> Result<(), WriteRejection> {
    // An outdated command is still appended to the log.
    view.worker(sender).map_or(Ok(()), |worker| worker_records::check_command(worker, command))?;
    if is_outdated(view, command) {
        return Ok(());
    }
    let author = command.actor();
    let actor = author.as_str();
    let changes: Vec<Change<'_>> = command.written().map(|written| Change::read(command, written)).collect();
    // A worker's call may still be in flight when the worker is removed.
    if view.version::<Tombstone>(&sender.to_string()).is_some() {
        return Err(WriteRejection::RemovedNode(sender));
    }
    if let Some(worker) = view.worker(sender) {
        let is_permitted = |change: &&Change<'_>| {
            is_own(view, sender, change, &changes) && worker_records::is_permitted(view, worker, change, &changes)
        };
        let Some(foreign_change) = changes.iter().find(|change| !is_permitted(change)) else { return Ok(()) };
        return Err(WriteRejection::NotOwnedByNode { node: sender, record: describe(foreign_change) });
    }
    if author.is_node() {
        let Some(foreign_change) = changes.iter().find(|change| !is_own(view, sender, change, &changes)) else {
            return Ok(());
        };
        if author == Actor::System && is_legacy_key_renewal(view, &changes) {
            return Ok(());
        }
        // The names of daemon components are reserved, so no operator token exists that could permit the write.
        if view.get::<Token>(actor).is_none() {
            return Err(WriteRejection::NotOwnedByNode { node: sender, record: describe(foreign_change) });
        }
    }
    let principal = find_requester(view, actor)?;
    let role = principal.permissions.role;
    let is_login = !changes.is_empty() && changes.iter().all(|change| change.kind == Some(Kind::DashboardLogin));
    if role == Role::Viewer && !is_login {
        return Err(WriteRejection::Viewer(principal.identity));
    }
    let needed_role = |change: &Change<'_>| change.kind.map_or(Role::Admin, |kind| kind.rules().write_role);
    if let Some(change) = changes.iter().find(|change| !role.allows(needed_role(change))) {
        return Err(WriteRejection::RoleTooLow { identity: principal.identity, role, record: describe(change) });
    }
    if let Some(change) = changes.iter().find(|change| !is_in_scope(view, &principal, change)) {
        return Err(WriteRejection::OutOfScope {
            identity: principal.identity,
            limit: principal.deployments,
            record: describe(change),
        });
    }
    changes.iter().try_for_each(|change| authorize_content(view, &principal, change, &changes))
}

/// Returns whether the record is in the requester's scope, both before and after the change. A domain ownership record
/// (`Claim`) is exempt, because its ownership moves between the deployments that share the domain.
fn is_in_scope(view: &View, principal: &Requester, change: &Change<'_>) -> bool {
    let before = change.kind.and_then(|kind| view.record(kind as u32, change.key)?.entity.as_ref());
    let is_accessible = |record: &Entity| {
        record.deployment().is_some_and(|name| principal.deployments.allows(name))
            || Claim::from_entity(record).is_some_and(|claim| claim.kind == ClaimKind::Domain)
            || PushedImage::from_entity(record).is_some_and(|push| push.is_within(&principal.deployments))
            || DashboardLogin::from_entity(record).is_some()
    };
    !principal.deployments.is_limited() || before.into_iter().chain(&change.record).all(is_accessible)
}

/// Rejects records that exceed the requester's permissions, such as a more privileged token or a deployment with host
/// access. The sender may run a version without this check, or may not yet know that the requester's permissions
/// changed.
fn authorize_content(
    view: &View,
    principal: &Requester,
    change: &Change<'_>,
    all_changes: &[Change<'_>],
) -> Result<(), WriteRejection> {
    let identity = || principal.identity.clone();
    let is_undecodable = change.kind.is_some() && !change.is_delete && change.record.is_none();
    if is_undecodable && principal.permissions != Permissions::ALL {
        return Err(WriteRejection::Undecodable { identity: identity(), record: describe(change) });
    }
    if change.put::<ReplicaDesired>().is_some() && !principal.permissions.role.allows(Role::Admin) {
        return Err(WriteRejection::SchedulesReplica { identity: identity(), record: describe(change) });
    }
    if principal.permissions.role == Role::Sandbox && writes_foreign_sandbox(view, principal, change) {
        return Err(WriteRejection::ForeignSandbox(identity()));
    }
    if let Some(token) = change.put::<Token>().filter(|token| token.revoked_at_ms.is_none())
        && !principal.permissions.covers(token.permissions())
    {
        return Err(WriteRejection::PrivilegeEscalation(identity()));
    }
    if change.put::<Reboot>().is_some_and(Reboot::is_open) && !principal.permissions.allows_privileged {
        return Err(WriteRejection::UnprivilegedReboot(identity()));
    }
    if change.put::<PushedImage>().is_some_and(|push| push.pusher() != *principal) {
        return Err(WriteRejection::ForeignPush(identity()));
    }
    if change.put::<DashboardLogin>().is_some_and(|login| login.identity != principal.identity) {
        return Err(WriteRejection::ForeignLogin(identity()));
    }
    let Some(revision) = revision_to_authorize(view, change, all_changes) else { return Ok(()) };
    // Honor `allowed_binds` only if the revision sets `limited_binds`, which makes each node check its own allowlist
    // before it creates a container. Otherwise, use an empty allowlist.
    let allowed = if revision.limited_binds { AllowedBinds::of(view) } else { AllowedBinds::default() };
    authorize_host_access(&revision.spec, principal, &allowed).map(|_admitted| ()).map_err(WriteRejection::HostAccess)
}

/// Returns whether a change affects a sandbox that has another owner, before or after the change.
fn writes_foreign_sandbox(view: &View, principal: &Requester, change: &Change<'_>) -> bool {
    if change.kind != Some(Kind::Sandbox) {
        return false;
    }
    let before_and_after = [view.get::<Sandbox>(change.key), change.put()];
    before_and_after.into_iter().flatten().any(|sandbox| sandbox.owner != principal.identity)
}

/// Returns the revision that a change writes, or the stored revision that it activates.
fn revision_to_authorize<'a>(
    view: &'a View,
    change: &'a Change<'_>,
    all_changes: &[Change<'_>],
) -> Option<&'a DeploymentRevision> {
    if let Some(written) = change.put::<DeploymentRevision>() {
        return Some(written);
    }
    let deployment = change.put::<Deployment>()?;
    let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
    // A revision written by this command is authorized as a separate change.
    let is_written = all_changes.iter().any(|change| change.put::<DeploymentRevision>().is_some() && change.key == key);
    if is_written { None } else { view.get(&key) }
}

fn describe(change: &Change<'_>) -> String {
    format!("{} {:?}", change.kind.map_or("a record of an unknown kind", Kind::as_str), change.key)
}

/// Returns whether one of the command's preconditions can never hold again, so that it will fail when applied, whatever
/// it writes. Such a command is let through, so that the proposer sees a conflict and retries instead of getting a
/// permission error.
fn is_outdated(view: &View, command: &Command) -> bool {
    command.checks().any(|check| match check {
        // A version is a log index, so it never recurs once the record has been written or deleted at a higher index.
        Check::Version { kind, key, version } => {
            version <= view.index() && view.record(kind as u32, &key).is_none_or(|record| record.version > version)
        }
        Check::Absent { .. } | Check::Term(_) => false,
    })
}

/// Looks up an identity and its current permissions.
fn find_requester(view: &View, actor: &str) -> Result<Requester, WriteRejection> {
    if actor == Actor::Local.as_str() {
        return Ok(Requester::local());
    }
    match view.get::<Token>(actor) {
        Some(token) if token.revoked_at_ms.is_none() => Ok(token.requester()),
        Some(_) => Err(WriteRejection::Revoked(actor.to_owned())),
        None => Err(WriteRejection::UnknownIdentity(actor.to_owned())),
    }
}
