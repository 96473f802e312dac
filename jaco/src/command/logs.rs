//! `logs`: prints what containers print, and follows it with `-f`.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use jaco_client::{Client, Deadline, Events};
use jaco_proto::v1::{GetReplicasRequest, LogsRequest, LogsResponse, Replica, logs_response};
use jaco_types::{ErrorCode, UserError};
use tokio::time::Instant;

use super::{NORMAL, ServiceReference, parse_deployment_or_service};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::printer::StdoutPrinter;
use crate::resumable_stream::{Resumable, follow_on, is_lost};
use crate::run_log::{OVERLAP, Printed};
use crate::text::{duration, one_line, only_colours, parse_duration};
use crate::view::log::Line;

/// Arguments of `logs`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  jaco logs shop -f               all services, and what they print from now on
  jaco logs shop/web --tail 100   the last 100 lines of each replica
  jaco logs shop-web-0            one replica")]
pub struct Arguments {
    /// A deployment, one of its services, or the id of a replica.
    #[arg(value_name = "DEPLOYMENT[/SERVICE]|REPLICA", value_parser = parse_deployment_or_service)]
    target: ServiceReference,
    /// Go on with new lines.
    #[arg(short, long)]
    follow: bool,
    /// How far back, for example 30s or 1h30m [default: 5m, with --tail everything].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
    /// At most this many lines of each replica, from the end.
    #[arg(short = 'n', long, value_name = "N")]
    tail: Option<u32>,
}

/// Default deadline without `--follow`.
const WHOLE: Duration = Duration::from_secs(60);

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    // `--tail` looks back as far as needed, unless `--since` is given, too.
    let since = arguments.since.or(arguments.tail.map(|_| Duration::MAX));
    let request = LogsRequest {
        deployment: arguments.target.deployment.clone(),
        service: arguments.target.service.clone(),
        follow: false,
        since_ms: since.map(millis),
        tail: arguments.tail,
        replica_id: String::new(),
        search: None,
    };
    let mut lines = Lines::new(request, console::colors_enabled());
    let client = invocation.connect().await?;
    let deadline = if arguments.follow { invocation.deadline_if_given() } else { invocation.deadline(WHOLE) };
    let mut read = lines.read_whole(&client, deadline, invocation).await;
    if let Err(Failure::Errors(errors)) = &read
        && let [error] = errors.as_slice()
        && error.code == ErrorCode::DeploymentNotFound
        && arguments.target.service.is_empty()
    {
        let replicas = client.get_replicas(GetReplicasRequest::default(), invocation.deadline(NORMAL)).await?.replicas;
        lines.request = of_replica(&lines.request, &replicas)?;
        read = lines.read_whole(&client, deadline, invocation).await;
    }
    if arguments.follow {
        return follow_after(read, lines, &client, invocation, deadline).await;
    }
    read?;
    if lines.printed.is_empty() && !lines.warned && arguments.tail.is_none() {
        let since = duration(arguments.since.unwrap_or(DEFAULT_SINCE));
        invocation.note(&format!("Note: nothing was printed in the last {since}; --tail 100 looks back further"));
    }
    Ok(())
}

/// Follows the logs after the existing lines were read. If the connection was lost meanwhile,
/// those lines are requested again.
async fn follow_after(
    read: Result<(), Failure>,
    mut lines: Lines,
    client: &Client,
    invocation: &Invocation<'_>,
    deadline: Deadline,
) -> Result<(), Failure> {
    match read {
        // With `--tail 0` the original request is repeated: a resumed one would also print lines of the last seconds.
        Ok(()) if lines.request.tail != Some(0) => lines.complete = lines.opened,
        Ok(()) => {}
        Err(Failure::Errors(errors)) if errors.iter().all(is_lost) && lines.opened.is_some() => {}
        Err(failure) => return Err(failure),
    }
    lines.request.follow = true;
    follow_on(&mut lines, client, invocation, deadline).await
}

