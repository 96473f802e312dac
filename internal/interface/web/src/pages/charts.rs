//! Shows the usage history of the nodes, or of one deployment's routes, services and volumes.

use jaco_output::quantity::QUANTITIES;
use jaco_proto::v1;
use jaco_types::UserError;
use maud::{Markup, html};

use crate::chart::chart;
use crate::components::{empty_state, formatted_message, truncation_notice};
use crate::request_context::{RequestContext, deadline};
use crate::urls::{Query, link};

/// The selectable time ranges and their length in minutes. The first is the default.
const PERIODS: [(&str, u64); 5] = [("1h", 60), ("10m", 10), ("24h", 1440), ("7d", 10_080), ("30d", 43_200)];
const POINTS: u32 = 60;
const MAX_SUBJECTS: usize = 16;

pub(crate) struct Selection {
    /// The deployment to show, or empty to show the nodes.
    deployment: String,
    period: (&'static str, u64),
}

impl Selection {
    pub(super) fn of(query: &Query) -> Selection {
        let (name, [default_period, ..]) = (query.text("period"), PERIODS);
        let period = PERIODS.into_iter().find(|period| period.0 == name).unwrap_or(default_period);
        Selection { deployment: query.text("deployment"), period }
    }

    /// Returns the corresponding argument for `jaco top`.
    fn subject(&self) -> &str {
        if self.deployment.is_empty() { "--nodes" } else { &self.deployment }
    }
}

pub(super) async fn load(context: &RequestContext, selection: &Selection) -> Result<Markup, UserError> {
    let request = v1::UsageHistoryRequest {
        deployment: selection.deployment.clone(),
        only_nodes: selection.deployment.is_empty(),
        since_ms: context.user.now_ms.saturating_sub(selection.period.1 * 60_000),
        points: POINTS,
        ..Default::default()
    };
    let history = context.client.usage_history(request, deadline()).await?;
    let deployments = context.client.get_deployments(v1::GetDeploymentsRequest {}, deadline()).await?.deployments;
    Ok(render(selection, &deployments, &history))
}

fn render(selection: &Selection, deployments: &[v1::Deployment], history: &v1::UsageHistory) -> Markup {
    let mut subjects =
        Vec::from_iter(history.curves.chunk_by(|item, next| (&item.kind, &item.name) == (&next.kind, &next.name)));
    // List services first, so that a large number of routes cannot push them off the page.
    subjects.sort_by_key(|curves| curves.first().map(|curve| (curve.kind != "service", &curve.kind)));
    let mut periods = PERIODS;
    periods.sort_by_key(|(_, minutes)| *minutes);
    html! {
        header.title {
            div {
                h1 { "Charts" }
                p.faint {
                    "Lines show the mean and shaded areas show the peak. Times are in UTC."
                    @if !selection.deployment.is_empty() { " Dashed lines mark deploys. Click a chart to open the logs for that time." }
                }
            }
            div.buttons {
                form.joined action="/charts" {
                    input type="hidden" name="period" value=(selection.period.0);
                    select name="deployment" aria-label="Nodes or deployment" {
                        option value="" { "All nodes" }
                        @for item in deployments { option selected[item.name == selection.deployment] { (item.name) } }
                    }
                    button { "Show" }
                }
                nav.joined aria-label="Time range" {
                    @for (name, _) in periods {
                        a.button href=(link("/charts", &[("deployment", selection.deployment.as_str()), ("period", name)]))
                            aria-current=[(name == selection.period.0).then_some("true")] { (name) }
                    }
                }
            }
        }
        div { @for (host, reason) in &history.missing { p.notice { "Metrics from " (host) " are unavailable: " (formatted_message(reason)) } } }
        @if subjects.is_empty() { div.card { (empty_state("No metrics for this time range. Each node takes a sample every 10 seconds.", "")) } }
        @for curves in subjects.iter().take(MAX_SUBJECTS) {
            section {
                @if let Some(first) = curves.first() { h2 { span.faint { (first.kind) } " " (first.name) } }
                div.charts {
                    @for quantity in &QUANTITIES {
                        @for curve in curves.iter().filter(|curve| curve.quantity == quantity.name) { (chart(history, curve, quantity)) }
                    }
                }
            }
        }
        (truncation_notice(subjects.len(), MAX_SUBJECTS, &format!("jaco top {} --since {}", selection.subject(), selection.period.0)))
    }
}
