//! Parses a service's networks, links and shared namespaces.

use std::collections::BTreeMap;

use jaco_types::{NetworkAttachment, NetworkMode, ServiceName};

use super::depends::add_implied;
use super::draft::Draft;
use crate::reading::report::{Field, Report};
use crate::reading::{keys, read};

/// The implicit network of the services with `network_mode: bridge`.
pub(super) const BRIDGE_NETWORK: &str = "bridge";

/// Parses `networks`, as a list or a mapping.
pub(crate) fn networks(report: &mut Report<'_>, field: &Field<'_>, draft: &mut Draft) {
    if !matches!(field.node.value, crate::Value::Map(_)) {
        for (item, name) in read::texts(report, field, false) {
            attach(report, &item, &name, NetworkAttachment::default(), draft);
        }
        return;
    }
    for entry in report.entries(field) {
        let child = field.child(entry);
        let attachment = attachment(report, &child);
        attach(report, &child, &entry.key, attachment, draft);
    }
}

fn attach(report: &mut Report<'_>, field: &Field<'_>, name: &str, attachment: NetworkAttachment, draft: &mut Draft) {
    if let Some(name) = read::network_name(report, field, name) {
        draft.networks.push((name.clone(), field.position()));
        draft.container.networks.insert(name, attachment);
    }
}

fn attachment(report: &mut Report<'_>, field: &Field<'_>) -> NetworkAttachment {
    let mut attachment = NetworkAttachment::default();
    for (key, value) in report.supported_fields(field, &keys::ATTACHMENT) {
        match key {
            "aliases" => attachment.aliases = read::distinct(report, &value, false),
            "priority" => attachment.priority = read::integer(report, &value, i64::MIN, i64::MAX).unwrap_or_default(),
            "gw_priority" => {
                attachment.gw_priority = read::integer(report, &value, i64::MIN, i64::MAX).unwrap_or_default()
            }
            "ipv4_address" => attachment.ipv4_address = super::ipam::parse_as(report, &value, "an IPv4 address"),
            "ipv6_address" if value.is_unset() => {}
            "ipv6_address" if !report.is_compose_up => {
                report.warn("networks.ipv6_address", &value, super::ipam::NO_IPV6)
            }
            "ipv6_address" => attachment.ipv6_address = super::ipam::parse_as(report, &value, "an IPv6 address"),
            _ => driver_options(report, &value, "networks.driver_opts"),
        }
    }
    attachment
}

/// Validates a network's `driver_opts`. Docker's built-in network options have no effect. Other options would change
/// how the network works and are rejected.
pub(crate) fn driver_options(report: &mut Report<'_>, field: &Field<'_>, feature: &str) {
    for (name, value) in read::pairs(report, field) {
        if name.starts_with("com.docker.network.") {
            report.note(feature, field, "Docker's built-in network options have no effect");
        } else if value.is_some_and(|value| !value.is_empty()) {
            report.not_yet("network.driver_opts.other", field, format!("remove the option `{name}`"));
        }
    }
}

/// Parses `network_mode`.
pub(crate) fn network_mode(report: &mut Report<'_>, field: &Field<'_>, draft: &mut Draft) {
    let Some(mode) = read::text(report, field) else { return };
    draft.network_mode = Some(field.position());
    match mode.as_str() {
        "none" => draft.container.network_mode = NetworkMode::None,
        "host" => draft.container.network_mode = NetworkMode::Host,
        shared if shared.starts_with("service:") => match ServiceName::new(&shared["service:".len()..]) {
            Ok(name) => {
                add_implied(name.clone(), field.position(), &mut draft.depends_on);
                draft.container.network_mode = NetworkMode::Service(name);
            }
            Err(problem) => report.invalid(field, problem.to_string()),
        },
        named if named.starts_with("container:") => {
            draft.network_container = Some(named["container:".len()..].to_owned());
        }
        "bridge" | "default" => {
            draft.network_mode = None;
            attach(report, field, BRIDGE_NETWORK, NetworkAttachment::default(), draft);
            let text = "the service gets a network of its deployment instead of Docker's shared `bridge` network";
            report.note("network_mode.bridge", field, text);
        }
        _ => report.reject(
            "network_mode.other",
            field,
            "must be `none`, `host`, `bridge` or `service:<name>`; to choose networks, remove the key and use \
             `networks`",
        ),
    }
}

