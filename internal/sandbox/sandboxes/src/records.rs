//! Applies the rules for sandbox records: who may access one, whether another may be created, and when one is deleted.
//! Does no I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_proto::v1;
use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, Deployment, Node, OperatorName, Requester, Role, Sandbox, SandboxTemplate, Stored, Token, UserError,
};
use sha2::{Digest, Sha256};

use crate::error::{RequestError, Unavailable};
use crate::template::Template;

/// The maximum number of records in the cluster. A lookup by ID scans all of them.
const MAX_RECORDS: usize = 5_000;
const MAX_METADATA_BYTES: usize = 2 * 1024;
const MAX_ENV_BYTES: usize = 128 * 1024;
/// The maximum number of records that the leader deletes in one transaction.
const MAX_DELETIONS_PER_TRANSACTION: usize = 500;

pub(crate) fn by_id<'a>(view: &'a View, id: &str) -> Option<&'a Sandbox> {
    view.list::<Sandbox>().find(|sandbox| sandbox.id.as_str() == id)
}

/// Returns whether the sandbox is visible to this caller.
pub(crate) fn is_visible(sandbox: &Sandbox, requester: &Requester, now_ms: u64) -> bool {
    let may_see = requester.permissions.role != Role::Sandbox || sandbox.owner == requester.identity;
    may_see && requester.deployments.allows(&sandbox.deployment) && now_ms < sandbox.expires_at_ms
}

pub(crate) fn find<'a>(view: &'a View, requester: &Requester, id: &str, now_ms: u64) -> Result<&'a Sandbox, UserError> {
    by_id(view, id)
        .filter(|sandbox| is_visible(sandbox, requester, now_ms))
        .ok_or_else(|| RequestError::NotFound(id.to_owned()).into())
}

pub(crate) fn check_running(sandbox: &Sandbox) -> Result<(), UserError> {
    let Some(reason) = &sandbox.stopped else { return Ok(()) };
    Err(Unavailable::Stopped { id: sandbox.id.clone(), reason: reason.clone() }.into())
}

/// Validates the parts of a request that do not depend on other sandboxes. Returns the owner, and the TTL in
/// milliseconds.
pub(crate) fn check_request(
    request: &v1::CreateSandboxRequest,
    template: &Template,
    requester: &Requester,
) -> Result<(String, u64), RequestError> {
    let variables = request.variables.iter().flat_map(|variables| &variables.values);
    let bytes = |(name, value): (&String, &String)| name.len() + value.len() + 8;
    let sizes: [(_, usize, _); 2] = [
        ("metadata", request.metadata.iter().map(bytes).sum(), MAX_METADATA_BYTES),
        ("variables", variables.clone().map(bytes).sum(), MAX_ENV_BYTES),
    ];
    if let Some((field, _, limit)) = sizes.into_iter().find(|(_, size, limit)| size > limit) {
        return Err(RequestError::TooLarge { field, limit });
    }
    let is_invalid =
        |(name, value): &(&String, &String)| name.is_empty() || name.contains(['=', '\0']) || value.contains('\0');
    if variables.clone().any(|variable| is_invalid(&variable)) {
        return Err(RequestError::InvalidVariable);
    }
    let ttl_ms = request.ttl_ms.unwrap_or(template.settings.ttl_ms);
    check_ttl(ttl_ms, ttl_ms, &template.settings)?;
    Ok((owner(&request.owner, requester)?, ttl_ms))
}

/// Returns `None` for a request without an idempotency key. Requests with different isolation settings hash
/// differently, even with the same key.
pub(crate) fn request_hash(request: &v1::CreateSandboxRequest, requester: &Requester) -> Option<u64> {
    if request.idempotency_key.is_empty() {
        return None;
    }
    let digest = Sha256::digest(format!(
        "{} {} {} {}",
        requester.identity, request.is_private, request.is_offline, request.idempotency_key
    ));
    digest.first_chunk().copied().map(u64::from_be_bytes)
}

