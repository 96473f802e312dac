//! Decides whether the managers build a deployment's images, or the workers that an admin has assigned to it.
//!
//! Root on a build node controls the images that it builds. A deployment and its previews therefore have separate
//! assignments, and the managers do not step in while an assigned worker is down.

use jaco_state::View;
use jaco_types::{DeploymentName, ErrorCode, Node, NodeRole, RegistryCredential, UserError, split_preview_name};

fn has_label(worker: &Node, label: &str) -> bool {
    !worker.is_manager() && worker.labels.get(label).is_some_and(|value| value == "true")
}

/// Returns the original's name, if this name is a preview's or may become one.
fn original_of(view: &View, deployment: &DeploymentName) -> Option<DeploymentName> {
    if view.active_spec(deployment).is_some_and(|spec| spec.preview.is_none()) {
        return None;
    }
    let (original, _label) = split_preview_name(deployment.as_str())?;
    DeploymentName::new(original).ok().filter(|original| view.active_spec(original).is_some())
}

fn builder_label(deployment: &DeploymentName, original: Option<&DeploymentName>) -> String {
    original.map_or_else(|| format!("builder/{deployment}"), |original| format!("preview-builder/{original}"))
}

/// Whether a worker may be asked to build for a deployment with this name.
pub fn is_builder(view: &View, worker: &Node, deployment: &DeploymentName) -> bool {
    let original = original_of(view, deployment);
    [None, original.as_ref()].into_iter().any(|original| has_label(worker, &builder_label(deployment, original)))
}

/// Returns the registry credentials that an admin has granted to a worker's builds. A label cannot contain a colon.
pub fn granted_credentials<'a>(view: &'a View, worker: &'a Node) -> impl Iterator<Item = &'a RegistryCredential> {
    let label = |credential: &RegistryCredential| format!("registry/{}", credential.registry.replace(':', "_"));
    view.list().filter(move |credential| has_label(worker, &label(credential)))
}

/// Returns the nodes that may build for a deployment, whatever their architecture. `is_regular` says that a new
/// deployment will not be a preview.
///
/// Errors: `build_failed` for a preview that is confined to workers, if none is assigned.
pub fn builders<'a>(view: &'a View, deployment: &DeploymentName, is_regular: bool) -> Result<Vec<&'a Node>, UserError> {
    let original = original_of(view, deployment).filter(|_| !is_regular || view.preview(deployment).is_some());
    let label = builder_label(deployment, original.as_ref());
    let role = original.and_then(|original| view.active_spec(&original)?.preview_rules.as_ref()?.node_role);
    let is_assigned = |node: &&Node| has_label(node, &label);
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
    use jaco_types::{DeploymentSpec, PreviewRules};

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
        let names =
            |deployment: &str| match builders(&store.view(), &deployment_name(deployment), deployment == "shop--new") {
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
        assert_eq!(["shop", "shop--pr-1"].map(names), ["production", "previews"]);
        assert_eq!(["shop--eu", "shop--new"].map(names), ["manager"; 2], "neither is a preview");
        deploy("shop", Some(NodeRole::Manager));
        assert_eq!(names("shop--pr-1"), "manager");
    }

    #[test]
    fn a_worker_builds_with_only_the_granted_credentials() {
        let store = cluster_store(&["manager"]);
        for registry in ["docker.io", "ghcr.io", "ghcr.io/acme", "registry.test:5000"] {
            let password = jaco_testkit::blank_certificate().key;
            let credential =
                RegistryCredential { registry: registry.into(), username: "ci".into(), password, updated_at_ms: 1 };
            store.write(|all| _ = all.put(credential)).unwrap();
        }
        let labels = ["registry/ghcr.io/acme", "registry/registry.test_5000"].map(|name| (name.into(), "true".into()));
        let (view, worker) =
            (store.view(), Node { role: NodeRole::Worker, labels: labels.into(), ..ready_node(2, "worker").node });
        let granted = Vec::from_iter(granted_credentials(&view, &worker).map(|own| own.registry.as_str()));
        assert_eq!(granted, ["ghcr.io/acme", "registry.test:5000"]);
    }
}
