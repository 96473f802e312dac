//! Translates an HTTP API request into the corresponding API call. Performs no I/O.

use http::Method;
use jaco_proto::v1::{self, LogSource, ServiceChange};
use jaco_text::{parse_field, parse_time};
use jaco_types::{ErrorCode, UserError};

use super::options::{Options, usage};
use crate::responses::ALLOWED_METHODS;

#[derive(Debug, PartialEq)]
pub(super) enum Command {
    Status(v1::StatusRequest),
    Problems(v1::StatusRequest),
    Logs(v1::LogsRequest),
    ChangeServices(v1::ChangeServicesRequest),
    Rollback(v1::RollbackRequest),
}

const PREFIX: &str = "/api/v1/";

/// Each command with its HTTP method and the path syntax that follows it.
const ENDPOINTS: [(&str, Method, &str); 6] = [
    ("status", Method::GET, "[/DEPLOYMENT[/SERVICE]]"),
    ("problems", Method::GET, "[/DEPLOYMENT]"),
    ("logs", Method::GET, "/DEPLOYMENT[/SERVICE]"),
    ("scale", Method::POST, "/DEPLOYMENT/SERVICE?replicas=N"),
    ("restart", Method::POST, "/DEPLOYMENT[/SERVICE]"),
    ("rollback", Method::POST, "/DEPLOYMENT"),
];

impl Command {
    pub(super) fn read(method: &Method, path: &str, mut options: Options) -> Result<Command, UserError> {
        let mut segments = path.strip_prefix(PREFIX).unwrap_or_default().split('/');
        let verb = segments.next().unwrap_or_default();
        let names = Vec::from_iter(segments);
        let Some((_, expected_method, path_syntax)) = ENDPOINTS.into_iter().find(|(known, ..)| *known == verb) else {
            let verbs = ENDPOINTS.map(|(verb, ..)| verb).join(", ");
            return Err(UserError::new(
                ErrorCode::RouteNotFound,
                format!("unknown endpoint; {PREFIX} must be followed by one of {verbs}"),
            ));
        };
        let usage_error = || usage(format!("invalid request; use {expected_method} {PREFIX}{verb}{path_syntax}"));
        if *method != expected_method {
            return Err(usage_error().with(ALLOWED_METHODS, &expected_method));
        }
        // An empty name, such as from an unset variable, must not select all services.
        if names.contains(&"") {
            return Err(usage_error());
        }
        let name = |position: usize| names.get(position).copied().unwrap_or_default().to_owned();
        let deployment = name(0);
        let service = name(1);
        let command = match (verb, names.len()) {
            ("status", 0..=2) => Command::Status(v1::StatusRequest { deployment, service }),
            ("problems", 0..=1) => Command::Problems(v1::StatusRequest { deployment, service }),
            ("logs", 1..=2) => Command::Logs(v1::LogsRequest { deployment, service, ..logs(&mut options)? }),
            ("scale", 2) => {
                let count = options.number("replicas")?;
                let split_data = options.switch("split_data")?;
                options.finish()?;
                let replicas = [(service, count.ok_or_else(usage_error)?)].into();
                let change = ServiceChange::Scale.into();
                Command::ChangeServices(v1::ChangeServicesRequest {
                    deployment,
                    change,
                    replicas,
                    split_data,
                    ..Default::default()
                })
            }
            ("restart", 1..=2) => {
                let services = if service.is_empty() { Vec::new() } else { vec![service] };
                let change = ServiceChange::Restart.into();
                Command::ChangeServices(v1::ChangeServicesRequest {
                    deployment,
                    change,
                    services,
                    ..Default::default()
                })
            }
            ("rollback", 1) => {
                let to = options.number("to")?;
                let dry_run = options.switch("dry_run")?;
                Command::Rollback(v1::RollbackRequest { deployment, to, dry_run, request_id: None })
            }
            _ => return Err(usage_error()),
        };
        options.finish()?;
        Ok(command)
    }
}

