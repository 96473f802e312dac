//! Formats the output of `events`: audit log entries and recent replica state changes.

use std::cmp::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jaco_proto::v1;
use jaco_types::UserError;
use serde::Serialize;

use super::{pairs, replica_state, upper};
use crate::printable::Printable;
use crate::screen::Screen;
use crate::table::Table;
use crate::text::{age, one_line, timestamp, timestamp_seconds};
use crate::wrap::wrap;

/// An audit event or a replica state change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Event {
    pub ts: String,
    /// A replica, a node, a deployment or an operator.
    pub object: String,
    /// The replica's new state, or the type of the audit event.
    pub event: String,
    /// Human-readable details.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub details: String,
    #[serde(skip)]
    pub ts_ms: u64,
}

impl Event {
    fn new(ts_ms: u64, object: &str, event: &str, details: String) -> Self {
        Event { ts: timestamp(ts_ms), object: object.to_owned(), event: event.to_owned(), details, ts_ms }
    }

    /// Orders events by time, and then by object.
    pub fn order(&self, other: &Event) -> Ordering {
        (self.ts_ms, &self.object).cmp(&(other.ts_ms, &other.object))
    }

    /// Returns the recent state changes of a replica.
    pub fn of_replica(replica: &v1::Replica) -> Result<Vec<Event>, UserError> {
        let to_event = |change: &v1::StateChange| {
            let cause = change.code.as_ref().map(|code| format!("{code} "));
            let details = format!("{}on {}", cause.unwrap_or_default(), replica.host);
            Ok(Event::new(change.at_ms, &replica.id, replica_state(change.state)?.as_str(), details))
        };
        replica.state_history.iter().map(to_event).collect()
    }
}

/// The payload keys that can identify an audit event's object, most specific first.
const OBJECT_KEYS: [&str; 8] =
    ["domain", "volume", "secret", "replica_id", "replica", "deployment", "hostname", "identity"];

impl From<v1::AuditEvent> for Event {
    fn from(wire: v1::AuditEvent) -> Self {
        let mut payload = wire.payload;
        let object = OBJECT_KEYS.iter().find_map(|key| payload.remove(*key)).unwrap_or_else(|| "cluster".to_owned());
        if payload.get("deployment").is_some_and(|deployment| object.starts_with(deployment.as_str())) {
            payload.remove("deployment");
        }
        if !wire.identity.is_empty() && wire.identity != "system" {
            payload.insert("by".to_owned(), wire.identity);
        }
        Event::new(wire.ts_ms, &object, &wire.r#type, pairs(&payload))
    }
}

/// One line of `--follow` output. The columns have fixed widths, because later lines are not known yet.
impl Printable for Event {
    fn table(&self) -> String {
        let cells =
            [timestamp_seconds(self.ts_ms), one_line(&self.object), upper(&self.event), one_line(&self.details)];
        let [time, object, event, details] = cells;
        format!("{}\n", format!("{time}   {object:<24}   {event:<14}   {details}").trim_end())
    }

    /// Like a table row, the line may use the full terminal width.
    fn on_screen(&self, screen: &Screen) -> String {
        wrap(&self.table(), screen.columns)
    }

    fn quiet(&self) -> String {
        format!("{}\n", one_line(&self.event))
    }
}

/// Events, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct List(pub Vec<Event>);

impl List {
    fn layout(&self) -> Table {
        let mut table = Table::new(&["TIME", "OBJECT", "EVENT", "DETAILS"]);
        for event in &self.0 {
            let time = timestamp_seconds(event.ts_ms);
            table.row([time, event.object.clone(), upper(&event.event), event.details.clone()]);
        }
        table
    }
}

impl Printable for List {
    fn table(&self) -> String {
        self.layout().render()
    }

    /// Shows ages instead of timestamps, to leave more space for the details.
    fn on_screen(&self, screen: &Screen) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut table = Table::new(&["AGE", "OBJECT", "EVENT", "DETAILS"]);
        for event in &self.0 {
            let elapsed = age(now.saturating_sub(Duration::from_millis(event.ts_ms)));
            table.row([elapsed, event.object.clone(), upper(&event.event), event.details.clone()]);
        }
        table.fit_and_wrap(screen)
    }

    fn quiet(&self) -> String {
        self.0.iter().map(Printable::quiet).collect()
    }
}
