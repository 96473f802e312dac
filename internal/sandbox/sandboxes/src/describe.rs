//! Converts sandbox records and templates to API responses. Does no I/O.

use jaco_proto::v1;
use jaco_proto::v1::sandbox::State;
use jaco_state::View;
use jaco_types::{Node, NodeState, NodeStatus, Requester, Sandbox, SandboxTemplate};

use crate::records;
use crate::template::Template;

pub(crate) fn is_on_dead_node(view: &View, sandbox: &Sandbox) -> bool {
    view.get::<NodeStatus>(&sandbox.node.to_string()).is_none_or(|status| status.state == NodeState::Down)
}

pub(crate) fn host(view: &View, sandbox: &Sandbox) -> String {
    view.get::<Node>(&sandbox.node.to_string()).map(|node| node.hostname.to_string()).unwrap_or_default()
}

/// Describes a sandbox, without its tokens.
pub(crate) fn sandbox(view: &View, sandbox: &Sandbox) -> v1::Sandbox {
    let route = view.active_spec(&sandbox.deployment).and_then(|spec| spec.sandbox_route());
    let state = if sandbox.stopped.is_some() {
        State::Stopped
    } else if is_on_dead_node(view, sandbox) {
        State::Unreachable
    } else {
        State::Running
    };
    v1::Sandbox {
        id: sandbox.id.to_string(),
        deployment: sandbox.deployment.to_string(),
        template: sandbox.template.to_string(),
        owner: sandbox.owner.clone(),
        host: host(view, sandbox),
        state: state.into(),
        reason: sandbox.stopped.clone().unwrap_or_default(),
        created_at_ms: sandbox.created_at_ms,
        expires_at_ms: sandbox.expires_at_ms,
        metadata: sandbox.metadata.clone(),
        domain: route.and_then(|route| route.domain.wildcard_base()).unwrap_or_default().to_owned(),
        scheme: route.map_or("", |route| route.tls.scheme()).to_owned(),
        is_private: sandbox.is_private,
        limits: records::settings_of(view, sandbox).as_ref().map(limits),
        tokens: None,
    }
}

pub(crate) fn list(
    view: &View,
    requester: &Requester,
    request: &v1::ListSandboxesRequest,
    now_ms: u64,
) -> v1::SandboxList {
    let matches = |wanted: &str, name: &str| wanted.is_empty() || wanted == name;
    let is_listed = |record: &&Sandbox| {
        records::is_visible(record, requester, now_ms)
            && matches(&request.deployment, record.deployment.as_str())
            && matches(&request.owner, &record.owner)
    };
    let mut records = Vec::from_iter(view.list::<Sandbox>().filter(is_listed));
    records.sort_by_key(|record| std::cmp::Reverse((record.created_at_ms, &record.id)));
    let mut templates = Template::all(view);
    templates.retain(|candidate| {
        requester.deployments.allows(&candidate.deployment)
            && matches(&request.deployment, candidate.deployment.as_str())
    });
    v1::SandboxList {
        sandboxes: records.into_iter().map(|record| sandbox(view, record)).collect(),
        templates: templates.iter().map(|candidate| template(view, candidate)).collect(),
    }
}

fn template(view: &View, template: &Template) -> v1::SandboxTemplate {
    let settings = &template.settings;
    v1::SandboxTemplate {
        deployment: template.deployment.to_string(),
        name: template.name.to_string(),
        image: template.service(view).map(|service| service.container.image.clone()).unwrap_or_default(),
        runtime: settings.runtime.clone().unwrap_or_default(),
        egress: settings.egress.to_string(),
        limits: Some(limits(settings)),
        pool: settings.pool,
        max_per_owner: settings.max_per_owner,
        is_stopped: template.is_stopped(view),
    }
}

fn limits(&SandboxTemplate { nano_cpus, memory_bytes, home_bytes, .. }: &SandboxTemplate) -> v1::SandboxLimits {
    v1::SandboxLimits { nano_cpus, memory_bytes, home_bytes }
}
