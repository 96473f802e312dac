//! Finds the files of a project, and resolves them into one tree and the text to send.

use jaco_types::ErrorCode;

use super::documents::{Location, ProjectReader, located};
use super::files::Files;
use super::include::{Merged, merged};
use super::{environment, paths, profiles, render};
use crate::diagnostic::{Diagnostic, Diagnostics, Severity};
use crate::interpolate::Variables;
use crate::merge;
use crate::yaml::{Budget, Node, load, quote};

/// Default names of a compose file; the first existing file counts.
pub const COMPOSE_NAMES: [&str; 4] = ["compose.yml", "compose.yaml", "docker-compose.yml", "docker-compose.yaml"];

/// Default names of the file that is merged over a compose file with a default name; the first existing file counts.
const OVERRIDE_NAMES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];

/// Maximum number of bytes of each of the two texts that are sent; the daemon refuses longer texts.
pub const MAX_TEXT_BYTES: usize = 256 * 1024;

/// The files of a project, and the settings to read them with.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProjectRequest {
    /// Path of `jaco.yaml`; `None` when a compose file is checked alone.
    pub jaco_path: Option<String>,
    /// Paths of the compose files, later ones over earlier ones; empty means the default names beside `jaco.yaml`.
    pub compose: Vec<String>,
    /// Active profiles; `*` is all of them.
    pub profiles: Vec<String>,
    /// Files of variables in place of the project's own, later ones over earlier ones.
    pub env_files: Vec<String>,
    /// Variables given by name; they win over those of any file.
    pub variables: Variables,
}

/// A project that was read.
#[derive(Debug)]
pub struct Project {
    /// The text of `jaco.yaml`; empty when the request has no path for it.
    pub jaco_yaml: String,
    /// The path of `jaco.yaml`, for messages.
    pub jaco_path: String,
    /// The compose text to send. Nothing in it refers to a file or a variable.
    pub compose_yaml: String,
    /// The same as a tree for the model, with the positions of the user's files.
    pub compose: Node,
    /// The folder at which relative paths begin; empty for the current one.
    pub directory: String,
    /// The variables, for secrets that take their value from one.
    pub variables: Variables,
    /// Notes and warnings.
    pub diagnostics: Diagnostics,
}

/// The diagnostics of a failed reading, and the parts of the project that could still be read: they are checked, too, so that all
/// problems are reported at once.
pub(crate) struct Failure {
    pub(crate) diagnostics: Diagnostics,
    /// Path and text.
    pub(crate) jaco_yaml: Option<(String, String)>,
    pub(crate) compose: Option<Node>,
}

/// Reads a project.
///
/// # Errors
/// All diagnostics about the files themselves, warnings included. The meaning of the keys is not checked here.
pub fn read_project(files: &dyn Files, request: &ProjectRequest) -> Result<Project, Diagnostics> {
    read(files, request).map_err(|failure| failure.diagnostics)
}

