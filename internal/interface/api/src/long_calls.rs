//! Admits long-running calls on containers and volumes: counts them against their limits, and looks up the operator's
//! current permissions.

use jaco_state::View;
use jaco_types::{ErrorCode, Requester, Role, Token, UserError};
use tokio::sync::OwnedSemaphorePermit;

use crate::Api;
use crate::caller::{Identity, LOCAL};
use crate::limits::per_identity::IdentityPermit;
use crate::limits::{LONG_CALLS, over_limit};

/// A call counts against the limits of its caller and of this node until these permits are dropped.
pub(crate) type Permits = (IdentityPermit, OwnedSemaphorePermit);

impl Api {
    pub(crate) fn take_permits(&self, caller: &Identity) -> Result<Permits, UserError> {
        let identity_permit = self.call_limits().execs.take(caller)?;
        let permit = self.inner.exec_permits.clone().try_acquire_owned().map_err(|_| {
            let limit = self.parts().limits.execs;
            let text = format!("this node has reached its limit of {limit} {LONG_CALLS}; retry when one has finished");
            over_limit(text, limit, "exec_sessions")
        })?;
        Ok((identity_permit, permit))
    }
}

/// Returns the operator with this name and its current permissions.
///
/// Errors: `permission_denied`, unless the operator exists, is not revoked, and is at least a deployer.
pub(crate) fn requester(view: &View, identity: &str) -> Result<Requester, UserError> {
    if identity == LOCAL {
        return Ok(Requester::local());
    }
    if let Some(token) = view.get::<Token>(identity)
        && token.revoked_at_ms.is_none()
        && token.role.allows(Role::Deployer)
    {
        return Ok(token.requester());
    }
    let text =
        format!("{identity:?} lacks permission for this operation, which requires a valid deployer or admin token");
    Err(UserError::new(ErrorCode::PermissionDenied, text).with("identity", identity))
}
