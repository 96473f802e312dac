//! Parses the top-level secrets and configs, and the references to them in services.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::secret::SecretText;
use jaco_types::{SECRETS_DIRECTORY, SecretMount, SecretName, SecretSource, SecretSpec};

use super::draft::Draft;
use super::mounts::normalize_path;
use crate::reading::report::{Field, FieldPosition, Report};
use crate::reading::{keys, read};

/// Maximum number of secrets and configs per service.
const MAX_MOUNTS: usize = 128;

/// Parses a service's list of secrets or configs. `section` is `secrets` or `configs`.
pub(super) fn read_mounts(report: &mut Report<'_>, section: &str, field: &Field<'_>, draft: &mut Draft) {
    for item in report.items(field) {
        let Some(mount) = mount(report, section, &item) else { continue };
        if draft.secrets.len() >= MAX_MOUNTS {
            return report.too_large(field, "secrets and configs", MAX_MOUNTS);
        }
        draft.secrets.push((mount.source.clone(), item.position()));
        draft.container.secrets.retain(|earlier| earlier.target != mount.target);
        draft.container.secrets.push(mount);
    }
}

fn mount(report: &mut Report<'_>, section: &str, field: &Field<'_>) -> Option<SecretMount> {
    let mut mount = SecretMount { mode: 0o444, ..SecretMount::default() };
    let mut source = None;
    let mut target = None;
    let settings = if field.scalar().is_some() {
        vec![("source", field.clone())]
    } else {
        report.supported_fields(field, &keys::SECRET_MOUNT)
    };
    for (key, value) in settings {
        match key {
            "source" => source = read::text(report, &value),
            "target" => target = read::text(report, &value),
            "uid" => mount.uid = read::count(report, &value).unwrap_or_default(),
            "gid" => mount.gid = read::count(report, &value).unwrap_or_default(),
            _ => mount.mode = mode(report, &value).unwrap_or(mount.mode),
        }
    }
    let Some(source) = source else {
        report.invalid(field, "`source` is required");
        return None;
    };
    let target = target.unwrap_or_else(|| source.clone());
    let target = normalize_path(&if section == "secrets" && !target.starts_with('/') {
        format!("{SECRETS_DIRECTORY}/{target}")
    } else {
        target
    });
    if target.split('/').any(|part| part == "..") || ["/", SECRETS_DIRECTORY].contains(&target.as_str()) {
        report.invalid(field, "`target` must be a file path and must not contain `..`");
    }
    Some(SecretMount { source: format!("{section}.{source}"), target, ..mount })
}

/// Parses a file mode. As in Docker Compose, a string is octal, and an unquoted number is decimal unless it starts with 0.
fn mode(report: &mut Report<'_>, field: &Field<'_>) -> Option<u32> {
    let text = read::text(report, field)?;
    let is_decimal =
        field.scalar().is_some_and(|scalar| scalar.plain && !scalar.interpolated) && !text.starts_with('0');
    let mode = u32::from_str_radix(text.trim_start_matches("0o"), if is_decimal { 10 } else { 8 })
        .ok()
        .filter(|mode| *mode <= 0o777);
    if mode.is_none() {
        report.wrong_type(field, "permission bits such as 0440");
    }
    mode
}

/// Returns the secrets and configs that services use. `used` maps each referenced key to the position of the reference.
/// The secrets in `build_secrets` are used only by builds and are not part of the deployment.
pub(super) fn declared(
    report: &mut Report<'_>,
    sections: &[(&str, Field<'_>)],
    used: &BTreeMap<String, FieldPosition>,
    build_secrets: &BTreeSet<String>,
) -> BTreeMap<String, SecretSpec> {
    let mut specs = BTreeMap::new();
    for (section, field) in sections {
        let table = if *section == "secrets" { &keys::SECRET } else { &keys::CONFIG };
        let entries = report.entries(field);
        let previous_count = specs.len();
        for entry in entries {
            let key = format!("{section}.{}", entry.key);
            let child = field.child(entry);
            let settings = report.supported_fields(&child, table);
            if used.contains_key(&key) {
                specs.insert(key, declaration(report, &entry.key, &child, &settings));
            }
        }
        let is_used_by_build = entries.iter().any(|entry| build_secrets.contains(&format!("{section}.{}", entry.key)));
        if !entries.is_empty() && specs.len() == previous_count && !is_used_by_build {
            report.note(
                &format!("unused.{}", table.scope),
                field,
                "this block has no effect, because no service uses its entries",
            );
        }
    }
    for (key, position) in used.iter().filter(|(key, _)| !specs.contains_key(*key)) {
        report.invalid(position, format!("`{key}` is not declared at the top level"));
    }
    specs
}

fn declaration(report: &mut Report<'_>, key: &str, field: &Field<'_>, settings: &[(&str, Field<'_>)]) -> SecretSpec {
    let mut sources = Vec::new();
    let mut content = String::new();
    for (setting, value) in settings {
        match *setting {
            "file" => sources.extend(read::text(report, value).map(SecretSource::File)),
            "environment" => sources.extend(read::text(report, value).map(SecretSource::Environment)),
            "content" => {
                content = read::text(report, value).unwrap_or_default();
                sources.push(SecretSource::Content);
            }
            "external" if !value.is_unset() => {
                // The legacy syntax is `external: {name: …}`.
                let name =
                    value.node.get("name").or(field.node.get("name")).and_then(crate::Node::as_str).unwrap_or(key);
                sources.extend(
                    SecretName::new(name)
                        .map(SecretSource::External)
                        .map_err(|problem| report.invalid(field, problem.to_string())),
                );
            }
            "driver" | "driver_opts" | "template_driver" if !value.is_unset() => {
                report.reject(
                    "secret.driver",
                    value,
                    "secret drivers are not supported; store the value with `jaco secret set` and use `external: \
                     true`",
                );
            }
            _ => {}
        }
    }
    if sources.len() != 1 {
        report.invalid(field, "requires exactly one of `file`, `environment`, `external` or (for a config) `content`");
    }
    SecretSpec {
        source: sources.pop().unwrap_or(SecretSource::Content),
        value: SecretText::encode(content.as_bytes()),
        version: 0,
    }
}
