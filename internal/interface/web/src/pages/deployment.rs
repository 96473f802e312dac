//! Shows one deployment: its rollouts, services and replicas, URLs, jobs, volumes and revisions.

use std::collections::BTreeSet;

use jaco_proto::v1;
use jaco_types::{RolloutState, RunState, Urgency, UserError};
use maud::{Markup, html};

use super::replicas::{self, ReplicaCounts};
use super::{backups, git, problems, revisions, routes};
use crate::action::Verb;
use crate::components::{
    ACTIONS, Row, Tone, empty_value, formatted_message, outputs, pairs, relative_time, section, state, table, text,
};
use crate::request_context::{RequestContext, UserContext, deadline};
use crate::urls::{self, link};

pub(super) async fn load(
    context: &RequestContext,
    name: &str,
    status: &v1::StatusResponse,
) -> Result<Markup, UserError> {
    let request = v1::GetDeploymentRequest { name: name.to_owned(), ..Default::default() };
    let active = context.client.get_deployment(request, deadline()).await?;
    let history = context.client.history(v1::HistoryRequest { deployment: name.to_owned() }, deadline()).await?;
    Ok(render(&context.user, status, &active, &history))
}

fn is_in_progress(rollout: &v1::Rollout) -> bool {
    matches!(RolloutState::parse(&rollout.state), Some(RolloutState::InProgress | RolloutState::Paused))
}

fn is_asleep(deployment: &v1::Deployment) -> bool {
    deployment.preview.as_ref().is_some_and(|preview| preview.is_asleep)
}

pub(super) fn condition(
    deployment: &v1::Deployment,
    counts: ReplicaCounts,
    status: &v1::StatusResponse,
) -> (Tone, &'static str) {
    let mut problems = status.problems.iter().filter(|problem| problem.deployment == deployment.name);
    let is_updating =
        status.rollouts.iter().any(|rollout| rollout.deployment == deployment.name && is_in_progress(rollout));
    match problems.clone().next() {
        _ if counts.failing > 0 => counts.condition(),
        Some(_) if problems.any(|problem| problem.is_critical) => (Tone::Bad, "has a problem"),
        Some(_) => (Tone::Warning, "has a problem"),
        None if is_updating => (Tone::Busy, "updating"),
        None if is_asleep(deployment) => (Tone::Off, "asleep"),
        None => counts.condition(),
    }
}

