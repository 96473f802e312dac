//! Searches the stored logs, shows the last matching lines, and follows new ones.

use std::collections::VecDeque;

use futures_util::FutureExt;
use jaco_client::Events;
use jaco_proto::v1::{self, LogSource, logs_response::Event};
use jaco_text::parse_time;
use jaco_types::{ErrorCode, UserError};
use maud::{Markup, html};
use tokio::time::{Instant, timeout_at};

use crate::components::{empty_state, exact_time, formatted_message, printable};
use crate::request_context::{RequestContext, deadline};
use crate::urls::{Query, link};

/// Maximum number of lines per page and per event.
const MAX_LINES: usize = 500;
const MAX_LINE_CHARS: usize = 2000;
const MAX_WARNINGS: usize = 10;

/// The search form's fields, exactly as typed.
pub(crate) struct Search {
    deployment: String,
    service: String,
    text: String,
    is_regex: bool,
    since: String,
    until: String,
}

/// The last lines that match a search.
#[derive(Default)]
struct SearchResult {
    lines: VecDeque<v1::LogLine>,
    /// The number of earlier lines that were dropped to stay within the limit.
    dropped: usize,
    warnings: Vec<String>,
    /// Whether all stored lines have been received.
    has_cursor: bool,
}

/// The open log stream of a search whose stored lines have been shown.
pub(crate) struct LogStream(Events<v1::LogsResponse>);

/// What a live page does next after a search.
pub(crate) enum NextStep {
    Lines(Box<LogStream>),
    Retry,
    /// Do not retry: the same search would fail again, possibly after every node has read all of its logs.
    Stop,
}

impl NextStep {
    fn for_error(error: &UserError) -> NextStep {
        let is_permanent =
            matches!(error.code, ErrorCode::WaitTimeout | ErrorCode::Usage | ErrorCode::ValidationFailed);
        if is_permanent { NextStep::Stop } else { NextStep::Retry }
    }
}

impl Search {
    pub(super) fn of(query: &Query) -> Search {
        Search {
            deployment: query.text("deployment"),
            service: query.text("service"),
            text: query.text("text"),
            is_regex: !query.text("regex").is_empty(),
            since: query.text("since"),
            until: query.text("until"),
        }
    }

    pub(crate) fn is_followed(&self) -> bool {
        self.until.is_empty()
    }

    pub(super) async fn load(&self, context: &RequestContext) -> Result<Markup, UserError> {
        Ok(self.open(context, false).await?.1)
    }

    /// Runs the search in follow mode. Returns the next step and the page.
    pub(crate) async fn follow(&self, context: &RequestContext) -> Result<(NextStep, Markup), UserError> {
        self.open(context, true).await
    }

    async fn open(&self, context: &RequestContext, follow: bool) -> Result<(NextStep, Markup), UserError> {
        let deployments = context.client.get_deployments(v1::GetDeploymentsRequest {}, deadline()).await?.deployments;
        let first = deployments.first().map(|deployment| &deployment.name);
        let selected_deployment = if self.deployment.is_empty() { first } else { Some(&self.deployment) };
        let Some(name) = selected_deployment else {
            let hint =
                empty_state("No logs yet. To deploy, run this in a directory with a compose file:", "jaco apply");
            return Ok((NextStep::Retry, html! { h1 { "Logs" } div.card { (hint) } }));
        };
        let timeout_error = || UserError::new(ErrorCode::WaitTimeout, "the search timed out; use a shorter time range");
        let read =
            deadline().limit(self.read_stored(context, name, follow)).await.unwrap_or_else(|| Err(timeout_error()));
        // Show a search error next to the form.
        let (next_step, result) = match read {
            Ok((stream, matches)) => (NextStep::Lines(Box::new(stream)), self.list(name, &matches)),
            Err(error) => (
                NextStep::for_error(&error),
                html! { p.notice.bad role="alert" { (formatted_message(&error.message)) } },
            ),
        };
        Ok((next_step, html! { h1 { "Logs" } (self.form(name, &deployments)) (result) }))
    }

    async fn read_stored(
        &self,
        context: &RequestContext,
        name: &str,
        follow: bool,
    ) -> Result<(LogStream, SearchResult), UserError> {
        let mut responses = context.client.logs(v1::LogsRequest { follow, ..self.request(name)? }, deadline()).await?;
        let mut matches = SearchResult::default();
        while !(follow && matches.has_cursor) {
            let Some(response) = responses.next().await? else { break };
            matches.add_response(response);
        }
        Ok((LogStream(responses), matches))
    }

    fn request(&self, deployment: &str) -> Result<v1::LogsRequest, UserError> {
        let time = |field: &str, text: &str| {
            let parsed = (!text.is_empty()).then(|| parse_time(text.trim())).transpose();
            parsed.map_err(|advice| UserError::new(ErrorCode::Usage, format!("{field}: {advice}")))
        };
        let search = v1::LogSearch {
            from_ms: time("Since", &self.since)?,
            until_ms: time("Until", &self.until)?,
            text: self.text.clone(),
            is_expression: self.is_regex && !self.text.is_empty(),
            ignores_case: !self.text.is_empty(),
            includes_removed: true,
            sources: vec![LogSource::Containers.into(), LogSource::Ingress.into()],
            ..Default::default()
        };
        Ok(v1::LogsRequest {
            deployment: deployment.to_owned(),
            service: self.service.clone(),
            since_ms: Some(u64::MAX),
            tail: Some(MAX_LINES as u32),
            search: Some(search),
            ..Default::default()
        })
    }

