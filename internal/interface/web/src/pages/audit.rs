//! Shows the most recent events in the audit log.

use std::collections::VecDeque;

use jaco_proto::v1;
use jaco_types::{AUDIT_TYPES, UserError};
use maud::{Markup, html};

use crate::components::{empty_state, pairs, relative_time, table, text};
use crate::request_context::{RequestContext, deadline};
use crate::urls;

const MAX_ROWS: usize = 200;

/// Returns the most recent events, newest first. An empty `types` selects all event types.
pub(super) async fn recent_events(
    context: &RequestContext,
    types: &[&str],
    limit: usize,
) -> Result<Vec<v1::AuditEvent>, UserError> {
    let types = types.iter().map(ToString::to_string).collect();
    let last = u32::try_from(limit).ok();
    let request = v1::AuditQueryRequest { types, last, ..Default::default() };
    let mut responses = context.client.audit(request, deadline()).await?;
    let mut events = VecDeque::new();
    while let Some(response) = responses.next().await? {
        response.events.into_iter().for_each(|event| events.push_front(event));
        events.truncate(limit);
    }
    Ok(events.into())
}

pub(super) async fn load(context: &RequestContext, kind: &str) -> Result<Markup, UserError> {
    let types = if kind.is_empty() { &[][..] } else { &[kind] };
    Ok(render(kind, &recent_events(context, types, MAX_ROWS).await?, context.user.now_ms))
}

fn render(kind: &str, events: &[v1::AuditEvent], now_ms: u64) -> Markup {
    let mut types = AUDIT_TYPES;
    types.sort_unstable();
    let row = |event: &v1::AuditEvent| {
        [
            html! { span.name { (event.r#type.replace('_', " ")) } },
            relative_time(event.ts_ms, now_ms),
            text(&event.identity),
            pairs(&event.payload),
        ]
    };
    html! {
        header.title {
            h1 { "Audit log" }
            form.joined action="/audit" {
                select name="type" aria-label="Event type" {
                    option value="" { "All events" }
                    @for event_type in types { option value=(event_type) selected[event_type == kind] { (event_type.replace('_', " ")) } }
                }
                button { "Show" }
            }
        }
        div.card {
            @if events.is_empty() {
                (empty_state("No matching events. The audit log records every change made by an operator or by the \
                        cluster itself.", ""))
            } @else {
                (table(["Event", "Time", "Identity", "Details"], events.iter().map(row)))
                @if events.len() == MAX_ROWS { p.more { "To see older events, run " code { "jaco audit" } } }
            }
        }
    }
}

/// Renders the list of recent changes for the overview page.
pub(super) fn changes(events: &[v1::AuditEvent], now_ms: u64) -> Markup {
    if events.is_empty() {
        return empty_state("No changes yet. Deploys and node events appear here.", "");
    }
    let row = |event: &v1::AuditEvent| {
        let revision = event.payload.get("revision").and_then(|number| number.parse().ok());
        let subject = match (event.payload.get("deployment"), revision) {
            (Some(name), Some(number)) => {
                html! { a href=(urls::revision(name, number)) { (name) ", revision " (number) } }
            }
            (Some(name), None) => text(name),
            (None, _) => text(event.payload.get("hostname").map_or("", String::as_str)),
        };
        [
            html! { span.name { (event.r#type.replace('_', " ")) } },
            subject,
            text(&event.identity),
            relative_time(event.ts_ms, now_ms),
        ]
    };
    table(["Change", "Object", "Identity", "Time"], events.iter().map(row))
}