fn render(
    user: &UserContext,
    status: &v1::StatusResponse,
    active: &v1::GetDeploymentResponse,
    history: &v1::HistoryResponse,
) -> Markup {
    let deployment = active.deployment.clone().unwrap_or_default();
    let name = deployment.name.as_str();
    let counts = ReplicaCounts::of(&status.replicas, deployment.unplaced_replicas.values().sum());
    let (tone, label) = condition(&deployment, counts, status);
    let is_job = |service: &&v1::Service| status.jobs.iter().any(|job| job.name == service.name);
    let mut services =
        Vec::from_iter(active.services.iter().filter(|service| !is_job(service) && !service.is_template));
    // List failing services first, so that the cause is visible without scrolling.
    let failing = status.replicas.iter().filter(|replica| replicas::urgency(replica) == Urgency::Failing);
    let failing = BTreeSet::from_iter(failing.map(|replica| &replica.service));
    services.sort_by_key(|service| !failing.contains(&service.name));
    let is_notable =
        |rollout: &&v1::Rollout| rollout.state != RolloutState::Completed.as_str() || !rollout.warning.is_empty();
    // Hide the status details if they have only these keys, which refer to a replica or rollout that is shown below.
    let has_extra_details =
        deployment.status_details.keys().any(|key| !["reason", "service", "replica"].contains(&key.as_str()));
    html! {
        header.title {
            div {
                h1 { (name) }
                p.facts { (state(tone, label)) span.faint { (counts) " replicas · revision " (deployment.applied_revision) } }
            }
            p.buttons {
                a.button href=(urls::logs(name, "")) { "Logs" }
                a.button href=(link("/charts", &[("deployment", name)])) { "Charts" }
                @if services.iter().any(|service| service.is_stopped) { (Verb::Start.on(name).button(user)) }
                @if services.iter().any(|service| !service.is_stopped) {
                    (Verb::Restart.on(name).button(user))
                    (Verb::Stop.on(name).button(user))
                }
            }
        }
        (problems::render(&problems::causes(&status.problems), name, user.now_ms))
        div {
            @if let Some(preview) = &deployment.preview {
                p.notice {
                    "This is a preview of " (preview.original) ". The preview and its data will be deleted "
                    @if preview.branch.is_empty() { (relative_time(preview.expires_at_ms, user.now_ms)) } @else { "with the branch " (preview.branch) } "."
                    @if preview.is_asleep { " It is asleep and wakes on a request to one of its URLs." }
                }
            }
            @if has_extra_details { p.notice { (pairs(&deployment.status_details)) } }
            @for item in status.rollouts.iter().filter(is_notable) { (rollout(user, item, deployment.applied_revision)) }
        }
        @if active.services.iter().any(|service| service.is_template) {
            p.notice { "This deployment defines templates for " a href="/sandboxes" { "sandboxes" } "." }
        }
        @if !services.is_empty() {
            section {
                h2 { "Services" }
                @for item in services { (service(user, &deployment, item, status)) }
            }
        }
        @if !status.routes.is_empty() { (section("URLs", &routes::list(&status.routes))) }
        @if !status.jobs.is_empty() { (section("Jobs", &jobs(user, &status.jobs))) }
        @if !active.replicated_volumes.is_empty() { (section("Replicated volumes", &replicated_volumes(&active.replicated_volumes))) }
        @if !active.volumes.is_empty() { (section("Volumes", &backups::volumes(&active.volumes, user.now_ms))) }
        @if !status.git_runs.is_empty() { (section("Latest commit", &git::runs(&status.git_runs, user.now_ms))) }
        (section("Revisions", &revisions::list(user, history)))
    }
}

fn replicated_volumes(volumes: &[v1::ReplicatedVolume]) -> Markup {
    let row = |volume: &v1::ReplicatedVolume| {
        let tone = match volume.state.as_str() {
            "in_sync" => Tone::Good,
            "unavailable" => Tone::Bad,
            "degraded" => Tone::Warning,
            "removed" => Tone::Off,
            _ => Tone::Busy,
        };
        let [name, primary, standby, condition, size, free] = jaco_output::replicated_volume::row(volume);
        [text(name), text(primary), text(standby), state(tone, &condition), text(size), text(free)]
    };
    table(["Volume", "Primary", "Standby", "State", "Size", "Free"], volumes.iter().map(row))
}

fn rollout(user: &UserContext, rollout: &v1::Rollout, active: u64) -> Markup {
    let abort = Verb::Abort { revision: active };
    let target = format!("{}/{}", rollout.deployment, rollout.service);
    let (tone, verbs): (Tone, &[Verb]) = match RolloutState::parse(&rollout.state) {
        Some(RolloutState::InProgress) => (Tone::Busy, &[Verb::Pause, abort]),
        Some(RolloutState::Paused) => (Tone::Warning, &[Verb::Resume, abort]),
        Some(RolloutState::Aborted) => (Tone::Bad, &[]),
        Some(RolloutState::Completed) | None => (Tone::Good, &[]),
    };
    html! {
        section.card.padded.rollout {
            header.title {
                div {
                    h2 { "Rollout of " (rollout.service) " to revision " (rollout.target_revision) }
                    p.facts { (state(tone, &rollout.state)) span.faint { (rollout.step) " of " (rollout.total) " replicas updated" } }
                }
                p.buttons { @for verb in verbs { (verb.on(&target).button(user)) } }
            }
            @if is_in_progress(rollout) { progress value=(rollout.step) max=(rollout.total.max(1)) aria-label="Replicas updated" {} }
            @for sentence in [&rollout.reason, &rollout.warning] { @if !sentence.is_empty() { p { (formatted_message(sentence)) } } }
            (outputs(&rollout.details))
        }
    }
}

