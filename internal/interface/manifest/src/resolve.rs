//! Builds the deployment spec, from project files in the client or from the two received YAML documents in the daemon.

use std::collections::HashSet;

use jaco_types::DeploymentSpec;

use crate::diagnostic::{Diagnostic, Diagnostics, Severity};
use crate::jaco_yaml::{self, JacoFile};
use crate::model::{self, Options};
use crate::source::{self, Files, ParsingMode, Project, ProjectRequest};
use crate::yaml::{Budget, Node, load};

/// The file names that diagnostics use for `jaco.yaml` and the compose file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceNames {
    /// The name of `jaco.yaml`.
    pub jaco: String,
    /// The name of the compose file.
    pub compose: String,
}

impl Default for SourceNames {
    fn default() -> Self {
        SourceNames { jaco: "jaco.yaml".to_owned(), compose: "compose.yaml".to_owned() }
    }
}

/// A deployment spec and its diagnostics.
#[derive(Debug, Default)]
pub struct Resolution {
    /// The spec. It is `None` if and only if there is an error, or there is no `jaco.yaml` to provide the deployment
    /// name.
    pub spec: Option<DeploymentSpec>,
    /// Errors, warnings and notes, in the order found.
    pub diagnostics: Diagnostics,
}

/// A project that has been read and validated.
#[derive(Debug, Default)]
pub struct CheckedProject {
    /// The documents to send, or `None` if the files could not be read.
    pub project: Option<Project>,
    /// The spec and all diagnostics, starting with those from reading the files.
    pub resolution: Resolution,
}

/// Builds the spec from two fully resolved documents, without interpolating variables or reading files.
pub fn resolve(jaco_yaml: &str, compose_yaml: &str, names: &SourceNames, options: &Options) -> Resolution {
    let mut diagnostics = Diagnostics::default();
    let compose = match load(&names.compose, compose_yaml.as_bytes(), Budget::default()) {
        Ok(mut compose) => {
            source::finish_received(&mut compose, &mut diagnostics);
            Some(compose)
        }
        Err(problems) => {
            problems.into_iter().for_each(|problem| diagnostics.push(problem));
            None
        }
    };
    let jaco = read_jaco(&names.jaco, jaco_yaml, &mut diagnostics);
    let spec = build(jaco, compose.as_ref(), ParsingMode::of_text(compose_yaml), options, &mut diagnostics);
    Resolution { spec, diagnostics }
}

/// Reads and validates a project. `jaco apply` calls this before it sends the documents, and `jaco validate` calls only
/// this. Validation continues after an error, so that all problems are reported at once, except those that an
/// unreadable file may have caused.
pub fn check(files: &dyn Files, request: &ProjectRequest, options: &Options) -> CheckedProject {
    match source::read(files, request) {
        Ok(mut project) => {
            let mut diagnostics = std::mem::take(&mut project.diagnostics);
            let jaco = match &request.jaco_path {
                Some(path) => read_jaco(path, &project.jaco_yaml, &mut diagnostics),
                None => Some(JacoFile::default()),
            };
            let spec = build(jaco, Some(&project.compose), request.parsing_mode, options, &mut diagnostics);
            CheckedProject { project: Some(project), resolution: Resolution { spec, diagnostics } }
        }
        Err(failure) => {
            let mut diagnostics = failure.diagnostics;
            let mut model_diagnostics = Diagnostics::default();
            let jaco = match &failure.jaco_yaml {
                Some((path, text)) => read_jaco(path, text, &mut model_diagnostics),
                None if request.jaco_path.is_none() => Some(JacoFile::default()),
                None => None,
            };
            build(jaco, failure.compose.as_ref(), request.parsing_mode, options, &mut model_diagnostics);
            add_without_follow_on_errors(&mut diagnostics, model_diagnostics);
            CheckedProject { project: None, resolution: Resolution { spec: None, diagnostics } }
        }
    }
}

/// Returns the `seeds` section of a `jaco.yaml` that [`resolve`] accepted: for each path, whether changed project files
/// are merged into its volume. The section controls an apply, so it is not part of the spec.
pub fn seed_choices(jaco_yaml: &str) -> std::collections::BTreeMap<String, crate::project_paths::SeedChoice> {
    read_jaco("jaco.yaml", jaco_yaml, &mut Diagnostics::default()).unwrap_or_default().seeds
}

/// Whether the user chose the mode of these documents, with `reading` or with `--reading`.
pub fn chooses_mode(jaco_yaml: &str, compose_yaml: &str) -> bool {
    source::has_leave_marker(compose_yaml)
        || read_jaco("jaco.yaml", jaco_yaml, &mut Diagnostics::default()).is_some_and(|file| file.has_reading)
}

fn read_jaco(name: &str, text: &str, diagnostics: &mut Diagnostics) -> Option<JacoFile> {
    match load(name, text.as_bytes(), Budget::default()) {
        Ok(node) => jaco_yaml::read(&node, diagnostics),
        Err(problems) => {
            problems.into_iter().for_each(|problem| diagnostics.push(problem));
            None
        }
    }
}

/// Builds the spec if both files were parsed. The compose file is validated even if `jaco.yaml` could not be read.
fn build(
    jaco: Option<JacoFile>,
    compose: Option<&Node>,
    mode: ParsingMode,
    options: &Options,
    diagnostics: &mut Diagnostics,
) -> Option<DeploymentSpec> {
    let compose = compose?;
    let Some(jaco) = jaco else {
        // Still report the problems in the compose file.
        model::build(&JacoFile::default().in_mode(mode), compose, options, diagnostics);
        return None;
    };
    let spec = model::build(&jaco.in_mode(mode), compose, options, diagnostics);
    if diagnostics.has_errors() { None } else { spec }
}

/// Adds the diagnostics in `model_diagnostics`, except follow-on errors: a value that could not be resolved would be
/// reported again as invalid. Both the position and the field are compared, because the file reader reports the value's
/// position and `model::build` reports the key's.
fn add_without_follow_on_errors(diagnostics: &mut Diagnostics, model_diagnostics: Diagnostics) {
    let errors = || diagnostics.iter().filter(|diagnostic| diagnostic.severity == Severity::Error);
    let positions: HashSet<_> = errors().filter_map(position_of).collect();
    let fields: HashSet<_> = errors().filter_map(field_of).collect();
    for diagnostic in model_diagnostics.into_vec() {
        let has_same_position = position_of(&diagnostic).is_some_and(|position| positions.contains(&position));
        let has_same_field = field_of(&diagnostic).is_some_and(|field| fields.contains(&field));
        let is_repeated = has_same_position || (has_same_field && diagnostic.severity == Severity::Error);
        if !is_repeated {
            diagnostics.push(diagnostic);
        }
    }
}

/// Formats the position, such as `compose.yaml:3:12`.
fn position_of(diagnostic: &Diagnostic) -> Option<String> {
    let at = diagnostic.at.as_ref()?;
    Some(format!("{}:{}:{}", at.file, at.line, at.column))
}

/// Formats the file and field, such as `compose.yaml: services.web.image`.
fn field_of(diagnostic: &Diagnostic) -> Option<String> {
    let field = diagnostic.field.as_ref().filter(|field| !field.is_empty())?;
    Some(format!("{}: {field}", diagnostic.at.as_ref()?.file))
}
