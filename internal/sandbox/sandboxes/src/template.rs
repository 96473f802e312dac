//! Finds sandbox templates (`sandboxes.templates` in jaco.yaml), and the nodes on which their sandboxes may start. Does
//! no I/O.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentLimit, DeploymentName, Node, NodeId, NodeSchedulability, NodeState, NodeStatus, Sandbox,
    SandboxTemplate, ServiceName, ServiceSpec, SpecHash,
};

use crate::error::RequestError;

/// A sandbox template as defined in one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template {
    /// The deployment.
    pub deployment: DeploymentName,
    /// The template name, which is also its service name.
    pub name: ServiceName,
    /// The revision.
    pub revision: u64,
    /// The hash of the service spec.
    pub hash: SpecHash,
    /// The template settings.
    pub settings: SandboxTemplate,
}

impl Template {
    pub(crate) fn at(view: &View, deployment: &str, revision: u64, name: &str) -> Option<Template> {
        let deployment = DeploymentName::new(deployment).ok()?;
        let (name, service) = view.spec(&deployment, revision)?.services.get_key_value(name)?;
        let settings = service.sandbox.as_deref()?.clone();
        Some(Template { deployment, name: name.clone(), revision, hash: service.hash(), settings })
    }

    /// Returns the templates of all active revisions.
    pub(crate) fn all(view: &View) -> Vec<Template> {
        let mut all = Vec::new();
        for Deployment { name: deployment, active_revision, .. } in view.list::<Deployment>() {
            let templates = view.active_spec(deployment).into_iter().flat_map(|spec| spec.sandbox_templates());
            let at = |(name, ..): (&ServiceName, _, _)| {
                Template::at(view, deployment.as_str(), *active_revision, name.as_str())
            };
            all.extend(templates.filter_map(at));
        }
        all
    }

    /// Finds the template that a caller specified. An empty `deployment` or `name` matches any.
    pub(crate) fn find(
        view: &View,
        scope: &DeploymentLimit,
        deployment: &str,
        name: &str,
    ) -> Result<Template, RequestError> {
        let mut known = Template::all(view);
        known.retain(|template| scope.allows(&template.deployment));
        known.retain(|template| deployment.is_empty() || template.deployment.as_str() == deployment);
        let keys = |templates: &[Template]| Vec::from_iter(templates.iter().map(Template::key));
        let matching =
            Vec::from_iter(known.iter().filter(|known| name.is_empty() || known.name.as_str() == name).cloned());
        match matching.as_slice() {
            [only] => Ok(only.clone()),
            [] => Err(RequestError::NoTemplate { name: name.to_owned(), known: keys(&known) }),
            several => Err(RequestError::SeveralTemplates(keys(several))),
        }
    }

    /// Returns `<deployment>/<name>`.
    pub fn key(&self) -> String {
        format!("{}/{}", self.deployment, self.name)
    }

    pub(crate) fn service<'a>(&self, view: &'a View) -> Option<&'a ServiceSpec> {
        view.spec(&self.deployment, self.revision)?.services.get(&self.name)
    }

    pub(crate) fn is_stopped(&self, view: &View) -> bool {
        self.service(view).is_none_or(|service| service.stopped.is_some())
    }

    /// Returns whether the two templates' containers are interchangeable, ignoring revisions, counts and TTLs.
    pub(crate) fn is_interchangeable(&self, other: &Template) -> bool {
        let container_settings = |template: &Template| SandboxTemplate {
            pool: 0,
            max_per_owner: 0,
            ttl_ms: 0,
            max_ttl_ms: 0,
            ..template.settings.clone()
        };
        self.has_same_service(other) && container_settings(self) == container_settings(other)
    }

    /// Returns whether both templates have the same image and OCI runtime.
    pub(crate) fn has_same_service(&self, other: &Template) -> bool {
        (&self.deployment, &self.name, &self.hash) == (&other.deployment, &other.name, &other.hash)
            && self.settings.runtime == other.settings.runtime
    }

    pub(crate) fn may_start_on(&self, view: &View, node: &Node) -> bool {
        let key = node.id.to_string();
        let is_ready = view.get::<NodeStatus>(&key).is_some_and(|status| status.state == NodeState::Ready);
        let is_schedulable = view.get::<NodeSchedulability>(&key).is_none_or(|record| record.schedulable);
        let fits = self.service(view).is_some_and(|service| service.node_rules.unmet_by(node).is_none());
        is_ready && is_schedulable && fits && !self.is_stopped(view)
    }

    /// Returns the nodes to try, in order: healthy nodes first, then those with the fewest sandboxes. The local node
    /// wins ties.
    pub(crate) fn nodes<'a>(&self, view: &'a View, local_node: NodeId) -> Vec<&'a Node> {
        let mut nodes = Vec::from_iter(view.list::<Node>().filter(|node| self.may_start_on(view, node)));
        nodes.sort_by_cached_key(|node| {
            let is_healthy = view.get::<NodeStatus>(&node.id.to_string()).is_some_and(NodeStatus::is_healthy);
            let running = view.on_node::<Sandbox>(node.id).filter(|sandbox| sandbox.stopped.is_none()).count();
            (!is_healthy, running, node.id != local_node)
        });
        nodes
    }
}

/// Returns the templates that no node can start, each with a reason. A node that has not reported is assumed to be able
/// to start them.
pub fn failing_templates(view: &View, node_health: &BTreeMap<NodeId, v1::Vitals>) -> Vec<(Template, String)> {
    let reason = |template: &Template| {
        let nodes = view.list::<Node>().filter(|node| template.may_start_on(view, node));
        let failure = |node: &Node| {
            Some(format!("{}: {}", node.hostname, node_health.get(&node.id)?.failing_templates.get(&template.key())?))
        };
        let failures: Vec<String> = nodes.map(failure).collect::<Option<_>>()?;
        Some(failures.into_iter().next().unwrap_or_else(|| NO_NODE.to_owned()))
    };
    let active = Template::all(view).into_iter().filter(|template| !template.is_stopped(view));
    active.filter_map(|template| reason(&template).map(|reason| (template, reason))).collect()
}

pub(crate) const NO_NODE: &str = "no ready, schedulable node matches the template's `constraints`";
