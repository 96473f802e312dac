//! Locates the files of a project, and resolves them into a single tree and the YAML to send to the daemon.

use std::collections::BTreeSet;

use jaco_types::ErrorCode;

use super::documents::{Location, ProjectReader};
use super::files::Files;
use super::include::{Merged, merged};
use super::parsing_mode::ParsingMode;
use super::request::ProjectRequest;
use super::{
    environment, executables, paths, pre_start, profiles, project_directory, render, sandboxes, seccomp, shared_env,
    variables,
};
use crate::diagnostic::{Diagnostic, Diagnostics, Severity};
use crate::interpolate::Variables;
use crate::merge;
use crate::yaml::{Budget, Node, load, quote};

/// The default compose file names. The first one that exists is used.
pub const COMPOSE_NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// The default names of the override file, which is merged over a compose file with a default name. The first one that
/// exists is used.
const OVERRIDE_NAMES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];

/// Maximum size of each of the two documents that are sent, in bytes. The daemon rejects larger ones.
pub const MAX_TEXT_BYTES: usize = 256 * 1024;

/// A resolved project.
#[derive(Debug)]
pub struct Project {
    /// The content of `jaco.yaml`. Empty if the request has no path for it.
    pub jaco_yaml: String,
    /// The path of `jaco.yaml`, for messages.
    pub jaco_path: String,
    /// The compose YAML to send. It references no files or variables.
    pub compose_yaml: String,
    /// The same document as a tree for `model::build`, with positions in the user's files.
    pub compose: Node,
    /// The base directory of relative paths. Empty for the current directory.
    pub directory: String,
    /// The project variables, for secrets that take their value from a variable.
    pub variables: Variables,
    /// The names of the variables that the files reference.
    pub used_variables: BTreeSet<String>,
    /// For a preview, the paths of the original deployment's env files. The preview must not receive these files by any
    /// means, such as a mount.
    pub withheld_env_files: Option<BTreeSet<String>>,
    /// Notes and warnings.
    pub diagnostics: Diagnostics,
}

/// The diagnostics for a project that failed to load, and the parts that could still be read. Those parts are validated
/// too, so that all problems are reported at once. The compose tree is omitted if a file that it depends on could not
/// be read, because validating it would report follow-on errors.
pub(crate) struct Failure {
    pub(crate) diagnostics: Diagnostics,
    /// The path and content of `jaco.yaml`.
    pub(crate) jaco_yaml: Option<(String, String)>,
    pub(crate) compose: Option<Node>,
}

/// Reads a project.
///
/// # Errors
/// All diagnostics about the files themselves, including warnings. The meaning of the keys is not validated here.
pub fn read_project(files: &dyn Files, request: &ProjectRequest) -> Result<Project, Diagnostics> {
    read(files, request).map_err(|failure| failure.diagnostics)
}

pub(crate) fn read(files: &dyn Files, request: &ProjectRequest) -> Result<Project, Box<Failure>> {
    let jaco_path = request.jaco_path.clone().unwrap_or_default();
    let mut reader = ProjectReader::new(files, request.parsing_mode);
    reader.withheld_env_files = request.is_preview.then(BTreeSet::new);
    let jaco = request.jaco_path.as_ref().and_then(|path| read_jaco(&mut reader, path));
    let jaco_tree = jaco.as_ref().map(|(_, node)| node);
    // If `jaco.yaml` is unreadable, no other file can be located: `jaco.yaml` selects the env file, whose variables may
    // select the compose files, and a project with only sandboxes has no compose file.
    let lacks_jaco = request.jaco_path.is_some() && jaco.is_none();
    let found = if lacks_jaco { None } else { files_and_variables(&mut reader, jaco_tree, request) };
    let Some((found, mut variables)) = found else {
        let jaco_yaml = jaco.map(|(text, _)| (jaco_path, text));
        return Err(Box::new(Failure { diagnostics: reader.diagnostics, jaco_yaml, compose: None }));
    };
    let locations: Vec<Location> = found.into_iter().map(|path| Location { path, base: String::new() }).collect();
    let mut chain = locations.iter().map(|location| paths::normalize(&location.path)).collect();
    let mut merged = merged(&mut reader, &locations, &variables, &mut chain, None);
    if let Some(templates) = sandboxes::templates(jaco_tree) {
        if locations.is_empty() {
            merged = Some(Merged { tree: Node::map(Vec::new(), &templates.at), original: None });
        }
        merged
            .iter_mut()
            .for_each(|merged| sandboxes::add_services(&mut reader, &mut merged.tree, templates, &variables));
    }
    let complete = if reader.is_incomplete { None } else { merged };
    let finished = complete.and_then(|merged| finish(&mut reader, merged, &mut variables, jaco_tree, request));
    let (compose, compose_yaml) = finished.unzip();
    let jaco_yaml = jaco.map(|(text, _)| text);
    match compose {
        Some(compose) if !reader.diagnostics.has_errors() => Ok(Project {
            jaco_yaml: jaco_yaml.unwrap_or_default(),
            jaco_path,
            compose_yaml: compose_yaml.unwrap_or_default(),
            compose,
            used_variables: reader.interpolator.used,
            withheld_env_files: reader.withheld_env_files,
            directory: reader.project_directory,
            variables,
            diagnostics: reader.diagnostics,
        }),
        compose => Err(Box::new(Failure {
            diagnostics: reader.diagnostics,
            jaco_yaml: jaco_yaml.map(|text| (jaco_path, text)),
            compose,
        })),
    }
}

