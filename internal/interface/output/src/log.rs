//! Formats the output of `logs`.

use jaco_proto::v1;
use serde::Serialize;

use crate::printable::Printable;
use crate::screen::Screen;
use crate::text::timestamp;

/// A line of a container's output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Line {
    pub replica_id: String,
    pub host: String,
    pub stream: String,
    pub ts: String,
    pub line: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Whether to prefix the line with its timestamp.
    #[serde(skip)]
    pub shows_time: bool,
    /// The ANSI color code that identifies the replica.
    #[serde(skip)]
    pub colour: Option<u8>,
}

impl From<v1::LogLine> for Line {
    fn from(wire: v1::LogLine) -> Self {
        Line {
            replica_id: wire.replica_id,
            host: wire.host,
            stream: wire.stream,
            ts: timestamp(wire.ts_ms),
            line: wire.line,
            service: Some(wire.service).filter(|service| !service.is_empty()),
            revision: Some(wire.revision).filter(|revision| *revision != 0),
            shows_time: false,
            colour: None,
        }
    }
}

impl Printable for Line {
    fn table(&self) -> String {
        let time = if self.shows_time { format!("{} ", self.ts) } else { String::new() };
        // For an ingress line, the host is the ingress node, and the line itself names the replica.
        let name = if self.stream == "ingress" { &self.stream } else { &self.replica_id };
        let prefix = format!("{time}[{name}@{}]", self.host);
        match self.colour {
            // Reset the color first, because the previous line may have left one set.
            Some(color) => format!("\x1b[0;{color}m{prefix}\x1b[0m {}\n", self.line),
            None => format!("{prefix} {}\n", self.line),
        }
    }

    /// A container's output is never wrapped.
    fn on_screen(&self, _screen: &Screen) -> String {
        self.table()
    }

    fn quiet(&self) -> String {
        self.table()
    }
}
