//! Shows the stored revisions of a deployment, and how each differs from the previous one.

use jaco_proto::v1;
use jaco_types::UserError;
use maud::{Markup, html};

use crate::action::Verb;
use crate::components::{ACTIONS, Tone, empty_state, empty_value, relative_time, section, state, table, text};
use crate::request_context::{RequestContext, UserContext, deadline};
use crate::urls;

pub(super) fn list(user: &UserContext, history: &v1::HistoryResponse) -> Markup {
    let row = |revision: &v1::Revision| {
        let number = revision.revision;
        [
            html! { a.name href=(urls::revision(&history.deployment, number)) { "Revision " (number) } },
            result(revision),
            html! { (revision.kind) @if let Some(run) = &revision.git_run { " " (super::git::commit(run)) } },
            text(&revision.identity),
            relative_time(revision.applied_at_ms, user.now_ms),
            html! { @if !revision.active { (Verb::Rollback { to: number }.on(&history.deployment).button(user)) } },
        ]
    };
    table(["Revision", "Result", "Change", "Identity", "Time", ACTIONS], history.revisions.iter().map(row))
}

fn result(revision: &v1::Revision) -> Markup {
    let tone = match revision.result.as_str() {
        "active" => Tone::Good,
        "pending" => Tone::Busy,
        "aborted" => Tone::Warning,
        _ => Tone::Off,
    };
    state(tone, &revision.result)
}

pub(super) async fn load(context: &RequestContext, name: &str, number: u64) -> Result<Markup, UserError> {
    let request = v1::GetDeploymentRequest { name: name.to_owned(), revision: Some(number), with_changes: true };
    // Use only the diff. The manifests must stay out of the page, because they are not redacted for a caller on the
    // control socket.
    let diff = context.client.get_deployment(request, deadline()).await?.changes;
    let history = context.client.history(v1::HistoryRequest { deployment: name.to_owned() }, deadline()).await?;
    let revision = history.revisions.iter().find(|revision| revision.revision == number).cloned().unwrap_or_default();
    // Compare with the previous revision by number. After a rollback, that is not the revision that was running before.
    let previous = history.revisions.iter().map(|other| other.revision).filter(|other| *other < number).max();
    Ok(render(&context.user, name, &revision, previous.zip(diff.as_ref())))
}

fn render(user: &UserContext, name: &str, revision: &v1::Revision, previous: Option<(u64, &v1::Diff)>) -> Markup {
    html! {
        header.title {
            div {
                h1 { a href=(urls::deployment(name)) { (name) } ", revision " (revision.revision) }
                p.facts {
                    (result(revision))
                    span.faint { (revision.kind) " by " (revision.identity) ", " (relative_time(revision.applied_at_ms, user.now_ms)) }
                }
            }
            p.buttons { @if !revision.active { (Verb::Rollback { to: revision.revision }.on(name).button(user)) } }
        }
        @if let Some((number, diff)) = previous {
            (section(&format!("Changes from revision {number}"), &changes(diff)))
        } @else {
            div.card { (empty_state("This is the oldest stored revision, so there is nothing to compare it with.", "")) }
        }
    }
}

pub(super) fn changes(diff: &v1::Diff) -> Markup {
    if diff.adds.is_empty() && diff.updates.is_empty() && diff.removes.is_empty() {
        return empty_state("No configuration changes.", "");
    }
    let object = |kind: &str, name: &str| html! { span.faint { (kind) } " " (name) };
    let object_row = |label: &'static str| {
        move |item: &v1::DiffItem| [object(&item.kind, &item.name), text(label), empty_value(), empty_value()]
    };
    let updates = diff.updates.iter().map(|update| {
        [
            object(&update.kind, &update.name),
            text(&update.field),
            update.old.as_ref().map_or_else(empty_value, |old| html! { del { (old) } }),
            update.new.as_ref().map_or_else(empty_value, |new| html! { ins { (new) } }),
        ]
    });
    let rows =
        diff.adds.iter().map(object_row("added")).chain(updates).chain(diff.removes.iter().map(object_row("removed")));
    table(["Object", "Change", "Before", "After"], rows)
}
