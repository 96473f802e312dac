//! Converts Docker API responses to this crate's types.
//!
//! A missing or invalid field results in an error or a default value, never a panic.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};

use bollard::errors::Error;
use bollard::models::{
    ContainerInspectResponse, ContainerNetworkStats, ContainerStateStatusEnum, ContainerStatsResponse, CreateImageInfo,
    EventMessage, HealthConfig, HealthStatusEnum, HostConfig, Ipam, IpamConfig, MountPoint, NetworkInspect,
    NetworkSettings,
};
use jaco_types::secret::hide_secrets;

use super::mounted_volumes;
use crate::anonymous_volumes;
use crate::engine::Counters;
use crate::engine::{Container, ContainerEvent, EngineError, Health, Network, ProcessState, PullProgress, SentSignal};
use crate::last_output;
use crate::network::{RESOLV_CONF, RESOLV_CONF_SUFFIX};

/// Converts a grace period to whole seconds, as Docker requires. Rounds up, so that a process never has less time than
/// its spec allows.
pub(super) fn whole_seconds(grace: Duration) -> i32 {
    let seconds = grace.as_secs() + u64::from(grace.subsec_nanos() > 0);
    i32::try_from(seconds).unwrap_or(i32::MAX)
}

pub(super) fn error(socket: &str, operation: &str, error: &Error) -> EngineError {
    match error {
        Error::DockerResponseServerError { status_code: 404, message } => {
            EngineError::NotFound { message: redacted(message) }
        }
        Error::DockerResponseServerError { status_code: 409, message } => {
            EngineError::Conflict { message: redacted(message) }
        }
        Error::DockerResponseServerError { status_code, message } => {
            EngineError::Rejected { status: *status_code, message: redacted(message) }
        }
        Error::DockerStreamError { error } => EngineError::Rejected { status: 0, message: redacted(error) },
        Error::DockerContainerWaitError { error, .. } => EngineError::Rejected { status: 0, message: redacted(error) },
        Error::JsonDataError { message, .. } => {
            EngineError::Invalid { operation: operation.to_owned(), reason: message.clone() }
        }
        Error::APIVersionParseError {} => {
            EngineError::Invalid { operation: operation.to_owned(), reason: "missing API version".to_owned() }
        }
        Error::JsonSerdeError { err } => {
            EngineError::Invalid { operation: operation.to_owned(), reason: err.to_string() }
        }
        other => EngineError::Unreachable { socket: socket.to_owned(), reason: root_cause(other) },
    }
}

/// Returns the error for a response with an unsuccessful HTTP status.
pub(super) fn status_error(status: u16, text: &str) -> EngineError {
    let message = redacted(text);
    match status {
        404 => EngineError::NotFound { message },
        409 => EngineError::Conflict { message },
        _ => EngineError::Rejected { status, message },
    }
}

/// Redacts secrets from a Docker error message, which may quote a container's command.
fn redacted(message: &str) -> String {
    hide_secrets(message, None)
}

/// Returns the innermost cause. The outer errors only report "error trying to connect".
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}

/// Parses a timestamp to milliseconds since the Unix epoch. Returns `None` for Docker's zero time (year 1) and for
/// invalid text.
pub(super) fn time_ms(text: Option<&str>) -> Option<u64> {
    let time = humantime::parse_rfc3339(text?).ok()?;
    let since = time.duration_since(UNIX_EPOCH).ok()?;
    u64::try_from(since.as_millis()).ok().filter(|&ms| ms > 0)
}

