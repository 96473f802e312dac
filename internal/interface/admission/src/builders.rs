//! Decides whether the managers build a deployment's images, or the workers that an admin has assigned to it.
//!
//! Root on a build node controls the images that it builds. A deployment and its previews therefore have separate
//! assignments, and no build falls back to a node that is not assigned.

use jaco_state::View;
use jaco_types::{DeploymentName, DeploymentSpec, ErrorCode, Node, NodeRole, UserError, split_preview_name};

/// Returns the spec of the original, if this name is a preview's or may become one.
fn original_of<'a>(view: &'a View, deployment: &DeploymentName) -> Option<&'a DeploymentSpec> {
    if view.active_spec(deployment).is_some_and(|spec| spec.preview.is_none()) {
        return None;
    }
    let (original, _label) = split_preview_name(deployment.as_str())?;
    view.active_spec(&DeploymentName::new(original).ok()?)
}

/// Returns the node label that assigns a deployment's builds to a worker, if its value is `true`.
pub fn builder_label(view: &View, deployment: &DeploymentName) -> String {
    match original_of(view, deployment) {
        Some(original) => format!("preview-builder/{}", original.name),
        None => format!("builder/{deployment}"),
    }
}

/// Returns the nodes that may build for a deployment, whatever their architecture.
///
/// Errors: `build_failed` for a preview that is confined to workers, if none is assigned.
pub fn builders<'a>(view: &'a View, deployment: &DeploymentName) -> Result<Vec<&'a Node>, UserError> {
    let label = builder_label(view, deployment);
    let role = original_of(view, deployment).and_then(|original| original.preview_rules.as_ref()?.node_role);
    let is_assigned = |node: &&Node| !node.is_manager() && node.labels.get(&label).is_some_and(|value| value == "true");
    let assigned = Vec::from_iter(view.list::<Node>().filter(is_assigned));
    match (role, assigned.is_empty()) {
        (Some(NodeRole::Manager), _) | (None, true) => Ok(view.managers().collect()),
        (_, false) => Ok(assigned),
        (Some(NodeRole::Worker), true) => {
            let text = format!(
                "this preview is confined to workers, but none is assigned to build it; run `jaco node label WORKER \
                 {label}=true`"
            );
            Err(UserError::new(ErrorCode::BuildFailed, text))
        }
    }
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{cluster_store, deployed, deployment_name, deployment_spec, ready_node};
    use jaco_types::PreviewRules;

    use super::*;

    #[test]
    fn a_worker_builds_only_for_what_an_admin_has_assigned_to_it() {
        let store = cluster_store(&["manager"]);
        let deploy = |name: &str, node_role| {
            let preview_rules = Some(Box::new(PreviewRules { node_role, ..PreviewRules::default() }));
            let records = deployed(DeploymentSpec { preview_rules, ..deployment_spec(name, []) });
            store.write(|all| records.put_into(all)).unwrap();
        };
        let assign = |id: u64, name: &str, label: &str, value: &str| {
            let labels = [(label.to_owned(), value.to_owned())].into();
            let worker = Node { role: NodeRole::Worker, labels, ..ready_node(id, name).node };
            store.write(|all| _ = all.put(worker)).unwrap();
        };
        let names = |deployment: &str| match builders(&store.view(), &deployment_name(deployment)) {
            Ok(nodes) => Vec::from_iter(nodes.iter().map(|node| node.hostname.as_str())).join(" "),
            Err(error) => error.message,
        };
        deploy("shop", None);
        deploy("shop--eu", None);
        assign(2, "any", "builder", "true");
        assign(3, "off", "builder/shop", "false");
        assert_eq!(["shop", "shop--pr-1"].map(names), ["manager"; 2]);

        assign(4, "production", "builder/shop", "true");
        assert_eq!(["shop", "shop--pr-1", "bank"].map(names), ["production", "manager", "manager"]);
        deploy("shop", Some(NodeRole::Worker));
        assert!(names("shop--pr-1").contains("preview-builder/shop=true"));
        assign(5, "previews", "preview-builder/shop", "true");
        assert_eq!(["shop", "shop--pr-1", "shop--eu"].map(names), ["production", "previews", "manager"]);
        deploy("shop", Some(NodeRole::Manager));
        assert_eq!(names("shop--pr-1"), "manager");
    }
}