pub(crate) fn read(files: &dyn Files, request: &ProjectRequest) -> Result<Project, Box<Failure>> {
    let jaco_path = request.jaco_path.clone().unwrap_or_default();
    let mut reader = ProjectReader::new(files, String::new());
    let jaco = request.jaco_path.as_ref().and_then(|path| read_jaco(&mut reader, path));
    let found = discover(&mut reader, request);
    let first = found.first().map(String::as_str).unwrap_or_default();
    reader.project_directory = paths::directory(first).to_owned();
    let variables = variables(&mut reader, &jaco_path, jaco.as_ref().map(|(_, node)| node), request);
    let locations: Vec<Location> = found.into_iter().map(|path| Location { path, base: String::new() }).collect();
    let mut chain = locations.iter().map(|location| paths::normal(&location.path)).collect();
    let merged = merged(&mut reader, &locations, &variables, &mut chain, None);
    let (compose, compose_yaml) = match merged {
        Some(merged) => {
            let (tree, text) = finish(&mut reader, merged, &variables, &request.profiles);
            (Some(tree), text)
        }
        None => (None, String::new()),
    };
    let jaco_yaml = jaco.map(|(text, _)| text);
    match compose {
        Some(compose) if !reader.diagnostics.has_errors() => Ok(Project {
            jaco_yaml: jaco_yaml.unwrap_or_default(),
            jaco_path,
            compose_yaml,
            compose,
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
            let message = format!("{} has {} bytes; at most {MAX_TEXT_BYTES} are accepted", quote(path), text.len());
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

/// The paths of the compose files: those of the request, or else files with default names.
fn discover(reader: &mut ProjectReader<'_>, request: &ProjectRequest) -> Vec<String> {
    if !request.compose.is_empty() {
        return request.compose.clone();
    }
    let directory = request.jaco_path.as_deref().map(paths::directory).unwrap_or_default();
    let present = |names: [&str; 4]| -> Vec<String> {
        let paths = names.iter().map(|name| paths::join(directory, name));
        paths.filter(|path| reader.files.exists(path)).collect()
    };
    let mut found = present(COMPOSE_NAMES).into_iter();
    let overrides = present(OVERRIDE_NAMES);
    let Some(compose) = found.next() else {
        let message = format!(
            "no compose file beside {}: looked for {}; pass its path with --compose",
            quote(request.jaco_path.as_deref().unwrap_or("jaco.yaml")),
            COMPOSE_NAMES.join(", ")
        );
        reader.diagnostics.push(Diagnostic::new(Severity::Error, ErrorCode::ValidationFailed, message));
        return Vec::new();
    };
    let others: Vec<String> = found.collect();
    if !others.is_empty() {
        let message = format!("{} is used and not {}; --compose chooses another", quote(&compose), others.join(", "));
        reader.diagnostics.push(Diagnostic::new(Severity::Warning, ErrorCode::ValidationFailed, message));
    }
    std::iter::once(compose).chain(overrides.into_iter().take(1)).collect()
}

/// The project's variables. Those given by name win over those of files.
fn variables(
    reader: &mut ProjectReader<'_>,
    jaco_path: &str,
    jaco: Option<&Node>,
    request: &ProjectRequest,
) -> Variables {
    let mut variables = Variables::new();
    if request.env_files.is_empty() {
        variables = own_variables(reader, jaco_path, jaco, request);
    }
    for path in &request.env_files {
        let earlier = variables.clone();
        let read = environment::read_variables(reader, path, None, &|name| earlier.get(name).cloned());
        variables.extend(read.unwrap_or_default());
    }
    variables.extend(request.variables.clone());
    variables
}

/// The variables of the `environment:` file, or of the `.env` beside the compose file.
fn own_variables(
    reader: &mut ProjectReader<'_>,
    jaco_path: &str,
    jaco: Option<&Node>,
    request: &ProjectRequest,
) -> Variables {
    let none = |_: &str| None;
    let named = jaco.and_then(|jaco| jaco.get("environment")).filter(|node| !node.is_null());
    if let Some(node) = named {
        let Some(path) = node.as_str().filter(|path| !path.is_empty()) else {
            reader.diagnostics.push(located(node.mismatch("the path of a file"), "environment"));
            return Variables::new();
        };
        let path = paths::join(paths::directory(jaco_path), path);
        return environment::read_variables(reader, &path, Some(&node.at), &none).unwrap_or_default();
    }
    let default = paths::join(&reader.project_directory.clone(), ".env");
    // A Python environment often has this name.
    if !reader.files.exists(&default) || reader.files.is_directory(&default) {
        return Variables::new();
    }
    if request.jaco_path.is_some() {
        let message = format!("variables come from {}; `environment:` in jaco.yaml chooses the file", quote(&default));
        reader.diagnostics.push(Diagnostic::new(Severity::Note, ErrorCode::ValidationFailed, message));
    }
    environment::read_variables(reader, &default, None, &none).unwrap_or_default()
}

/// Does the last steps on the merged tree: profiles, `env_file`, and writing the text.
fn finish(reader: &mut ProjectReader<'_>, merged: Merged, variables: &Variables, active: &[String]) -> (Node, String) {
    let Merged { mut tree, untouched } = merged;
    profiles::apply(&mut tree, active, &mut reader.diagnostics);
    environment::apply(reader, &mut tree, variables);
    let verbatim = untouched.filter(|(_, before)| *before == tree).and_then(|(text, _)| String::from_utf8(text).ok());
    merge::finish(&mut tree);
    let text = verbatim.unwrap_or_else(|| render::render(&tree));
    let limit = MAX_TEXT_BYTES;
    if text.len() > limit {
        let message = format!("the resolved compose text has {} bytes; at most {limit} are accepted", text.len());
        reader.too_large(None, &message, limit);
    }
    (tree, text)
}