/// Builds a logs request. The options match the flags of `jaco logs` and have the same defaults.
fn logs(options: &mut Options) -> Result<v1::LogsRequest, UserError> {
    let follow = options.switch("follow")?;
    let tail = options.number("tail")?;
    let sources = options.all("source");
    let mut search = v1::LogSearch {
        from_ms: options.one("since", parse_time)?,
        until_ms: options.one("until", parse_time)?,
        revision: options.number("revision")?,
        text: options.one("grep", |text| Ok(text.to_owned()))?.unwrap_or_default(),
        is_expression: options.switch("regex")?,
        ignores_case: options.switch("ignore_case")?,
        fields: options.all("field").iter().map(|text| field(text)).collect::<Result<_, _>>()?,
        sources: sources.iter().flat_map(|list| list.split(',')).map(source).collect::<Result<_, _>>()?,
        ..Default::default()
    };
    if follow && search.until_ms.is_some() {
        return Err(usage("follow and until are mutually exclusive"));
    }
    if search.from_ms.zip(search.until_ms).is_some_and(|(from_ms, until_ms)| until_ms <= from_ms) {
        return Err(usage("until must be later than since, as in since=2h&until=1h"));
    }
    search.includes_removed = search != v1::LogSearch::default();
    // Without `since_ms`, the daemon sends only the last five minutes.
    let since_ms = (search.includes_removed || tail.is_some()).then_some(u64::MAX);
    Ok(v1::LogsRequest { follow, tail, since_ms, search: Some(search), ..Default::default() })
}

fn field(text: &str) -> Result<v1::LogField, UserError> {
    let (path, value) = parse_field(text).map_err(|advice| usage(format!("field: {advice}")))?;
    Ok(v1::LogField { path: path.to_owned(), value: value.to_owned() })
}

fn source(text: &str) -> Result<i32, UserError> {
    match text {
        "containers" => Ok(LogSource::Containers.into()),
        "ingress" => Ok(LogSource::Ingress.into()),
        "builds" => Ok(LogSource::Builds.into()),
        _ => Err(usage("source: must be containers, ingress or builds")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str, body: &str) -> Result<Command, UserError> {
        let (method, address) = line.split_once(' ').unwrap();
        let (path, query) = address.split_once('?').unwrap_or((address, ""));
        Command::read(&method.parse().unwrap(), &format!("{PREFIX}{path}"), Options::read(query, body.as_bytes())?)
    }

    #[test]
    fn an_option_may_be_in_the_query_a_form_or_json() {
        let expected_method = read("POST scale/shop/web?replicas=3", "").unwrap();
        assert!(matches!(&expected_method, Command::ChangeServices(request) if request.replicas["web"] == 3));
        for body in ["replicas=3", r#" {"replicas": 3}"#, r#"{"replicas": "3"}"#] {
            assert_eq!(read("POST scale/shop/web", body).unwrap(), expected_method, "{body}");
        }
    }

    #[test]
    fn an_ambiguous_request_is_rejected_with_the_correct_usage() {
        for (line, body, advice) in [
            ("GET restart/shop", "", "POST /api/v1/restart/DEPLOYMENT[/SERVICE]"),
            ("POST restart/shop/", "", "POST /api/v1/restart/"),
            ("POST restart", "", "POST /api/v1/restart/"),
            ("POST restart/shop", "service=web", "for this request: none"),
            ("POST rollback/shop/web", "", "POST /api/v1/rollback/DEPLOYMENT"),
            ("POST rollback/shop?dry-run", "", "for this request: to, dry_run"),
            ("POST rollback/shop?dry_run=yes", "", "true or false"),
            ("POST rollback/shop?to=", "", "non-negative integer"),
            ("POST rollback/shop", r#"{"to": null}"#, "non-negative integer"),
            ("POST scale/shop/web", "", "?replicas=N"),
            ("POST scale/shop/web", "replica=1", "for this request: replicas"),
            ("POST scale/shop/web?replicas=1", "replicas=2", "once"),
            ("POST scale/shop/web", "{replicas: 2}", "not a valid JSON object"),
            ("POST delete/shop", "", "status, problems, logs"),
            ("GET logs/shop?since=soon", "", "an age such as 2h"),
            ("GET logs/shop?since=1h&until=2h", "", "later than since"),
            ("GET logs/shop?follow&until=2h", "", "mutually exclusive"),
            ("GET logs/shop?field=a!=b", "", "field: field filters support only equality"),
            ("GET logs/shop?source=all", "", "containers, ingress"),
        ] {
            let message = read(line, body).unwrap_err().message;
            assert!(message.contains(advice), "{line} {body}: {message}");
        }
    }

    #[test]
    fn every_released_request_is_still_accepted() {
        for line in include_str!("../../../../../tests/released/interface/http-api.txt").lines() {
            assert!(read(line, "").is_ok(), "{line}");
        }
    }

    #[test]
    fn a_search_or_a_tail_looks_back_further_than_five_minutes() {
        for (query, since_ms, includes_removed) in
            [("follow", None, false), ("tail=3", Some(u64::MAX), false), ("field=a=b&field=c=d", Some(u64::MAX), true)]
        {
            let Ok(Command::Logs(request)) = read(&format!("GET logs/shop?{query}"), "") else { panic!("{query}") };
            assert_eq!((request.since_ms, request.search.unwrap().includes_removed), (since_ms, includes_removed));
        }
    }
}
