//! Formats the output of `audit`.

use std::collections::BTreeMap;
use std::fmt::Display;

use jaco_proto::v1;
use serde::Serialize;

use super::{pairs, upper};
use crate::printable::{Printable, Tabular};
use crate::screen::Screen;
use crate::table::{Table, or_dash};
use crate::text::{one_line, timestamp, timestamp_seconds};
use crate::wrap::wrap;

/// An audit event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Event {
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
    pub ts: String,
    pub raft_index: u64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub payload: BTreeMap<String, String>,
    #[serde(skip)]
    ts_ms: u64,
}

impl From<v1::AuditEvent> for Event {
    fn from(wire: v1::AuditEvent) -> Self {
        Event {
            kind: wire.r#type,
            identity: Some(wire.identity).filter(|identity| !identity.is_empty()),
            ts: timestamp(wire.ts_ms),
            raft_index: wire.raft_index,
            payload: wire.payload,
            ts_ms: wire.ts_ms,
        }
    }
}

impl Event {
    fn cells(&self) -> [String; 5] {
        [
            timestamp_seconds(self.ts_ms),
            upper(&self.kind),
            or_dash(self.identity.as_ref()),
            self.raft_index.to_string(),
            pairs(&self.payload),
        ]
    }
}

/// One line of `--follow` output. The columns have fixed widths, because later lines are not known yet.
impl Printable for Event {
    fn table(&self) -> String {
        let [time, kind, identity, index, payload] = self.cells().map(|cell| one_line(&cell));
        format!("{}\n", format!("{time}   {kind:<28}   {identity:<10}   {index:<10}   {payload}").trim_end())
    }

    /// Like a table row, the line may use the full terminal width.
    fn on_screen(&self, screen: &Screen) -> String {
        wrap(&self.table(), screen.columns)
    }

    fn quiet(&self) -> String {
        format!("{}\n", one_line(&self.kind))
    }
}

/// The requested events, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct List(pub Vec<Event>);

impl Tabular for List {
    const WRAPS_LAST_COLUMN: bool = true;

    fn layout(&self) -> Table {
        let mut table = Table::new(&["TS", "TYPE", "IDENTITY", "RAFT_INDEX", "PAYLOAD"]);
        for event in &self.0 {
            table.row(event.cells());
        }
        table
    }

    fn quiet_values(&self) -> impl Iterator<Item = impl Display> {
        self.0.iter().map(|event| one_line(&event.kind))
    }
}