    fn form(&self, name: &str, deployments: &[v1::Deployment]) -> Markup {
        let selected_deployment = deployments.iter().find(|deployment| deployment.name == name);
        html! {
            form.search action="/logs" role="search" {
                label { "Deployment"
                    select name="deployment" {
                        @if selected_deployment.is_none() { option selected { (name) } }
                        @for deployment_option in deployments { option selected[deployment_option.name == name] { (deployment_option.name) } }
                    }
                }
                label { "Service" input name="service" value=(self.service) placeholder="all" list="services" autocomplete="off"; }
                datalist #services { @for service in selected_deployment.iter().flat_map(|selected_deployment| &selected_deployment.services) { option value=(service) {} } }
                label.wide { "Text" input type="search" name="text" value=(self.text) placeholder="case-insensitive"; }
                label { "Since" input name="since" value=(self.since) placeholder="2h or a timestamp"; }
                label { "Until" input name="until" value=(self.until) placeholder="now (live)"; }
                label.check { input type="checkbox" name="regex" checked[self.is_regex]; "Regex" }
                button.primary { "Search" }
            }
        }
    }

    fn list(&self, name: &str, matches: &SearchResult) -> Markup {
        let first_shown = if matches.lines.len() == MAX_LINES { matches.lines.front() } else { None };
        let earlier_url = first_shown.map(|first| {
            // Include the first line's millisecond, because earlier lines may have the same timestamp.
            let until = jaco_text::timestamp(first.ts_ms + 1);
            let regex = if self.is_regex { "on" } else { "" };
            let fields = [("deployment", name), ("service", &self.service), ("text", &self.text), ("regex", regex)];
            link("/logs", &[&fields[..], &[("since", &self.since), ("until", &until)]].concat())
        });
        html! {
            div { @for warning in &matches.warnings { p.notice { (formatted_message(warning)) } } }
            // The container lays out its only child from the bottom, so the log starts scrolled to the last line
            // without JavaScript.
            div.card.log tabindex="0" role="region" aria-label="Log lines" {
                div {
                    @if let Some(earlier_url) = earlier_url { p.more { a href=(earlier_url) { "Show earlier lines" } } }
                    ol #lines data-empty="No matching log lines. Times are in UTC." { (lines(matches)) }
                }
            }
        }
    }
}

impl SearchResult {
    fn add_response(&mut self, response: v1::LogsResponse) {
        match response.event {
            Some(Event::Lines(batch)) => {
                self.has_cursor |= batch.cursor.is_some();
                for mut line in batch.lines {
                    if let Some((end, _)) = line.line.char_indices().nth(MAX_LINE_CHARS) {
                        line.line = format!("{} …", line.line.split_at(end).0);
                    }
                    self.lines.push_back(line);
                }
                self.dropped += self.lines.drain(..self.lines.len().saturating_sub(MAX_LINES)).count();
            }
            Some(Event::Warning(warning)) if self.warnings.len() < MAX_WARNINGS => {
                self.warnings.push(format!("{}: {}", warning.host, warning.message));
            }
            Some(Event::Warning(_) | Event::Line(_)) | None => {}
        }
    }
}

impl LogStream {
    /// Returns new lines as soon as any arrive, or `None` if none arrive before `until`.
    pub(crate) async fn next_lines(&mut self, until: Instant) -> Result<Option<Markup>, UserError> {
        let mut matches = SearchResult::default();
        // A flood of lines must not starve the event stream's other work.
        while Instant::now() < until {
            let next = if matches.lines.is_empty() && matches.warnings.is_empty() {
                timeout_at(until, self.0.next()).await.ok()
            } else {
                self.0.next().now_or_never()
            };
            let Some(next) = next else { break };
            matches.add_response(next?.ok_or_else(|| UserError::new(ErrorCode::Unreachable, "the log stream ended"))?);
        }
        if matches.lines.is_empty() && matches.warnings.is_empty() {
            return Ok(None);
        }
        Ok(Some(html! {
            @for warning in &matches.warnings { li.gap { (warning) } }
            @if matches.dropped > 0 { li.gap { (matches.dropped) " lines were skipped because they arrived too quickly. Use a search to see them." } }
            (lines(&matches))
        }))
    }
}

fn lines(matches: &SearchResult) -> Markup {
    html! {
        @for line in &matches.lines {
            li {
                time datetime=(jaco_text::timestamp(line.ts_ms)) { (exact_time(line.ts_ms).get(5..).unwrap_or_default()) }
                span.source title={ (line.stream) " on " (line.host) ", revision " (line.revision) } {
                    @if line.stream == "ingress" { "ingress" } @else { (line.replica_id) }
                }
                samp { (printable(&line.line)) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_live_page_retries_a_search_only_after_a_transient_error() {
        let is_repeated = |code| matches!(NextStep::for_error(&UserError::new(code, "")), NextStep::Retry);
        assert!(is_repeated(ErrorCode::Unreachable) && is_repeated(ErrorCode::DeploymentNotFound));
        assert!(!is_repeated(ErrorCode::WaitTimeout) && !is_repeated(ErrorCode::ValidationFailed));
    }
}
