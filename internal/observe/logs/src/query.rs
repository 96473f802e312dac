//! Decides which log lines match a search. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use jaco_proto::v1;
use jaco_types::{LogStream, UserError};
use memchr::memmem::Finder;
use regex_automata::meta::Regex;
use regex_automata::util::syntax;
use serde_json::Value;

use crate::block::{Candidate, Header, Source, Span};
use crate::error::LogError;

const MAX_TEXT_BYTES: usize = 4096;
const MAX_FIELDS: usize = 16;
/// Matching time grows at most with the line length times the automaton size.
const MAX_AUTOMATON_BYTES: usize = 256 << 10;

enum Text {
    Any,
    Plain(Box<Finder<'static>>),
    Expression(Regex),
}

/// A validated search.
pub(crate) struct Query {
    deployment: String,
    service: String,
    replica: String,
    pub(crate) since_ns: u64,
    until_ns: u64,
    revision: Option<u64>,
    /// The selected output streams. Gaps (markers for missing lines) are not listed, because they always match.
    streams: Vec<LogStream>,
    text: Text,
    fields: Vec<v1::LogField>,
    pub(crate) tail: Option<u32>,
    /// The current replicas, with their services.
    replicas: BTreeMap<String, String>,
    /// The services whose former replicas count toward the `--tail` limit. `None` means all services.
    services_with_former_replicas: Option<BTreeSet<String>>,
}

impl Query {
    pub(crate) fn new(request: &v1::NodeLogSearch) -> Result<Query, UserError> {
        let search = request.search.clone().unwrap_or_default();
        if search.text.len() > MAX_TEXT_BYTES || search.fields.len() > MAX_FIELDS {
            return Err(LogError::SearchTooLarge { bytes: MAX_TEXT_BYTES, fields: MAX_FIELDS }.into());
        }
        let nanoseconds = |time_ms: u64| time_ms.saturating_mul(1_000_000);
        Ok(Query {
            deployment: request.deployment.clone(),
            service: request.service.clone(),
            replica: request.replica_id.clone(),
            since_ns: search.from_ms.map_or(0, nanoseconds),
            until_ns: search.until_ms.map_or(u64::MAX, nanoseconds),
            revision: search.revision,
            streams: streams_of(&search),
            text: text_of(&search)?,
            tail: request.tail,
            replicas: request.replicas.clone(),
            services_with_former_replicas: (!search.includes_removed)
                .then(|| request.services_without_replica.iter().cloned().collect()),
            fields: search.fields,
        })
    }

    pub(crate) fn matches_service(&self, deployment: &str, service: &str) -> bool {
        deployment == self.deployment && (self.service.is_empty() || service == self.service)
    }

    pub(crate) fn matches_replica(&self, replica: &str) -> bool {
        self.replica.is_empty() || replica == self.replica
    }

    /// Returns whether a line's source matches. A gap for a whole service has no replica, and always matches.
    fn matches_source(&self, source: &Source) -> bool {
        source.replica.is_empty()
            || (self.matches_replica(&source.replica)
                && self.revision.is_none_or(|revision| revision == source.revision))
    }

    pub(crate) fn includes_containers(&self) -> bool {
        self.streams.contains(&LogStream::Stdout)
    }

    /// Returns false if no line in the block can match.
    pub(crate) fn may_match_block(&self, header: &Header) -> bool {
        self.streams.iter().chain([&LogStream::Lost]).any(|stream| header.has(*stream))
            && header.sources.iter().any(|source| self.matches_source(source))
    }

    pub(crate) fn overlaps(&self, span: Span) -> bool {
        span.latest_ns >= self.since_ns && span.earliest_ns < self.until_ns
    }

    pub(crate) fn filters_by_text(&self) -> bool {
        !matches!(self.text, Text::Any) || !self.fields.is_empty()
    }

    /// Returns false if none of these lines can match.
    pub(crate) fn may_match(&self, lines: &[u8]) -> bool {
        match &self.text {
            Text::Plain(finder) => finder.find(lines).is_some(),
            Text::Any | Text::Expression(_) => true,
        }
    }

    /// Returns whether a line matches. A gap matches regardless of its text, because the missing lines might have
    /// matched.
    pub(crate) fn matches(&self, line: &Candidate<'_>) -> bool {
        line.time_ns >= self.since_ns
            && line.since_ns < self.until_ns
            && self.matches_source(line.source)
            && (line.stream == LogStream::Lost
                || (self.streams.contains(&line.stream) && self.has_text(line.text) && self.has_fields(line.text)))
    }

    fn has_text(&self, line: &str) -> bool {
        match &self.text {
            Text::Any => true,
            Text::Plain(finder) => finder.find(line.as_bytes()).is_some(),
            Text::Expression(expression) => expression.is_match(line),
        }
    }

    fn has_fields(&self, line: &str) -> bool {
        if self.fields.is_empty() {
            return true;
        }
        let Ok(object @ Value::Object(_)) = serde_json::from_str(line) else { return false };
        self.fields.iter().all(|field| match value_at(&object, &field.path) {
            Some(Value::String(text)) => *text == field.value,
            Some(other) => serde_json::from_str::<Value>(&field.value).is_ok_and(|wanted| wanted == *other),
            None => false,
        })
    }