/// The request for a single replica, when no deployment has the given name but a replica has.
fn of_replica(request: &LogsRequest, replicas: &[Replica]) -> Result<LogsRequest, UserError> {
    let name = &request.deployment;
    if let Some(replica) = replicas.iter().find(|replica| replica.id == *name) {
        return Ok(LogsRequest {
            deployment: replica.deployment.clone(),
            service: replica.service.clone(),
            replica_id: replica.id.clone(),
            ..request.clone()
        });
    }
    let services = replicas.iter().filter(|replica| replica.service == *name);
    let mut commands: Vec<String> =
        services.map(|replica| format!("`jaco logs {}/{}`", replica.deployment, replica.service)).collect();
    commands.sort();
    commands.dedup();
    let way_out = match commands.as_slice() {
        [] => "`jaco get deployments` lists the deployments".to_owned(),
        commands => format!("for the service: {}", commands.join(", ")),
    };
    let text = format!("no deployment and no replica is named {name}; {way_out}");
    Err(UserError::new(ErrorCode::DeploymentNotFound, text).with("deployment", name))
}

fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}

/// Requests log lines, and remembers which ones were printed.
struct Lines {
    request: LogsRequest,
    /// All lines up to this time were printed. A resumed stream begins a little earlier.
    complete: Option<Instant>,
    opened: Option<Instant>,
    printed: Printed,
    /// Whether the log of a replica could not be read.
    warned: bool,
    on_terminal: bool,
    /// The colour of each replica, on a terminal that shows colours.
    colours: Option<BTreeMap<String, u8>>,
}

/// How far back the daemon looks for a request without `since_ms`.
const DEFAULT_SINCE: Duration = Duration::from_secs(300);

/// Cyan, yellow, green, magenta, blue, and the bright ones; red is for errors.
const COLOURS: [u8; 10] = [36, 33, 32, 35, 34, 96, 93, 92, 95, 94];

impl Lines {
    fn new(request: LogsRequest, coloured: bool) -> Self {
        Lines {
            request,
            complete: None,
            opened: None,
            printed: Printed::default(),
            warned: false,
            on_terminal: std::io::stdout().is_terminal(),
            colours: coloured.then(BTreeMap::new),
        }
    }

    /// Prints the existing lines, in the order of time.
    async fn read_whole(
        &mut self,
        client: &Client,
        deadline: Deadline,
        invocation: &Invocation<'_>,
    ) -> Result<(), Failure> {
        let mut printer = invocation.printer();
        let mut stream = self.open(client, deadline).await?;
        loop {
            let Some(message) = deadline.limit(stream.next()).await else {
                let length = duration(deadline.length());
                let text = format!("the logs did not end within {length}; --timeout sets a longer deadline");
                return Err(UserError::new(ErrorCode::WaitTimeout, text).into());
            };
            match message? {
                None => return Ok(()),
                Some(message) => self.take(message, &mut printer, invocation)?,
            }
        }
    }

    /// The request for the next stream. After a lost connection it begins where the last stream ended.
    fn resumed(&self, now: Instant) -> LogsRequest {
        let mut request = self.request.clone();
        if let Some(complete) = self.complete {
            request.since_ms = Some(millis(now.duration_since(complete) + OVERLAP));
            request.tail = None;
        } else if let Some(opened) = self.opened {
            let since = request.since_ms.map_or(DEFAULT_SINCE, Duration::from_millis);
            request.since_ms = Some(millis(since.saturating_add(now.duration_since(opened))));
        }
        request
    }

    /// The colour of a replica. A replica without one gets the next colour.
    fn colour(&mut self, replica: &str) -> Option<u8> {
        let colours = self.colours.as_mut()?;
        let next = COLOURS[colours.len() % COLOURS.len()];
        Some(*colours.entry(replica.to_owned()).or_insert(next))
    }
}

impl Resumable for Lines {
    type Message = LogsResponse;

    const NAME: &'static str = "the logs";

    async fn open(&mut self, client: &Client, deadline: Deadline) -> Result<Events<LogsResponse>, UserError> {
        let stream = client.logs(self.resumed(Instant::now()), deadline).await?;
        self.opened.get_or_insert_with(Instant::now);
        self.printed.expect_repeats();
        Ok(stream)
    }

