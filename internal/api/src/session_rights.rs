//! Admits the long calls on containers and volumes: counts them against their limits, and looks up the operator's present rights.

use jaco_state::View;
use jaco_types::{ErrorCode, Requester, Role, Token, UserError};
use tokio::sync::OwnedSemaphorePermit;

use crate::Api;
use crate::caller::{Identity, LOCAL};
use crate::limits::over_limit;
use crate::limits::shares::Share;

/// A session counts for its caller and for this node until these are dropped.
pub(crate) type Permits = (Share, OwnedSemaphorePermit);

impl Api {
    pub(crate) fn take_permits(&self, caller: &Identity) -> Result<Permits, UserError> {
        let share = self.call_limits().exec_sessions.take(caller)?;
        let permit = self.inner.exec_sessions.clone().try_acquire_owned().map_err(|_| {
            let limit = self.parts().limits.exec_sessions;
            let text = format!("this node already serves {limit} commands in containers; end some of them first");
            over_limit(text, limit, "exec_sessions")
        })?;
        Ok((share, permit))
    }
}

/// The operator with this name and its present rights.
pub(crate) fn requester(view: &View, identity: &str) -> Result<Requester, UserError> {
    let found = match view.get::<Token>(identity) {
        _ if identity == LOCAL => Some(Requester::local()),
        Some(token) if token.revoked_at_ms.is_none() => Some(token.requester()),
        Some(_) | None => None,
    };
    found.filter(|found| found.rights.role.allows(Role::Deployer)).ok_or_else(|| {
        UserError::new(ErrorCode::PermissionDenied, format!("{identity:?} may not run commands in containers"))
            .with("identity", identity)
    })
}
