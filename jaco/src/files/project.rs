//! Finds the files of a deployment: a `jaco.yaml`, compose files on their own, or the files in a directory.

mod kind;
mod naming;
mod path_text;
mod selection;
mod source;

use std::path::Path;

use jaco_manifest::yaml::{Budget, load};
use jaco_manifest::{COMPOSE_NAMES, Disk, Files, PROJECT_VARIABLE, ProjectRequest};
use jaco_types::{DeploymentName, UserError};

use self::kind::{Kind, kind_of};
pub(super) use self::naming::name_from_directory;
use self::naming::name_in_files;
use self::path_text::{directory_of, invalid_path, join, quote};
pub use self::selection::Selection;
use self::source::Source;
use crate::global::Environment;

/// The accepted names for `jaco.yaml`. If both files exist, the first one is used.
const JACO_NAMES: [&str; 2] = ["jaco.yaml", "jaco.yml"];

/// The files of a deployment.
#[derive(Debug)]
pub struct Project {
    /// What to read.
    pub request: ProjectRequest,
    /// The file system, with a generated `jaco.yaml` if there is none.
    pub files: Source,
    /// Notes for the user about which files were selected.
    pub notes: Vec<String>,
    /// A warning if the files are not from the current directory.
    pub warning: Option<String>,
}

/// Finds the files that the command line refers to, and distinguishes `jaco.yaml` from compose files. It validates
/// nothing else.
///
/// Fails with `validation_failed` if there is nothing to read, if a file is of another kind, or if the files belong to
/// two deployments. With `-p`, also fails with the first error of a `jaco.yaml` that cannot be parsed.
pub fn find(selection: &Selection, environment: Environment<'_>) -> Result<Project, UserError> {
    let mut dir = None;
    let mut jaco = None;
    let mut compose = Vec::new();
    for path in selection.paths() {
        let previous = match kind_of(path)? {
            Kind::Directory => dir.replace(path.clone()),
            Kind::Jaco => jaco.replace(path.clone()),
            Kind::Compose => {
                compose.push(path.clone());
                None
            }
        };
        if let Some(first) = previous {
            let text =
                format!("{} and {} are separate deployments; apply them one at a time", quote(&first), quote(path));
            return Err(invalid_path(&text, path));
        }
    }
    let mut request = selection.request(environment)?;
    let mut directory = dir.or_else(|| compose.first().map(|path| directory_of(path))).unwrap_or_default();
    let mut notes = Vec::new();
    let mut warning = None;
    let mut files = Source::within(selection.checkout.as_deref());
    if !selection.has_paths()
        && selection.checkout.is_none()
        && selection.compose.is_empty()
        && !has_project("", &request)
        && let Some(parent_dir) = parent_project()
    {
        warning = Some(format!("no compose file in this directory; using the project in {}", quote(&parent_dir)));
        directory = parent_dir;
    }
    let jaco = match jaco {
        Some(path) => Some(path),
        None => find_jaco_yaml(&directory, !compose.is_empty(), &mut notes)?,
    };
    compose.extend(selection.compose.iter().cloned());
    request.jaco_path = jaco;
    request.compose = compose;
    if let Some(name) = &selection.project_name {
        request.compose_variables.insert(PROJECT_VARIABLE.to_owned(), name.to_string());
    }
    let Some(path) = request.jaco_path.clone() else {
        return Ok(Project {
            warning,
            ..without_jaco((request, &files), directory, selection.project_name.as_ref(), notes)?
        });
    };
    if let Some(name) = &selection.project_name {
        let bytes = files.read(&path).ok();
        let problems = bytes.as_ref().and_then(|bytes| load(&path, bytes, Budget::default()).err());
        if let Some(problem) = problems.iter().flatten().next() {
            return Err(problem.to_user_error());
        }
        let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        let renamed = text.and_then(|text| super::rename::renamed(&text, name));
        let rejection =
            || invalid_path(&format!("-p requires a line such as `deployment: shop` in {}", quote(&path)), &path);
        files = files.with_file(&path, renamed.ok_or_else(rejection)?);
    }
    let mut project = Project { request, files, notes, warning };
    project.request.project_name = project.setting("deployment");
    Ok(project)
}

impl Selection {
    /// Returns the same selection for the preview with this label, or `None` if the files do not name the original
    /// deployment.
    ///
    /// Fails with the errors of [`find`], or with `validation_failed` for an invalid label.
    pub fn for_preview(&self, label: &str, environment: Environment<'_>) -> Result<Option<Selection>, UserError> {
        // First read the files as the original deployment, whose name may come from a variable. If that gives no name,
        // read them as a preview: files that are invalid for the original may still be valid for a preview.
        let mut as_preview = self.as_preview();
        let mut name = find(self, environment)?.request.project_name;
        if name.is_none() {
            name = find(&as_preview, environment)?.request.project_name;
        }
        let Some(original) = name else { return Ok(None) };
        as_preview.project_name = Some(jaco_types::preview_name(&original, label)?);
        Ok(Some(as_preview))
    }
}