/// Accepts only well-formed values, because the response comes from a registry and is stored and displayed.
pub(super) fn image_info(response: bollard::models::DistributionInspect) -> Result<jaco_types::ImageInfo, EngineError> {
    const MAX_ARCHITECTURES: usize = 32;
    let is_word = |text: &str| (1..=128).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let is_digest = |digest: &String| digest.split_once(':').is_some_and(|(kind, hex)| is_word(kind) && is_word(hex));
    let digest = response.descriptor.digest.filter(is_digest).ok_or_else(|| EngineError::Invalid {
        operation: "look up image".to_owned(),
        reason: "missing digest".to_owned(),
    })?;
    // Attestations in an image index have the OS `unknown`.
    let linux_platforms = response.platforms.into_iter().filter(|platform| platform.os.as_deref() == Some("linux"));
    let architectures = linux_platforms.filter_map(|platform| platform.architecture).filter(|name| is_word(name));
    Ok(jaco_types::ImageInfo { digest, architectures: architectures.take(MAX_ARCHITECTURES).collect() })
}

pub(super) fn container(response: ContainerInspectResponse) -> Result<Container, EngineError> {
    let state = response.state.unwrap_or_default();
    let config = response.config.unwrap_or_default();
    let id = response.id.filter(|id| !id.is_empty()).ok_or_else(|| EngineError::Invalid {
        operation: "inspect".to_owned(),
        reason: "missing container ID".to_owned(),
    })?;
    let health = state.health.unwrap_or_default();
    let is_up = matches!(process_state(state.status), ProcessState::Running | ProcessState::Paused);
    let current_health = match reported_health(health.status) {
        Some(Health::Unhealthy) if is_up => {
            let started_at_ms = time_ms(state.started_at.as_deref()).unwrap_or(0);
            Some(health_by_checks(&health, &config.healthcheck.clone().unwrap_or_default(), started_at_ms))
        }
        other => other,
    };
    let last_check = health.log.unwrap_or_default().pop().unwrap_or_default();
    let (mut resolv_conf, mounts): (Vec<_>, Vec<_>) =
        response.mounts.into_iter().flatten().partition(is_managed_resolv_conf);
    let labels = config.labels.unwrap_or_default().into_iter().collect();
    Ok(Container {
        id,
        name: response.name.unwrap_or_default().trim_start_matches('/').to_owned(),
        image: config.image.unwrap_or_default(),
        image_id: response.image.unwrap_or_default(),
        created_at_ms: time_ms(response.created.as_deref()).unwrap_or_default(),
        state: process_state(state.status),
        health: current_health,
        last_health_at_ms: time_ms(last_check.end.as_deref()),
        exit_code: state.exit_code.unwrap_or_default(),
        oom_killed: state.oom_killed.unwrap_or_default(),
        error: state.error.unwrap_or_default(),
        started_at_ms: time_ms(state.started_at.as_deref()),
        finished_at_ms: time_ms(state.finished_at.as_deref()),
        stop_grace: config.stop_timeout.and_then(|seconds| u64::try_from(seconds).ok()).map(Duration::from_secs),
        network_namespace: response
            .network_settings
            .as_ref()
            .and_then(|settings| settings.sandbox_key.clone())
            .unwrap_or_default(),
        resolv_conf: resolv_conf.pop().and_then(|mount| mount.source),
        networks: addresses(response.network_settings),
        namespace_peers: namespace_peers(response.host_config.as_ref()),
        anonymous_volumes: mounted_volumes::anonymous(&mounts, response.host_config.as_ref()),
        has_log: response.host_config.as_ref().and_then(|host| host.log_config.as_ref()?.typ.as_deref())
            != Some("none"),
        has_volumes_from: response
            .host_config
            .as_ref()
            .and_then(|host| host.volumes_from.as_ref())
            .is_some_and(|from| !from.is_empty()),
        unmounted_volumes: anonymous_volumes::unmounted_volumes(&labels),
        labels,
        sources: mounts.into_iter().filter_map(source).collect(),
        tty: config.tty.unwrap_or_default(),
        health_output: last_output::of_health_check(&last_check.output.unwrap_or_default()),
        last_log: String::new(),
        files: Default::default(),
    })
}

