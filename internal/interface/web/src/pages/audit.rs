//! Shows the most recent events in the audit log.

use std::collections::VecDeque;

use jaco_proto::v1;
use jaco_types::{AUDIT_TYPES, UserError};
use maud::{Markup, html};

use crate::address;
use crate::parts::{empty, pairs, table, text, when};
use crate::visit::{Visit, deadline};

const MOST_ROWS: usize = 200;

/// Returns the most recent events, newest first. An empty `types` selects all event types.
pub(super) async fn newest(visit: &Visit, types: &[&str], most: usize) -> Result<Vec<v1::AuditEvent>, UserError> {
    let types = types.iter().map(ToString::to_string).collect();
    let last = u32::try_from(most).ok();
    let request = v1::AuditQueryRequest { types, last, ..Default::default() };
    let mut answers = visit.client.audit(request, deadline()).await?;
    let mut events = VecDeque::new();
    while let Some(answer) = answers.next().await? {
        answer.events.into_iter().for_each(|event| events.push_front(event));
        events.truncate(most);
    }
    Ok(events.into())
}

pub(super) async fn load(visit: &Visit, kind: &str) -> Result<Markup, UserError> {
    let types = if kind.is_empty() { &[][..] } else { &[kind] };
    Ok(render(kind, &newest(visit, types, MOST_ROWS).await?, visit.visitor.now_ms))
}

fn render(kind: &str, events: &[v1::AuditEvent], now_ms: u64) -> Markup {
    let mut types = AUDIT_TYPES;
    types.sort_unstable();
    let row = |event: &v1::AuditEvent| {
        [
            html! { span.name { (event.r#type.replace('_', " ")) } },
            when(event.ts_ms, now_ms),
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
                    @for one in types { option value=(one) selected[one == kind] { (one.replace('_', " ")) } }
                }
                button { "Show" }
            }
        }
        div.card {
            @if events.is_empty() {
                (empty("No matching events. The audit log records every change made by an operator or by the \
                        cluster itself.", ""))
            } @else {
                (table(["Event", "Time", "Identity", "Details"], events.iter().map(row)))
                @if events.len() == MOST_ROWS { p.more { "To see older events, run " code { "jaco audit" } } }
            }
        }
    }
}

/// Renders the list of recent changes for the overview page.
pub(super) fn changes(events: &[v1::AuditEvent], now_ms: u64) -> Markup {
    if events.is_empty() {
        return empty("No changes yet. Deploys and node events appear here.", "");
    }
    let row = |event: &v1::AuditEvent| {
        let revision = event.payload.get("revision").and_then(|number| number.parse().ok());
        let subject = match (event.payload.get("deployment"), revision) {
            (Some(name), Some(number)) => {
                html! { a href=(address::revision(name, number)) { (name) ", revision " (number) } }
            }
            (Some(name), None) => text(name),
            (None, _) => text(event.payload.get("hostname").map_or("", String::as_str)),
        };
        [
            html! { span.name { (event.r#type.replace('_', " ")) } },
            subject,
            text(&event.identity),
            when(event.ts_ms, now_ms),
        ]
    };
    table(["Change", "Object", "Identity", "Time"], events.iter().map(row))
}