impl Project {
    /// Returns the unvalidated value of a top-level key in the project's `jaco.yaml`.
    pub fn setting(&self, key: &str) -> Option<String> {
        let path = self.request.jaco_path.as_ref()?;
        Some(load(path, &self.files.read(path).ok()?, Budget::default()).ok()?.get(key)?.as_str()?.to_owned())
    }
}

/// Returns whether a directory contains project files with the default names, or whether `COMPOSE_FILE` may be set.
fn has_project(directory: &str, request: &ProjectRequest) -> bool {
    const NAME: &str = "COMPOSE_FILE";
    let mut files = request.env_files.iter().cloned().chain([join(directory, ".env")]);
    let mentions_compose_file =
        |path: String| Disk::new(".").read(&path).is_ok_and(|text| String::from_utf8_lossy(&text).contains(NAME));
    COMPOSE_NAMES.iter().chain(&JACO_NAMES).any(|name| Path::new(&join(directory, name)).exists())
        || [&request.variables, &request.compose_variables].iter().any(|variables| variables.contains_key(NAME))
        || files.any(mentions_compose_file)
}

/// Returns the nearest parent directory that contains a project, as Docker Compose does.
fn parent_project() -> Option<String> {
    let levels = std::env::current_dir().ok()?.components().count();
    (1..levels).map(|up| vec![".."; up].join("/")).find(|dir| has_project(dir, &ProjectRequest::default()))
}

/// Returns the deployment that the files in the current directory define, if any.
pub fn current_deployment() -> Option<String> {
    let name = find(&Selection::default(), &|_| None).ok()?.setting("deployment")?;
    DeploymentName::new(name).ok().map(|name| name.to_string())
}

/// Finds the `jaco.yaml` in a directory. It is used even if the user names only a compose file next to it, because the
/// deployment would otherwise lose its routes.
///
/// Fails with `validation_failed` if the file's content is that of a compose file.
fn find_jaco_yaml(directory: &str, compose_named: bool, notes: &mut Vec<String>) -> Result<Option<String>, UserError> {
    let found: Vec<String> =
        JACO_NAMES.iter().map(|name| join(directory, name)).filter(|path| Path::new(path).is_file()).collect();
    let Some(path) = found.first() else { return Ok(None) };
    if kind_of(path)? != Kind::Jaco {
        let text = format!("{} looks like a compose file; rename it to compose.yml", quote(path));
        return Err(invalid_path(&text, path));
    }
    if let Some(ignored) = found.get(1) {
        notes.push(format!("using {} and ignoring {}", quote(path), quote(ignored)));
    } else if compose_named {
        notes.push(format!("also using {}, which is part of the deployment", quote(path)));
    }
    Ok(Some(path.clone()))
}

/// Generates a minimal `jaco.yaml` for a project that has only compose files. Unless a name is `given`, the deployment
/// is named after `COMPOSE_PROJECT_NAME`, the compose `name`, or the directory.
fn without_jaco(
    (mut request, disk): (ProjectRequest, &Source),
    mut directory: String,
    given: Option<&DeploymentName>,
    mut notes: Vec<String>,
) -> Result<Project, UserError> {
    if request.compose.is_empty() && !has_project(&directory, &request) {
        return Err(no_project_error(&directory));
    }
    if directory.is_empty()
        && let Some(first) = request.compose.first()
    {
        directory = directory_of(first);
    }
    let path = join(&directory, JACO_NAMES[0]);
    request.jaco_path = Some(path.clone());
    let files = |name: &str| disk.with_file(&path, format!("deployment: \"{name}\"\n"));
    let name = match given {
        Some(name) => Some(name.to_string()),
        None => name_in_files(&files("unnamed"), &request, &mut notes)?,
    };
    let files = files(name.as_deref().unwrap_or("unnamed"));
    Ok(Project { request: ProjectRequest { project_name: name, ..request }, files, notes, warning: None })
}

fn no_project_error(directory: &str) -> UserError {
    let place = if directory.is_empty() { "this directory".to_owned() } else { quote(directory) };
    let names = COMPOSE_NAMES.join(", ");
    let text = format!(
        "nothing to deploy in {place}: no jaco.yaml or compose file ({names}) found; specify a file or another \
         directory"
    );
    invalid_path(&text, if directory.is_empty() { "." } else { directory })
}