fn process_state(status: Option<ContainerStateStatusEnum>) -> ProcessState {
    match status {
        Some(ContainerStateStatusEnum::CREATED) => ProcessState::Created,
        Some(ContainerStateStatusEnum::RUNNING) => ProcessState::Running,
        Some(ContainerStateStatusEnum::PAUSED) => ProcessState::Paused,
        Some(ContainerStateStatusEnum::EXITED | ContainerStateStatusEnum::STOPPED) => ProcessState::Exited,
        Some(ContainerStateStatusEnum::DEAD) => ProcessState::Dead,
        Some(
            ContainerStateStatusEnum::RESTARTING
            | ContainerStateStatusEnum::REMOVING
            | ContainerStateStatusEnum::STOPPING
            | ContainerStateStatusEnum::EMPTY,
        )
        | None => ProcessState::Transitioning,
    }
}

/// Derives the health status from the check log. After a pause, Docker reports a container as unhealthy until its next
/// check passes, and ignores its start period.
fn health_by_checks(health: &bollard::models::Health, settings: &HealthConfig, started_at_ms: u64) -> Health {
    const DEFAULT_RETRIES: i64 = 3;
    /// Docker keeps this many check results, including those of earlier runs.
    const KEPT_CHECKS: usize = 5;
    let checks_since = |from_ms: u64| {
        health.log.iter().flatten().filter(move |check| time_ms(check.start.as_deref()) >= Some(from_ms))
    };
    let retries = settings.retries.filter(|retries| *retries > 0).unwrap_or(DEFAULT_RETRIES);
    let has_failed = health.failing_streak.unwrap_or(0) >= retries;
    if checks_since(started_at_ms).any(|check| check.exit_code == Some(0)) {
        return if has_failed { Health::Unhealthy } else { Health::Healthy };
    }
    let start_period_ms = settings.start_period.unwrap_or(0).unsigned_abs() / 1_000_000;
    let needed = usize::try_from(retries).map_or(KEPT_CHECKS, |retries| retries.min(KEPT_CHECKS));
    let is_start_period_over = start_period_ms == 0 || checks_since(started_at_ms + start_period_ms).count() >= needed;
    if has_failed && is_start_period_over { Health::Unhealthy } else { Health::Starting }
}

fn reported_health(status: Option<HealthStatusEnum>) -> Option<Health> {
    match status? {
        HealthStatusEnum::STARTING => Some(Health::Starting),
        HealthStatusEnum::HEALTHY => Some(Health::Healthy),
        HealthStatusEnum::UNHEALTHY => Some(Health::Unhealthy),
        HealthStatusEnum::NONE | HealthStatusEnum::EMPTY => None,
    }
}

fn addresses(settings: Option<NetworkSettings>) -> BTreeMap<String, Option<IpAddr>> {
    let networks = settings.and_then(|settings| settings.networks).unwrap_or_default();
    networks
        .into_iter()
        .map(|(name, endpoint)| {
            let static_address = endpoint.ipam_config.and_then(|config| config.ipv4_address);
            (name, [endpoint.ip_address, static_address].into_iter().flatten().find_map(|address| address.parse().ok()))
        })
        .collect()
}

fn is_managed_resolv_conf(mount: &MountPoint) -> bool {
    mount.destination.as_deref() == Some(RESOLV_CONF)
        && mount.source.as_ref().is_some_and(|source| source.ends_with(RESOLV_CONF_SUFFIX))
}

fn namespace_peers(host: Option<&HostConfig>) -> Vec<String> {
    let Some(host) = host else { return Vec::new() };
    let mut ids: Vec<String> = [&host.network_mode, &host.pid_mode, &host.ipc_mode]
        .into_iter()
        .filter_map(|mode| mode.as_deref()?.strip_prefix("container:"))
        .map(str::to_owned)
        .collect();
    ids.sort();
    ids.dedup();
    ids
}

