//! Defines previews: temporary copies of a deployment, such as one per pull request.
//!
//! A preview is a separate deployment named `<original>--<label>`. A preview's manifests may be untrusted, so the
//! original deployment's [`PreviewRules`] control what the preview shares with other deployments.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::serde_help::is_default;
use crate::{DeploymentName, Domain, ErrorCode, NetworkName, NodeRole, SecretName, UserError};

/// Separates the original deployment's name from the preview's label, as in `shop--pr-42`.
pub(crate) const LABEL_SEPARATOR: &str = "--";
const MAX_LABEL_CHARACTERS: usize = 30;
const DAY_MS: u64 = 24 * 3_600_000;

/// The `previews` section of `jaco.yaml`: the rules for this deployment's previews.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PreviewRules {
    /// The parent domain of the previews. By default, they use subdomains of the original's domains.
    pub domain: Option<Domain>,
    /// The maximum number of concurrent previews.
    pub max: u32,
    /// The maximum TTL that an apply may request.
    pub max_ttl_ms: u64,
    /// Previews scale to zero after this long without a request.
    pub sleep_after_ms: u64,
    /// Maps each cluster secret that a preview may reference to the secret that it actually receives.
    pub secrets: BTreeMap<SecretName, SecretName>,
    /// The host paths that previews may read.
    pub paths: BTreeSet<String>,
    /// The external volumes that previews may read, by Docker name.
    #[serde(skip_serializing_if = "is_default")]
    pub volumes: BTreeSet<String>,
    /// Maps each external network that a preview may reference to the network that it actually joins.
    #[serde(skip_serializing_if = "is_default")]
    pub networks: BTreeMap<NetworkName, NetworkName>,
    /// Whether scheduled jobs run in previews.
    pub schedules: bool,
    /// The role of the nodes that may run and build previews, or `None` for any.
    #[serde(skip_serializing_if = "is_default")]
    pub node_role: Option<NodeRole>,
}

impl PreviewRules {
    /// Maximum value of `max`.
    pub const MAX_PREVIEWS: u32 = 50;
    /// The TTL of a preview whose apply sets none, unless `max_ttl` is shorter.
    pub const DEFAULT_TTL_MS: u64 = 3 * DAY_MS;
}

impl Default for PreviewRules {
    fn default() -> Self {
        PreviewRules {
            domain: None,
            max: 5,
            max_ttl_ms: 14 * DAY_MS,
            sleep_after_ms: 300_000,
            secrets: BTreeMap::new(),
            paths: BTreeSet::new(),
            volumes: BTreeSet::new(),
            networks: BTreeMap::new(),
            schedules: false,
            node_role: None,
        }
    }
}

/// Marks a spec as a preview.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewMarker {
    /// The deployment that the preview is a copy of.
    pub original: DeploymentName,
    /// The preview expires this long after its last apply.
    pub ttl_ms: u64,
}

/// Whether the text is a valid preview label. A label becomes part of a domain. It cannot contain consecutive hyphens,
/// so that a preview name splits unambiguously.
fn is_label(text: &str) -> bool {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9'));
    text.len() <= MAX_LABEL_CHARACTERS && text.split('-').all(is_word)
}

/// Returns the deployment name of a preview.
///
/// Errors: `validation_failed`.
pub fn preview_name(original: &str, label: &str) -> Result<DeploymentName, UserError> {
    if !is_label(label) {
        let text = format!(
            "invalid preview label {label:.80?}: use up to {MAX_LABEL_CHARACTERS} lower-case letters and digits, \
             separated by single hyphens, such as pr-42"
        );
        return Err(UserError::new(ErrorCode::ValidationFailed, text).with("field", "preview"));
    }
    Ok(DeploymentName::new(format!("{original}{LABEL_SEPARATOR}{label}"))?)
}

/// Splits a name into the original and the label, if it is a valid preview name. Only the preview record determines
/// whether a deployment really is a preview.
pub fn split_preview_name(name: &str) -> Option<(&str, &str)> {
    name.rsplit_once(LABEL_SEPARATOR).filter(|(original, label)| !original.is_empty() && is_label(label))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preview_name_splits_into_original_and_label() {
        for original in ["shop", "shop-", "shop--eu"] {
            let name = preview_name(original, "pr-42").unwrap();
            assert_eq!(split_preview_name(name.as_str()), Some((original, "pr-42")));
        }
        for label in ["", "PR-1", "a--b", "-a", "a-", "a.b", "a_b", "feature/x", &"a".repeat(31)] {
            assert!(preview_name("shop", label).is_err(), "{label}");
        }
    }
}
