//! Writes the log to the systemd journal, using its native protocol.
//!
//! Each event field becomes a journal field, for filtering, and is also included in the message text, for reading.

use std::fmt::{self, Write};
use std::io;
use std::os::unix::net::UnixDatagram;

use jaco_data_plane::{LogRecord, LogSender};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// The journal's socket.
const SOCKET: &str = "/run/systemd/journal/socket";

/// Maximum sizes of the message text and of each field. An entry must fit into one datagram of about 200 KiB.
const MAX_TEXT_BYTES: usize = 32 * 1024;
const MAX_FIELD_BYTES: usize = 4 * 1024;

/// The fields that hold the reason for a message. They directly follow it in the text.
const REASONS: [&str; 2] = ["error", "reason"];

/// Sends each event as one entry.
#[derive(Debug)]
pub(super) struct Journal {
    socket: UnixDatagram,
    /// Set in the data plane, whose entries the daemon writes while it is responding.
    daemon: Option<LogSender>,
}

impl Journal {
    /// Fails if there is no journal.
    pub(super) fn open(daemon: Option<LogSender>) -> io::Result<Journal> {
        let journal = Journal { socket: UnixDatagram::unbound()?, daemon };
        // The journal ignores an empty entry, so this only tests whether the journal exists.
        journal.socket.send_to(&[], SOCKET)?;
        Ok(journal)
    }

    pub(super) fn write(&self, entry: &[u8]) {
        // A failure cannot be reported, because it would have to be logged.
        let _ = self.socket.send_to(entry, SOCKET);
    }
}

impl<S: Subscriber> Layer<S> for Journal {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let entry = entry(event.metadata(), &fields);
        if !self.daemon.as_ref().is_some_and(|daemon| daemon.send(LogRecord::Journal(entry.clone()))) {
            self.write(&entry);
        }
    }
}

/// An event's message, and its other fields in order.
#[derive(Debug, Default)]
struct Fields {
    message: String,
    others: Vec<(&'static str, String)>,
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.to_owned());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format!("{value:?}"));
    }
}

impl Fields {
    fn add(&mut self, field: &Field, value: String) {
        match field.name() {
            "message" => self.message = value,
            // `tracing` adds these source location fields to messages from the `log` crate.
            name if name.starts_with("log.") => {}
            name => self.others.push((name, value)),
        }
    }

    /// Returns the human-readable line: `Docker is not responding: connection refused (attempt=3)`.
    fn text(&self) -> String {
        let mut text = self.message.clone();
        let is_reason = |name: &str| REASONS.contains(&name);
        for (_, value) in self.others.iter().filter(|(name, _)| is_reason(name)) {
            text.push_str(if text.is_empty() { "" } else { ": " });
            text.push_str(value);
        }
        let rest = self.others.iter().filter(|(name, _)| !is_reason(name));
        let rest: Vec<String> = rest.map(|(name, value)| format!("{name}={value}")).collect();
        if !rest.is_empty() {
            // Writing to a string never fails.
            let _ = write!(text, " ({})", rest.join(", "));
        }
        text
    }
}

fn entry(metadata: &Metadata<'_>, fields: &Fields) -> Vec<u8> {
    let mut entry = Vec::with_capacity(512);
    put(&mut entry, "MESSAGE", truncate(&fields.text(), MAX_TEXT_BYTES));
    put(&mut entry, "PRIORITY", priority(*metadata.level()));
    put(&mut entry, "SYSLOG_IDENTIFIER", "jacod");
    put(&mut entry, "SUBSYSTEM", subsystem(metadata.target()));
    put(&mut entry, "TARGET", metadata.target());
    if let Some(file) = metadata.file() {
        put(&mut entry, "CODE_FILE", file);
    }
    if let Some(line) = metadata.line() {
        put(&mut entry, "CODE_LINE", &line.to_string());
    }
    for (name, value) in &fields.others {
        if let Some(name) = field_name(name) {
            put(&mut entry, &name, truncate(value, MAX_FIELD_BYTES));
        }
    }
    entry
}

/// Appends one field. A multi-line value is prefixed with its length.
fn put(entry: &mut Vec<u8>, name: &str, value: &str) {
    entry.extend_from_slice(name.as_bytes());
    if value.contains('\n') {
        entry.push(b'\n');
        entry.extend_from_slice(&(value.len() as u64).to_le_bytes());
    } else {
        entry.push(b'=');
    }
    entry.extend_from_slice(value.as_bytes());
    entry.push(b'\n');
}

fn truncate(text: &str, max_bytes: usize) -> &str {
    text.get(..text.floor_char_boundary(max_bytes)).unwrap_or(text)
}

