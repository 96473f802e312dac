//! Implements `events`, which prints deployment, replica and node events.
//!
//! Events come from the audit log and from the recent state history that the cluster keeps for each replica.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use jaco_client::{Client, Deadline};
use jaco_proto::v1::{AuditEvent, AuditPosition, AuditQueryRequest, Replica, StatusRequest};
use jaco_types::{ErrorCode, UserError};

use super::{NORMAL_TIMEOUT, ServiceReference, parse_deployment_or_service};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::live;
use crate::resumable_stream::is_transient;
use crate::status_stream::StatusStream;
use crate::text::parse_duration;
use crate::view::event::{Event, List};

/// With `-f`, the maximum delay before printing an event that does not change any deployment.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Timeout for each request while following.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `events`.
#[derive(Debug, Args)]
#[command(after_help = "\
\
Examples:
  jaco events                show the last hour
  jaco events shop -f        follow the events of one deployment
  jaco events --since 1d     show the last 24 hours

Only the last ten states of each replica are kept. `jaco audit` shows who
changed what, for as long as the audit log is retained.")]
pub struct Arguments {
    /// Only show events of this deployment or service [default: all].
    #[arg(value_name = "DEPLOYMENT[/SERVICE]", value_parser = parse_deployment_or_service)]
    target: Option<ServiceReference>,
    /// Only show events newer than this, such as 30m or 7d.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    since: Duration,
    /// Follow new events.
    #[arg(short, long)]
    follow: bool,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let target = arguments.target.as_ref();
    let status = StatusRequest {
        deployment: target.map(|target| target.deployment.clone()).unwrap_or_default(),
        service: target.map(|target| target.service.clone()).unwrap_or_default(),
    };
    let mut log = EventReader::new(&client, status.clone(), arguments.since);
    if !arguments.follow {
        let deadline = invocation.deadline(NORMAL_TIMEOUT);
        let replicas = client.status(status, deadline).await?.replicas;
        return invocation.printer().show(&List(log.new_events(&replicas, deadline).await?));
    }
    let deadline = invocation.deadline_if_given();
    let mut statuses = StatusStream::new(&client, status);
    let mut printer = invocation.printer();
    loop {
        let Some(snapshot) = deadline.limit(statuses.next(Some(POLL_INTERVAL))).await else {
            return Err(live::timed_out(deadline.timeout(), statuses.is_connected()).into());
        };
        match log.new_events(&snapshot?.replicas, Deadline::after(REQUEST_TIMEOUT)).await {
            Ok(events) => events.iter().try_for_each(|event| printer.item(event))?,
            // Ignore the error. The status stream waits until the daemon is reachable again, and the missed events are
            // read then.
            Err(error) if is_transient(&error) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Reads events and tracks which ones were already printed.
struct EventReader<'a> {
    client: &'a Client,
    /// An empty name matches all deployments or all services.
    target: StatusRequest,
    since: Duration,
    /// Replica states older than this are skipped. Milliseconds since the Unix epoch.
    not_before_ms: u64,
    /// The last audit event that was read.
    reached: Option<AuditPosition>,
    /// The time of each replica's last printed state, in milliseconds since the Unix epoch.
    printed: BTreeMap<String, u64>,
}

impl<'a> EventReader<'a> {
    fn new(client: &'a Client, target: StatusRequest, since: Duration) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        EventReader {
            client,
            target,
            since,
            not_before_ms: u64::try_from(now.saturating_sub(since).as_millis()).unwrap_or(u64::MAX),
            reached: None,
            printed: BTreeMap::new(),
        }
    }

    /// Returns the events since the last call, oldest first.
    async fn new_events(&mut self, replicas: &[Replica], deadline: Deadline) -> Result<Vec<Event>, UserError> {
        let mut events: Vec<Event> = self.audit(deadline).await?.into_iter().map(Event::from).collect();
        for replica in replicas {
            let printed_ms = self.printed.get(&replica.id).copied();
            let mut new = Event::of_replica(replica)?;
            new.retain(|event| event.ts_ms >= self.not_before_ms && printed_ms < Some(event.ts_ms));
            self.printed.extend(new.iter().map(|event| event.ts_ms).max().map(|last_ms| (replica.id.clone(), last_ms)));
            events.extend(new);
        }
        events.sort_by(Event::order);
        Ok(events)
    }

    async fn audit(&mut self, deadline: Deadline) -> Result<Vec<AuditEvent>, UserError> {
        let since_ms = match self.reached {
            Some(_) => None,
            None => Some(u64::try_from(self.since.as_millis()).unwrap_or(u64::MAX)),
        };
        let request = AuditQueryRequest { since_ms, types: Vec::new(), follow: false, after: self.reached, last: None };
        let mut stream = self.client.audit(request, deadline).await?;
        let mut events = Vec::new();
        let mut reached = self.reached;
        loop {
            let timed_out = || UserError::new(ErrorCode::Unreachable, "timed out waiting for the audit log");
            let Some(message) = deadline.limit(stream.next()).await.ok_or_else(timed_out)?? else { break };
            reached = message.reached.or(reached);
            events.extend(message.events);
        }
        self.reached = reached;
        events.retain(|event| self.matches_target(event));
        Ok(events)
    }

    /// Returns whether an event matches the target. A deployment-wide event applies to each of its services.
    fn matches_target(&self, event: &AuditEvent) -> bool {
        let StatusRequest { deployment, service } = &self.target;
        let matches_deployment = deployment.is_empty() || event.payload.get("deployment") == Some(deployment);
        // A `rollout_aborted` event names the service that caused it, but applies to all services, because all are
        // rolled back.
        let is_abort = event.r#type == "rollout_aborted";
        let matches_service = service.is_empty() || event.payload.get("service").is_none_or(|name| name == service);
        matches_deployment && (is_abort || matches_service)
    }
}
