//! Renders the preview-specific fields of a deployment.

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{DeploymentSpec, GitRunState, RouteSpec};

/// Returns `None` if the spec is not a preview. Before its first apply, a preview has no record, so its expiry is
/// calculated from `now_ms`.
pub(crate) fn preview(view: &View, spec: &DeploymentSpec, now_ms: u64) -> Option<v1::Preview> {
    let marker = spec.preview.as_ref()?;
    let url = |route: &RouteSpec| format!("{}://{}{}", route.tls.scheme(), route.domain, route.path);
    let branch_of_first_run = || {
        let running = view.git_runs(&spec.name).into_iter().find(|run| run.state == GitRunState::Running);
        running.map(|run| run.branch.as_str())
    };
    Some(v1::Preview {
        original: marker.original.to_string(),
        expires_at_ms: view.preview(&spec.name).map_or(now_ms + marker.ttl_ms, |preview| preview.expires_at_ms),
        urls: spec.routes.iter().map(url).collect(),
        branch: view.branch_of_preview(&spec.name).or_else(branch_of_first_run).unwrap_or_default().to_owned(),
        is_asleep: view.is_asleep(&spec.name),
    })
}
