//! Parses the options of a request from its query string and body. Performs no I/O.
//!
//! An option that the command does not consume is rejected, so that a mistyped `dry_run` cannot cause a real change.

use std::collections::BTreeMap;

use jaco_types::{ErrorCode, UserError};
use serde_json::Value;

pub(super) struct Options {
    unconsumed: Vec<(String, String)>,
    /// The option names that the command supports, for the error message about an unknown option.
    supported: Vec<&'static str>,
}

pub(super) fn usage(text: impl Into<String>) -> UserError {
    UserError::new(ErrorCode::Usage, text)
}

impl Options {
    /// Parses the options. The body is a JSON object or a form. The content type is ignored, because `curl -d` labels
    /// both as a form.
    pub(super) fn read(query: &str, body: &[u8]) -> Result<Options, UserError> {
        let mut unconsumed: Vec<_> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let body = body.trim_ascii();
        if body.starts_with(b"{") {
            let object: BTreeMap<String, Value> = serde_json::from_slice(body)
                .map_err(|error| usage(format!("the request body is not a valid JSON object: {error}")))?;
            let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            unconsumed.extend(object.into_iter().map(|(name, value)| (name, text(&value))));
        } else {
            unconsumed.extend(form_urlencoded::parse(body).into_owned());
        }
        Ok(Options { unconsumed, supported: Vec::new() })
    }

    /// Consumes all values of a repeatable option.
    pub(super) fn all(&mut self, name: &'static str) -> Vec<String> {
        self.supported.push(name);
        self.unconsumed.extract_if(.., |(unconsumed, _)| unconsumed == name).map(|(_, value)| value).collect()
    }

    /// Consumes a single-valued option. An error from `parse` describes the expected value.
    pub(super) fn one<T>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, UserError> {
        let parsed = match self.all(name).as_slice() {
            [] => return Ok(None),
            [text] => parse(text),
            [_, _, ..] => Err("must be specified only once".to_owned()),
        };
        parsed.map(Some).map_err(|advice| usage(format!("{name}: {advice}")).with("field", name))
    }

    pub(super) fn number<N: std::str::FromStr>(&mut self, name: &'static str) -> Result<Option<N>, UserError> {
        self.one(name, |text| text.parse().map_err(|_| format!("must be a non-negative integer, not {text:?}")))
    }

    /// Consumes a boolean option. A name without a value means true.
    pub(super) fn switch(&mut self, name: &'static str) -> Result<bool, UserError> {
        let parse = |text: &str| match text {
            "" | "true" => Ok(true),
            "false" => Ok(false),
            _ => Err("must be true or false".to_owned()),
        };
        Ok(self.one(name, parse)?.unwrap_or_default())
    }

    /// Rejects any option that was not consumed.
    pub(super) fn finish(&self) -> Result<(), UserError> {
        let Some((unknown, _)) = self.unconsumed.first() else { return Ok(()) };
        let supported = if self.supported.is_empty() { "none".to_owned() } else { self.supported.join(", ") };
        Err(usage(format!("unknown option {unknown:?}; supported options for this request: {supported}")))
    }
}
