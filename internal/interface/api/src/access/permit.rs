//! Decides whether an authenticated caller may make a call. Does no I/O.

use jaco_types::{ErrorCode, Role, UserError};

use crate::access::calls::{Rule, rejects_scoped_tokens};
use crate::caller::{Caller, Identity};

/// Checks that this caller may make a call with this rule.
///
/// Errors: `permission_denied`; `token_invalid` for an anonymous caller.
pub(super) fn permit(rule: Rule, caller: &Caller) -> Result<(), UserError> {
    match rule {
        Rule::Anyone => Ok(()),
        Rule::Nobody => Err(denied("this call is served only on the node-to-node port")),
        Rule::Socket => match caller {
            Caller::Operator(Identity { local: true, .. }) => Ok(()),
            Caller::Operator(_) | Caller::Node(_) | Caller::Anonymous => {
                Err(denied("this call is allowed only on the control socket; run the command on the node itself"))
            }
        },
        Rule::Node => match caller {
            Caller::Node(_) => Ok(()),
            Caller::Operator(_) | Caller::Anonymous => Err(denied("only cluster nodes can make this call")),
        },
        Rule::Read | Rule::WithLeader => permit_role(Role::Viewer, caller),
        Rule::ReadOwn | Rule::OwnWithLeader => permit_role(Role::Sandbox, caller),
        Rule::UseSandboxes => match caller {
            Caller::Operator(identity) if identity.role.may_use_sandboxes() => Ok(()),
            Caller::Operator(_) | Caller::Node(_) | Caller::Anonymous => permit_role(Role::Deployer, caller),
        },
        Rule::Deploy => permit_role(Role::Deployer, caller),
        Rule::Administer => permit_role(Role::Admin, caller),
    }
}

fn permit_role(needed: Role, caller: &Caller) -> Result<(), UserError> {
    match caller {
        Caller::Operator(identity) if identity.role.allows(needed) => Ok(()),
        Caller::Operator(identity) => Err(denied(&format!(
            "{} has the {} role, but this call requires the {needed} role",
            identity.name, identity.role
        ))
        .with("identity", &identity.name)
        .with("role", identity.role)
        .with("needed", needed)),
        Caller::Node(_) => Err(denied("a node certificate does not grant operator access; use an operator token")),
        Caller::Anonymous => Err(UserError::new(
            ErrorCode::TokenInvalid,
            "missing operator token; pass it with --token or JACO_TOKEN, or in the `Authorization: Bearer` header",
        )),
    }
}

fn denied(text: &str) -> UserError {
    UserError::new(ErrorCode::PermissionDenied, text)
}

/// Checks that the caller's token scope allows this call. Scrape endpoints show all deployments; they are not in the
/// table of calls, so scoped tokens are rejected.
pub(super) fn permit_scope(path: &str, caller: &Caller) -> Result<(), UserError> {
    if jaco_web::serves(path) {
        // A dashboard page shows only the results of its own API calls, each of which is checked.
        return Ok(());
    }
    let Caller::Operator(identity) = caller else { return Ok(()) };
    if identity.deployments.is_limited() && rejects_scoped_tokens(path) {
        return Err(identity.deployments.denied(&identity.name, "this call applies to the whole cluster"));
    }
    Ok(())
}

/// Rejects the calls that a worker's control socket does not serve: all but those about the node itself. A worker has
/// only a part of the cluster state, and the leader would reject its changes anyway.
pub(super) fn permit_on_worker(path: &str) -> Result<(), UserError> {
    const SERVED: [&str; 11] = [
        "Cluster/Init",
        "Cluster/NodeJoin",
        "Cluster/NodeReset",
        "Cluster/Status",
        "Networks/CheckMesh",
        "Node/Diagnose",
        "Node/SetLogLevel",
        "Node/Status",
        "Upgrades/Begin",
        "Upgrades/Finish",
        "Upgrades/Get",
    ];
    if path.strip_prefix("/jaco.v1.").is_some_and(|method| SERVED.contains(&method)) {
        return Ok(());
    }
    let text = "this node is a worker, which serves only its own status; run this command on a manager";
    Err(UserError::new(ErrorCode::PermissionDenied, text))
}

/// Returns whether a clone (a host started from a copy of another node's disk) serves this call. It rejects most calls,
/// because they would show a misleading view of the cluster, or might start a container.
pub(super) fn is_served_by_clone(path: &str, caller: &Caller) -> bool {
    // Let an anonymous caller through to the usual checks, because the clone's error reveals the original node's
    // address.
    matches!(caller, Caller::Anonymous)
        || matches!(path, "/jaco.v1.Cluster/NodeReset" | "/jaco.v1.Node/Diagnose" | "/jaco.v1.Node/SetLogLevel")
}

/// Returns whether a node without a leader serves this call. It may have missed a revocation, so remote operators get
/// read-only access.
pub(super) fn is_served_without_leader(rule: Rule, caller: &Caller) -> bool {
    match caller {
        Caller::Operator(Identity { local: false, .. }) => match rule {
            Rule::Anyone | Rule::Socket | Rule::Node | Rule::Nobody | Rule::Read | Rule::ReadOwn => true,
            Rule::WithLeader | Rule::OwnWithLeader | Rule::UseSandboxes | Rule::Deploy | Rule::Administer => false,
        },
        Caller::Operator(Identity { local: true, .. }) | Caller::Node(_) | Caller::Anonymous => true,
    }
}
