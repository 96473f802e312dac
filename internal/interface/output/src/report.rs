//! Formats errors and warnings as JSON.

use std::collections::BTreeMap;

use jaco_types::UserError;
use serde::Serialize;

/// A machine-readable error.
#[derive(Serialize)]
struct ErrorReport<'a> {
    error: ErrorObject<'a>,
}

#[derive(Serialize)]
struct ErrorObject<'a> {
    code: &'a str,
    message: &'a str,
    details: &'a BTreeMap<String, String>,
    exit_code: u8,
    retryable: bool,
}

/// A machine-readable warning.
#[derive(Serialize)]
struct WarningReport<'a> {
    warning: WarningObject<'a>,
}

#[derive(Serialize)]
struct WarningObject<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<&'a str>,
    message: &'a str,
}

/// Formats an error as one line of JSON.
pub fn json_error(error: &UserError, exit_code: u8) -> String {
    let UserError { code, message, details } = error;
    let error = ErrorObject { code: code.as_str(), message, details, exit_code, retryable: code.retryable() };
    serde_json::json!(ErrorReport { error }).to_string()
}

/// Formats a warning as one line of JSON.
pub fn json_warning(code: Option<&str>, message: &str) -> String {
    serde_json::json!(WarningReport { warning: WarningObject { code, message } }).to_string()
}
