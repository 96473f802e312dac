//! Parses the `previews` section of `jaco.yaml`.

use jaco_types::{Domain, NetworkName, NodeRole, PreviewRules, SecretName, VolumeName, node_path};

use super::{key, on_off};
use crate::reading::keys::Table;
use crate::reading::read;
use crate::reading::report::{Field, Report};

static PREVIEWS: Table = Table {
    scope: "jaco.previews",
    keys: &[
        key("domain"),
        key("max"),
        key("max_ttl"),
        key("sleep_after"),
        key("secrets"),
        key("paths"),
        key("volumes"),
        key("networks"),
        key("schedules"),
        key("node_role"),
    ],
};

pub(super) fn read(report: &mut Report<'_>, field: &Field<'_>) -> PreviewRules {
    let mut rules = PreviewRules::default();
    for (key, value) in report.supported_fields(field, &PREVIEWS) {
        match key {
            "domain" => rules.domain = domain(report, &value),
            "max" => {
                rules.max = read::integer(report, &value, 0, PreviewRules::MAX_PREVIEWS.into()).unwrap_or(0) as u32
            }
            "max_ttl" => rules.max_ttl_ms = milliseconds(report, &value),
            "sleep_after" => rules.sleep_after_ms = milliseconds(report, &value),
            "secrets" => {
                for entry in report.entries(&value) {
                    let child = value.child(entry);
                    let replacement = read::text(report, &child).and_then(|name| secret(report, &child, &name));
                    rules.secrets.extend(secret(report, &child, &entry.key).zip(replacement));
                }
            }
            "paths" => {
                for (item, path) in read::texts(report, &value, false) {
                    match node_path(&path) {
                        Some(path) => _ = rules.paths.insert(path),
                        None => report.wrong_type(&item, "an absolute path such as /srv/models"),
                    }
                }
            }
            "volumes" => {
                for (item, name) in read::texts(report, &value, false) {
                    match VolumeName::new(name.as_str()) {
                        Ok(_) => _ = rules.volumes.insert(name),
                        Err(problem) => report.invalid(&item, problem.to_string()),
                    }
                }
            }
            "networks" => {
                for entry in report.entries(&value) {
                    let child = value.child(entry);
                    let replacement = read::text(report, &child).and_then(|name| network(report, &child, &name));
                    rules.networks.extend(network(report, &child, &entry.key).zip(replacement));
                }
            }
            "node_role" => rules.node_role = role(report, &value),
            _ => rules.schedules = on_off(report, &value).unwrap_or(false),
        }
    }
    rules
}

fn milliseconds(report: &mut Report<'_>, field: &Field<'_>) -> u64 {
    read::long_duration(report, field).map_or(0, |time| time.as_millis() as u64)
}

fn domain(report: &mut Report<'_>, field: &Field<'_>) -> Option<Domain> {
    let text = read::text(report, field)?.to_ascii_lowercase();
    let domain = Domain::new(&text).ok().filter(|domain| domain.wildcard_base().is_none());
    if domain.is_none() {
        report.wrong_type(field, "a domain name without a wildcard, such as previews.example.org");
    }
    domain
}

fn role(report: &mut Report<'_>, field: &Field<'_>) -> Option<NodeRole> {
    let text = read::text(report, field)?;
    let role = [NodeRole::Manager, NodeRole::Worker].into_iter().find(|role| role.as_str() == text);
    if role.is_none() {
        report.wrong_type(field, "worker or manager");
    }
    role
}

fn secret(report: &mut Report<'_>, field: &Field<'_>, name: &str) -> Option<SecretName> {
    SecretName::new(name).map_err(|problem| report.invalid(field, problem.to_string())).ok()
}

fn network(report: &mut Report<'_>, field: &Field<'_>, name: &str) -> Option<NetworkName> {
    NetworkName::new(name).map_err(|problem| report.invalid(field, problem.to_string())).ok()
}
