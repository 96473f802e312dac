//! Formats notes and warnings about a manifest or how it is served.

use std::collections::BTreeMap;

use jaco_proto::{remark_severity, v1};
use jaco_types::{ErrorCode, UserError};
use serde::Serialize;

use super::newer_daemon_error;
use crate::text::one_line;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Remark {
    /// `note` or `warning`.
    pub severity: &'static str,
    /// The error code of the finding.
    pub code: String,
    /// What was found, and what to do about it.
    pub message: String,
    /// Additional details by key.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub details: BTreeMap<String, String>,
}

impl TryFrom<v1::Remark> for Remark {
    type Error = UserError;

    fn try_from(wire: v1::Remark) -> Result<Self, UserError> {
        let severity = remark_severity(&wire).map_err(|unknown| newer_daemon_error(&unknown))?;
        Ok(Remark { severity, code: wire.code, message: wire.message, details: wire.details })
    }
}

impl Remark {
    /// Creates a client-side remark that does not refer to a location in the files.
    pub fn plain(severity: &'static str, message: String) -> Self {
        Remark { severity, code: ErrorCode::ValidationFailed.as_str().to_owned(), message, details: BTreeMap::new() }
    }

    /// Whether `other` reports the same finding. The client and the daemon check the same content, but use different
    /// file names.
    pub fn is_duplicate_of(&self, other: &Remark) -> bool {
        let subject = |remark: &Remark| (remark.details.get("service").cloned(), remark.details.get("field").cloned());
        let is_unset = |remark: &Remark| remark.severity == "note" && remark.details.contains_key("variable");
        self.message == other.message
            || (is_unset(self) && other.details.get("feature").is_some_and(|feature| feature == "environment.unset"))
            || (self.code == other.code && subject(self) == subject(other) && subject(self) != (None, None))
    }

    /// Returns the line to print to standard error.
    pub fn line(&self) -> String {
        let label = if self.severity == "warning" { "Warning" } else { "Note" };
        format!("{label}: {}", one_line(&self.message))
    }
}

pub fn remarks(wire: Vec<v1::Remark>) -> Result<Vec<Remark>, UserError> {
    wire.into_iter().map(Remark::try_from).collect()
}
