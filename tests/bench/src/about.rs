//! Records the time, hardware and system load of a run.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Map, Value, json};

fn read_trimmed(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

/// Returns the metadata at the start of a run.
pub(crate) fn begin(quick: bool) -> Map<String, Value> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let cpu = read_trimmed("/proc/cpuinfo");
    let model = cpu.lines().find_map(|line| line.strip_prefix("model name")).unwrap_or_default();
    Map::from_iter([
        ("began_at_unix".to_owned(), json!(since.as_secs())),
        ("quick".to_owned(), json!(quick)),
        ("cores".to_owned(), json!(std::thread::available_parallelism().map_or(0, usize::from))),
        ("cpu".to_owned(), json!(model.trim_start_matches([' ', '\t', ':']))),
        ("kernel".to_owned(), json!(read_trimmed("/proc/sys/kernel/osrelease"))),
        ("load_before".to_owned(), json!(read_trimmed("/proc/loadavg"))),
    ])
}

/// Adds the metadata at the end of a run.
pub(crate) fn end(mut about: Map<String, Value>) -> Map<String, Value> {
    about.insert("load_after".to_owned(), json!(read_trimmed("/proc/loadavg")));
    about
}