fn read_jaco(reader: &mut ProjectReader<'_>, path: &str) -> Option<(String, Node)> {
    let text = reader.read(path, "manifest", None)?;
    match load(path, &text, Budget::default()) {
        Ok(_) if text.len() > MAX_TEXT_BYTES => {
            let message =
                format!("{} is {} bytes, which exceeds the limit of {MAX_TEXT_BYTES} bytes", quote(path), text.len());
            reader.too_large(None, &message, MAX_TEXT_BYTES);
            None
        }
        // `load` accepts only UTF-8.
        Ok(node) => Some((String::from_utf8(text).ok()?, node)),
        Err(problems) => {
            problems.into_iter().for_each(|problem| reader.diagnostics.push(problem));
            None
        }
    }
}

/// Returns the compose file paths and the project variables. They depend on each other: `.env` is next to the compose
/// files, and may set `COMPOSE_FILE`. Returns `None` after reporting an unreadable env file or a missing file in
/// `COMPOSE_FILE`.
fn files_and_variables(
    reader: &mut ProjectReader<'_>,
    jaco: Option<&Node>,
    request: &ProjectRequest,
) -> Option<(Vec<String>, Variables)> {
    let first = request.compose.first().or(request.jaco_path.as_ref());
    let directory = paths::directory(first.map_or("", String::as_str));
    reader.set_project_directory(directory, request);
    let mut variables = variables::collect(reader, jaco, request)?;
    if !request.compose.is_empty() {
        return Some((request.compose.clone(), variables));
    }
    let listed_files =
        if request.parsing_mode != ParsingMode::Earlier { variables::compose_files(&variables) } else { Vec::new() };
    let listed_files: Vec<String> = listed_files.into_iter().map(|path| paths::join(directory, &path)).collect();
    if let Some(missing) = listed_files.iter().find(|path| !reader.files.exists(path)) {
        let message =
            format!("COMPOSE_FILE lists {}, which does not exist; separate multiple paths with `:`", quote(missing));
        reader.diagnostics.push(Diagnostic::new(Severity::Error, ErrorCode::ValidationFailed, message));
        return None;
    }
    let Some(compose_directory) = listed_files.first().map(|first| paths::directory(first)) else {
        return Some((discover(reader, jaco, request), variables));
    };
    if paths::normalize(compose_directory) != paths::normalize(directory) {
        reader.set_project_directory(compose_directory, request);
        let previous_variables = std::mem::take(&mut variables);
        variables = variables::collect(reader, jaco, request)?;
        variables.extend(previous_variables);
    }
    Some((listed_files, variables))
}

