//! Checks that the cluster has the feature level (the version of its stored formats) and the secrets that a spec needs,
//! and updates node labels.

use std::collections::BTreeMap;

use jaco_state::{Transaction, View};
use jaco_types::{ClusterMeta, DeploymentSpec, Node, Secret, SecretName, UserError};

use crate::error::{DeploymentError, MissingFeature, NodeError};

const MAX_LABELS: usize = 64;
const MAX_LABEL_BYTES: usize = 128;

/// Checks that the cluster supports the features that were added with project files, such as secrets.
///
/// Errors: `version_incompatible` below [`ClusterMeta::PROJECTS_LEVEL`].
pub fn check_projects_level(view: &View) -> Result<(), UserError> {
    if view.cluster().is_some_and(ClusterMeta::has_projects) { Ok(()) } else { Err(MissingFeature::Projects.into()) }
}

/// Returns the cluster secret with this name.
///
/// Errors: `secret_not_found`.
pub fn find_secret<'a>(view: &'a View, name: &SecretName) -> Result<&'a Secret, UserError> {
    view.get(name.as_str()).ok_or_else(|| DeploymentError::NoSuchSecret(name.clone()).into())
}

pub(super) fn check(transaction: &mut Transaction, view: &View, spec: &DeploymentSpec) -> Result<(), UserError> {
    if spec.needs_projects_level() {
        check_projects_level(view)?;
    }
    for name in spec.external_secrets() {
        find_secret(view, name)?;
        transaction.check_unchanged::<Secret>(name.as_str(), view.version::<Secret>(name.as_str()));
    }
    Ok(())
}

/// Sets each label in `changes` that has a value, and removes each one that has none.
pub fn label_node(
    transaction: &mut Transaction,
    view: &View,
    node: &Node,
    changes: &BTreeMap<String, Option<String>>,
) -> Result<(), UserError> {
    let mut node = node.clone();
    for (name, value) in changes {
        node.labels.remove(name);
        node.labels.extend(value.clone().map(|value| (name.clone(), value)));
    }
    let is_valid = |text: &str| {
        (1..=MAX_LABEL_BYTES).contains(&text.len())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-/".contains(c))
    };
    if node.labels.len() > MAX_LABELS || !node.labels.iter().all(|(name, value)| is_valid(name) && is_valid(value)) {
        return Err(NodeError::BadLabels { max: MAX_LABELS, max_bytes: MAX_LABEL_BYTES }.into());
    }
    let key = node.id.to_string();
    transaction.audit("node_label", [("hostname", node.hostname.to_string())]);
    transaction.check_unchanged::<Node>(key.as_str(), view.version::<Node>(&key)).put(node);
    Ok(())
}
