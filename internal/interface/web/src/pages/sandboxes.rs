//! Shows the sandboxes and their templates.

use jaco_output::sandbox::state_name;
use jaco_proto::v1;
use jaco_proto::v1::sandbox::State;
use jaco_types::UserError;
use maud::{Markup, html};

use crate::components::{
    Row, Tone, empty_state, empty_value, formatted_message, relative_time, section, state, table, text,
    truncation_notice,
};
use crate::request_context::{RequestContext, deadline};
use crate::urls;

const MAX_ROWS: usize = 200;

pub(super) async fn load(context: &RequestContext) -> Result<Markup, UserError> {
    let list = context.client.sandbox_list(v1::ListSandboxesRequest::default(), deadline()).await?;
    Ok(render(&list, context.user.now_ms))
}

fn render(list: &v1::SandboxList, now_ms: u64) -> Markup {
    let rows = list.sandboxes.iter().take(MAX_ROWS).map(|item| sandbox(item, now_ms));
    html! {
        h1 { "Sandboxes" }
        div.card {
            @if list.templates.is_empty() && list.sandboxes.is_empty() {
                (empty_state("A sandbox is a short-lived container for one user. Define a template \
                     in `jaco.yaml` and apply it:", "sandboxes: {templates: {base: {image: python:3.13}}}"))
            } @else if list.sandboxes.is_empty() {
                (empty_state("No sandboxes are running. To create one, run:", "jaco sandbox create"))
            } @else {
                (table(["Sandbox", "State", "Template", "Owner", "Node", "Expires"], rows))
                (truncation_notice(list.sandboxes.len(), MAX_ROWS, "jaco sandbox list"))
            }
        }
        @if !list.templates.is_empty() {
            (section("Templates", &table(["Template", "Image", "Runtime", "Egress", "Limits", "Pool size", "Max per owner"], list.templates.iter().map(template))))
        }
    }
}

fn sandbox(sandbox: &v1::Sandbox, now_ms: u64) -> Row<6> {
    let tone = match sandbox.state() {
        State::Running => Tone::Good,
        State::Unreachable => Tone::Bad,
        State::Stopped | State::Unspecified => Tone::Off,
    };
    let cells = [
        html! { span.name { (sandbox.id) } },
        state(tone, state_name(sandbox.state())),
        html! { a href=(urls::logs(&sandbox.deployment, &sandbox.template)) { (sandbox.deployment) "/" (sandbox.template) } },
        html! { span.long { (sandbox.owner) } },
        text(&sandbox.host),
        if sandbox.reason.is_empty() { relative_time(sandbox.expires_at_ms, now_ms) } else { empty_value() },
    ];
    Row { cells, note: (!sandbox.reason.is_empty()).then(|| formatted_message(&sandbox.reason)) }
}

fn template(template: &v1::SandboxTemplate) -> [Markup; 7] {
    let limits = template.limits.unwrap_or_default();
    [
        html! { a href=(urls::deployment(&template.deployment)) { (template.deployment) "/" (template.name) } },
        text(&template.image),
        text(if template.runtime.is_empty() { "default" } else { &template.runtime }),
        text(&template.egress),
        text(format!("{}\u{a0}CPU, {}\u{a0}MiB", limits.nano_cpus as f64 / 1e9, limits.memory_bytes >> 20)),
        if template.is_stopped { state(Tone::Off, "stopped") } else { text(template.pool) },
        text(template.max_per_owner),
    ]
}
