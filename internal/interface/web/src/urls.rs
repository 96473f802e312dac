//! Parses query strings and forms, and builds the URLs of dashboard pages. Performs no I/O.

use jaco_types::{ErrorCode, UserError};

/// The fields of a query string or a form.
#[derive(Debug, Clone, Default)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    pub(crate) fn parse(encoded: &[u8]) -> Query {
        Query(form_urlencoded::parse(encoded).into_owned().collect())
    }

    /// Returns the value of a field, or an empty string if it is missing.
    pub(crate) fn text(&self, key: &str) -> String {
        self.0.iter().find(|(name, _)| name == key).map(|(_, value)| value.clone()).unwrap_or_default()
    }
}

pub(crate) fn number<N: std::str::FromStr>(what: &str, text: &str) -> Result<N, UserError> {
    text.parse()
        .map_err(|_| UserError::new(ErrorCode::Usage, format!("{what} must be a non-negative integer, not {text:?}")))
}

pub(crate) fn no_such_page() -> UserError {
    UserError::new(ErrorCode::RouteNotFound, "dashboard page not found")
}

/// Builds a URL from a path and the fields that are not empty.
pub(crate) fn link<Value: AsRef<str>>(path: &str, fields: &[(&str, Value)]) -> String {
    let non_empty = fields.iter().filter(|(_, value)| !value.as_ref().is_empty());
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(non_empty).finish();
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}

pub(crate) fn deployment(name: &str) -> String {
    format!("/deployments/{}", String::from_iter(form_urlencoded::byte_serialize(name.as_bytes())))
}

pub(crate) fn revision(name: &str, number: u64) -> String {
    format!("{}/revisions/{number}", deployment(name))
}

pub(crate) fn git_run(name: &str, number: u64) -> String {
    format!("{}/runs/{number}", deployment(name))
}

pub(crate) fn logs(deployment: &str, service: &str) -> String {
    link("/logs", &[("deployment", deployment), ("service", service)])
}
