//! Formats the details of a preview deployment.

use jaco_proto::v1;
use serde::Serialize;

use crate::text::{one_line, timestamp_seconds};

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Preview {
    pub original: String,
    pub expires_at: String,
    pub urls: Vec<String>,
    pub asleep: bool,
    /// The Git branch that the preview follows, and with which it is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub branch: Option<String>,
}

impl From<v1::Preview> for Preview {
    fn from(wire: v1::Preview) -> Self {
        let expires_at = timestamp_seconds(wire.expires_at_ms);
        let branch = (!wire.branch.is_empty()).then_some(wire.branch);
        Preview { original: wire.original, expires_at, urls: wire.urls, asleep: wire.is_asleep, branch }
    }
}

impl Preview {
    fn end(&self) -> String {
        let with_branch = |branch: &String| format!("once the branch {} is deleted", one_line(branch));
        self.branch.as_ref().map_or_else(|| format!("at {}", self.expires_at), with_branch)
    }

    /// Returns the lines printed after an apply. Each URL is on its own line, so that it can be copied.
    pub(crate) fn lines(&self, name: &str) -> String {
        let urls = String::from_iter(self.urls.iter().map(|url| one_line(url) + "\n"));
        format!("Preview {name} will be deleted with its data {}\n{urls}", self.end())
    }

    /// Returns the line shown in `status`.
    pub(crate) fn status_line(&self, name: &str) -> String {
        format!("{name} {}will be deleted {}", if self.asleep { "is asleep, and " } else { "" }, self.end())
    }
}
