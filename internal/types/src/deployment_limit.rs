//! Limits an identity to named deployments.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{DeploymentName, ErrorCode, UserError};

/// The deployments that an identity may reach. They need not exist. Without names there is no limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DeploymentLimit(BTreeSet<DeploymentName>);

impl DeploymentLimit {
    /// No limit: every deployment.
    pub const NONE: DeploymentLimit = DeploymentLimit(BTreeSet::new());
    /// Maximum number of names.
    pub const MAX_NAMES: usize = 64;

    /// A limit to these deployments.
    ///
    /// Errors: `validation_failed` for an invalid name, too many names, or none: an empty list must not turn into all deployments.
    pub fn to<T: AsRef<str>>(names: &[T]) -> Result<DeploymentLimit, UserError> {
        if !(1..=Self::MAX_NAMES).contains(&names.len()) {
            let text = format!("a token is limited to 1 to {} deployments, not {}", Self::MAX_NAMES, names.len());
            return Err(UserError::new(ErrorCode::ValidationFailed, text).with("field", "deployments"));
        }
        let names = names.iter().map(|name| DeploymentName::new(name.as_ref()));
        Ok(DeploymentLimit(names.collect::<Result<_, _>>()?))
    }

    /// Whether any deployment is out of reach.
    pub fn is_limited(&self) -> bool {
        !self.0.is_empty()
    }

    /// Whether the deployment of this name is within reach.
    pub fn allows(&self, deployment: impl AsRef<str>) -> bool {
        !self.is_limited() || self.0.contains(deployment.as_ref())
    }

    /// The names in their order; none without a limit.
    pub fn names(&self) -> impl Iterator<Item = &DeploymentName> {
        self.0.iter()
    }

    /// Refuses a deployment that is out of reach of `identity`. The refusal is the same whether that deployment exists or not.
    ///
    /// Errors: `permission_denied`.
    pub fn check(&self, identity: &str, deployment: &str) -> Result<(), UserError> {
        if self.allows(deployment) {
            return Ok(());
        }
        Err(self.refusal(identity, &format!("may not reach the deployment {deployment:.80}")))
    }

    /// The `permission_denied` of an identity with this limit. `what` goes on after "is limited to shop, and".
    pub fn refusal(&self, identity: &str, what: &str) -> UserError {
        UserError::new(ErrorCode::PermissionDenied, format!("{identity} is limited to {self}, and {what}"))
            .with("identity", identity)
            .with("deployments", self)
    }

    /// The [refusal](Self::refusal) of a spec that adds `what` under `field`.
    pub fn refusal_to_add(&self, identity: &str, field: &str, what: &str) -> UserError {
        let what = format!("may not add {what}; an identity without a limit must apply that once");
        self.refusal(identity, &what).with("field", field)
    }
}

/// The names with commas between them.
impl fmt::Display for DeploymentLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.names().map(DeploymentName::as_str)).join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_allows_whole_names_only_and_is_never_empty() {
        let limit = DeploymentLimit::to(&["shop", "blog", "shop"]).unwrap();
        assert_eq!(limit.to_string(), "blog,shop");
        assert_eq!(
            ["shop", "shop-2", "sho", "Shop", ""].map(|name| limit.allows(name)),
            [true, false, false, false, false]
        );
        assert!(DeploymentLimit::NONE.allows("shop"));
        for names in [vec![], vec![""], vec!["*"], vec!["a,b"], vec!["a"; DeploymentLimit::MAX_NAMES + 1]] {
            assert_eq!(DeploymentLimit::to(&names).unwrap_err().code, ErrorCode::ValidationFailed, "{names:?}");
        }
    }
}
