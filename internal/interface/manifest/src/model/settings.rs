//! Parses the service keys that affect only the container spec.

use std::collections::BTreeMap;

use jaco_types::{ContainerSpec, Logging, Ulimit};

use crate::reading::report::{Field, Report};
use crate::reading::{keys, read};

/// Parses one of these keys. Returns `false` for any other key.
pub(crate) fn read(report: &mut Report<'_>, key: &str, field: &Field<'_>, container: &mut ContainerSpec) -> bool {
    read_scalar_key(report, key, field, container)
        || read_collection_key(report, key, field, container)
        || read_numeric_key(report, key, field, container)
}

fn read_scalar_key(report: &mut Report<'_>, key: &str, field: &Field<'_>, container: &mut ContainerSpec) -> bool {
    match key {
        "user" => container.user = read::text(report, field),
        "working_dir" => container.working_dir = read::text(report, field),
        "hostname" => container.hostname = read::text(report, field),
        "domainname" => container.domainname = read::text(report, field),
        "stop_signal" => container.stop_signal = read::text(report, field),
        "cgroup_parent" => container.cgroup_parent = read::text(report, field),
        "cgroup" => container.cgroup = read::word(report, field, &["host", "private"]).map(str::to_owned),
        "uts" => container.uts = read::word(report, field, &["host"]).map(str::to_owned),
        "userns_mode" => container.userns_mode = read::word(report, field, &["host"]).map(str::to_owned),
        "runtime" => container.runtime = runtime(report, field),
        "platform" => container.platform = platform(report, field),
        "init" => container.init = read::boolean(report, field),
        "privileged" => container.privileged = read::boolean(report, field).unwrap_or_default(),
        "read_only" => container.read_only = read::boolean(report, field).unwrap_or_default(),
        "tty" => container.tty = read::boolean(report, field).unwrap_or_default(),
        "stdin_open" => container.stdin_open = read::boolean(report, field).unwrap_or_default(),
        "logging" => container.logging = logging(report, field),
        _ => return false,
    }
    true
}

fn read_collection_key(report: &mut Report<'_>, key: &str, field: &Field<'_>, container: &mut ContainerSpec) -> bool {
    match key {
        "labels" => container.labels = labels(report, field),
        "annotations" => container.annotations = read::string_map(report, field),
        "cap_add" => container.cap_add = read::distinct(report, field, false),
        "cap_drop" => container.cap_drop = read::distinct(report, field, false),
        "device_cgroup_rules" => container.device_cgroup_rules = read::distinct(report, field, false),
        "dns" => container.dns = dns(report, field),
        "dns_search" => container.dns_search = read::distinct(report, field, true),
        "dns_opt" => container.dns_options = read::distinct(report, field, false),
        "extra_hosts" => container.extra_hosts = extra_hosts(report, field),
        "group_add" => container.group_add = read::distinct(report, field, false),
        "security_opt" => container.security_opt = security_options(report, field),
        "sysctls" => container.sysctls = read::string_map(report, field),
        "ulimits" => container.ulimits = ulimits(report, field),
        _ => return false,
    }
    true
}

fn read_numeric_key(report: &mut Report<'_>, key: &str, field: &Field<'_>, container: &mut ContainerSpec) -> bool {
    let resources = &mut container.resources;
    match key {
        "shm_size" => container.shm_size = read::size(report, field),
        "stop_grace_period" => container.stop_grace_period = read::duration(report, field),
        "mem_swappiness" => {
            resources.memory_swappiness = read::integer(report, field, 0, 100).and_then(|n| n.try_into().ok())
        }
        "memswap_limit" => resources.memory_swap = size_or_unlimited(report, field),
        "cpu_period" => resources.cpu_period = microseconds(report, field).and_then(|n| n.try_into().ok()),
        "cpu_quota" => resources.cpu_quota = microseconds(report, field),
        "oom_score_adj" => resources.oom_score_adj = read::integer(report, field, -1000, 1000),
        _ => return false,
    }
    true
}

