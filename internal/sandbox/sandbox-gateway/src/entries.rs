//! Converts file entries and change events to E2B's format. Does no I/O.

use jaco_sandbox_agent::{Change, Entry, Reply};
use serde_json::{Value, json};

pub(crate) fn name(entry: &Entry) -> &str {
    entry.path.rsplit('/').next().unwrap_or_default()
}

pub(crate) fn entry(entry: &Entry) -> Value {
    let kind = if entry.is_directory() {
        "FILE_TYPE_DIRECTORY"
    } else if entry.is_broken_link() {
        "FILE_TYPE_SYMLINK"
    } else {
        "FILE_TYPE_FILE"
    };
    json!({
        "name": name(entry),
        "type": kind,
        "path": entry.path,
        "size": entry.size.to_string(),
        "mode": entry.mode & 0o777,
        "permissions": permissions(entry),
        "owner": entry.owner,
        "group": entry.group,
        "modifiedTime": jaco_text::timestamp(entry.modified_ms),
        "symlinkTarget": entry.target,
        "isSymlink": entry.target.is_some(),
        "metadata": entry.metadata,
    })
}

/// Formats the permissions as `ls -l` does.
fn permissions(entry: &Entry) -> String {
    let letter = |(position, letter): (usize, char)| if entry.mode & (0o400 >> position) == 0 { '-' } else { letter };
    let kind = if entry.is_directory() { 'd' } else { '-' };
    std::iter::once(kind).chain("rwxrwxrwx".chars().enumerate().map(letter)).collect()
}

/// Returns `None` if the reply is not a change.
pub(crate) fn change(reply: Reply) -> Option<Value> {
    let Reply::Changed(change, name, changed) = reply else { return None };
    let kind = match change {
        Change::Created => "EVENT_TYPE_CREATE",
        Change::Written => "EVENT_TYPE_WRITE",
        Change::Removed => "EVENT_TYPE_REMOVE",
        Change::Renamed => "EVENT_TYPE_RENAME",
        Change::Attributes => "EVENT_TYPE_CHMOD",
    };
    Some(json!({ "name": name, "type": kind, "entry": changed.as_ref().map(entry) }))
}
