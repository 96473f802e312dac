//! Removes the services whose profiles are not active.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::ErrorCode;

use super::documents::with_field;
use crate::diagnostic::{Diagnostic, Diagnostics, INFORMATIONAL, Severity};
use crate::yaml::{Node, Value, quote};

/// Removes every service whose profiles are all inactive, and removes the `profiles` key from the others. It is an
/// error if a remaining service depends on a removed one, but a dependency with `required: false` is dropped instead.
pub(super) fn apply(document: &mut Node, active: &[String], diagnostics: &mut Diagnostics) {
    let Some(services) = document.get_mut("services") else { return };
    let mut disabled: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for service in services.entries() {
        let Some(node) = service.value.get("profiles") else { continue };
        match names(node) {
            Ok(profiles) => {
                if is_disabled(&profiles, active) {
                    disabled.insert(service.key.clone(), profiles);
                }
            }
            Err(problem) => {
                diagnostics.push(with_field(*problem, &format!("services.{}.profiles", service.key)));
            }
        }
    }
    if let Value::Map(entries) = &mut services.value {
        entries.retain(|service| !disabled.contains_key(&service.key));
        for service in entries {
            service.value.remove("profiles");
            if !disabled.is_empty() {
                check_dependencies(&service.key, &mut service.value, &disabled, diagnostics);
            }
        }
    }
}

/// Warns about active profiles that no service uses. With a misspelled profile name, the intended services stay
/// disabled, so the apply would remove them.
pub(super) fn warn_about_unknown(document: &Node, active: &[String], diagnostics: &mut Diagnostics) {
    let services = document.get("services").map(Node::entries).unwrap_or_default().iter();
    let known: BTreeSet<String> =
        services.filter_map(|service| names(service.value.get("profiles")?).ok()).flatten().collect();
    let unknown =
        Vec::from_iter(active.iter().filter(|name| *name != "*" && !known.contains(*name)).map(|name| quote(name)));
    if !unknown.is_empty() && !known.is_empty() {
        let message = format!("no service has the profile {}", unknown.join(" or "));
        let mut warning = Diagnostic::new(Severity::Warning, ErrorCode::ValidationFailed, message);
        warning.details.insert(INFORMATIONAL.to_owned(), "profiles".to_owned());
        diagnostics.push(warning);
    }
}

fn is_disabled(profiles: &[String], active: &[String]) -> bool {
    !profiles.is_empty() && !active.iter().any(|active| active == "*" || profiles.contains(active))
}

/// Keeps the services that jobs in `jaco.yaml` need, even if their profiles are inactive. If a job only copies such a
/// service's settings, the service is scaled to zero and its ports are removed.
pub(super) fn keep_for_jobs(document: &mut Node, active: &[String], jaco: Option<&Node>) {
    for job in jaco.and_then(|jaco| jaco.get("jobs")?.as_list()).unwrap_or_default() {
        let source_service = job.get("service");
        let name = source_service.or_else(|| job.get("name")).and_then(Node::as_str);
        let Some(service) = name.and_then(|name| document.get_mut("services")?.get_mut(name)) else { continue };
        if !service
            .get("profiles")
            .and_then(|node| names(node).ok())
            .is_some_and(|profiles| is_disabled(&profiles, active))
        {
            continue;
        }
        service.remove("profiles");
        if source_service.is_some() {
            let at = service.at.clone();
            service.remove("ports");
            service.set("scale", &at, Node::string("0", &at));
            if let Some(deploy) = service.get_mut("deploy") {
                deploy.remove("replicas");
                deploy.remove("mode");
            }
        }
    }
}

fn names(node: &Node) -> Result<Vec<String>, Box<Diagnostic>> {
    if node.is_null() {
        return Ok(Vec::new());
    }
    node.expect_list()?.iter().map(|item| item.expect_str().map(str::to_owned)).collect()
}

fn check_dependencies(
    name: &str,
    service: &mut Node,
    disabled: &BTreeMap<String, Vec<String>>,
    diagnostics: &mut Diagnostics,
) {
    let mut dependencies: BTreeSet<(String, String)> = BTreeSet::new();
    if let Some(depends_on) = service.get_mut("depends_on") {
        if let Value::Map(entries) = &mut depends_on.value {
            entries.retain(|entry| {
                let required = entry.value.get("required").and_then(Node::as_bool).unwrap_or(true);
                required || !disabled.contains_key(&entry.key)
            });
        }
        let list = depends_on.as_list().unwrap_or_default().iter().filter_map(Node::as_str);
        let names = depends_on.entries().iter().map(|entry| entry.key.as_str()).chain(list);
        dependencies.extend(names.map(|name| ("depends_on".to_owned(), name.to_owned())));
    }
    for key in ["network_mode", "pid", "ipc"] {
        let target = service.get(key).and_then(Node::as_str).and_then(|text| text.strip_prefix("service:"));
        dependencies.extend(target.map(|target| (key.to_owned(), target.to_owned())));
    }
    for key in ["links", "volumes_from"] {
        let items = service.get(key).and_then(Node::as_list).unwrap_or_default().iter().filter_map(Node::as_str);
        let targets = items.map(|text| text.split(':').next().unwrap_or_default());
        dependencies.extend(targets.map(|target| (key.to_owned(), target.to_owned())));
    }
    for (key, target) in dependencies {
        let Some(profiles) = disabled.get(&target) else { continue };
        let at = service.entry(&key).map_or(&service.at, |entry| &entry.at);
        let message = format!(
            "depends on service {}, which is disabled because none of its profiles ({}) is active; enable one with \
             --profile",
            quote(&target),
            profiles.join(", ")
        );
        let code = if key == "depends_on" { ErrorCode::UnknownDependsOnService } else { ErrorCode::ValidationFailed };
        let error = Diagnostic::new(Severity::Error, code, message).at(at);
        diagnostics.push(with_field(error, &format!("services.{name}.{key}")));
    }
}
