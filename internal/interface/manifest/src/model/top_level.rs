//! Parses the top-level networks and volumes.
//!
//! A declaration that no service uses has no effect, so only its structure is validated.

use std::collections::BTreeMap;

use jaco_types::{ErrorCode, NetworkName, NetworkSpec, VolumeName, VolumeSpec};

use super::{MAX_NETWORKS, MAX_VOLUMES, connect, ipam};
use crate::reading::keys;
use crate::reading::read;
use crate::reading::report::{Field, FieldPosition, Report};

/// Returns the specs of the networks that services use. `used` has the positions of the references to each network.
pub(crate) fn networks(
    report: &mut Report<'_>,
    field: Option<&Field<'_>>,
    used: &BTreeMap<NetworkName, Vec<FieldPosition>>,
) -> BTreeMap<NetworkName, NetworkSpec> {
    let mut specs = BTreeMap::new();
    let mut subnets = Vec::new();
    let mut names: BTreeMap<String, ()> = BTreeMap::new();
    if let Some(field) = field {
        let entries = report.entries(field);
        if entries.len() > MAX_NETWORKS {
            report.deployment_too_large(field, "networks", MAX_NETWORKS);
        }
        for entry in entries {
            let child = field.child(entry);
            let Some(key) = read::network_name(report, &child, &entry.key) else { continue };
            report.set_unused(!used.contains_key(&key));
            let (spec, name) = network(report, &child, &key);
            if name.is_some_and(|name| names.insert(name, ()).is_some()) {
                report.reject(
                    "network.name.twice",
                    &child,
                    "two networks have the same `name`; merge them into one network",
                );
            }
            if used.contains_key(&key)
                && let Some(fixed) = spec.fixed
            {
                if subnets.iter().any(|other| jaco_types::ranges::overlap(*other, fixed.subnet)) {
                    report.invalid(
                        &child,
                        format!("subnet {} overlaps with the subnet of another network", fixed.subnet),
                    );
                }
                subnets.push(fixed.subnet);
            }
            report.set_unused(false);
            specs.insert(key, spec);
        }
    }
    for (name, positions) in used {
        if ["default", connect::BRIDGE_NETWORK].contains(&name.as_str()) {
            specs.entry(name.clone()).or_default();
        } else if !specs.contains_key(name) {
            let hint = report.hint(name.as_str(), specs.keys().map(NetworkName::as_str));
            let message = format!("network `{name}` is not declared in the top-level `networks` section{hint}");
            for position in positions {
                report.error(ErrorCode::UnknownNetwork, position, message.clone());
            }
        }
    }
    specs.retain(|name, _| used.contains_key(name));
    specs
}

/// Parses one network. Returns its spec and its explicit name, if any.
fn network(report: &mut Report<'_>, field: &Field<'_>, key: &NetworkName) -> (NetworkSpec, Option<String>) {
    let mut spec = NetworkSpec::default();
    let mut name = None;
    let (mut is_external, mut has_ipv6, mut ipv6_subnet) = (false, false, None);
    for (key, value) in report.supported_fields(field, &keys::NETWORK) {
        match key {
            "driver" => network_driver(report, &value),
            "driver_opts" => connect::driver_options(report, &value, "network.driver_opts"),
            "enable_ipv4" => {
                if read::boolean(report, &value) == Some(false) {
                    report.not_yet("network.enable_ipv4", &value, "remove the key; containers always use IPv4");
                }
            }
            "internal" => spec.internal = read::boolean(report, &value).unwrap_or_default(),
            "enable_ipv6" if value.is_unset() => {}
            "enable_ipv6" if !report.is_compose_up => report.warn("network.enable_ipv6", &value, ipam::NO_IPV6),
            "enable_ipv6" => has_ipv6 = read::boolean(report, &value).unwrap_or_default(),
            "ipam" => (spec.fixed, ipv6_subnet) = ipam::read(report, &value),
            "labels" => spec.labels = read::string_map(report, &value),
            // The legacy syntax is `external: {name: …}`.
            "external" if matches!(value.node.value, crate::Value::Map(_)) => {
                is_external = true;
                let named =
                    report.entries(&value).iter().find(|entry| entry.key == "name").map(|entry| value.child(entry));
                name = named.and_then(|named| Some((read::text(report, &named)?, named))).or(name);
            }
            "external" => is_external = read::boolean(report, &value).unwrap_or_default(),
            _ => name = read::text(report, &value).map(|text| (text, value)),
        }
    }
    if !is_external {
        spec.ipv6 = ipam::ipv6_range(report, field, has_ipv6, ipv6_subnet);
        if let Some((_, name_field)) = &name {
            let text = match report.is_compose_up && !spec.internal && spec.fixed.is_none() {
                true => "a network's `name` shares it with other deployments if `jaco network create` has created it",
                false => {
                    "a network's `name` does not share it with other deployments; create a shared network with \
                          `jaco network create`, and declare it as `external`"
                }
            };
            report.note("network.name", name_field, text);
        }
        let name = name.map(|(name, _)| name);
        return (NetworkSpec { name: name.clone().filter(|_| report.is_compose_up), ..spec }, name);
    }
    if spec.internal || spec.fixed.is_some() {
        report.invalid(field, "an external network cannot set `internal` or `ipam`; remove those keys or `external`");
    }
    if has_ipv6 {
        let text = "an external network has IPv6 only if it was created with `jaco network create --ipv6`";
        report.note("network.enable_ipv6", field, text);
    }
    let name = name.map_or_else(|| key.to_string(), |(name, _)| name);
    (NetworkSpec { external: read::network_name(report, field, &name), ..NetworkSpec::default() }, Some(name))
}