fn service(
    user: &UserContext,
    deployment: &v1::Deployment,
    service: &v1::Service,
    status: &v1::StatusResponse,
) -> Markup {
    let target = format!("{}/{}", deployment.name, service.name);
    let service_replicas = Vec::from_iter(status.replicas.iter().filter(|replica| replica.service == service.name));
    let counts = ReplicaCounts::of(
        service_replicas.iter().copied(),
        deployment.unplaced_replicas.get(&service.name).copied().unwrap_or(0),
    );
    let (tone, word) = if service.is_stopped {
        (Tone::Off, "stopped")
    } else if is_asleep(deployment) && counts.desired == 0 {
        (Tone::Off, "asleep")
    } else {
        counts.condition()
    };
    let autoscaling = deployment.autoscaling.iter().find(|autoscaling| autoscaling.service == service.name);
    let scale = Verb::Scale { replicas: service.replicas };
    let has_fixed_count = autoscaling.is_none() && deployment.preview.is_none() && service.placement != "global";
    let can_scale = scale.is_offered_to(user) && !service.is_stopped && has_fixed_count;
    html! {
        article.card.service {
            header.title {
                div {
                    h3 { (service.name) }
                    p.facts {
                        (state(tone, word))
                        span.faint {
                            (counts) " · " (service.image)
                            @if let Some(autoscaling) = autoscaling { " · autoscales from " (autoscaling.min) " to " (autoscaling.max) }
                            @for port in service_replicas.first().map_or(&[][..], |replica| &replica.ports) { " · port " (port.replace("->", " → ")) }
                        }
                    }
                }
                div.buttons {
                    @if can_scale {
                        form.joined action=(scale.path()) {
                            input type="hidden" name="target" value=(target);
                            input type="number" name="replicas" min="0" required value=(service.replicas) aria-label={ "Replicas of " (target) };
                            button aria-label={ "Scale " (target) } { "Scale" }
                        }
                    }
                    a.button href=(urls::logs(&deployment.name, &service.name)) aria-label={ "Logs for " (target) } { "Logs" }
                    @if service.is_stopped {
                        (Verb::Start.on(&target).button(user))
                    } @else {
                        (Verb::Restart.on(&target).button(user))
                        (Verb::Stop.on(&target).button(user))
                    }
                }
            }
            @if !service_replicas.is_empty() { (replicas::render(service_replicas, &format!("jaco status {target}"), user.now_ms)) }
        }
    }
}

fn jobs(user: &UserContext, jobs: &[v1::Job]) -> Markup {
    let row = |job: &v1::Job| {
        let last = job.runs.last();
        let result = last.map_or_else(empty_value, |run| {
            let tone = match RunState::parse(&run.state) {
                Some(RunState::Succeeded) => Tone::Good,
                Some(RunState::Failed) => Tone::Bad,
                Some(RunState::Pending | RunState::Running) | None => Tone::Busy,
            };
            html! { (state(tone, &run.state)) " " span.faint { (relative_time(run.created_at_ms, user.now_ms)) } }
        });
        let trigger = if job.pre_deploy { "before each rollout" } else { "on demand" };
        let buttons = html! {
            a.button href=(urls::logs(&job.deployment, &job.name)) aria-label={ "Logs for " (job.name) } { "Logs" }
            (Verb::RunJob.on(format!("{}/{}", job.deployment, job.name)).button(user))
        };
        let cells = [
            text(&job.name),
            text(job.schedule.as_deref().unwrap_or(trigger)),
            result,
            relative_time(job.next_run_at_ms, user.now_ms),
            buttons,
        ];
        Row { cells, note: last.filter(|run| !run.reason.is_empty()).map(|run| formatted_message(&run.reason)) }
    };
    table(["Job", "Schedule", "Last run", "Next run", ACTIONS], jobs.iter().map(row))
}
