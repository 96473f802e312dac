//! Shows the sandboxes and their templates.

use jaco_output::sandbox::state_word;
use jaco_proto::v1;
use jaco_proto::v1::sandbox::State;
use jaco_types::UserError;
use maud::{Markup, html};

use crate::address;
use crate::parts::{Row, Tone, empty, left_out, nothing, prose, section, state, table, text, when};
use crate::visit::{Visit, deadline};

const MOST_ROWS: usize = 200;

pub(super) async fn load(visit: &Visit) -> Result<Markup, UserError> {
    let listed = visit.client.sandbox_list(v1::ListSandboxesRequest::default(), deadline()).await?;
    Ok(render(&listed, visit.visitor.now_ms))
}

fn render(listed: &v1::SandboxList, now_ms: u64) -> Markup {
    let rows = listed.sandboxes.iter().take(MOST_ROWS).map(|one| sandbox(one, now_ms));
    html! {
        h1 { "Sandboxes" }
        div.card {
            @if listed.templates.is_empty() && listed.sandboxes.is_empty() {
                (empty("A sandbox is a short-lived container for one user. Define a template \
                     in `jaco.yaml` and apply it:", "sandboxes: {templates: {base: {image: python:3.13}}}"))
            } @else if listed.sandboxes.is_empty() {
                (empty("No sandboxes are running. To create one, run:", "jaco sandbox create"))
            } @else {
                (table(["Sandbox", "State", "Template", "Owner", "Node", "Expires"], rows))
                (left_out(listed.sandboxes.len(), MOST_ROWS, "jaco sandbox list"))
            }
        }
        @if !listed.templates.is_empty() {
            (section("Templates", &table(["Template", "Image", "Runtime", "Egress", "Limits", "Pool size", "Max per owner"], listed.templates.iter().map(template))))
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
        state(tone, state_word(sandbox.state())),
        html! { a href=(address::logs(&sandbox.deployment, &sandbox.template)) { (sandbox.deployment) "/" (sandbox.template) } },
        html! { span.long { (sandbox.owner) } },
        text(&sandbox.host),
        if sandbox.reason.is_empty() { when(sandbox.expires_at_ms, now_ms) } else { nothing() },
    ];
    Row { cells, remark: (!sandbox.reason.is_empty()).then(|| prose(&sandbox.reason)) }
}

fn template(template: &v1::SandboxTemplate) -> [Markup; 7] {
    let limits = template.limits.unwrap_or_default();
    [
        html! { a href=(address::deployment(&template.deployment)) { (template.deployment) "/" (template.name) } },
        text(&template.image),
        text(if template.runtime.is_empty() { "default" } else { &template.runtime }),
        text(&template.egress),
        text(format!("{}\u{a0}CPU, {}\u{a0}MiB", limits.nano_cpus as f64 / 1e9, limits.memory_bytes >> 20)),
        if template.is_stopped { state(Tone::Off, "stopped") } else { text(template.pool) },
        text(template.max_per_owner),
    ]
}
