//! Reads and validates the project files for `apply` and `validate`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use jaco_manifest::model::Options;
use jaco_manifest::yaml::{Budget, load};
use jaco_manifest::{Diagnostic, Disk, Files, PROJECT_VARIABLE, ProjectRequest, Severity, check};
use jaco_project::Branch;
use jaco_types::{ErrorCode, UserError};

use super::project::{Selection, find, name_from_directory};
use super::shell;
use crate::global::Environment;
use crate::view::remark::Remark;

/// The result of reading the files.
#[derive(Default)]
pub struct Manifest {
    /// Whether `--reading` or a key in the files selected the parsing mode: Docker Compose's rules, or those of earlier
    /// JACO releases.
    pub is_mode_explicit: bool,
    /// The deployment name, if known. It can be set even if there are errors.
    pub name: Option<String>,
    /// The variables that the files use and that have a different value in the shell.
    ignored_shell_variables: Vec<String>,
    /// The texts to send, or `None` if there are errors.
    pub texts: Option<Texts>,
    /// The errors, in the order in which they were found.
    pub errors: Vec<UserError>,
    /// Notes and warnings.
    pub remarks: Vec<Remark>,
}

/// The files as they are sent to the daemon, with no references to other files or variables.
pub struct Texts {
    pub jaco_yaml: String,
    pub compose_yaml: String,
    /// The parsing mode that was used.
    pub parsing_mode: jaco_manifest::ParsingMode,
    /// The resolved spec, or `None` for a compose file that is validated on its own.
    pub spec: Option<jaco_types::DeploymentSpec>,
    /// The project directory, which relative paths resolve against.
    pub directory: String,
    /// The variables that secrets can take their values from.
    pub variables: jaco_manifest::interpolate::Variables,
    /// For a preview, the original deployment's env files and secret files, which the preview must not read.
    withheld: Option<BTreeSet<PathBuf>>,
    /// Set for a preview that is restricted to the files that git tracks.
    branch: Option<Branch>,
    /// The root of an untrusted checkout.
    checkout: Option<PathBuf>,
}

impl Texts {
    /// Returns the project, or `None` for a compose file that is validated on its own.
    pub fn project(&self) -> Option<jaco_project::Project<'_>> {
        let directory = Path::new(&self.directory);
        let (withheld, branch) = (self.withheld.as_ref(), self.branch.as_ref());
        Some(jaco_project::Project {
            spec: self.spec.as_ref()?,
            directory,
            variables: &self.variables,
            withheld,
            branch,
            checkout: self.checkout.as_deref(),
        })
    }
}

/// Finds, reads and validates the files.
pub fn read(selection: &Selection, environment: Environment<'_>) -> Manifest {
    let project = match find(selection, environment) {
        Ok(project) => project,
        Err(error) => return Manifest { errors: vec![error], ..Manifest::default() },
    };
    if let (Some(source), None) = (&selection.git_source, &selection.project_name)
        && let Some(name) = project.request.project_name.as_ref().filter(|name| *name != source.as_str())
    {
        let text = format!(
            "the files define the deployment {name:.80}, not {source}; run `jaco git remove {source}`, and add the \
             repository again with --name"
        );
        return Manifest { errors: vec![UserError::new(ErrorCode::ValidationFailed, text)], ..Manifest::default() };
    }
    let configured_mode = project.setting("reading").and_then(|word| jaco_manifest::ParsingMode::parse(&word));
    if selection.reading.is_none() && configured_mode.is_some() {
        let mut chosen = selection.clone();
        chosen.reading = configured_mode;
        return read(&chosen, environment);
    }
    let is_on = |word: String| jaco_manifest::reading::parse_bool(&word) == Some(true);
    // A preview's files may be untrusted, so they must not enable shell variables: the CI environment contains the
    // operator token.
    let is_enabled_by_file = !selection.is_preview && project.setting("shell_variables").is_some_and(is_on);
    let prefers_shell = selection.shell_variables || is_enabled_by_file;
    let mut manifest = check_project(&project.files, &project.request, selection, environment);
    if prefers_shell && !manifest.ignored_shell_variables.is_empty() {
        // Read the files again with the shell's values. They may change the deployment name, and may cause the files to
        // reference more variables.
        return read(&selection.with_shell_values(&manifest.ignored_shell_variables, environment), environment);
    }
    (manifest.is_mode_explicit, manifest.name) = (selection.reading.is_some(), project.request.project_name);
    manifest.remarks.splice(0..0, project.warning.map(|message| Remark::plain("warning", message)));
    // These notes are about which files were selected, not their content, so `--strict` does not turn them into errors.
    manifest.remarks.splice(0..0, project.notes.into_iter().map(|message| Remark::plain("note", message)));
    manifest
}

