//! Parses resource limits from `deploy.resources` and from legacy service keys such as `mem_limit`.
//!
//! If `deploy.resources` is set, it overrides all legacy keys. If both set the same limit, the values must be equal. If
//! `deploy.resources` only reserves devices, the legacy keys still apply.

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

    /// Chooses between `deploy.resources` and the legacy keys, and stores the effective limits in `resources`.
    pub(crate) fn resolve(self, report: &mut Report<'_>, resources: &mut Resources) {
        let Some(deploy_resources) = self.deploy_resources else {
            resources.nano_cpus = self.cpus.map(|(n, _)| n);
            resources.memory = self.memory.map(|(n, _)| n);
            resources.memory_reservation = self.reservation.map(|(n, _)| n);
            resources.pids = self.pids.map(|(n, _)| n);
            resources.cpu_shares = self.shares.map(|(n, _)| n);
            resources.cpuset = self.cpuset.map(|(text, _)| text);
            return;
        };
        compare_legacy(report, self.cpus.as_ref(), deploy_resources.nano_cpus.as_ref(), "cpus", "limits.cpus");
        compare_legacy(report, self.memory.as_ref(), deploy_resources.memory.as_ref(), "mem_limit", "limits.memory");
        compare_legacy(
            report,
            self.reservation.as_ref(),
            deploy_resources.memory_reservation.as_ref(),
            "mem_reservation",
            "reservations.memory",
        );
        compare_legacy(report, self.pids.as_ref(), deploy_resources.pids.as_ref(), "pids_limit", "limits.pids");
        compare_legacy(report, self.shares.as_ref(), None, "cpu_shares", "limits.cpus");
        compare_legacy(report, self.cpuset.as_ref(), None, "cpuset", "limits.cpus");
        resources.nano_cpus = deploy_resources.nano_cpus;
        resources.reserved_nano_cpus = deploy_resources.reserved_nano_cpus;
        resources.memory = deploy_resources.memory;
        resources.memory_reservation = deploy_resources.memory_reservation;
        resources.pids = deploy_resources.pids;
    }
}

/// Reports a legacy key whose limit differs from `deploy.resources` or is missing there.
fn compare_legacy<T: PartialEq>(
    report: &mut Report<'_>,
    legacy: Option<&(T, FieldPosition)>,
    deploy_resources: Option<&T>,
    key: &str,
    path: &str,
) {
    let Some((legacy, position)) = legacy else { return };
    match deploy_resources {
        Some(deploy_resources) if deploy_resources == legacy => {}
        Some(_) => report.reject(
            "limits.conflict",
            position,
            format!("`{key}` and `deploy.resources.{path}` have different values; remove one of them"),
        ),
        None => report.warn(
            "limits.overridden",
            position,
            format!(
                "`{key}` has no effect, because `deploy.resources` overrides all older resource keys; use \
                 `deploy.resources.{path}` instead"
            ),
        ),
    }
}
