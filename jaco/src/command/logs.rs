//! Implements `logs`, which prints, searches and follows container logs.

mod lines;
mod purge;

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use jaco_proto::v1::{GetReplicasRequest, LogField, LogSearch, LogSource, LogsRequest, Replica};
use jaco_types::{ErrorCode, UserError};

use super::{NORMAL_TIMEOUT, ServiceReference, parse_deployment_or_service};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::text::{duration, parse_duration, parse_time};
use lines::{DEFAULT_SINCE, Lines, millis};

/// Arguments of `logs`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, disable_help_subcommand = true)]
#[command(after_help = "\
\
Examples:
  jaco logs shop -f                 follow the logs of all services
  jaco logs shop/web --tail 100     show the last 100 lines of each replica
  jaco logs shop --grep Error -t    search the logs, and show timestamps
  jaco logs shop --source ingress   show failed requests
  jaco logs shop --since 2h --until 1h --field level=error

A search includes the logs of removed containers and nodes.")]
pub struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// A deployment, one of its services, or a replica ID.
    #[arg(required = true, value_name = "DEPLOYMENT[/SERVICE]|REPLICA", value_parser = parse_deployment_or_service)]
    target: Option<ServiceReference>,
    /// Follow log output.
    #[arg(short, long)]
    follow: bool,
    /// Show logs since an age such as 1h30m, or a time such as "2026-12-29 14:05" (UTC) [default: 5m; all with --tail
    /// or a search].
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    since: Option<Since>,
    /// Show logs before this age or time.
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "follow")]
    until: Option<u64>,
    /// Number of lines to show from the end of each replica's log, or `all`.
    #[arg(short = 'n', long, value_name = "N", value_parser = parse_tail)]
    tail: Option<u32>,
    /// Only show logs from this revision.
    #[arg(long, value_name = "N", value_parser = parse_revision)]
    revision: Option<u64>,
    /// Only show lines that contain this text.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    grep: Option<String>,
    /// Treat the --grep text as a regular expression.
    #[arg(short = 'E', long, requires = "grep")]
    regex: bool,
    /// Ignore case in the --grep text.
    #[arg(short, long, requires = "grep")]
    ignore_case: bool,
    /// Only show JSON lines with this field value, such as http.status=500.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_field)]
    field: Vec<LogField>,
    /// Log sources, comma-separated; ingress logs 5xx responses [default: containers].
    #[arg(long, value_enum, value_delimiter = ',')]
    source: Vec<Source>,
    /// Show timestamps.
    #[arg(short, long)]
    timestamps: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Remove a leaked secret, or all lines, from the stored logs.
    Purge(purge::Arguments),
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Source {
    Containers,
    Ingress,
    Builds,
}

impl Source {
    fn to_wire(self) -> LogSource {
        match self {
            Source::Containers => LogSource::Containers,
            Source::Ingress => LogSource::Ingress,
            Source::Builds => LogSource::Builds,
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Since {
    /// An age, measured on the daemon's clock.
    Age(Duration),
    /// Milliseconds since the Unix epoch.
    Time(u64),
}

fn parse_since(text: &str) -> Result<Since, String> {
    parse_duration(text).map(Since::Age).or_else(|_| parse_time(text).map(Since::Time))
}

/// The value that represents `--tail all`.
const ALL_LINES: u32 = u32::MAX;

fn parse_tail(text: &str) -> Result<u32, &'static str> {
    if text == "all" {
        return Ok(ALL_LINES);
    }
    text.parse().map_err(|_| "expected a number of lines, or `all`")
}

fn parse_revision(text: &str) -> Result<u64, &'static str> {
    text.parse().ok().filter(|revision| *revision > 0).ok_or("revisions start at 1; run `jaco history` to list them")
}

fn parse_field(text: &str) -> Result<LogField, &'static str> {
    let (path, value) = jaco_text::parse_field(text)?;
    Ok(LogField { path: path.to_owned(), value: value.to_owned() })
}

/// Rewrites `logs purge …` as a request for the logs of a deployment named `purge`. Used if the words do not parse as a
/// purge.
pub fn purge_as_deployment(words: &[OsString]) -> Option<Vec<OsString>> {
    let at = words.windows(2).position(|pair| pair == ["logs", "purge"])? + 1;
    let mut words = words.to_vec();
    let name = words.remove(at);
    words.extend(["--".into(), name]);
    Some(words)
}

/// Default timeout without `--follow`.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Default timeout for a search, which may read all stored logs.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(600);