/// Returns the name that Docker Compose would give the project, or an empty string if it would find none.
pub fn compose_project(texts: &Texts, environment: Environment<'_>) -> String {
    let compose = load("compose.yaml", texts.compose_yaml.as_bytes(), Budget::default()).ok();
    let from_file = || Some(compose.as_ref()?.get("name")?.as_str()?.to_owned());
    let from_variable =
        texts.variables.get(PROJECT_VARIABLE).map(|name| name.to_string()).or_else(|| environment(PROJECT_VARIABLE));
    from_variable.or_else(from_file).or_else(|| name_from_directory(&texts.directory).ok()).unwrap_or_default()
}

/// Returns the paths that Docker Compose may have recorded as the project directory. Compose does not resolve symlinks
/// in the shell's working directory.
pub fn compose_directories(texts: &Texts, environment: Environment<'_>) -> Vec<String> {
    let Ok(real) = Path::new(".").join(&texts.directory).canonicalize() else { return Vec::new() };
    let logical = environment("PWD").map(|current| Path::new(&current).join(&texts.directory));
    let logical = logical.filter(|logical| logical.canonicalize().is_ok_and(|target| target == real));
    let logical = logical.map(|logical| PathBuf::from_iter(logical.components())).filter(|logical| *logical != real);
    [real].into_iter().chain(logical).map(|dir| dir.to_string_lossy().into_owned()).collect()
}

/// Validates compose files on their own, without a `jaco.yaml` or a deployment name.
pub fn read_compose(selection: &Selection, environment: Environment<'_>) -> Manifest {
    match selection.request(environment) {
        Ok(request) => {
            let request = ProjectRequest { compose: selection.compose.clone(), ..request };
            let manifest = check_project(&Disk::new("."), &request, selection, environment);
            if selection.shell_variables && !manifest.ignored_shell_variables.is_empty() {
                return read_compose(
                    &selection.with_shell_values(&manifest.ignored_shell_variables, environment),
                    environment,
                );
            }
            manifest
        }
        Err(error) => Manifest { errors: vec![error], ..Manifest::default() },
    }
}

/// Reads and validates a project. With `--strict`, notes and warnings are errors.
fn check_project(
    files: &dyn Files,
    request: &ProjectRequest,
    selection: &Selection,
    environment: Environment<'_>,
) -> Manifest {
    let branch = if request.is_preview {
        Branch::of(request, &selection.allowed_untracked, selection.allows_outside)
    } else {
        Ok(None)
    };
    let checked = match &branch {
        Ok(Some(branch)) => check(&branch.guard(files, request), request, &Options::default()),
        Ok(None) | Err(_) => check(files, request, &Options::default()),
    };
    let ignored_shell_variables = Vec::from_iter(shell::ignored_variables(&checked, request, environment));
    let shell_warning = shell::warning(&checked, &ignored_shell_variables);
    let mut diagnostics = checked.resolution.diagnostics;
    if selection.strict {
        diagnostics.make_strict();
    }
    let mut manifest = Manifest { ignored_shell_variables, ..Manifest::default() };
    for diagnostic in diagnostics.iter() {
        match diagnostic.severity {
            Severity::Error => manifest.errors.push(diagnostic.to_user_error()),
            Severity::Warning => manifest.remarks.push(remark("warning", diagnostic)),
            Severity::Note => manifest.remarks.push(remark("note", diagnostic)),
        }
    }
    let errors = manifest.errors.iter_mut().map(|error| (&mut error.message, &error.details));
    let remarks = manifest.remarks.iter_mut().map(|remark| (&mut remark.message, &remark.details));
    for (message, details) in errors.chain(remarks) {
        if selection.git_source.is_some() && details.contains_key("variable") {
            let flag = if request.is_preview { "--preview-env-file" } else { "--env-file" };
            message.push_str(&format!("; to store that file for a Git source, run `jaco git set {flag}`"));
        } else if let Some(name) = details.get("variable").filter(|name| environment(name).is_some()) {
            message.push_str(&format!("; it is set in this shell, so pass -e {name} to use that value"));
        }
    }
    manifest.remarks.extend(shell_warning);
    if let Err(error) = &branch {
        let text = format!(
            "the preview can read every file in this directory, because git cannot list the tracked files: {error}"
        );
        manifest.remarks.push(Remark::plain("warning", text));
    }
    let mut spec = checked.resolution.spec;
    let withheld = checked.project.as_ref().and_then(|project| {
        let env_files = project.withheld_env_files.as_ref()?;
        Some(jaco_project::withhold(spec.as_mut()?, Path::new(&project.directory), env_files))
    });
    let valid = if manifest.errors.is_empty() { checked.project } else { None };
    manifest.texts = valid.map(|project| Texts {
        withheld,
        branch: branch.ok().flatten(),
        checkout: selection.checkout.clone(),
        jaco_yaml: project.jaco_yaml,
        compose_yaml: project.compose_yaml,
        parsing_mode: request.parsing_mode,
        spec,
        directory: project.directory,
        variables: project.variables,
    });
    manifest
}

fn remark(severity: &'static str, diagnostic: &Diagnostic) -> Remark {
    let error = diagnostic.to_user_error();
    Remark { severity, code: error.code.as_str().to_owned(), message: error.message, details: error.details }
}