    fn take(
        &mut self,
        message: LogsResponse,
        printer: &mut StdoutPrinter,
        invocation: &Invocation<'_>,
    ) -> Result<(), Failure> {
        match message.event {
            Some(logs_response::Event::Line(line)) => {
                if self.request.follow {
                    self.complete = Some(Instant::now());
                }
                // An older daemon ignores `replica_id`, and sends the lines of all replicas of the service.
                let wanted = self.request.replica_id.is_empty() || self.request.replica_id == line.replica_id;
                if wanted && self.printed.is_new(&line) {
                    let colour = self.colour(&line.replica_id);
                    let mut line = Line { colour, ..Line::from(line) };
                    if self.on_terminal {
                        line.line = only_colours(&line.line);
                    }
                    printer.item(&line)?;
                }
            }
            Some(logs_response::Event::Warning(warning)) => {
                self.warned = true;
                invocation.warn(&format!("{}: {}", one_line(&warning.host), one_line(&warning.message)));
            }
            // An event that only newer daemons send.
            Some(logs_response::Event::Lines(_)) | None => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use jaco_proto::v1::LogLine;

    use super::*;

    fn line(replica: &str, ts_ms: u64) -> LogLine {
        LogLine { replica_id: replica.into(), ts_ms, ..LogLine::default() }
    }

    #[test]
    fn lines_that_a_resumed_stream_repeats_are_printed_once() {
        let mut lines = Lines::new(LogsRequest::default(), false);
        for line in [line("a", 1), line("a", 2), line("a", 2), line("b", 9)] {
            assert!(lines.printed.is_new(&line));
        }
        lines.printed.expect_repeats();
        // New are the third line of the same millisecond, and the line of a replica without printed lines.
        let repeated = [(line("a", 1), false), (line("a", 2), false), (line("a", 2), false), (line("a", 2), true)];
        for (line, new) in
            repeated.into_iter().chain([(line("c", 1), true), (line("b", 9), false), (line("b", 9), true)])
        {
            assert_eq!(lines.printed.is_new(&line), new, "{line:?}");
        }
        lines.printed.expect_repeats();
        let third = [false, false, false, true].map(|new| (line("a", 2), new));
        for (line, new) in third {
            assert_eq!(lines.printed.is_new(&line), new, "after a second break");
        }
    }

    #[tokio::test]
    async fn a_broken_stream_begins_again_before_its_last_line_and_forgets_the_tail() {
        let request = LogsRequest { since_ms: Some(1_000), tail: Some(3), ..LogsRequest::default() };
        let mut lines = Lines::new(request.clone(), false);
        let now = Instant::now();
        assert_eq!(lines.resumed(now), request, "the first time");
        lines.opened = Some(now);
        let later = now + Duration::from_secs(60);
        let resumed = lines.resumed(later);
        assert_eq!((resumed.since_ms, resumed.tail), (Some(61_000), Some(3)), "nothing was printed yet");
        lines.complete = Some(now + Duration::from_secs(50));
        let resumed = lines.resumed(later);
        assert_eq!((resumed.since_ms, resumed.tail), (Some(15_000), None));
    }

    #[test]
    fn each_replica_keeps_a_colour_of_its_own() {
        let mut lines = Lines::new(LogsRequest::default(), true);
        let seen = ["a", "b", "a", "c"].map(|replica| lines.colour(replica));
        assert_eq!(seen, [Some(36), Some(33), Some(36), Some(32)]);
        assert_eq!(Lines::new(LogsRequest::default(), false).colour("a"), None);
    }

    #[test]
    fn a_name_that_is_no_deployment_may_be_a_replica_or_leads_to_the_service() {
        let replica = |id: &str, deployment: &str, service: &str| Replica {
            id: id.into(),
            deployment: deployment.into(),
            service: service.into(),
            ..Replica::default()
        };
        let replicas = [replica("shop-web-0", "shop", "web"), replica("blog-web-0", "blog", "web")];
        let request_for = |name: &str| {
            of_replica(&LogsRequest { deployment: name.into(), tail: Some(3), ..LogsRequest::default() }, &replicas)
        };
        let found = request_for("shop-web-0").unwrap();
        assert_eq!((found.deployment.as_str(), found.service.as_str(), found.tail), ("shop", "web", Some(3)));
        assert_eq!(found.replica_id, "shop-web-0");
        let error = request_for("web").unwrap_err().message;
        assert!(error.ends_with("for the service: `jaco logs blog/web`, `jaco logs shop/web`"), "{error}");
        assert!(request_for("shopp").unwrap_err().message.contains("jaco get deployments"));
    }
}
