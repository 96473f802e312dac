//! Converts sources and runs to API messages. Does no I/O.

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Deployment, DeploymentName, GitRun, GitRunState, GitSource};

/// The path of a source's webhook on the dashboard domain, up to its name.
pub(crate) const WEBHOOK_PREFIX: &str = "/hooks/git/";

/// Renders a run. The result of an applied one is that of its revision.
pub fn render_run(view: &View, run: &GitRun) -> v1::GitRun {
    let (result, error) = match &run.state {
        GitRunState::Running => ("running", ""),
        GitRunState::Failed(reason) => ("failed", reason.as_str()),
        GitRunState::Applied(revision) => {
            let deployment = view.get::<Deployment>(run.deployment.as_str());
            (deployment.map_or("deleted", |deployment| deployment.result_of(*revision)), "")
        }
    };
    v1::GitRun {
        deployment: run.deployment.to_string(),
        number: run.number,
        branch: run.branch.clone(),
        commit: run.commit.clone(),
        subject: run.subject.clone(),
        result: result.to_owned(),
        revision: run.revision(),
        error: error.to_owned(),
        started_at_ms: run.started_at_ms,
        is_sync_requested: run.is_sync_requested,
    }
}

/// Renders the newest run that applied this revision.
pub fn run_of_revision(view: &View, deployment: &DeploymentName, revision: u64) -> Option<v1::GitRun> {
    let run = view.git_runs(deployment).into_iter().find(|run| run.revision() == Some(revision))?;
    Some(render_run(view, run))
}

/// Renders a source, without its webhook secret.
pub(crate) fn source(view: &View, source: &GitSource) -> v1::GitSource {
    let runs = view.latest_git_runs().into_iter().filter(|run| run.source == source.name);
    let mut runs = Vec::from_iter(runs.map(|run| render_run(view, run)));
    runs.sort_by(|a, b| a.deployment.cmp(&b.deployment));
    let webhook_url = view.dashboard_domain().map(|domain| format!("https://{domain}{WEBHOOK_PREFIX}{}", source.name));
    let source = source.clone();
    v1::GitSource {
        name: source.name.into(),
        url: source.url,
        branch: source.branch,
        directory: source.directory,
        files: source.files,
        profiles: source.profiles,
        previews: source.previews,
        allows_privileged: source.allows_privileged,
        is_paused: source.is_paused,
        deploy_key: source.deploy_key,
        known_hosts: source.known_hosts,
        secret_files: source.secret_files.into_iter().collect(),
        webhook_url: webhook_url.unwrap_or_default(),
        webhook_secret: String::new(),
        failure: source.failure.unwrap_or_default(),
        runs,
    }
}