    /// Returns a line's *tail group*, the set of lines that the tail limit applies to: those of one current replica, or
    /// those of all former replicas of a service. Returns `None` for lines that a tail excludes.
    pub(crate) fn tail_group<'a>(&self, service: &'a str, replica: &'a str) -> Option<&'a str> {
        if !self.replica.is_empty() || self.replicas.contains_key(replica) {
            return self.matches_replica(replica).then_some(replica);
        }
        self.services_with_former_replicas.as_ref().is_none_or(|services| services.contains(service)).then_some(service)
    }

    /// Returns all groups that a service's lines can belong to.
    pub(crate) fn tail_groups<'a>(&'a self, service: &'a str) -> Vec<&'a str> {
        if !self.replica.is_empty() {
            return vec![&self.replica];
        }
        let current = self
            .replicas
            .iter()
            .filter(|(_, replica_service)| *replica_service == service)
            .map(|(replica, _)| replica.as_str());
        current.chain(self.tail_group(service, "")).collect()
    }
}

fn streams_of(search: &v1::LogSearch) -> Vec<LogStream> {
    let streams = |source| match source {
        v1::LogSource::Containers => &[LogStream::Stdout, LogStream::Stderr][..],
        v1::LogSource::Ingress => &[LogStream::Ingress],
        v1::LogSource::Builds => &[LogStream::Build],
    };
    let sources = search.sources().chain(search.sources.is_empty().then_some(v1::LogSource::Containers));
    BTreeSet::from_iter(sources).into_iter().flat_map(streams).copied().collect()
}

fn text_of(search: &v1::LogSearch) -> Result<Text, UserError> {
    if search.text.is_empty() {
        return Ok(Text::Any);
    }
    if !search.is_expression && !search.ignores_case {
        return Ok(Text::Plain(Box::new(Finder::new(&search.text).into_owned())));
    }
    let escaped = || search.text.chars().map(|letter| format!("\\x{{{:x}}}", u32::from(letter))).collect();
    let pattern = if search.is_expression { search.text.clone() } else { escaped() };
    let built = Regex::builder()
        .syntax(syntax::Config::new().case_insensitive(search.ignores_case))
        .configure(Regex::config().nfa_size_limit(Some(MAX_AUTOMATON_BYTES)))
        .build(&pattern);
    built.map(Text::Expression).map_err(|error| {
        let Some(rendered) = error.syntax_error().map(ToString::to_string) else {
            return LogError::ExpressionTooLarge.into();
        };
        // The library's message points at the error position, and ends with the description.
        let problem = rendered.lines().last().unwrap_or_default().trim_start_matches("error: ");
        LogError::InvalidExpression(problem.to_owned()).into()
    })
}

/// Looks up a dotted path. A dot descends into an object, unless a key contains the dot.
fn value_at<'v>(value: &'v Value, path: &str) -> Option<&'v Value> {
    let object = value.as_object()?;
    let inner = |(at, _)| value_at(object.get(path.get(..at)?)?, path.get(at + 1..)?);
    object.get(path).or_else(|| path.match_indices('.').find_map(inner))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(search: v1::LogSearch) -> Result<Query, UserError> {
        Query::new(&v1::NodeLogSearch { search: Some(search), ..Default::default() })
    }

    fn finds(search: v1::LogSearch, text: &str) -> bool {
        query(search).unwrap().matches(&Candidate {
            source: &Source::default(),
            since_ns: 1,
            time_ns: 1,
            stream: LogStream::Stdout,
            text,
        })
    }

    fn text(text: &str, is_expression: bool, ignores_case: bool) -> v1::LogSearch {
        v1::LogSearch { text: text.into(), is_expression, ignores_case, ..Default::default() }
    }

    #[test]
    fn a_text_matches_literally_unless_it_is_a_regular_expression() {
        for ignores_case in [false, true] {
            assert!(finds(text("a.c (", false, ignores_case), "xa.c ("));
            assert!(!finds(text("a.c", false, ignores_case), "abc"));
            assert_eq!(finds(text("ärger", false, ignores_case), "ÄRGER"), ignores_case);
        }
        assert!(finds(text(r"^GET \S+ 5\d\d\b", true, false), "GET /ä 503 in 2 ms"));
        assert!(!finds(text("(a+)+$", true, false), &("a".repeat(100_000) + "!")), "this takes a backtracker for ever");
    }

    #[test]
    fn an_invalid_expression_is_rejected_with_its_reason() {
        for (expression, reason) in
            [("(a", "unclosed group"), ("(a{1000}){1000}", "too large"), (r"(a)\1", "backreferences")]
        {
            let error = query(text(expression, true, false)).err().unwrap();
            assert!(error.code == jaco_types::ErrorCode::ValidationFailed && error.message.contains(reason), "{error}");
            assert!(!error.message.contains('\n'));
        }
    }

    #[test]
    fn fields_are_matched_in_json_objects() {
        let line = r#"{"level":"error","http":{"status":500,"user.id":"7"},"ok":false}"#;
        let has = |path: &str, value: &str, line| {
            finds(
                v1::LogSearch {
                    fields: vec![v1::LogField { path: path.into(), value: value.into() }],
                    ..Default::default()
                },
                line,
            )
        };
        for (path, value) in [("level", "error"), ("http.status", "500"), ("http.user.id", "7"), ("ok", "false")] {
            assert!(has(path, value, line), "{path}");
        }
        assert!(!has("level", "err", line) && !has("status", "500", line) && !has("level", "error", "level error"));
    }
}