fn labels(report: &mut Report<'_>, field: &Field<'_>) -> BTreeMap<String, String> {
    use jaco_types::label;
    let labels = read::string_map(report, field);
    let reserved_labels = [
        label::CLUSTER_ID,
        label::DEPLOYMENT,
        label::SERVICE,
        label::REPLICA_ID,
        label::REPLICA_INDEX,
        label::RAFT_INDEX,
        label::SPEC_HASH,
        label::EPOCH,
        label::LEFTOVER_VOLUMES,
    ];
    if let Some(name) = reserved_labels.into_iter().find(|name| labels.contains_key(*name)) {
        report.note("labels.own", field, format!("label `{name}` is set by JACO, so this value has no effect"));
    }
    labels
}

/// The names of Docker's security options.
const SECURITY_OPTIONS: [&str; 6] =
    ["apparmor", "label", "no-new-privileges", "seccomp", "systempaths", "writable-cgroups"];

/// Parses `name=value` or `name:value` entries. `no-new-privileges` does not need a value.
fn security_options(report: &mut Report<'_>, field: &Field<'_>) -> Vec<String> {
    let mut options: Vec<String> = Vec::new();
    for (item, text) in read::texts(report, field, false) {
        let (name, value) = text.split_once(['=', ':']).unwrap_or((&text, "true"));
        if !SECURITY_OPTIONS.contains(&name) {
            report.wrong_type(&item, &format!("one of {} with a value", SECURITY_OPTIONS.join(", ")));
        } else if name == "seccomp" && !(["unconfined", "builtin"].contains(&value) || value.starts_with('{')) {
            report.invalid(&item, "must be `unconfined`, `builtin`, or a file that contains a JSON profile");
        } else {
            let option = format!("{name}={value}");
            if !options.contains(&option) {
                options.push(option);
            }
        }
    }
    options
}

fn runtime(report: &mut Report<'_>, field: &Field<'_>) -> Option<String> {
    let runtime = read::text(report, field)?;
    if ["wasm", "spin", "slight"].iter().any(|kind| runtime.contains(kind)) {
        report.reject(
            "runtime.wasm",
            field,
            "WebAssembly runtimes are not supported; use runc, nvidia or another OCI runtime",
        );
        return None;
    }
    Some(runtime)
}

/// Parses `os/arch[/variant]`, and replaces common architecture aliases with Docker's names.
fn platform(report: &mut Report<'_>, field: &Field<'_>) -> Option<String> {
    let text = read::text(report, field)?.to_ascii_lowercase();
    if text.contains("wasm") || text.contains("wasi") {
        report.reject(
            "platform.wasm",
            field,
            "WebAssembly platforms are not supported; use a platform such as linux/amd64 or linux/arm64",
        );
        return None;
    }
    let full = if text.contains('/') { text } else { format!("linux/{text}") };
    let mut parts = full.splitn(3, '/');
    let system = parts.next().unwrap_or_default();
    let architecture = parts.next().unwrap_or_default();
    if system != "linux" {
        report.reject(
            "platform.other",
            field,
            "only Linux containers are supported; use a platform such as linux/amd64 or linux/arm64",
        );
        return None;
    }
    let architecture = match architecture {
        "" => {
            report.wrong_type(field, "os/arch, such as linux/amd64");
            return None;
        }
        "x86_64" | "x86-64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    report.note(
        "platform",
        field,
        "the image is pulled for this platform but may run on any node, so a node with a different CPU architecture \
         needs an emulator",
    );
    Some(
        parts
            .next()
            .map_or_else(|| format!("linux/{architecture}"), |variant| format!("linux/{architecture}/{variant}")),
    )
}

/// The logging drivers that do not depend on Docker's local cache for `jaco logs`.
const LOG_DRIVERS: [&str; 4] = ["json-file", "local", "journald", "none"];

fn logging(report: &mut Report<'_>, field: &Field<'_>) -> Option<Logging> {
    let mut logging = Logging::default();
    for (key, value) in report.supported_fields(field, &keys::LOGGING) {
        match key {
            "driver" => {
                logging.driver = read::text(report, &value);
                if logging.driver.as_deref().is_some_and(|driver| !LOG_DRIVERS.contains(&driver)) {
                    let text = "with this driver, `jaco logs` reads Docker's local cache, and shows nothing if that is \
                                disabled";
                    report.note("logging.driver", &value, text);
                }
            }
            "options" => logging.options = read::string_map(report, &value),
            other => report.invalid(&value, format!("no parser for key `{other}`")),
        }
    }
    (logging != Logging::default()).then_some(logging)
}