/// Completes `network_mode: container:<name>`. `services` are the services by their `container_name`.
pub(crate) fn join_container(report: &mut Report<'_>, draft: &mut Draft, services: &BTreeMap<String, ServiceName>) {
    let Some((container, position)) = draft.network_container.as_ref().zip(draft.network_mode.clone()) else { return };
    let Some(service) = services.get(container) else {
        let text =
            "cannot refer to a container outside the deployment, because its node is unknown; use `service:<name>`";
        return report.reject("network_mode.container", &position, text);
    };
    add_implied(service.clone(), position, &mut draft.depends_on);
    draft.container.network_mode = NetworkMode::Service(service.clone());
}

/// For a service with `network_mode`, drops or rejects the settings that require the container to have its own network
/// namespace.
pub(crate) fn check_network_mode(report: &mut Report<'_>, draft: &mut Draft) {
    let Some(position) = &draft.network_mode else { return };
    let container = &mut draft.container;
    match &container.network_mode {
        NetworkMode::Networks => {}
        NetworkMode::Host | NetworkMode::None => {
            if !std::mem::take(&mut draft.ports).is_empty() {
                report.note("network_mode.ports", position, "`ports` has no effect with this `network_mode`");
            }
        }
        NetworkMode::Service(owner) => {
            container.expose.clear();
            let keys = [
                ("ports", draft.ports.is_empty()),
                ("hostname", container.hostname.is_none()),
                ("dns", container.dns.is_empty()),
                ("extra_hosts", container.extra_hosts.is_empty()),
            ];
            for (key, _) in keys.into_iter().filter(|(_, is_absent)| !is_absent) {
                report.invalid(
                    position,
                    format!("the service shares the network of `{owner}`; move `{key}` to that service"),
                );
            }
        }
    }
}

/// Parses `links`. Each link adds a dependency and an alias.
pub(crate) fn links(report: &mut Report<'_>, field: &Field<'_>, draft: &mut Draft) {
    for (item, text) in read::texts(report, field, false) {
        let (service, alias) = text.split_once(':').unwrap_or((&text, &text));
        match ServiceName::new(service) {
            Ok(name) if !alias.is_empty() => {
                add_implied(name.clone(), item.position(), &mut draft.depends_on);
                draft.container.links.retain(|(_, existing_alias)| existing_alias != alias);
                draft.container.links.push((name, alias.to_owned()));
            }
            Ok(_) => report.invalid(&item, "must be `service` or `service:alias`"),
            Err(problem) => report.invalid(&item, problem.to_string()),
        }
    }
}

/// Parses `pid` or `ipc`.
pub(crate) fn shared_namespace(report: &mut Report<'_>, key: &str, field: &Field<'_>, draft: &mut Draft) {
    let Some(mode) = read::text(report, field) else { return };
    let allowed_modes: &[&str] = if key == "pid" { &["host"] } else { &["host", "private", "shareable", "none"] };
    if let Some(service) = mode.strip_prefix("service:") {
        match ServiceName::new(service) {
            Ok(name) => add_implied(name, field.position(), &mut draft.depends_on),
            Err(problem) => report.invalid(field, problem.to_string()),
        }
    } else if mode.starts_with("container:") {
        report.reject(
            &format!("{key}.container"),
            field,
            "cannot refer to a container outside the deployment, because its node is unknown; use `service:<name>`",
        );
    } else if !allowed_modes.contains(&mode.as_str()) {
        report.wrong_type(field, &format!("one of {}, service:<name>", allowed_modes.join(", ")));
    }
    let slot = if key == "pid" { &mut draft.container.pid } else { &mut draft.container.ipc };
    *slot = Some(mode);
}