impl Arguments {
    /// Returns a hint about the likely cause when a search finds nothing.
    fn hint_for_no_match(&self, now_ms: u64) -> &'static str {
        let looks_like_regex = |text: &String| ["|", ".*", "\\", "[0-9]"].iter().any(|sign| text.contains(sign));
        if matches!(self.since, Some(Since::Time(from_ms)) if from_ms > now_ms) {
            "; --since is in the future (a time without a time zone is UTC)"
        } else if !self.regex && self.grep.as_ref().is_some_and(looks_like_regex) {
            "; use --regex to search for a regular expression"
        } else if !self.field.is_empty() && !self.source.iter().any(|source| matches!(source, Source::Ingress)) {
            "; use --source ingress to search failed requests"
        } else if self.revision.is_some() {
            "; run `jaco history` to list revisions"
        } else {
            ""
        }
    }

    /// Returns whether the arguments use filters that a release without stored logs would ignore.
    fn is_search(&self) -> bool {
        let has_time = self.until.is_some() || matches!(self.since, Some(Since::Time(_)));
        has_time || self.revision.is_some() || self.grep.is_some() || !self.field.is_empty() || !self.source.is_empty()
    }

    fn request(&self, target: &ServiceReference) -> Result<LogsRequest, UserError> {
        let (age, from_ms) = match self.since {
            Some(Since::Age(age)) => (Some(age), None),
            Some(Since::Time(from_ms)) => (Some(Duration::MAX), Some(from_ms)),
            None => ((self.tail.is_some() || self.is_search()).then_some(Duration::MAX), None),
        };
        let start_ms = from_ms.or_else(|| age.map(|age| crate::text::now_ms().saturating_sub(millis(age))));
        if start_ms.zip(self.until).is_some_and(|(start_ms, until_ms)| until_ms <= start_ms) {
            return Err(UserError::new(
                ErrorCode::Usage,
                "--until must be later than --since, for example --since 2h --until 1h",
            ));
        }
        let search = LogSearch {
            from_ms,
            until_ms: self.until,
            revision: self.revision,
            text: self.grep.clone().unwrap_or_default(),
            is_expression: self.regex,
            ignores_case: self.ignore_case,
            fields: self.field.clone(),
            // Without search flags, the command must still fail for a deleted deployment, as in earlier releases.
            includes_removed: self.is_search(),
            after: None,
            sources: self.source.iter().map(|source| source.to_wire().into()).collect(),
        };
        Ok(LogsRequest {
            deployment: target.deployment.clone(),
            service: target.service.clone(),
            follow: false,
            since_ms: age.map(millis),
            tail: self.tail.filter(|tail| *tail != ALL_LINES),
            replica_id: String::new(),
            search: Some(search),
        })
    }
}

/// Prints a sandbox's log from the beginning.
pub(super) async fn run_for_sandbox(
    id: &str,
    follow: bool,
    tail: Option<u32>,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let since_ms = Some(millis(Duration::MAX));
    let search = Some(LogSearch::default());
    let request = LogsRequest { replica_id: id.to_owned(), since_ms, tail, search, ..LogsRequest::default() };
    let mut lines = Lines::new(request, console::colors_enabled());
    let client = invocation.connect().await?;
    lines.is_sandbox = true;
    let deadline = if follow { invocation.deadline_if_given() } else { invocation.deadline(READ_TIMEOUT) };
    let result = lines.read_existing(&client, deadline, invocation).await;
    if follow {
        return lines.follow_after(result, &client, invocation, deadline).await;
    }
    if result.is_ok() && lines.has_no_output() {
        invocation.note("Note: the log is empty; only the output of the template's `command` is logged");
    }
    result
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let target = match (&arguments.command, &arguments.target) {
        (Some(Command::Purge(purge)), _) => return purge::run(purge, invocation).await,
        (None, Some(target)) => target,
        (None, None) => return Err(UserError::new(ErrorCode::Usage, "specify a deployment").into()),
    };
    let mut lines = Lines::new(arguments.request(target)?, console::colors_enabled());
    (lines.is_search, lines.shows_time) = (arguments.is_search(), arguments.timestamps);
    let client = invocation.connect().await?;
    let default_timeout = if arguments.is_search() { SEARCH_TIMEOUT } else { READ_TIMEOUT };
    let deadline = if arguments.follow { invocation.deadline_if_given() } else { invocation.deadline(default_timeout) };
    let mut result = lines.read_existing(&client, deadline, invocation).await;
    if let Err(Failure::Errors(errors)) = &result
        && let [error] = errors.as_slice()
        && error.code == ErrorCode::DeploymentNotFound
        && target.service.is_empty()
    {
        let replicas =
            client.get_replicas(GetReplicasRequest::default(), invocation.deadline(NORMAL_TIMEOUT)).await?.replicas;
        result = match replica_request(&lines.request, &replicas) {
            Ok(request) => {
                lines.request = request;
                lines.read_existing(&client, deadline, invocation).await
            }
            Err(error) => return Err(with_hint_for_removed(error, arguments).into()),
        };
    }
    if let Err(Failure::Errors(errors)) = &mut result {
        *errors = errors.drain(..).map(|error| with_hint_for_removed(error, arguments)).collect();
    }
    if arguments.follow {
        return lines.follow_after(result, &client, invocation, deadline).await;
    }
    result?;
    if lines.has_printed_nothing() && arguments.is_search() {
        invocation
            .note(&format!("Note: no stored log lines match{}", arguments.hint_for_no_match(crate::text::now_ms())));
    } else if lines.has_no_output() && arguments.tail.is_none() {
        let since = duration(lines.request.since_ms.map_or(DEFAULT_SINCE, Duration::from_millis));
        invocation.note(&format!("Note: no log output in the last {since}; use --tail 100 to see older lines"));
    }
    Ok(())
}