/// Finds the compose files with default names. A project with only sandboxes does not need one.
fn discover(reader: &mut ProjectReader<'_>, jaco: Option<&Node>, request: &ProjectRequest) -> Vec<String> {
    let directory = request.jaco_path.as_deref().map(paths::directory).unwrap_or_default();
    let present = |names: [&str; 4]| -> Vec<String> {
        let paths = names.iter().map(|name| paths::join(directory, name));
        paths.filter(|path| reader.files.exists(path)).collect()
    };
    let mut names = COMPOSE_NAMES;
    if request.parsing_mode == ParsingMode::Earlier {
        names.swap(0, 1);
    }
    let found = present(names);
    let overrides = present(OVERRIDE_NAMES);
    if found.is_empty() {
        if sandboxes::templates(jaco).is_some() {
            return Vec::new();
        }
        if let Some(sandboxes_node) = jaco.and_then(|jaco| jaco.get("sandboxes")) {
            reader.error(&sandboxes_node.at, "sandboxes", crate::jaco_yaml::NO_TEMPLATES.to_owned());
            return Vec::new();
        }
        let message = format!(
            "no compose file found next to {} (looked for {}); pass its path with --compose",
            quote(request.jaco_path.as_deref().unwrap_or("jaco.yaml")),
            COMPOSE_NAMES.join(", ")
        );
        reader.diagnostics.push(Diagnostic::new(Severity::Error, ErrorCode::ValidationFailed, message));
        return Vec::new();
    }
    [found, overrides].iter().filter_map(|paths| choose_first(reader, paths)).collect()
}

/// Returns the first of several alternative files, and warns that the others are ignored.
fn choose_first(reader: &mut ProjectReader<'_>, paths: &[String]) -> Option<String> {
    let (first, ignored) = paths.split_first()?;
    if !ignored.is_empty() {
        let message = format!(
            "using {} and ignoring {}; use --compose to select a different file",
            quote(first),
            ignored.join(", ")
        );
        reader.diagnostics.push(Diagnostic::new(Severity::Warning, ErrorCode::ValidationFailed, message));
    }
    Some(first.clone())
}

/// Runs the final steps on the merged tree: applies profiles, inlines `env_file`, and renders the YAML. Returns the
/// tree and its YAML, or `None` if the project is too large to validate.
fn finish(
    reader: &mut ProjectReader<'_>,
    Merged { mut tree, original: unmodified }: Merged,
    variables: &mut Variables,
    jaco: Option<&Node>,
    request: &ProjectRequest,
) -> Option<(Node, String)> {
    if let Some(pwd_value) = reader.pwd.clone() {
        project_directory::resolve(&mut tree, &pwd_value);
        let values = variables.values_mut().chain(reader.interpolator.implicit.values_mut());
        values.for_each(|value| *value = project_directory::unmarked(value, &pwd_value));
    }
    let mut active = request.profiles.clone();
    if request.parsing_mode != ParsingMode::Earlier {
        if active.is_empty() {
            active = variables::list(variables, variables::PROFILES, ",");
        }
        executables::apply(reader, &mut tree);
    }
    profiles::warn_about_unknown(&tree, &active, &mut reader.diagnostics);
    profiles::keep_for_jobs(&mut tree, &active, jaco);
    profiles::apply(&mut tree, &active, &mut reader.diagnostics);
    pre_start::add_services(reader, &mut tree, jaco);
    seccomp::inline(reader, &mut tree);
    let copied_bytes = environment::apply(reader, &mut tree, variables);
    if reader.is_exhausted() {
        return None;
    }
    let verbatim = unmodified
        .filter(|(_, original_tree)| *original_tree == tree)
        .and_then(|(text, _)| String::from_utf8(text).ok());
    merge::finish(&mut tree);
    let mut text = request.parsing_mode.mark(&verbatim.unwrap_or_else(|| render::render(&tree)));
    let limit = MAX_TEXT_BYTES;
    // Only a daemon that has this mode can restore the variables.
    if text.len() > limit && request.parsing_mode == ParsingMode::ComposeUp {
        text = request.parsing_mode.mark(&render::render(&shared_env::extract(tree.clone())));
    }
    if text.len() > limit {
        let cause = if copied_bytes > text.len() / 10 { environment::ENV_FILE_SIZE_HINT } else { "" };
        let message = format!(
            "the resolved compose file is {} bytes, which exceeds the limit of {limit} bytes{cause}",
            text.len()
        );
        reader.too_large(None, &message, limit);
    }
    Some((tree, text))
}