/// Returns the running sandbox that an earlier attempt of the same request created, among the records with this key
/// prefix.
pub(crate) fn find_by_request_hash<'a>(
    view: &'a View,
    prefix: &'a str,
    hash: Option<u64>,
    now_ms: u64,
) -> Option<&'a Sandbox> {
    let hash = hash?;
    view.list_prefix::<Sandbox>(prefix).find(|sandbox| sandbox.request_hash == Some(hash) && sandbox.is_live(now_ms))
}

fn owner(requested: &str, requester: &Requester) -> Result<String, RequestError> {
    if requested.is_empty() || requested == requester.identity {
        return Ok(requester.identity.clone());
    }
    if !requester.permissions.role.allows(Role::Deployer) {
        return Err(RequestError::OtherOwnerDenied { identity: requester.identity.clone() });
    }
    let name = OperatorName::new(requested)
        .map_err(|problem| RequestError::InvalidOwner { rule: problem.rule.to_string() })?;
    Ok(name.into())
}

fn check_ttl(ttl_ms: u64, lifetime_ms: u64, settings: &SandboxTemplate) -> Result<(), RequestError> {
    if ttl_ms > 0 && lifetime_ms <= settings.max_ttl_ms {
        return Ok(());
    }
    Err(RequestError::InvalidTtl { max_ttl: Duration::from_millis(settings.max_ttl_ms) })
}

/// Returns the slots that this owner's next sandbox may use. A slot is a number below `max_per_owner` that is part of
/// the record's key. The list is never empty.
pub(crate) fn free_slots(view: &View, template: &Template, owner: &str, now_ms: u64) -> Result<Vec<u32>, RequestError> {
    let prefix = Sandbox::prefix_of(&template.deployment, &template.name, owner);
    let limit = template.settings.max_per_owner;
    // Count the live sandboxes instead of the free slots. After the limit is lowered, some sandboxes have slots above
    // it.
    let live = view.list_prefix::<Sandbox>(&prefix).filter(|sandbox| sandbox.is_live(now_ms)).count();
    let capacity = (limit as usize).saturating_sub(live);
    if capacity == 0 {
        return Err(RequestError::OwnerLimitReached {
            owner: owner.to_owned(),
            live,
            template: template.key(),
            limit: limit as usize,
        });
    }
    if view.count::<Sandbox>() >= MAX_RECORDS {
        return Err(RequestError::ClusterLimitReached { limit: MAX_RECORDS });
    }
    let occupant = |slot: &u32| view.get::<Sandbox>(&format!("{prefix}{slot}"));
    let empty = (0..limit).filter(|slot| occupant(slot).is_none());
    let terminated = (0..limit).filter(|slot| occupant(slot).is_some_and(|sandbox| !sandbox.is_live(now_ms)));
    Ok(empty.chain(terminated).take(capacity).collect())
}

/// Chooses the slot for a new sandbox. A terminated sandbox's slot is used only if no other is free, because its record
/// is needed to find its log.
///
/// Starting the search at a random slot keeps concurrent creations from conflicting. Retries of one request start at
/// the same slot, and the transaction checks every slot that the search skipped. Of two concurrent retries, one
/// therefore fails and then finds the other's record.
pub(crate) fn choose_slot(
    transaction: &mut Transaction,
    view: &View,
    template: &Template,
    owner: &str,
    request_hash: Option<u64>,
    now_ms: u64,
) -> Result<u32, RequestError> {
    let free = BTreeSet::from_iter(free_slots(view, template, owner, now_ms)?);
    let prefix = Sandbox::prefix_of(&template.deployment, &template.name, owner);
    let limit = template.settings.max_per_owner;
    let first = (request_hash.unwrap_or_else(rand::random) % u64::from(limit)) as u32;
    let search = (first..limit).chain(0..first);
    for slot in search.clone() {
        let key = format!("{prefix}{slot}");
        let version = view.version::<Sandbox>(&key);
        if version.is_none() && free.contains(&slot) {
            return Ok(slot);
        }
        if request_hash.is_some() {
            transaction.check_unchanged::<Sandbox>(key, version);
        }
    }
    Ok(search.into_iter().find(|slot| free.contains(slot)).unwrap_or(first))
}