/// Returns the source of a mount, or `None` for a tmpfs or an anonymous volume.
fn source(mount: MountPoint) -> Option<String> {
    match mount.typ.as_deref() {
        Some("tmpfs") => None,
        Some("volume") => mount.name.filter(|name| !jaco_types::is_random_name(name)),
        Some(_) | None => mount.source,
    }
}

fn ipv4_config(ipam: Option<Ipam>) -> IpamConfig {
    let mut configs = ipam.and_then(|ipam| ipam.config).into_iter().flatten();
    configs.find(|config| config.subnet.as_ref().is_some_and(|subnet| subnet.contains('.'))).unwrap_or_default()
}

pub(super) fn inspected_network(inspected: NetworkInspect) -> Network {
    let NetworkInspect { id, name, labels, options, ipam, internal, containers, .. } = inspected;
    let listed = network(bollard::models::Network { id, name, labels, options, ipam, internal, ..Default::default() });
    Network { containers: containers.unwrap_or_default().into_keys().collect(), ..listed }
}

pub(super) fn network(network: bollard::models::Network) -> Network {
    let configs = network.ipam.iter().flat_map(|ipam| ipam.config.iter().flatten());
    let ipv6_subnet = configs.filter_map(|config| config.subnet.as_ref()?.parse().ok()).next();
    let config = ipv4_config(network.ipam);
    Network {
        id: network.id.unwrap_or_default(),
        name: network.name.unwrap_or_default(),
        labels: network.labels.unwrap_or_default().into_iter().collect(),
        options: network.options.unwrap_or_default().into_iter().collect(),
        subnet: config.subnet.and_then(|subnet| subnet.parse().ok()),
        gateway: config.gateway.and_then(|gateway| gateway.parse().ok()),
        ipv6_subnet,
        internal: network.internal.unwrap_or_default(),
        containers: Vec::new(),
    }
}

/// Converts an event. An event without a container ID is an error, so that malformed responses from Docker are noticed.
pub(super) fn event(event: EventMessage) -> Result<ContainerEvent, EngineError> {
    let actor = event.actor.unwrap_or_default();
    let container = actor.id.filter(|id| !id.is_empty()).ok_or_else(|| EngineError::Invalid {
        operation: "events".to_owned(),
        reason: "event without a container ID".to_owned(),
    })?;
    let action = event.action.unwrap_or_default();
    let at_ms = event.time_nano.map(|nanos| nanos.unsigned_abs() / 1_000_000);
    let oom_kill_ms = if action == "oom" { at_ms } else { None };
    let signal = (action == "kill").then(|| SentSignal {
        number: actor.attributes.unwrap_or_default().get("signal").and_then(|text| text.parse().ok()).unwrap_or(0),
        at_ms: at_ms.unwrap_or(u64::MAX),
    });
    Ok(ContainerEvent { container, action, signal, oom_kill_ms })
}

/// Returns a container's usage counters, or `None` if it is not running. As in `docker stats`, memory excludes the
/// reclaimable page cache.
pub(super) fn counters(response: ContainerStatsResponse) -> Option<Counters> {
    // For a stopped container, Docker sends a response without statistics.
    let cpu_nanos = response.cpu_stats.and_then(|cpu| cpu.cpu_usage?.total_usage).filter(|cpu_nanos| *cpu_nanos > 0)?;
    let memory = response.memory_stats.unwrap_or_default();
    let files = memory.stats.unwrap_or_default();
    // The first name is used by cgroup v1, the second by cgroup v2.
    let files = files.get("total_inactive_file").or_else(|| files.get("inactive_file")).copied().unwrap_or_default();
    let networks = response.networks.unwrap_or_default();
    let sum = |bytes: fn(&ContainerNetworkStats) -> Option<u64>| {
        networks.values().filter_map(bytes).fold(0_u64, u64::saturating_add)
    };
    let disks = response.blkio_stats.and_then(|disks| disks.io_service_bytes_recursive).unwrap_or_default();
    // cgroup v1 capitalizes the operation names.
    let disk_bytes = |operation: &str| {
        let entries =
            disks.iter().filter(|entry| entry.op.as_ref().is_some_and(|op| op.eq_ignore_ascii_case(operation)));
        entries.filter_map(|entry| entry.value).fold(0_u64, u64::saturating_add)
    };
    Some(Counters {
        read_bytes: disk_bytes("read"),
        written_bytes: disk_bytes("write"),
        cpu_time: Duration::from_nanos(cpu_nanos),
        memory_bytes: memory.usage.unwrap_or_default().saturating_sub(files),
        memory_limit_bytes: memory.limit.unwrap_or_default(),
        received_bytes: sum(|network| network.rx_bytes),
        sent_bytes: sum(|network| network.tx_bytes),
    })
}

