//! Collects the project variables, including the `COMPOSE_*` variables that configure Docker Compose itself.

use jaco_types::ErrorCode;

use super::documents::{ProjectReader, with_field};
use super::parsing_mode::ParsingMode;
use super::request::{PREVIEW_SUFFIX, PROJECT_VARIABLE, ProjectRequest};
use super::{environment, paths};
use crate::diagnostic::{Diagnostic, INFORMATIONAL, Severity};
use crate::interpolate::Variables;
use crate::yaml::{Node, Position, quote};

pub(super) const PROFILES: &str = "COMPOSE_PROFILES";
const FILE: &str = "COMPOSE_FILE";
const SEPARATOR: &str = "COMPOSE_PATH_SEPARATOR";
const ENV_FILES: &str = "COMPOSE_ENV_FILES";
const NO_ENV_FILE: &str = "COMPOSE_DISABLE_ENV_FILE";

/// The variables that are also read from the shell.
pub const COMPOSE_VARIABLES: [&str; 6] = [PROJECT_VARIABLE, PROFILES, FILE, SEPARATOR, ENV_FILES, NO_ENV_FILE];

/// Splits a list-valued variable into its items.
pub(super) fn list(variables: &Variables, name: &str, separator: &str) -> Vec<String> {
    let parts = variables.get(name).into_iter().flat_map(|text| text.split(separator));
    parts.map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// Returns the compose files listed in `COMPOSE_FILE`.
pub(super) fn compose_files(variables: &Variables) -> Vec<String> {
    list(variables, FILE, variables.get(SEPARATOR).filter(|text| !text.is_empty()).map_or(":", String::as_str))
}

/// Returns the project variables. The order of precedence is: explicitly passed variables, the shell's variables, then
/// env files. Returns `None` after reporting a file that cannot be read.
pub(super) fn collect(
    reader: &mut ProjectReader<'_>,
    jaco: Option<&Node>,
    request: &ProjectRequest,
) -> Option<Variables> {
    let mut overrides = Variables::new();
    if reader.parsing_mode != ParsingMode::Earlier {
        overrides.extend(request.compose_variables.clone().into_iter().chain(request.variables.clone()));
    }
    let mut variables = Variables::new();
    let files = files(reader, jaco, request, &overrides)?;
    let last = files.last().map_or_else(|| default_file(reader), |(path, _)| path.clone());
    let is_read_without_suffix =
        !request.is_preview || request.env_files.contains(&last) || last.ends_with(PREVIEW_SUFFIX);
    reader.interpolator.suggested_env_file =
        if is_read_without_suffix { last } else { format!("{last}{PREVIEW_SUFFIX}") };
    for (path, at) in files {
        let selected_path = if request.env_files.contains(&path) { Some(path) } else { reader.select_env_file(&path) };
        let Some(path) = selected_path else { continue };
        let override_lookup = |name: &str| overrides.get(name).or_else(|| variables.get(name)).cloned();
        let file_variables = environment::read_variables(reader, &path, at.as_ref(), &override_lookup)?;
        variables.extend(file_variables);
    }
    variables.extend(overrides.into_iter().chain(request.variables.clone()));
    Some(variables)
}

fn default_file(reader: &ProjectReader<'_>) -> String {
    paths::join(&reader.project_directory, ".env")
}

/// Returns the project's env files, each with the position that references it. Returns `None` after reporting that
/// `environment` is not a path.
fn files(
    reader: &mut ProjectReader<'_>,
    jaco: Option<&Node>,
    request: &ProjectRequest,
    overrides: &Variables,
) -> Option<Vec<(String, Option<Position>)>> {
    let without_positions = |paths: Vec<String>| Some(Vec::from_iter(paths.into_iter().map(|path| (path, None))));
    let default = default_file(reader);
    if let Some(withheld) = &mut reader.withheld_env_files {
        withheld.insert(default.clone());
    }
    if !request.env_files.is_empty() {
        return without_positions(request.env_files.clone());
    }
    if let Some(node) = jaco.and_then(|jaco| jaco.get("environment")).filter(|node| !node.is_null()) {
        let Some(path) = node.as_str().filter(|path| !path.is_empty()) else {
            reader.diagnostics.push(with_field(node.mismatch("a file path"), "environment"));
            return None;
        };
        let directory = paths::directory(request.jaco_path.as_deref().unwrap_or_default());
        return Some(vec![(paths::join(directory, path), Some(node.at.clone()))]);
    }
    let listed_files = list(overrides, ENV_FILES, ",");
    if !listed_files.is_empty()
        || overrides.get(NO_ENV_FILE).is_some_and(|text| matches!(text.to_lowercase().as_str(), "1" | "true"))
    {
        return without_positions(listed_files);
    }
    if request.is_preview {
        return without_positions(vec![default]);
    }
    // A Python virtual environment directory is often named `.env`.
    if !reader.files.exists(&default) || reader.files.is_directory(&default) {
        return Some(Vec::new());
    }
    if request.jaco_path.is_some() {
        let message =
            format!("using variables from {}; set `environment:` in jaco.yaml to select the env file", quote(&default));
        let mut note = Diagnostic::new(Severity::Note, ErrorCode::ValidationFailed, message);
        note.details.insert(INFORMATIONAL.to_owned(), "variables".to_owned());
        reader.diagnostics.push(note);
    }
    without_positions(vec![default])
}
