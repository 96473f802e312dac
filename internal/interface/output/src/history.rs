//! Formats the output of `history`.

use std::fmt::Display;

use jaco_proto::v1;
use serde::Serialize;

use super::upper;
use crate::git::GitRun;
use crate::printable::Tabular;
use crate::table::{Table, or_dash};
use crate::text::{timestamp, timestamp_seconds};

/// A stored revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Revision {
    pub revision: u64,
    pub applied_at: String,
    pub identity: String,
    pub kind: String,
    pub active: bool,
    pub result: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub git_run: Option<GitRun>,
    #[serde(skip)]
    applied_at_ms: u64,
}

/// The stored revisions of a deployment, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct History {
    pub deployment: String,
    pub revisions: Vec<Revision>,
}

impl From<v1::HistoryResponse> for History {
    fn from(wire: v1::HistoryResponse) -> Self {
        let revision = |wire: v1::Revision| Revision {
            revision: wire.revision,
            applied_at: timestamp(wire.applied_at_ms),
            identity: wire.identity,
            kind: wire.kind,
            active: wire.active,
            result: wire.result,
            git_run: wire.git_run.map(Into::into),
            applied_at_ms: wire.applied_at_ms,
        };
        History { deployment: wire.deployment, revisions: wire.revisions.into_iter().map(revision).collect() }
    }
}

impl Tabular for History {
    fn layout(&self) -> Table {
        let columns = if self.revisions.iter().any(|row| row.git_run.is_some()) { 6 } else { 5 };
        let headings = ["REVISION", "APPLIED_AT", "IDENTITY", "KIND", "RESULT", "COMMIT"];
        let mut table = Table::new(&Vec::from_iter(headings.into_iter().take(columns)));
        for row in &self.revisions {
            let cells = [
                format!("{}{}", row.revision, if row.active { "*" } else { "" }),
                timestamp_seconds(row.applied_at_ms),
                row.identity.clone(),
                upper(&row.kind),
                upper(&row.result),
                or_dash(row.git_run.as_ref().map(GitRun::summary)),
            ];
            table.row(cells.into_iter().take(columns));
        }
        table
    }

    fn quiet_values(&self) -> impl Iterator<Item = impl Display> {
        self.revisions.iter().map(|row| row.revision)
    }
}
