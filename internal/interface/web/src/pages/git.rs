//! Shows the commits that were deployed from Git, and the log of one run.

use jaco_proto::v1;
use jaco_types::UserError;
use maud::{Markup, html};

use crate::components::{Row, Tone, formatted_message, printable, relative_time, section, state, table, text};
use crate::request_context::{RequestContext, deadline};
use crate::urls;

/// Renders a run's commit as a link to its log.
pub(super) fn commit(run: &v1::GitRun) -> Markup {
    html! { a.name href=(urls::git_run(&run.deployment, run.number)) title=(run.commit) { (format!("{:.8}", run.commit)) } " " (run.subject) }
}

pub(super) fn runs<'a>(runs: impl IntoIterator<Item = &'a v1::GitRun>, now_ms: u64) -> Markup {
    let row = |run: &v1::GitRun| {
        let tone = match run.result.as_str() {
            "active" => Tone::Good,
            "running" | "pending" => Tone::Busy,
            "failed" | "aborted" => Tone::Bad,
            _ => Tone::Off,
        };
        let cells =
            [commit(run), text(&run.branch), state(tone, &run.result), relative_time(run.started_at_ms, now_ms)];
        Row { cells, note: (!run.error.is_empty()).then(|| formatted_message(&run.error)) }
    };
    table(["Commit", "Branch", "Result", "Started"], runs.into_iter().map(row))
}

pub(super) async fn load(context: &RequestContext, deployment: &str, number: u64) -> Result<Markup, UserError> {
    let request = v1::GetGitRunsRequest { deployment: deployment.to_owned(), number };
    let response = context.client.git_runs(request, deadline()).await?;
    Ok(html! {
        h1 { a href=(urls::deployment(deployment)) { (deployment) } ", run " (number) }
        @if !response.failure.is_empty() { p.notice.bad { (formatted_message(&response.failure)) } }
        section.card.padded { figure.output { figcaption { "Build log" } pre tabindex="0" { (printable(response.log.trim_end())) } } }
        (section("Runs", &runs(&response.runs, context.user.now_ms)))
    })
}