/// Returns the journal's name for a field: uppercase letters, digits and underscores, starting with a letter. Returns
/// `None` for a name without a letter, a name that is too long, and the names that [`entry`] writes itself.
fn field_name(name: &str) -> Option<String> {
    let sanitize = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' };
    let name: String = name.trim_start_matches(|c: char| !c.is_ascii_alphabetic()).chars().map(sanitize).collect();
    let reserved = ["MESSAGE", "PRIORITY", "SYSLOG_IDENTIFIER", "SUBSYSTEM", "TARGET", "CODE_FILE", "CODE_LINE"];
    (!name.is_empty() && name.len() <= 64 && !reserved.contains(&name.as_str())).then_some(name)
}

fn priority(level: Level) -> &'static str {
    match level {
        Level::ERROR => "3",
        Level::WARN => "4",
        Level::INFO => "6",
        Level::DEBUG | Level::TRACE => "7",
    }
}

/// Returns the subsystem that an event comes from: `runtime` for `jaco_runtime::service`, or the name of a library.
fn subsystem(target: &str) -> &str {
    match target.split("::").next().unwrap_or_default() {
        "jacod" => "daemon",
        part => part.strip_prefix("jaco_").unwrap_or(part),
    }
}

#[cfg(test)]
mod tests {
    use std::any::{type_name, type_name_of_val};
    use std::sync::{Arc, Mutex};

    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    /// Captures the entries that would be sent.
    struct Captured(Arc<Mutex<Vec<String>>>);

    impl<S: Subscriber> Layer<S> for Captured {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            let mut fields = Fields::default();
            event.record(&mut fields);
            let entry = entry(event.metadata(), &fields);
            self.0.lock().unwrap().push(String::from_utf8_lossy(&entry).into_owned());
        }
    }

    fn entries(log: impl FnOnce()) -> Vec<String> {
        let captured = Arc::new(Mutex::new(Vec::new()));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(Captured(Arc::clone(&captured))), log);
        std::mem::take(&mut *captured.lock().unwrap())
    }

    #[test]
    fn the_text_has_the_reason_and_the_fields() {
        let found = entries(|| {
            let error = std::io::Error::other("connection refused");
            tracing::warn!(target: "jaco_runtime::service", attempt = 3, %error, "the engine does not answer");
            tracing::info!("jacod is ready");
        });
        let lines: Vec<&str> = found[0].lines().collect();
        assert_eq!(lines[0], "MESSAGE=the engine does not answer: connection refused (attempt=3)");
        for field in
            ["PRIORITY=4", "SUBSYSTEM=runtime", "SYSLOG_IDENTIFIER=jacod", "ATTEMPT=3", "ERROR=connection refused"]
        {
            assert!(lines.contains(&field), "{field}: {lines:?}");
        }
        assert!(
            found[1].starts_with("MESSAGE=jacod is ready\nPRIORITY=6\nSYSLOG_IDENTIFIER=jacod\nSUBSYSTEM=daemon\n")
        );
    }

    #[test]
    fn subsystems_keep_their_released_names() {
        // Like a log target, a type name starts with the name of its crate.
        let targets = [
            type_name::<jaco_network::Discovery>(),
            type_name::<jaco_backup::Address>(),
            type_name::<jaco_project_store::BlobDisk>(),
            type_name::<jaco_image_store::Cleanup>(),
            type_name_of_val(&jaco_usage::merge),
        ];
        assert_eq!(targets.map(subsystem), ["discovery", "repository", "blobs", "images", "history"]);
    }

    #[test]
    fn a_value_of_several_lines_cannot_add_fields() {
        let found = entries(|| tracing::error!(reason = "first\nPRIORITY=0", "it failed"));
        assert!(
            found[0].starts_with("MESSAGE\n\u{1b}\0\0\0\0\0\0\0it failed: first\nPRIORITY=0\nPRIORITY=3\n"),
            "{found:?}"
        );
    }

    #[test]
    fn an_entry_fits_into_a_datagram() {
        let long = "é".repeat(1 << 20);
        let found = entries(|| tracing::error!(long, "it failed"));
        assert!(found[0].len() < MAX_TEXT_BYTES + MAX_FIELD_BYTES + 1024, "{}", found[0].len());
    }

    #[test]
    fn field_names_are_valid_journal_names() {
        assert_eq!(field_name("cluster.id"), Some("CLUSTER_ID".to_owned()));
        assert_eq!(field_name("_pid"), Some("PID".to_owned()));
        assert_eq!((field_name("message"), field_name("__")), (None, None));
        assert_eq!([subsystem("openraft::core"), subsystem("jacod::renewal")], ["openraft", "daemon"]);
    }
}