fn network_driver(report: &mut Report<'_>, field: &Field<'_>) {
    match read::text(report, field).as_deref() {
        None | Some("bridge" | "overlay" | "default") => {}
        Some(_) => report.reject(
            "network.driver",
            field,
            "unsupported network driver; use bridge or overlay, which both select the cluster network",
        ),
    }
}

/// Returns the specs of the volumes that services use. `used` has the positions of the references to each volume.
pub(crate) fn volumes(
    report: &mut Report<'_>,
    field: Option<&Field<'_>>,
    used: &BTreeMap<VolumeName, Vec<FieldPosition>>,
) -> BTreeMap<VolumeName, VolumeSpec> {
    let mut specs = BTreeMap::new();
    if let Some(field) = field {
        let entries = report.entries(field);
        if entries.len() > MAX_VOLUMES {
            report.deployment_too_large(field, "volumes", MAX_VOLUMES);
        }
        for entry in entries {
            let child = field.child(entry);
            match VolumeName::new(entry.key.as_str()) {
                Ok(name) => {
                    report.set_unused(!used.contains_key(&name));
                    let spec = volume(report, &child, &name);
                    report.set_unused(false);
                    specs.insert(name, spec);
                }
                Err(problem) => report.invalid(&child, problem.to_string()),
            }
        }
    }
    for (name, positions) in used.iter().filter(|(name, _)| !specs.contains_key(*name)) {
        for position in positions {
            let message =
                format!("volume `{name}` is not declared; add it to the top-level `volumes` section, or use a path");
            report.invalid(position, message);
        }
    }
    specs.retain(|name, _| used.contains_key(name));
    specs
}

fn volume(report: &mut Report<'_>, field: &Field<'_>, key: &VolumeName) -> VolumeSpec {
    let mut spec = VolumeSpec::default();
    let mut driver = None;
    for (key, value) in report.supported_fields(field, &keys::VOLUME) {
        match key {
            "driver" => {
                driver = read::text(report, &value);
                if driver.as_deref().is_some_and(|driver| driver != "local" && driver != "default") {
                    report.reject("volume.driver", &value, "unsupported volume driver; use `local` or omit the key");
                }
            }
            "driver_opts" => driver_options(report, &value, &mut spec),
            "external" => external(report, &value, &mut spec),
            "labels" => spec.labels = read::string_map(report, &value),
            _ => {
                if let Some(name) = read::text(report, &value) {
                    check_volume_name(report, &value, &name);
                    spec.literal_name = Some(name);
                }
            }
        }
    }
    if spec.external {
        spec.literal_name.get_or_insert_with(|| key.as_str().to_owned());
        if driver.is_some() || !spec.labels.is_empty() {
            report.invalid(field, "an external volume is not created by the deployment; remove `driver` and `labels`");
        }
    }
    spec
}

fn driver_options(report: &mut Report<'_>, field: &Field<'_>, spec: &mut VolumeSpec) {
    let mut options = read::string_map(report, field);
    // An unset variable leaves an option empty, which is accepted.
    options.retain(|_, value| !value.is_empty());
    if options.get("o").is_some_and(|words| words.split(',').any(|word| matches!(word, "bind" | "rbind"))) {
        spec.bound_path = options.get("device").cloned();
        // No service uses a volume with a relative path, because that has become a mount of the project directory.
        if spec.bound_path.is_none() {
            report.reject(
                "volume.relative_device",
                field,
                "a bind mount requires `device`; check for an unset variable",
            );
        }
    }
    spec.driver_opts = options.into_iter().map(|(name, value)| (name, value.into())).collect();
}

/// Parses `external: true`, or the legacy syntax with a nested `name`.
fn external(report: &mut Report<'_>, field: &Field<'_>, spec: &mut VolumeSpec) {
    if field.scalar().is_some() {
        spec.external = read::boolean(report, field).unwrap_or_default();
        return;
    }
    spec.external = true;
    for entry in report.entries(field) {
        let child = field.child(entry);
        if entry.key == "name" {
            if let Some(name) = read::text(report, &child) {
                check_volume_name(report, &child, &name);
                spec.literal_name = Some(name);
            }
        } else if !entry.key.starts_with("x-") {
            report.unknown_key(&child, &entry.key, ["name"]);
        }
    }
}

fn check_volume_name(report: &mut Report<'_>, field: &Field<'_>, name: &str) {
    if jaco_types::ReplicaId::new(jaco_types::Placeholder::expand(name, |_| "0".to_owned())).is_err() {
        report.invalid(
            field,
            "a volume name must start with a letter or digit and may contain only letters, digits, `_`, `.` and `-`",
        );
    }
}