/// Adds a hint that only a search finds deleted deployments and services, whose logs may still be stored.
fn with_hint_for_removed(mut error: UserError, arguments: &Arguments) -> UserError {
    if matches!(error.code, ErrorCode::UnknownService | ErrorCode::DeploymentNotFound) && !arguments.is_search() {
        error.message += "; add `--source containers,builds` to search the logs of a deleted deployment or service";
    }
    error
}

/// Builds the request for a single replica, when the name matches a replica rather than a deployment.
fn replica_request(request: &LogsRequest, replicas: &[Replica]) -> Result<LogsRequest, UserError> {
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
    let suggestion = match commands.as_slice() {
        [] if name == "purge" => "to purge logs, specify a deployment, as in `jaco logs purge shop`".to_owned(),
        [] => "run `jaco get deployments` to list deployments".to_owned(),
        commands => format!("for the service with that name, run {}", commands.join(", ")),
    };
    let text = format!("no deployment or replica named {name} found; {suggestion}");
    Err(UserError::new(ErrorCode::DeploymentNotFound, text).with("deployment", name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(flags: &str) -> Result<Arguments, clap::Error> {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            arguments: Arguments,
        }
        let words = ["logs", "shop"].into_iter().chain(flags.split(' '));
        <Line as clap::Parser>::try_parse_from(words).map(|line| line.arguments)
    }

    #[test]
    fn a_tail_of_all_lines_has_no_limit_of_count_or_age() {
        let arguments = parse("--tail all").unwrap();
        let request = arguments.request(arguments.target.as_ref().unwrap()).unwrap();
        assert_eq!((request.tail, request.since_ms), (None, Some(u64::MAX)));
    }

    #[test]
    fn invalid_value_is_rejected_with_a_hint() {
        for (flags, suggestion) in
            [("--tail many", "or `all`"), ("--revision 0", "`jaco history`"), ("--field a!=b", "support only equality")]
        {
            assert!(parse(flags).unwrap_err().to_string().contains(suggestion), "{flags}");
        }
    }

    #[test]
    fn empty_search_hints_at_the_likely_cause() {
        for (flags, hint) in [
            ("--since 2027-01-01T00:00:00Z --grep a|b", "is UTC)"),
            ("--since 2020-01-01T00:00:00Z --grep a|b", "use --regex to search for a regular expression"),
            ("--field status=502", "--source ingress to search failed requests"),
            ("--revision 99", "to list revisions"),
        ] {
            assert!(parse(flags).unwrap().hint_for_no_match(1_700_000_000_000).ends_with(hint), "{flags}");
        }
    }

    #[test]
    fn unknown_deployment_name_selects_a_replica_or_suggests_a_service() {
        let replica = |id: &str, deployment: &str, service: &str| Replica {
            id: id.into(),
            deployment: deployment.into(),
            service: service.into(),
            ..Replica::default()
        };
        let replicas = [replica("shop-web-0", "shop", "web"), replica("blog-web-0", "blog", "web")];
        let request_for = |name: &str| {
            replica_request(
                &LogsRequest { deployment: name.into(), tail: Some(3), ..LogsRequest::default() },
                &replicas,
            )
        };
        let found = request_for("shop-web-0").unwrap();
        assert_eq!((found.deployment.as_str(), found.service.as_str(), found.tail), ("shop", "web", Some(3)));
        assert_eq!(found.replica_id, "shop-web-0");
        let error = request_for("web").unwrap_err().message;
        assert!(
            error.ends_with("for the service with that name, run `jaco logs blog/web`, `jaco logs shop/web`"),
            "{error}"
        );
        assert!(request_for("shopp").unwrap_err().message.contains("jaco get deployments"));
    }
}
