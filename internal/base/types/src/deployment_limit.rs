//! Restricts an identity to a set of deployments, as `jaco token issue --deployment` does (a scoped token).

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::spec::LABEL_SEPARATOR;
use crate::{DeploymentName, ErrorCode, UserError, split_preview_name};

/// The deployments that an identity may access. They do not have to exist. An empty set means unrestricted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct DeploymentLimit {
    names: BTreeSet<DeploymentName>,
    /// The deployments whose previews (temporary copies, such as for a pull request) are accessible. Access to such a
    /// deployment itself requires an entry in `names`.
    originals: BTreeSet<DeploymentName>,
}

impl DeploymentLimit {
    /// Unrestricted: allows every deployment.
    pub const NONE: DeploymentLimit = DeploymentLimit { names: BTreeSet::new(), originals: BTreeSet::new() };
    /// Maximum number of entries.
    pub const MAX_NAMES: usize = 64;

    /// Creates a limit from deployment names and [`Self::entry_for_previews`] patterns.
    ///
    /// Errors: `validation_failed` for an invalid name, too many names, or no names: an empty list must not grant
    /// access to all deployments.
    pub fn to<T: AsRef<str>>(entries: &[T]) -> Result<DeploymentLimit, UserError> {
        if !(1..=Self::MAX_NAMES).contains(&entries.len()) {
            let text = format!(
                "a token must be scoped to between 1 and {} deployments, not {}",
                Self::MAX_NAMES,
                entries.len()
            );
            return Err(UserError::new(ErrorCode::ValidationFailed, text).with("field", "deployments"));
        }
        let mut limit = DeploymentLimit::NONE;
        let preview_suffix = Self::entry_for_previews("");
        for entry in entries.iter().map(AsRef::as_ref) {
            match entry.strip_suffix(&preview_suffix) {
                Some(original) => limit.originals.insert(DeploymentName::new(original)?),
                None => limit.names.insert(DeploymentName::new(entry)?),
            };
        }
        Ok(limit)
    }

    /// Returns the entry that matches all previews of a deployment, such as `shop--*`.
    pub fn entry_for_previews(original: &str) -> String {
        format!("{original}{LABEL_SEPARATOR}*")
    }

    /// Whether access is restricted to certain deployments.
    pub fn is_limited(&self) -> bool {
        *self != DeploymentLimit::NONE
    }

    /// Whether the named deployment is accessible.
    pub fn allows(&self, deployment: impl AsRef<str>) -> bool {
        !self.is_limited() || self.names.contains(deployment.as_ref()) || self.original_of(deployment).is_some()
    }

    /// Whether the previews of this deployment are accessible.
    pub fn allows_previews_of(&self, original: &DeploymentName) -> bool {
        !self.is_limited() || self.originals.contains(original)
    }

    /// Returns the original deployment, if `deployment` is accessible as one of its previews.
    pub fn original_of(&self, deployment: impl AsRef<str>) -> Option<&DeploymentName> {
        self.originals.get(split_preview_name(deployment.as_ref())?.0)
    }

    /// Whether this limit allows everything that `other` allows.
    pub fn includes(&self, other: &DeploymentLimit) -> bool {
        let has_all_entries = other.names().all(|name| self.allows(name)) && other.originals.is_subset(&self.originals);
        !self.is_limited() || (other.is_limited() && has_all_entries)
    }

    /// Returns the deployment names, without the preview patterns. Empty if unrestricted.
    pub fn names(&self) -> impl Iterator<Item = &DeploymentName> {
        self.names.iter()
    }

    /// Returns the entries in the form that [`Self::to`] accepts. Empty if unrestricted.
    pub fn entries(&self) -> Vec<String> {
        let preview_entries = self.originals.iter().map(|original| Self::entry_for_previews(original.as_str()));
        self.names().map(ToString::to_string).chain(preview_entries).collect()
    }

    /// Checks that `identity` may access the deployment. The error is the same whether or not the deployment exists.
    ///
    /// Errors: `permission_denied`.
    pub fn check(&self, identity: &str, deployment: &str) -> Result<(), UserError> {
        if self.allows(deployment) {
            return Ok(());
        }
        Err(self.denied(identity, &format!("may not access deployment {deployment:.80}")))
    }

    /// Returns the `permission_denied` error for an identity with this limit. `what` completes the sentence "ci is
    /// scoped to shop, and …".
    pub fn denied(&self, identity: &str, what: &str) -> UserError {
        UserError::new(ErrorCode::PermissionDenied, format!("{identity} is scoped to {self}, and {what}"))
            .with("identity", identity)
            .with("deployments", self)
    }

    /// Returns the [error](Self::denied) for a spec that adds `what` under `field`.
    pub fn denied_to_add(&self, identity: &str, field: &str, what: &str) -> UserError {
        let what = format!("may not add {what}; an unscoped identity must apply this change first");
        self.denied(identity, &what).with("field", field)
    }
}

impl TryFrom<Vec<String>> for DeploymentLimit {
    type Error = UserError;

    fn try_from(entries: Vec<String>) -> Result<Self, UserError> {
        if entries.is_empty() { Ok(DeploymentLimit::NONE) } else { DeploymentLimit::to(&entries) }
    }
}

impl From<DeploymentLimit> for Vec<String> {
    fn from(limit: DeploymentLimit) -> Self {
        limit.entries()
    }
}

/// Formats the entries as a comma-separated list.
impl fmt::Display for DeploymentLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.entries().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preview_pattern_allows_neither_the_original_nor_other_previews() {
        let limit = DeploymentLimit::to(&["shop--*"]).unwrap();
        assert!(limit.is_limited() && limit.allows("shop--pr-1"));
        for name in ["shop", "shop--", "shop--*", "shop--eu--pr-1", "shop---x", "shop-pr-1", "blog--pr-1"] {
            assert!(!limit.allows(name), "{name}");
        }
        let of_original = DeploymentLimit::to(&["shop"]).unwrap();
        assert!(!of_original.allows("shop--pr-1") && !of_original.includes(&limit) && !limit.includes(&of_original));
        assert_eq!(serde_json::to_string(&limit).unwrap(), r#"["shop--*"]"#);
        assert_eq!(serde_json::from_str::<DeploymentLimit>(r#"["shop--*"]"#).unwrap(), limit);
    }

    #[test]
    fn limit_matches_exact_names_and_is_never_empty() {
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
