//! Parses the `services` section of `jaco.yaml`, which overrides the settings of compose services.

use std::collections::BTreeSet;

use jaco_types::{Hook, Hostname, NetworkName, OnSecretChange, Placement, Reschedule, ServiceName};

use super::key;
use crate::reading::keys::Table;
use crate::reading::read;
use crate::reading::report::{Field, FieldPosition, Report};

/// The settings of one service in `jaco.yaml`.
#[derive(Debug, Clone)]
pub struct ServiceOverride {
    /// The name of the compose service.
    pub name: ServiceName,
    /// The replica count that overrides the one in the compose file.
    pub replicas: Option<u32>,
    /// Autoscaling limits and targets, used instead of a fixed replica count.
    pub autoscale: Option<jaco_types::Autoscale>,
    /// The placement strategy, if set.
    pub placement: Option<Placement>,
    /// The networks that replace the list in the compose file.
    pub(crate) networks: Option<Vec<(NetworkName, FieldPosition)>>,
    /// Whether a replica must never run twice at the same time.
    pub exclusive: bool,
    /// Whether replicas see the client IP address on published ports.
    pub keep_client_address: Option<bool>,
    /// Whether replicas are rescheduled when their node fails.
    pub reschedule: Reschedule,
    /// How containers are updated when a secret changes.
    pub on_secret_change: OnSecretChange,
    /// When the service is updated if its tag has moved.
    pub auto_update: Option<jaco_types::Schedule>,
    /// The hook that runs before the service's volumes are backed up, instead of stopping the container.
    pub pre_backup: Option<Hook>,
    /// The health probes that the nodes run.
    pub probe: Option<jaco_types::Probe>,
    /// Position of the whole entry.
    pub(crate) position: FieldPosition,
}

static SERVICE: Table = Table {
    scope: "jaco.services",
    keys: &[
        key("name"),
        key("replicas"),
        key("autoscale"),
        key("placement"),
        key("hosts"),
        key("networks"),
        key("exclusive"),
        key("reschedule"),
        key("keep_client_address"),
        key("on_secret_change"),
        key("pre_backup"),
        key("probe"),
        key("auto_update"),
    ],
};

/// Parses the service list. Entries without a valid name are reported and skipped.
pub(super) fn read(report: &mut Report<'_>, field: &Field<'_>) -> Vec<ServiceOverride> {
    let mut names = BTreeSet::new();
    let mut services = Vec::new();
    for item in report.items(field) {
        let Some(service) = service(report, &item) else { continue };
        if names.insert(service.name.clone()) {
            services.push(service);
        } else {
            report.invalid(&item, format!("service `{}` is listed twice; merge the two entries", service.name));
        }
    }
    services
}