fn dns(report: &mut Report<'_>, field: &Field<'_>) -> Vec<String> {
    let mut servers: Vec<String> = Vec::new();
    for (item, server) in read::texts(report, field, true) {
        if server.parse::<std::net::IpAddr>().is_err() {
            report.invalid(&item, "a DNS server must be an IP address");
        } else if !servers.contains(&server) {
            servers.push(server);
        }
    }
    servers
}

/// Parses `name:address` or `name=address` entries, or a mapping from a name to one or more addresses. An address may
/// be `host-gateway`.
fn extra_hosts(report: &mut Report<'_>, field: &Field<'_>) -> Vec<String> {
    let mut lines = Vec::new();
    if matches!(field.node.value, crate::Value::Map(_)) {
        for entry in report.entries(field) {
            for (item, address) in read::texts(report, &field.child(entry), true) {
                extra_host(report, &item, &entry.key, &address, &mut lines);
            }
        }
        return lines;
    }
    for (item, text) in read::texts(report, field, false) {
        match text.split_once('=').or_else(|| text.split_once(':')) {
            Some((name, address)) => extra_host(report, &item, name, address, &mut lines),
            None => report.invalid(&item, "must be `name:address`"),
        }
    }
    lines
}

fn extra_host(report: &mut Report<'_>, field: &Field<'_>, name: &str, address: &str, lines: &mut Vec<String>) {
    let name = name.trim();
    let address = address.trim();
    let bare = address.strip_prefix('[').and_then(|a| a.strip_suffix(']')).unwrap_or(address);
    if name.is_empty() || (bare != "host-gateway" && bare.parse::<std::net::IpAddr>().is_err()) {
        report.invalid(field, "must be `name:address`, where the address is an IP address or `host-gateway`");
        return;
    }
    let line = format!("{name}:{bare}");
    if !lines.contains(&line) {
        lines.push(line);
    }
}

fn ulimits(report: &mut Report<'_>, field: &Field<'_>) -> BTreeMap<String, Ulimit> {
    let mut limits = BTreeMap::new();
    for entry in report.entries(field) {
        let child = field.child(entry);
        if let Some(limit) = ulimit(report, &child) {
            limits.insert(entry.key.clone(), limit);
        }
    }
    limits
}

fn ulimit(report: &mut Report<'_>, field: &Field<'_>) -> Option<Ulimit> {
    if field.scalar().is_some() {
        return read::integer(report, field, -1, i64::MAX).map(|both| Ulimit { soft: both, hard: both });
    }
    let mut soft = None;
    let mut hard = None;
    for (key, value) in report.supported_fields(field, &keys::ULIMIT) {
        let number = read::integer(report, &value, -1, i64::MAX);
        match key {
            "soft" => soft = number,
            _ => hard = number,
        }
    }
    let limit = match (soft, hard) {
        (Some(soft), Some(hard)) => Ulimit { soft, hard },
        (Some(both), None) | (None, Some(both)) => Ulimit { soft: both, hard: both },
        (None, None) => return None,
    };
    if limit.hard != -1 && (limit.soft > limit.hard || limit.soft == -1) {
        report.invalid(field, "the soft limit must not exceed the hard limit");
        return None;
    }
    Some(limit)
}

/// Parses a size, or -1 for no limit.
fn size_or_unlimited(report: &mut Report<'_>, field: &Field<'_>) -> Option<i64> {
    if field.scalar().is_some_and(|s| s.text.trim() == "-1") {
        return Some(-1);
    }
    read::size(report, field).and_then(|n| i64::try_from(n).ok())
}

/// Parses a number of microseconds or a duration.
fn microseconds(report: &mut Report<'_>, field: &Field<'_>) -> Option<i64> {
    let text = read::text(report, field)?;
    if text.trim().parse::<i64>().is_ok() {
        return read::integer(report, field, 0, i64::MAX);
    }
    read::duration(report, field).and_then(|d| i64::try_from(d.as_micros()).ok())
}
