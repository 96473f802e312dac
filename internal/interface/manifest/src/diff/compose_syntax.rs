//! Formats spec fields and values in compose file syntax.
//!
//! For example, `resources.memory: 268435456` becomes `memory: 256M`.

use serde_json::{Map, Value};

/// Returns the compose key for the spec field at `path`.
pub(super) fn field(path: &str) -> &str {
    match path {
        "mounts" => "volumes",
        "autoscale.scale_up_after_ms" | "autoscale.scale_down_after_ms" => path.trim_end_matches("_ms"),
        "update_config.max_failure_permille" => "update_config.max_failure_ratio",
        "rollback_config.max_failure_permille" => "rollback_config.max_failure_ratio",
        "resources.nano_cpus" => "cpus",
        "resources.reserved_nano_cpus" => "reservations.cpus",
        "resources.memory_reservation" => "reservations.memory",
        _ => path.strip_prefix("resources.").unwrap_or(path),
    }
}

/// Formats a value in compose file syntax. `path` is the field's path in the spec.
pub(super) fn value(path: &str, value: &Value) -> String {
    let formatted = match path {
        "resources.nano_cpus" | "resources.reserved_nano_cpus" => value.as_u64().map(|nanos| decimal(nanos, 9)),
        "resources.memory" | "resources.memory_reservation" | "resources.memory_swap" | "shm_size" => {
            value.as_u64().map(bytes)
        }
        "stop_grace_period"
        | "job.deadline"
        | "update_config.delay"
        | "update_config.monitor"
        | "rollback_config.delay"
        | "rollback_config.monitor"
        | "healthcheck.interval"
        | "healthcheck.timeout"
        | "healthcheck.start_period"
        | "healthcheck.start_interval" => value.as_u64().map(duration),
        _ if path.ends_with("_ms") && (path.starts_with("autoscale.") || path.starts_with("probe.")) => {
            value.as_u64().map(|ms| duration(ms.saturating_mul(1_000_000)))
        }
        "update_config.max_failure_permille" | "rollback_config.max_failure_permille" => {
            value.as_u64().map(|permille| decimal(permille, 3))
        }
        "ports" => list(value, port),
        "mounts" => list(value, mount),
        _ => None,
    };
    formatted.unwrap_or_else(|| value.to_string())
}

/// Formats `number` / 10^`digits` as a decimal, such as `0.5`.
fn decimal(number: u64, digits: u32) -> String {
    let divisor = 10_u64.pow(digits);
    let whole = number / divisor;
    let rest = number % divisor;
    let rest = format!("{rest:0digits$}", digits = digits as usize);
    match rest.trim_end_matches('0') {
        "" => whole.to_string(),
        rest => format!("{whole}.{rest}"),
    }
}

/// Formats a size in the largest unit that divides it evenly, such as `256M`.
fn bytes(count: u64) -> String {
    let units = [(30, "G"), (20, "M"), (10, "k")];
    let unit = units.into_iter().find(|(bits, _)| count > 0 && count.is_multiple_of(1 << bits));
    unit.map_or_else(|| count.to_string(), |(bits, unit)| format!("{}{unit}", count >> bits))
}

/// Formats a duration, such as `1h30m`, `10s`, `1.5s` or `300ms`.
fn duration(nanos: u64) -> String {
    const SECOND: u64 = 1_000_000_000;
    if nanos < SECOND {
        return format!("{}ms", decimal(nanos, 6));
    }
    let hours = nanos / SECOND / 3600;
    let minutes = nanos / SECOND / 60 % 60;
    let mut text = String::new();
    for (number, unit) in [(hours, "h"), (minutes, "m")] {
        if number > 0 {
            text += &format!("{number}{unit}");
        }
    }
    match nanos % (60 * SECOND) {
        0 => text,
        rest => text + &decimal(rest, 9) + "s",
    }
}

/// Formats all items in the short syntax. Returns `None` if an item has no short syntax.
fn list(value: &Value, item: impl Fn(&Map<String, Value>) -> Option<String>) -> Option<String> {
    let items = value.as_array()?.iter().map(|value| item(value.as_object()?));
    Some(items.collect::<Option<Vec<_>>>()?.join(", "))
}

fn port(port: &Map<String, Value>) -> Option<String> {
    let protocol = if port.get("protocol")? == "tcp" { "" } else { "/udp" };
    Some(format!("{}:{}{protocol}", port.get("host_port")?, port.get("target")?))
}

/// Formats a mount in the short syntax. Returns `None` for a tmpfs, and for options that require the long syntax.
fn mount(mount: &Map<String, Value>) -> Option<String> {
    let is_short = mount.keys().all(|key| matches!(key.as_str(), "type" | "source" | "target" | "read_only"));
    if !is_short || mount.get("type")? == "tmpfs" {
        return None;
    }
    let source = mount.get("source").and_then(Value::as_str).map(|source| format!("{source}:")).unwrap_or_default();
    let mode = if mount.contains_key("read_only") { ":ro" } else { "" };
    Some(format!("{source}{}{mode}", mount.get("target")?.as_str()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_use_compose_units() {
        let sizes = [
            (0, "0"),
            (1000, "1000"),
            (65_536, "64k"),
            (268_435_456, "256M"),
            (1_610_612_736, "1536M"),
            (1 << 31, "2G"),
        ];
        for (count, text) in sizes {
            assert_eq!(bytes(count), text);
        }
        for (nanos, text) in [(500_000_000, "0.5"), (2_000_000_000, "2"), (1_250_000_000, "1.25"), (1, "0.000000001")] {
            assert_eq!(decimal(nanos, 9), text);
        }
        let durations =
            [(0, "0ms"), (300, "300ms"), (1_500, "1.5s"), (10_000, "10s"), (60_000, "1m"), (5_405_000, "1h30m5s")];
        for (millis, text) in durations {
            assert_eq!(duration(millis * 1_000_000), text);
        }
    }
}