fn service(report: &mut Report<'_>, field: &Field<'_>) -> Option<ServiceOverride> {
    let mut name = None;
    let mut replicas = None;
    let mut mode = None;
    let mut hosts = None;
    let mut networks = None;
    let mut exclusive = false;
    let mut reschedule = Reschedule::Auto;
    let mut has_name = false;
    let mut keep_client_address = None;
    let mut autoscale = None;
    let mut on_secret_change = OnSecretChange::default();
    let mut pre_backup = None;
    let mut probe = None;
    let mut auto_update = None;
    for (key, value) in report.supported_fields(field, &SERVICE) {
        match key {
            "name" => {
                has_name = !value.is_unset();
                name = read::service_name(report, &value);
            }
            "autoscale" => autoscale = (!value.is_unset()).then(|| super::autoscale::read(report, &value)),
            "replicas" => {
                replicas = read::integer(report, &value, 0, i64::from(u32::MAX)).and_then(|n| u32::try_from(n).ok());
            }
            "placement" => mode = read::word(report, &value, &["spread", "pack", "hosts", "global"]),
            "hosts" => hosts = Some(self::hosts(report, &value)),
            "networks" => networks = network_list(report, &value),
            "keep_client_address" => keep_client_address = read::boolean(report, &value),
            "on_secret_change" => on_secret_change = secret_change(report, &value),
            "pre_backup" => {
                pre_backup = read::command(report, &value)
                    .filter(|words| !words.is_empty())
                    .map(|command| Hook { command, ..Hook::default() })
            }
            "auto_update" if value.is_unset() => {}
            "auto_update" => auto_update = super::jobs::schedule(report, &value, None),
            "probe" if value.is_null() => {}
            "probe" => probe = super::probe::read(report, &value),
            "exclusive" => exclusive = read::boolean(report, &value).unwrap_or_default(),
            _ => match read::word(report, &value, &["auto", "always", "never"]) {
                Some("always") => reschedule = Reschedule::Always,
                Some("never") => reschedule = Reschedule::Never,
                Some(_) | None => {}
            },
        }
    }
    if autoscale.is_some() && replicas.is_some() {
        report.invalid(field, "`autoscale` controls the replica count; remove `replicas`");
    }
    if !has_name {
        report.invalid(field, "`name` is required");
    }
    let placement = placement(report, field, mode, hosts);
    if placement == Some(Placement::Global) && replicas.is_some() {
        report.invalid(field, "`placement: global` runs one replica on each node; remove `replicas`");
    }
    Some(ServiceOverride {
        name: name?,
        autoscale,
        replicas,
        placement,
        networks,
        exclusive,
        keep_client_address,
        reschedule,
        on_secret_change,
        pre_backup,
        auto_update,
        probe,
        position: field.position(),
    })
}

fn secret_change(report: &mut Report<'_>, field: &Field<'_>) -> OnSecretChange {
    match read::word(report, field, &["restart", "none", "SIGHUP", "SIGUSR1", "SIGUSR2"]) {
        None | Some("restart") => OnSecretChange::Restart,
        Some("none") => OnSecretChange::None,
        Some(signal) => OnSecretChange::Signal(signal.to_owned()),
    }
}

fn hosts(report: &mut Report<'_>, field: &Field<'_>) -> Vec<Hostname> {
    let mut hosts: Vec<Hostname> = Vec::new();
    for (item, text) in read::texts(report, field, false) {
        match Hostname::new(text) {
            Ok(host) if hosts.contains(&host) => report.invalid(&item, format!("host `{host}` is listed twice")),
            Ok(host) => hosts.push(host),
            Err(problem) => report.invalid(&item, problem.to_string()),
        }
    }
    hosts
}

fn placement(
    report: &mut Report<'_>,
    field: &Field<'_>,
    mode: Option<&'static str>,
    hosts: Option<Vec<Hostname>>,
) -> Option<Placement> {
    match (mode, hosts) {
        (Some("hosts"), Some(hosts)) if !hosts.is_empty() => Some(Placement::Hosts(hosts)),
        (Some("hosts"), _) => {
            report.invalid(field, "`placement: hosts` requires a `hosts` list");
            None
        }
        (mode, Some(_)) => {
            report.invalid(field, "`hosts` requires `placement: hosts`");
            mode.and_then(simple_placement)
        }
        (mode, None) => mode.and_then(simple_placement),
    }
}

fn simple_placement(mode: &'static str) -> Option<Placement> {
    match mode {
        "spread" => Some(Placement::Spread),
        "pack" => Some(Placement::Pack),
        "global" => Some(Placement::Global),
        _ => None,
    }
}

fn network_list(report: &mut Report<'_>, field: &Field<'_>) -> Option<Vec<(NetworkName, FieldPosition)>> {
    if field.is_null() {
        return None;
    }
    let mut networks: Vec<(NetworkName, FieldPosition)> = Vec::new();
    for (item, text) in read::texts(report, field, false) {
        if let Some(name) = read::network_name(report, &item, &text) {
            networks.push((name, item.position()));
        }
    }
    Some(networks)
}
