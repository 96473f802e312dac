//! Implements `top`, which prints the CPU, memory and network usage of nodes and replicas: once, every two seconds
//! (`-w`), or as history (`--since`).

use std::time::Duration;

use clap::Args;
use jaco_client::{Client, Deadline};
use jaco_proto::v1::{UsageHistoryRequest, UsageRequest};
use jaco_types::UserError;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{NORMAL_TIMEOUT, ServiceReference, parse_deployment_or_service};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::live;
use crate::printer::{Format, Printable};
use crate::resumable_stream::{RECONNECT_DELAY, RECONNECT_TIMEOUT, is_transient};
use crate::terminal::{self, Screen};
use crate::text::parse_time;
use crate::view::usage::Usage;
use crate::view::usage_history::{UsageHistory, points_for};

/// Refresh interval for `-w`. Nodes sample at most once per second.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Timeout for each request with `-w`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long nodes retain usage history, plus a minute to allow for request latency.
const RETENTION_MS: u64 = (31 * 24 * 60 + 1) * 60_000;

/// Arguments of `top`.
#[derive(Debug, Args)]
#[command(after_help = "\
\
Examples:
  jaco top                    show all nodes and replicas, busiest first
  jaco top shop -w            watch one deployment
  jaco top --nodes            show only nodes
  jaco top --since 24h        chart nodes, services, volumes and routes
  jaco top shop --since 7d    chart one deployment, with network and disk")]
pub struct Arguments {
    /// Only show replicas of this deployment or service [default: all].
    #[arg(value_name = "DEPLOYMENT[/SERVICE]", value_parser = parse_deployment_or_service)]
    target: Option<ServiceReference>,
    /// Only show nodes.
    #[arg(long, conflicts_with = "target")]
    nodes: bool,
    /// Refresh every two seconds.
    #[arg(short, long)]
    watch: bool,
    /// Chart usage since an age such as 24h, or a time such as "2026-12-29 14:05" (UTC).
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "watch")]
    since: Option<u64>,
    /// End the charts at this age or time [default: now].
    #[arg(long, value_name = "TIME", value_parser = parse_time, requires = "since")]
    until: Option<u64>,
    /// Maximum data points per chart [default: as many as fit; 48 if piped].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000), requires = "since")]
    points: Option<u32>,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let target = arguments.target.as_ref();
    if let Some(since_ms) = arguments.since {
        return draw_history(since_ms, arguments, invocation).await;
    }
    let reader = UsageReader {
        client: invocation.connect().await?,
        request: UsageRequest {
            deployment: target.map(|target| target.deployment.clone()).unwrap_or_default(),
            service: target.map(|target| target.service.clone()).unwrap_or_default(),
        },
        only_nodes: arguments.nodes,
    };
    if !arguments.watch {
        let usage = reader.read(invocation.deadline(NORMAL_TIMEOUT)).await?;
        if usage.replicas.is_empty() && !arguments.nodes {
            invocation.note(
                "No replica metrics are available: no replicas are running, or their nodes lack cgroup controllers \
                 for containers.",
            );
        }
        return invocation.printer().show(&usage);
    }
    let first = reader.read(invocation.deadline(NORMAL_TIMEOUT)).await?;
    let is_live = terminal::stdout_screen().is_some_and(|screen| screen.can_redraw)
        && invocation.format() == Format::Table
        && !invocation.is_quiet();
    let ((sender, states), connected) = (watch::channel(first), watch::Sender::new(true));
    let connection = connected.subscribe();
    let display = async {
        if is_live { live::show(states, connection, invocation, render).await } else { print(states, invocation).await }
    };
    let deadline = invocation.deadline_if_given();
    let on_timeout = || Err(live::timed_out(deadline.timeout(), *connected.borrow()));
    tokio::select! {
        result = deadline.limit(reader.poll(&sender, &connected)) => result.unwrap_or_else(on_timeout).map_err(Failure::from),
        display = display => display,
    }
}

async fn draw_history(since_ms: u64, arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let target = arguments.target.as_ref();
    let screen = if invocation.format() == Format::Table { terminal::stdout_screen() } else { None };
    let request = UsageHistoryRequest {
        deployment: target.map(|target| target.deployment.clone()).unwrap_or_default(),
        service: target.map(|target| target.service.clone()).unwrap_or_default(),
        only_nodes: arguments.nodes,
        since_ms,
        until_ms: arguments.until,
        points: arguments.points.unwrap_or_else(|| points_for(screen.map_or(80, |screen| screen.columns))),
    };
    let history = invocation.connect().await?.usage_history(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    for (hostname, reason) in &history.missing {
        invocation.warn(&format!("usage history from {hostname} is missing: {reason}"));
    }
    if history.curves.is_empty() {
        invocation.note("No usage data for this period. Each node takes a sample every 10 s.");
    } else if crate::text::now_ms().saturating_sub(since_ms) > RETENTION_MS {
        invocation.note("Note: usage history is retained for 31 days, so the charts start later than --since.");
    }
    invocation.printer().show(&UsageHistory::new(history, target.is_none() && !arguments.nodes))
}

/// Requests the usage of the selected nodes and replicas.
struct UsageReader {
    client: Client,
    request: UsageRequest,
    /// Whether to omit replicas.
    only_nodes: bool,
}

impl UsageReader {
    async fn read(&self, deadline: Deadline) -> Result<Usage, UserError> {
        let mut usage = Usage::from(self.client.usage(self.request.clone(), deadline).await?);
        if self.only_nodes {
            usage.replicas.clear();
        }
        Ok(usage)
    }

    /// Publishes a new state every two seconds. Returns only on an error: the daemon rejects the request, or is
    /// unreachable for 15 s.
    async fn poll(&self, states: &watch::Sender<Usage>, connected: &watch::Sender<bool>) -> Result<(), UserError> {
        let mut last_response = Instant::now();
        loop {
            tokio::time::sleep(if *connected.borrow() { REFRESH_INTERVAL } else { RECONNECT_DELAY }).await;
            match self.read(Deadline::after(REQUEST_TIMEOUT)).await {
                Ok(usage) => {
                    last_response = Instant::now();
                    states.send_replace(usage);
                    connected.send_replace(true);
                }
                Err(error) if is_transient(&error) && last_response.elapsed() < RECONNECT_TIMEOUT => {
                    connected.send_replace(false);
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Prints each new state below the previous one.
async fn print(mut states: watch::Receiver<Usage>, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let mut printer = invocation.printer();
    loop {
        printer.frame(&*states.borrow_and_update())?;
        if states.changed().await.is_err() {
            return Ok(());
        }
    }
}

fn render(usage: &Usage, filter: &str, screen: &Screen) -> String {
    if filter.is_empty() { usage.on_screen(screen) } else { usage.matching(filter).on_screen(screen) }
}
