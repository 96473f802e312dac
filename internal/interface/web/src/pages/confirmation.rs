//! Shows the confirmation page for an action, with its effect and the equivalent command.

use jaco_proto::v1;
use jaco_types::UserError;
use maud::{Markup, html};

use super::revisions;
use crate::action::{Action, Verb};
use crate::components::{formatted_message, pluralize, section};
use crate::form;
use crate::request_context::{RequestContext, deadline};

const MAX_LISTED_REPLICAS: usize = 20;

/// What the cluster reports about the expected effect of an action.
#[derive(Default)]
struct Impact {
    /// The dry run result, for a rollback.
    dry_run: Option<v1::RollbackResponse>,
    /// The current replica count, when scaling a service.
    current_replicas: Option<u32>,
}

pub(super) async fn load(context: &RequestContext, action: &Action) -> Result<Markup, UserError> {
    let id = context.client.new_request_id(deadline()).await?;
    let mut impact = Impact::default();
    if let Verb::Rollback { to } = action.verb {
        let request =
            v1::RollbackRequest { deployment: action.target.clone(), to: Some(to), dry_run: true, request_id: None };
        impact.dry_run = Some(context.client.rollback(request, deadline()).await?);
    } else if let Verb::Scale { .. } = action.verb {
        let (name, service) = action.deployment_and_service();
        let request = v1::GetDeploymentRequest { name, ..Default::default() };
        let services = context.client.get_deployment(request, deadline()).await?.services;
        impact.current_replicas =
            services.iter().find(|candidate| candidate.name == service).map(|candidate| candidate.replicas);
    }
    Ok(render(action, &id, &impact))
}

fn render(action: &Action, id: &v1::RequestId, impact: &Impact) -> Markup {
    let dry_run = impact.dry_run.as_ref();
    let is_disruptive =
        matches!(action.verb, Verb::Stop | Verb::Abort { .. } | Verb::Drain | Verb::Scale { replicas: 0 });
    html! {
        h1 { (action.verb.label()) " " (action.target) "?" }
        form.card.padded method="post" action=(action.verb.path()) {
            @for (name, value) in action.fields() { input type="hidden" name=(name) value=(value); }
            input type="hidden" name=(form::ID_FIELD) value=(form::write_id(id));
            p { (action.effect()) }
            @match impact.current_replicas {
                Some(replicas) if action.verb == (Verb::Scale { replicas }) => p.notice { "The service already has this number of replicas." },
                Some(replicas) => p { "The service currently has " (pluralize(replicas as usize, "replica")) "." },
                None => {},
            }
            @for remark in dry_run.iter().flat_map(|dry_run| &dry_run.remarks) { p.notice { (formatted_message(&remark.message)) } }
            p.faint { "Equivalent command:" }
            pre.command { (action.command()) }
            p.buttons {
                button.primary.disruptive[is_disruptive] { (action.verb.label()) }
                a.button href=(action.return_url()) { "Cancel" }
            }
        }
        @if let Some(diff) = dry_run.and_then(|dry_run| dry_run.diff.as_ref()) {
            (section("What will change", &revisions::changes(diff)))
            (side_effects(diff))
        }
    }
}

/// Renders the side effects of a diff. A container may be replaced even if no setting differs, such as after a restart.
fn side_effects(diff: &v1::Diff) -> Markup {
    let (restarts, omitted) = diff.restarts.split_at(diff.restarts.len().min(MAX_LISTED_REPLICAS));
    html! {
        @if !diff.jobs.is_empty() { p.notice { "These jobs will run first: " (diff.jobs.join(", ")) } }
        @if !restarts.is_empty() {
            p.notice {
                "These replicas will be recreated: " (restarts.join(", "))
                @if !omitted.is_empty() { ", and " (omitted.len()) " more" }
            }
        }
        @for (service, reason) in &diff.unplaced { p.notice.bad { "Cannot schedule a replica of " (service) ": " (reason) } }
    }
}

/// Renders the result of an action that succeeded with warnings.
pub(crate) fn done(action: &Action, remarks: &[v1::Remark]) -> Markup {
    html! {
        h1 { (action.verb.label()) " " (action.target) ": done" }
        div { @for remark in remarks { p.notice { (formatted_message(&remark.message)) } } }
        p.buttons { a.button href=(action.return_url()) { "Continue" } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rollback_confirmation_lists_the_replicas_that_restart() {
        let diff =
            v1::Diff { restarts: (0..22).map(|index| format!("shop-web-{index}")).collect(), ..Default::default() };
        let dry_run = v1::RollbackResponse { diff: Some(diff), ..Default::default() };
        let impact = Impact { dry_run: Some(dry_run), current_replicas: None };
        let page = render(&Verb::Rollback { to: 1 }.on("shop"), &v1::RequestId::default(), &impact).0;
        assert!(page.contains("recreated: shop-web-0, ") && page.contains("shop-web-19, and 2 more"), "{page}");
    }
}