/// Aggregates pull progress from Docker's per-layer messages.
#[derive(Default)]
pub(super) struct Layers {
    layers: BTreeMap<String, Layer>,
}

#[derive(Default)]
struct Layer {
    done: u64,
    total: u64,
    complete: bool,
}

impl Layers {
    pub(super) fn update(&mut self, message: &CreateImageInfo) -> PullProgress {
        let status = message.status.as_deref().unwrap_or_default();
        // In a "Pulling from …" message the id is the image's tag, not a layer.
        if let Some(id) = message.id.as_deref()
            && !status.starts_with("Pulling from")
        {
            let layer = self.layers.entry(id.to_owned()).or_default();
            if let (true, Some(detail)) = (status == "Downloading", &message.progress_detail) {
                layer.done = detail.current.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(layer.done);
                layer.total = detail.total.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(layer.total);
            }
            if status == "Download complete" {
                layer.done = layer.total;
            }
            layer.complete |= matches!(status, "Pull complete" | "Already exists");
        }
        PullProgress {
            bytes_done: self.layers.values().map(|layer| layer.done).sum(),
            bytes_total: self.layers.values().map(|layer| layer.total).sum(),
            layers_done: self.layers.values().filter(|layer| layer.complete).count().try_into().unwrap_or(u32::MAX),
            layers_total: self.layers.len().try_into().unwrap_or(u32::MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_neither_makes_a_container_unhealthy_nor_ends_its_start_period() {
        use serde_json::json;
        // The container started at 10:00, and its start period ends at 10:10.
        for (streak, checks, expected) in [
            (0, &[("10:01", 0)][..], Health::Healthy),
            (2, &[("10:01", 0), ("10:02", 1), ("10:03", 1)], Health::Healthy),
            (3, &[("10:01", 0), ("10:02", 1), ("10:03", 1), ("10:04", 1)], Health::Unhealthy),
            (0, &[("09:59", 0)], Health::Starting),
            (9, &[("10:09", 1), ("10:11", 1), ("10:12", 1)], Health::Starting),
            (9, &[("10:11", 1), ("10:12", 1), ("10:13", 1)], Health::Unhealthy),
        ] {
            let log =
                checks.iter().map(|(at, code)| json!({"Start": format!("2026-01-01T{at}:00Z"), "ExitCode": code}));
            let health = json!({"Status": "unhealthy", "FailingStreak": streak, "Log": Vec::from_iter(log)});
            let state = json!({"Status": "running", "StartedAt": "2026-01-01T10:00:00Z", "Health": health});
            let config = json!({"Healthcheck": {"StartPeriod": 600_000_000_000_u64}});
            let response = serde_json::from_value(json!({"Id": "a", "State": state, "Config": config})).unwrap();
            assert_eq!(container(response).unwrap().health, Some(expected), "{checks:?}");
        }
    }

    #[test]
    fn docker_errors_redact_secrets_in_the_command() {
        let message = "exec: \"server --password=hunter2\": executable file not found in $PATH".to_owned();
        let redacted =
            error("socket", "start", &Error::DockerResponseServerError { status_code: 400, message }).to_string();
        assert!(redacted.contains("executable file not found") && !redacted.contains("hunter2"), "{redacted}");
    }
}
