//! Lists the metrics in the usage history, and how each is displayed in a terminal and on the dashboard.

use jaco_text::number;
use jaco_types::size_text;

pub struct Quantity {
    /// The name that time series use.
    pub name: &'static str,
    /// A short label for a narrow column.
    pub label: &'static str,
    pub title: &'static str,
    /// Whether `jaco top --since` also charts this metric in its overview, without a target or `--nodes`.
    pub is_primary: bool,
    pub format_value: fn(f32) -> String,
    /// The minimum value for the top of a chart's axis, so that noise from an idle node or service does not look like a
    /// spike.
    pub min_axis_top: f32,
}

const fn rate(name: &'static str, label: &'static str, title: &'static str) -> Quantity {
    Quantity {
        name,
        label,
        title,
        is_primary: true,
        format_value: |count| format!("{}/s", number(count)),
        min_axis_top: 0.0,
    }
}

const fn size(name: &'static str, label: &'static str, title: &'static str) -> Quantity {
    Quantity { name, label, title, is_primary: true, format_value: |bytes| size_text(bytes as u64), min_axis_top: 0.0 }
}

const fn throughput(name: &'static str, label: &'static str, title: &'static str) -> Quantity {
    let format_value = |bytes| format!("{}/s", size_text(bytes as u64));
    Quantity { name, label, title, is_primary: false, format_value, min_axis_top: 1000.0 }
}

/// All metrics, in dashboard order.
pub static QUANTITIES: [Quantity; 11] = [
    rate("requests_per_second", "reqs", "Requests"),
    rate("errors_per_second", "5xx", "5xx responses"),
    Quantity {
        name: "latency_seconds",
        label: "latency",
        title: "Latency",
        is_primary: true,
        format_value: |seconds| format!("{} ms", number(seconds * 1000.0)),
        min_axis_top: 0.0,
    },
    Quantity {
        name: "processors",
        label: "cpu",
        title: "CPU",
        is_primary: true,
        format_value: |cores| format!("{cores:.2}"),
        min_axis_top: 0.05,
    },
    size("memory_bytes", "memory", "Memory"),
    size("disk_bytes", "disk", "Disk"),
    size("engine_disk_bytes", "docker", "Docker disk"),
    throughput("received_per_second", "net in", "Received"),
    throughput("sent_per_second", "net out", "Sent"),
    throughput("read_per_second", "read", "Read"),
    throughput("written_per_second", "written", "Written"),
];