/// Returns the sandbox with its deadline set to `ttl_ms` from now.
pub(crate) fn extended(
    view: &View,
    sandbox: &Sandbox,
    request: &v1::ExtendSandboxRequest,
    now_ms: u64,
) -> Result<Sandbox, UserError> {
    check_running(sandbox)?;
    let settings = settings_of(view, sandbox).unwrap_or_default();
    let wanted_ms = now_ms.saturating_add(request.ttl_ms);
    let expires_at_ms = if request.never_shortens {
        // A `never_shortens` caller only wants to connect, which must work until the sandbox expires, so clamp the TTL
        // instead of rejecting it.
        wanted_ms.min(sandbox.created_at_ms.saturating_add(settings.max_ttl_ms)).max(sandbox.expires_at_ms)
    } else {
        check_ttl(request.ttl_ms, wanted_ms.saturating_sub(sandbox.created_at_ms), &settings)?;
        wanted_ms
    };
    Ok(Sandbox { expires_at_ms, ..sandbox.clone() })
}

/// Returns the settings that the sandbox started with, or those of the active revision if its own revision is no longer
/// retained.
pub(crate) fn settings_of(view: &View, sandbox: &Sandbox) -> Option<SandboxTemplate> {
    let spec = view.spec(&sandbox.deployment, sandbox.revision).or_else(|| view.active_spec(&sandbox.deployment))?;
    spec.services.get(&sandbox.template)?.sandbox.as_deref().cloned()
}

/// Writes the record, unless its key has changed since this view.
pub(crate) fn put(transaction: &mut Transaction, view: &View, sandbox: Sandbox) {
    transaction.check_unchanged::<Sandbox>(sandbox.key(), view.version::<Sandbox>(&sandbox.key())).put(sandbox);
}

/// Records an audit event about the sandbox. Its metadata is left out, because it may be large or confidential.
pub(crate) fn audit(transaction: &mut Transaction, view: &View, event: &'static str, sandbox: &Sandbox) {
    let node = view.get::<Node>(&sandbox.node.to_string()).map_or("", |node| node.hostname.as_str());
    let payload = [
        ("deployment", sandbox.deployment.as_str()),
        ("template", sandbox.template.as_str()),
        ("sandbox", sandbox.id.as_str()),
        ("owner", &sandbox.owner),
        ("node", node),
    ];
    transaction.audit(event, payload);
}

/// Deletes the record, unless its key has changed since this view.
pub(crate) fn delete(transaction: &mut Transaction, view: &View, sandbox: &Sandbox) {
    audit(transaction, view, "sandbox_remove", sandbox);
    transaction.check_unchanged::<Sandbox>(sandbox.key(), view.version::<Sandbox>(&sandbox.key()));
    transaction.delete::<Sandbox>(sandbox.key());
}

/// Returns the leader's transaction that deletes the records that have expired, or whose deployment, node or creator is
/// gone.
pub(crate) fn expire(view: &View, term: u64, now_ms: u64) -> Option<Transaction> {
    let should_delete = |sandbox: &&Sandbox| {
        let has_expired = now_ms >= sandbox.expires_at_ms;
        let is_orphan = view.get::<Deployment>(sandbox.deployment.as_str()).is_none()
            || view.get::<Node>(&sandbox.node.to_string()).is_none();
        let is_revoked = view.get::<Token>(&sandbox.creator).is_some_and(|token| token.revoked_at_ms.is_some());
        has_expired || is_orphan || is_revoked
    };
    let mut transaction = Transaction::new(Actor::System);
    for sandbox in view.list::<Sandbox>().filter(should_delete).take(MAX_DELETIONS_PER_TRANSACTION) {
        delete(&mut transaction, view, sandbox);
    }
    if transaction.is_empty() {
        return None;
    }
    transaction.check_term(term);
    Some(transaction)
}
