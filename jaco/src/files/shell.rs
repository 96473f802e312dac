//! Finds the variables that the files use and that have a different value in the shell.

use std::collections::BTreeSet;

use jaco_manifest::{COMPOSE_VARIABLES, CheckedProject, ProjectRequest, Severity};
use jaco_types::SecretSource;

use crate::global::Environment;
use crate::view::remark::Remark;

/// The maximum number of names in the warning.
const MAX_NAMES: usize = 8;

/// Returns the shell's value of a variable. Unlike for `jaco`'s own settings, an empty value counts as set.
pub(super) fn value(name: &str, environment: Environment<'_>) -> Option<String> {
    environment(name).or_else(|| std::env::var(name).ok().filter(String::is_empty))
}

/// Returns the names of the variables whose shell value is ignored. Variables passed with `-e` are excluded.
pub(super) fn ignored_variables(
    checked: &CheckedProject,
    request: &ProjectRequest,
    environment: Environment<'_>,
) -> BTreeSet<String> {
    let in_files = checked.project.iter().flat_map(|project| &project.used_variables);
    let secrets = checked.resolution.spec.iter().flat_map(|spec| spec.secrets.values());
    let in_secrets = secrets
        .filter_map(|secret| if let SecretSource::Environment(name) = &secret.source { Some(name) } else { None });
    // Skip `PWD` and Docker Compose's own variables, which have special meanings.
    let is_ordinary = |name: &&String| *name != "PWD" && !COMPOSE_VARIABLES.contains(&name.as_str());
    let used = in_files.chain(in_secrets).chain(missing_variables(checked)).filter(is_ordinary);
    let file_value = |name: &str| checked.project.as_ref()?.variables.get(name);
    used.filter(|name| !request.variables.contains_key(*name))
        .filter(|name| value(name, environment).is_some_and(|value| file_value(name) != Some(&value)))
        .cloned()
        .collect()
}

/// Returns the variables that an error or a warning reports as missing.
fn missing_variables(checked: &CheckedProject) -> impl Iterator<Item = &String> {
    checked
        .resolution
        .diagnostics
        .iter()
        .filter(|diagnostic| diagnostic.severity != Severity::Note)
        .filter_map(|diagnostic| diagnostic.details.get("variable"))
}

/// Returns a warning about the ignored variables that no diagnostic already mentions. It omits their values, which may
/// be secrets.
pub(super) fn warning(checked: &CheckedProject, ignored_variables: &[String]) -> Option<Remark> {
    let names: Vec<&str> = ignored_variables
        .iter()
        .filter(|name| !missing_variables(checked).any(|known| known == *name))
        .map(String::as_str)
        .collect();
    let first = names.first()?;
    let more = if names.len() > MAX_NAMES { " and more" } else { "" };
    let message = format!(
        "ignoring this shell's values for {}{more}; pass -e {first} to use one, or --shell-variables to use \
         all",
        names.get(..MAX_NAMES).unwrap_or(&names).join(", ")
    );
    Some(Remark::plain("warning", message))
}
