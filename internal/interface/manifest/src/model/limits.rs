//! Parses resource limits from `deploy.resources` and from legacy service keys such as `mem_limit`.
//!
//! If both set the same limit, the values must be equal. Except in the `compose-up` mode, `deploy.resources` overrides
//! all legacy keys unless it only reserves devices.

use jaco_types::Resources;

use crate::reading::report::{Field, FieldPosition, Report};
use crate::reading::{keys, read};

/// An optional value and its position.
type Positioned<T> = Option<(T, FieldPosition)>;

/// The resource limits of a service, as written in the file.
#[derive(Default)]
pub(crate) struct Limits {
    cpus: Positioned<u64>,
    memory: Positioned<u64>,
    reservation: Positioned<u64>,
    pids: Positioned<i64>,
    shares: Positioned<u64>,
    cpuset: Positioned<String>,
    /// `deploy.resources`.
    deploy_resources: Option<Resources>,
}

/// Parses one of the legacy keys.
pub(crate) fn read_legacy(report: &mut Report<'_>, key: &str, field: &Field<'_>, limits: &mut Limits) {
    let position = field.position();
    match key {
        "cpus" => limits.cpus = read::cpus(report, field).filter(|n| *n > 0).map(|n| (n, position)),
        "mem_limit" => limits.memory = read::size(report, field).filter(|n| *n > 0).map(|n| (n, position)),
        "mem_reservation" => limits.reservation = read::size(report, field).filter(|n| *n > 0).map(|n| (n, position)),
        "pids_limit" => {
            limits.pids = read::integer(report, field, -1, i64::MAX).filter(|n| *n != 0).map(|n| (n, position))
        }
        "cpu_shares" => limits.shares = read::unsigned(report, field).filter(|n| *n > 0).map(|n| (n, position)),
        _ => limits.cpuset = read::text(report, field).map(|text| (text, position)),
    }
}

/// Parses `deploy.resources.limits`.
pub(crate) fn read_limits(report: &mut Report<'_>, field: &Field<'_>, limits: &mut Limits) {
    for (key, value) in report.supported_fields(field, &keys::LIMITS) {
        match key {
            "cpus" => limits.set(read::cpus(report, &value).filter(|n| *n > 0), |resources| &mut resources.nano_cpus),
            "memory" => limits.set(read::size(report, &value).filter(|n| *n > 0), |resources| &mut resources.memory),
            _ => limits
                .set(read::integer(report, &value, -1, i64::MAX).filter(|n| *n != 0), |resources| &mut resources.pids),
        }
    }
}

/// Parses a CPU or memory reservation.
pub(crate) fn read_reservation(report: &mut Report<'_>, key: &str, field: &Field<'_>, limits: &mut Limits) {
    if key == "cpus" {
        limits.set(read::cpus(report, field).filter(|n| *n > 0), |resources| &mut resources.reserved_nano_cpus);
    } else {
        limits.set(read::size(report, field).filter(|n| *n > 0), |resources| &mut resources.memory_reservation);
    }
}

impl Limits {
    /// Sets a value from `deploy.resources`. A key without a value does not override the legacy keys.
    fn set<T>(&mut self, value: Option<T>, field: impl FnOnce(&mut Resources) -> &mut Option<T>) {
        if value.is_some() {
            *field(self.deploy_resources.get_or_insert_default()) = value;
        }
    }

    /// Stores the effective limits in `resources`.
    pub(crate) fn resolve(self, report: &mut Report<'_>, resources: &mut Resources) {
        let is_overridden = self.deploy_resources.is_some() && !report.is_compose_up;
        let (deploy, mut merger) = (self.deploy_resources.unwrap_or_default(), Merger { report, is_overridden });
        resources.nano_cpus = merger.merge(self.cpus, deploy.nano_cpus, "cpus", "limits.cpus");
        resources.memory = merger.merge(self.memory, deploy.memory, "mem_limit", "limits.memory");
        resources.memory_reservation =
            merger.merge(self.reservation, deploy.memory_reservation, "mem_reservation", "reservations.memory");
        resources.pids = merger.merge(self.pids, deploy.pids, "pids_limit", "limits.pids");
        resources.cpu_shares = merger.merge(self.shares, None, "cpu_shares", "");
        resources.cpuset = merger.merge(self.cpuset, None, "cpuset", "");
        resources.reserved_nano_cpus = deploy.reserved_nano_cpus;
    }
}

struct Merger<'r, 'd> {
    report: &'r mut Report<'d>,
    /// Whether the legacy keys have no effect.
    is_overridden: bool,
}

impl Merger<'_, '_> {
    /// Returns the value of a limit that the legacy `key` or `path` in `deploy.resources` sets.
    fn merge<T: PartialEq>(&mut self, legacy: Positioned<T>, deploy: Option<T>, key: &str, path: &str) -> Option<T> {
        let Some((legacy, position)) = legacy else { return deploy };
        match &deploy {
            Some(deploy) if *deploy == legacy => {}
            Some(_) => self.report.reject(
                "limits.conflict",
                &position,
                format!("`{key}` and `deploy.resources.{path}` have different values; remove one of them"),
            ),
            None if self.is_overridden => self.report.warn(
                "limits.overridden",
                &position,
                format!("`{key}` has no effect beside `deploy.resources`; set `reading: compose-up` to apply both"),
            ),
            None => return Some(legacy),
        }
        deploy
    }
}
