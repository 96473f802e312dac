//! Parses a service's `probe` settings in `jaco.yaml`.

use std::time::Duration;

use jaco_types::{Check, Probe};

use super::key;
use super::route_options::is_url_safe;
use super::route_target::port;
use crate::reading::keys::Table;
use crate::reading::read;
use crate::reading::report::{Field, Report, shorten};
use crate::reading::scalar::parse_bool;

/// Default interval, timeout and retries. The liveness check (`alive`) tolerates more failures than the readiness check
/// (`ready`), because restarting a replica is more disruptive than briefly removing it from load balancing.
const READY_DEFAULTS: (Duration, Duration, u32) = (Duration::from_secs(2), Duration::from_secs(2), 3);
const ALIVE_DEFAULTS: (Duration, Duration, u32) = (Duration::from_secs(10), Duration::from_secs(5), 6);
const START_PERIOD: Duration = Duration::from_mins(2);
/// A shorter interval would overload a node with many replicas.
const MIN_DURATION: Duration = Duration::from_millis(100);
const MAX_DURATION: Duration = Duration::from_hours(24);

static PROBE: Table = Table {
    scope: "jaco.probe",
    keys: &[
        key("http"),
        key("tcp"),
        key("port"),
        key("host"),
        key("interval"),
        key("timeout"),
        key("retries"),
        key("start_period"),
        key("ready"),
        key("alive"),
    ],
};
static CHECK: Table = Table {
    scope: "jaco.probe.check",
    keys: &[key("http"), key("tcp"), key("port"), key("host"), key("interval"), key("timeout"), key("retries")],
};

/// The keys set directly under `probe`, or under `ready` or `alive`, which inherit from `probe`.
#[derive(Debug, Clone, Default)]
struct CheckSettings {
    /// The check type: an HTTP path, or `Some(None)` for `tcp`.
    check_type: Option<Option<String>>,
    port: Option<u16>,
    host: Option<String>,
    interval: Option<Duration>,
    timeout: Option<Duration>,
    retries: Option<u32>,
}

/// Parses a probe. A check without a port uses port 0 until the service's ports are known.
pub(super) fn read(report: &mut Report<'_>, field: &Field<'_>) -> Option<Probe> {
    let mut common = CheckSettings::default();
    let mut start_period = START_PERIOD;
    let mut overrides = [None, None];
    if field.scalar().is_some() {
        if let Some(path) = field.scalar().map(|scalar| &scalar.text).filter(|text| text.starts_with('/')) {
            report
                .invalid(field, format!("a path must be set under `http`; write `probe: {{http: {}}}`", shorten(path)));
            return None;
        }
        read::word(report, field, &["tcp"])?;
        common.check_type = Some(None);
    } else {
        for (key, value) in report.supported_fields(field, &PROBE) {
            match key {
                "start_period" => start_period = duration(report, &value).unwrap_or(start_period),
                "ready" => overrides[0] = Some(value),
                "alive" => overrides[1] = Some(value),
                _ => common.read(report, key, &value),
            }
        }
    }
    let [ready, alive] = overrides;
    let ready = check(report, ready.as_ref(), &common, READY_DEFAULTS);
    let alive = check(report, alive.as_ref(), &common, ALIVE_DEFAULTS);
    if ready.is_none() && alive.is_none() {
        report.invalid(field, "the probe defines no check; set `http` to a path such as `/health`, or set `tcp: true`");
        return None;
    }
    Some(Probe { ready, alive, start_period_ms: milliseconds(start_period) })
}

fn check(
    report: &mut Report<'_>,
    field: Option<&Field<'_>>,
    common: &CheckSettings,
    (interval, timeout, retries): (Duration, Duration, u32),
) -> Option<Check> {
    let mut overrides = CheckSettings::default();
    if let Some(field) = field {
        match field.scalar().and_then(|scalar| parse_bool(&scalar.text)) {
            Some(false) => return None,
            Some(true) => {}
            None => report
                .supported_fields(field, &CHECK)
                .iter()
                .for_each(|(key, value)| overrides.read(report, key, value)),
        }
        if overrides.check_type.is_none() && common.check_type.is_none() {
            report.invalid(field, "`http` or `tcp` is required, either here or directly under `probe`");
        }
    }
    Some(Check {
        path: overrides.check_type.or(common.check_type.clone())?,
        port: overrides.port.or(common.port).unwrap_or(0),
        host: overrides.host.or(common.host.clone()),
        interval_ms: milliseconds(overrides.interval.or(common.interval).unwrap_or(interval)),
        timeout_ms: milliseconds(overrides.timeout.or(common.timeout).unwrap_or(timeout)),
        retries: overrides.retries.or(common.retries).unwrap_or(retries),
    })
}

impl CheckSettings {
    fn read(&mut self, report: &mut Report<'_>, key: &str, field: &Field<'_>) {
        if matches!(key, "http" | "tcp") && self.check_type.is_some() {
            report.invalid(field, "`http` and `tcp` are mutually exclusive; remove one of them");
        }
        match key {
            "http" => {
                let path = read::text(report, field).unwrap_or_default();
                if !path.starts_with('/') || !is_url_safe(&path) {
                    report.wrong_type(field, "a path such as /health (without a host or port)");
                }
                self.check_type = Some(Some(path));
            }
            "tcp" => {
                if !field.is_null() && field.scalar().and_then(|scalar| parse_bool(&scalar.text)) != Some(true) {
                    self.port = port(report, field);
                }
                self.check_type = Some(None);
            }
            "port" => self.port = port(report, field),
            "host" => {
                self.host = read::text(report, field);
                if !self.host.as_deref().is_some_and(is_url_safe) {
                    report.wrong_type(field, "a hostname such as shop.example.org");
                }
            }
            "interval" => self.interval = duration(report, field),
            "timeout" => self.timeout = duration(report, field),
            _ => self.retries = read::integer(report, field, 1, 1000).and_then(|count| count.try_into().ok()),
        }
    }
}

fn duration(report: &mut Report<'_>, field: &Field<'_>) -> Option<Duration> {
    let duration = read::duration(report, field)?;
    if !(MIN_DURATION..=MAX_DURATION).contains(&duration) {
        report.invalid(field, "must be between 100ms and 24h");
    }
    Some(duration)
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
