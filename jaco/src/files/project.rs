//! Finds the files of a deployment: a `jaco.yaml`, compose files alone, or the files in a folder.

use std::path::Path;

use clap::{Args, ValueHint};
use jaco_manifest::yaml::{Budget, Node, load};
use jaco_manifest::{
    COMPOSE_NAMES, COMPOSE_VARIABLES, Disk, Files, PROJECT_VARIABLE, ProjectRequest, ReadError, Reading, read_project,
};
use jaco_types::{DeploymentName, ErrorCode, UserError};

use super::shell;
use crate::global::Environment;

/// The arguments about files that `apply` and `validate` share.
#[derive(Debug, Clone, Default, Args)]
pub struct Selection {
    /// jaco.yaml, compose file or folder [default: this one].
    #[arg(value_hint = ValueHint::AnyPath)]
    path: Option<String>,
    /// The same as PATH; several compose files are merged.
    #[arg(short, long, alias = "filename", value_name = "PATH", value_hint = ValueHint::AnyPath)]
    file: Vec<String>,
    /// Compose file in place of the one by jaco.yaml.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::FilePath)]
    pub compose: Vec<String>,
    /// Make a second deployment of this name from the files.
    #[arg(short, long, value_name = "NAME")]
    pub project_name: Option<DeploymentName>,
    /// Take in the services of this compose profile.
    #[arg(long, value_name = "NAME")]
    pub profile: Vec<String>,
    /// Variable for the files; NAME alone: as in the shell.
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// File of variables in place of the project's own.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::FilePath)]
    env_file: Vec<String>,
    /// Let the shell's variables win over those of files.
    #[arg(long)]
    pub shell_variables: bool,
    /// How to read the files: compose, or earlier.
    #[arg(long, value_name = "WAY", value_parser = parse_reading)]
    pub reading: Option<Reading>,
    /// Refuse what would only be noted or warned of.
    #[arg(long)]
    pub strict: bool,
    /// The files are read for the preview that `project_name` names.
    #[arg(skip)]
    pub is_preview: bool,
}

fn parse_reading(word: &str) -> Result<Reading, &'static str> {
    Reading::parse(word).ok_or("it is compose or earlier")
}

impl Selection {
    /// Adds a path that was given by another option.
    pub fn add(&mut self, path: &str) {
        self.file.push(path.to_owned());
    }

    /// The request to read the project, still without the paths of its files.
    ///
    /// Errors: `usage` for `-e NAME` when the shell has no such variable.
    pub fn request(&self, environment: Environment<'_>) -> Result<ProjectRequest, UserError> {
        let variable = |given: &String| match given.split_once('=') {
            Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
            None => environment(given).map(|value| (given.clone(), value)).ok_or_else(|| {
                let text = format!("-e {given}: this shell has no value for it; -e {given}=VALUE gives it one");
                UserError::new(ErrorCode::Usage, text).with("variable", given)
            }),
        };
        Ok(ProjectRequest {
            profiles: self.profile.clone(),
            env_files: self.env_file.clone(),
            variables: self.env.iter().map(variable).collect::<Result<_, _>>()?,
            compose_variables: COMPOSE_VARIABLES
                .iter()
                .filter_map(|name| Some(((*name).to_owned(), shell::value(name, environment)?)))
                .collect(),
            reading: self.reading.unwrap_or_default(),
            current_folder: current_folder(environment),
            is_preview: self.is_preview,
            ..ProjectRequest::default()
        })
    }

    /// The same, with the shell's values of these variables as if `-e` gave them.
    pub fn with_shell_values(&self, names: &[String], environment: Environment<'_>) -> Selection {
        let given = names.iter().map(|name| format!("{name}={}", shell::value(name, environment).unwrap_or_default()));
        Selection { env: self.env.iter().cloned().chain(given).collect(), ..self.clone() }
    }

    /// The same files, read for the preview with this label.
    ///
    /// Errors: those of [`find`]; `validation_failed` for the label, and for files that name no deployment.
    pub fn for_preview(&self, label: &str, environment: Environment<'_>) -> Result<Selection, UserError> {
        // The original's name may come from a variable. Files that are refused as its own may still be right for a preview.
        let as_preview = Selection { is_preview: true, ..self.clone() };
        let mut name = find(self, environment)?.request.project_name;
        if name.is_none() {
            name = find(&as_preview, environment)?.request.project_name;
        }
        let text = "these files name no deployment; `jaco validate` says why, and -p names the original";
        let original = name.ok_or_else(|| UserError::new(ErrorCode::ValidationFailed, text))?;
        Ok(Selection { project_name: Some(jaco_types::preview_name(&original, label)?), ..as_preview })
    }

    /// Whether `-e` gives this variable.
    pub fn gives(&self, variable: &str) -> bool {
        self.env.iter().any(|given| given.split('=').next() == Some(variable))
    }

    /// Whether the user named files by `PATH` or `--file`, and not only by `--compose`.
    pub fn has_paths(&self) -> bool {
        self.path.is_some() || !self.file.is_empty()
    }
}

/// The current folder as the shell names it, with the links through which it has come there.
fn current_folder(environment: Environment<'_>) -> Option<String> {
    let real = std::env::current_dir().ok()?;
    let typed = environment("PWD")
        .filter(|typed| typed.starts_with('/') && Path::new(typed).canonicalize().is_ok_and(|target| target == real));
    typed.or_else(|| real.to_str().map(str::to_owned))
}

/// The names that a `jaco.yaml` can have. If both files exist, the first one is used.
const JACO_NAMES: [&str; 2] = ["jaco.yaml", "jaco.yml"];

/// The files of a deployment.
#[derive(Debug)]
pub struct Project {
    /// What to read.
    pub request: ProjectRequest,
    /// The disk, with a generated `jaco.yaml` if there is none.
    pub files: Source,
    /// Notes for the user about the choice of files.
    pub notes: Vec<String>,
    /// Says that the files are not those of the current folder.
    pub warning: Option<String>,
}

/// The disk, and at most one generated file.
#[derive(Debug, Default)]
pub struct Source {
    /// Path and text.
    generated: Option<(String, String)>,
}

impl Source {
    fn text(&self, path: &str) -> Option<&str> {
        self.generated.as_ref().filter(|(name, _)| name == path).map(|(_, text)| text.as_str())
    }
}

impl Files for Source {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        match self.text(path) {
            Some(text) => Ok(text.into()),
            None => Disk::new(".").read(path),
        }
    }

    fn exists(&self, path: &str) -> bool {
        self.text(path).is_some() || Disk::new(".").exists(path)
    }

    fn is_directory(&self, path: &str) -> bool {
        Disk::new(".").is_directory(path)
    }

    fn is_executable(&self, path: &str) -> bool {
        Disk::new(".").is_executable(path)
    }
}

/// The kinds of paths that a user can name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Folder,
    Jaco,
    Compose,
}

/// Finds the files that the command line refers to, and tells `jaco.yaml` from compose files. Nothing else is checked here.
///
/// Errors: `validation_failed` when there is nothing to read, for other kinds of files, and for the files of two deployments.
pub fn find(selection: &Selection, environment: Environment<'_>) -> Result<Project, UserError> {
    let mut folder = None;
    let mut jaco = None;
    let mut compose = Vec::new();
    let paths = selection.path.iter().chain(&selection.file);
    for path in paths {
        let earlier = match kind_of(path)? {
            Kind::Folder => folder.replace(path.clone()),
            Kind::Jaco => jaco.replace(path.clone()),
            Kind::Compose => {
                compose.push(path.clone());
                None
            }
        };
        if let Some(first) = earlier {
            let text = format!("{} and {} are two deployments: apply one after the other", quote(&first), quote(path));
            return Err(wrong(&text, path));
        }
    }
    let mut request = selection.request(environment)?;
    let mut directory = folder.or_else(|| compose.first().map(|path| directory_of(path))).unwrap_or_default();
    let mut notes = Vec::new();
    let mut warning = None;
    if !selection.has_paths()
        && selection.compose.is_empty()
        && !has_project("", &request)
        && let Some(above) = project_above()
    {
        warning = Some(format!("this folder has no compose file, so the project in {} is used", quote(&above)));
        directory = above;
    }
    let jaco = match jaco {
        Some(path) => Some(path),
        None => find_jaco_yaml(&directory, !compose.is_empty(), &mut notes)?,
    };
    compose.extend(selection.compose.iter().cloned());
    (request.jaco_path, request.compose) = (jaco, compose);
    if let Some(name) = &selection.project_name {
        request.compose_variables.insert(PROJECT_VARIABLE.to_owned(), name.to_string());
    }
    let Some(path) = request.jaco_path.clone() else {
        return Ok(Project { warning, ..without_jaco(request, directory, selection.project_name.as_ref(), notes)? });
    };
    let mut files = Source::default();
    if let Some(name) = &selection.project_name {
        let text = files.read(&path).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let renamed = text.and_then(|text| super::second_name::renamed(&text, name));
        let refusal = || wrong(&format!("-p needs a line such as `deployment: shop` in {}", quote(&path)), &path);
        files.generated = Some((path.clone(), renamed.ok_or_else(refusal)?));
    }
    let mut project = Project { request, files, notes, warning };
    project.request.project_name = project.setting("deployment");
    Ok(project)
}

impl Project {
    /// The value of a top-level key of its `jaco.yaml`, unchecked.
    pub fn setting(&self, key: &str) -> Option<String> {
        let path = self.request.jaco_path.as_ref()?;
        Some(load(path, &self.files.read(path).ok()?, Budget::default()).ok()?.get(key)?.as_str()?.to_owned())
    }
}

/// Whether a folder has files with default names, or `COMPOSE_FILE` may name some.
fn has_project(directory: &str, request: &ProjectRequest) -> bool {
    const NAME: &str = "COMPOSE_FILE";
    let mut files = request.env_files.iter().cloned().chain([join(directory, ".env")]);
    let names_files =
        |path: String| Disk::new(".").read(&path).is_ok_and(|text| String::from_utf8_lossy(&text).contains(NAME));
    COMPOSE_NAMES.iter().chain(&JACO_NAMES).any(|name| Path::new(&join(directory, name)).exists())
        || [&request.variables, &request.compose_variables].iter().any(|variables| variables.contains_key(NAME))
        || files.any(names_files)
}

/// The nearest folder above this one with a project, as docker compose looks for it.
fn project_above() -> Option<String> {
    let levels = std::env::current_dir().ok()?.components().count();
    (1..levels).map(|up| vec![".."; up].join("/")).find(|folder| has_project(folder, &ProjectRequest::default()))
}

/// The deployment that the files in the current folder describe, if there is one.
pub fn deployment_here() -> Option<String> {
    let name = find(&Selection::default(), &|_| None).ok()?.setting("deployment")?;
    DeploymentName::new(name).ok().map(|name| name.to_string())
}

/// Finds the `jaco.yaml` of a folder. It is also used when the user names only a compose file beside it:
/// without it the deployment would lose its routes.
///
/// Errors: `validation_failed` when the file is a compose file by its content.
fn find_jaco_yaml(directory: &str, compose_named: bool, notes: &mut Vec<String>) -> Result<Option<String>, UserError> {
    let found: Vec<String> =
        JACO_NAMES.iter().map(|name| join(directory, name)).filter(|path| Path::new(path).is_file()).collect();
    let Some(path) = found.first() else { return Ok(None) };
    if kind_of(path)? != Kind::Jaco {
        let text = format!("{} is a compose file by its content: rename it to compose.yml", quote(path));
        return Err(wrong(&text, path));
    }
    if let Some(ignored) = found.get(1) {
        notes.push(format!("{} is used and not {}", quote(path), quote(ignored)));
    } else if compose_named {
        notes.push(format!("{} belongs to the deployment, too", quote(path)));
    }
    Ok(Some(path.clone()))
}

/// Generates the smallest `jaco.yaml` for compose files alone. Unless a name is `given`, it names the deployment after
/// `COMPOSE_PROJECT_NAME`, their `name`, or their folder.
fn without_jaco(
    mut request: ProjectRequest,
    mut directory: String,
    given: Option<&DeploymentName>,
    mut notes: Vec<String>,
) -> Result<Project, UserError> {
    if request.compose.is_empty() && !has_project(&directory, &request) {
        return Err(nothing_in(&directory));
    }
    if directory.is_empty()
        && let Some(first) = request.compose.first()
    {
        directory = directory_of(first);
    }
    let path = join(&directory, JACO_NAMES[0]);
    request.jaco_path = Some(path.clone());
    let files = |name: &str| Source { generated: Some((path.clone(), format!("deployment: \"{name}\"\n"))) };
    let name = match given {
        Some(name) => Some(name.to_string()),
        None => name_in_files(&files("unnamed"), &request, &mut notes)?,
    };
    let files = files(name.as_deref().unwrap_or("unnamed"));
    Ok(Project { request: ProjectRequest { project_name: name, ..request }, files, notes, warning: None })
}

/// The name that docker compose would give the project. Errors in the files are reported when they are read again. Then
/// there is no name, or in the earlier reading the folder's, under which a deployment may exist.
fn name_in_files(
    files: &Source,
    request: &ProjectRequest,
    notes: &mut Vec<String>,
) -> Result<Option<String>, UserError> {
    // The value that the variable will have is not known yet.
    let mut request = ProjectRequest { project_name: Some("unnamed".to_owned()), ..request.clone() };
    let directory = directory_of(request.jaco_path.as_deref().unwrap_or_default());
    let Ok(read) = read_project(files, &request) else {
        return Ok(match request.reading {
            Reading::Earlier => folders_name(&directory).ok(),
            Reading::Compose => None,
        });
    };
    if request.reading == Reading::Compose {
        // With `-e` the variable only tells where compose has its data: the next apply would be without it.
        let lasting = request.variables.remove(PROJECT_VARIABLE).and_then(|_| read_project(files, &request).ok());
        if let Some(name) =
            lasting.as_ref().unwrap_or(&read).variables.get(PROJECT_VARIABLE).filter(|name| !name.is_empty())
        {
            let refusal = |error| wrong(&format!("{PROJECT_VARIABLE} cannot name the deployment: {error}"), ".env");
            notes.push(format!("the deployment is called {name}, after {PROJECT_VARIABLE}"));
            return DeploymentName::new(name.as_str()).map(|name| Some(name.to_string())).map_err(refusal);
        }
    }
    if let Some(name) = read.compose.get("name").filter(|name| !name.is_null()) {
        return checked_name(name).map(Some);
    }
    let name = match request.reading {
        Reading::Compose => typed_name(request.current_folder.as_deref(), &read.directory)
            .map_or_else(|| folders_name(&read.directory), Ok)?,
        Reading::Earlier => folders_name(&directory)?,
    };
    notes.push(format!("the deployment is called {name}, after its folder; `name:` in the compose file sets another"));
    Ok(Some(name))
}

/// The name of a folder as it was typed, also if that is a link.
fn typed_name(current: Option<&str>, directory: &str) -> Option<String> {
    let typed = Path::new(current?).join(directory);
    Some(normalized(&typed.file_name()?.to_string_lossy())).filter(|name| !name.is_empty())
}

fn nothing_in(directory: &str) -> UserError {
    let place = if directory.is_empty() { "this folder".to_owned() } else { quote(directory) };
    let names = COMPOSE_NAMES.join(", ");
    let text = format!(
        "nothing to deploy in {place}: it has no jaco.yaml and no compose file ({names}); name a file or another folder"
    );
    wrong(&text, if directory.is_empty() { "." } else { directory })
}

/// The `name` of a compose file.
fn checked_name(name: &Node) -> Result<String, UserError> {
    let accepted = DeploymentName::new(name.as_str().unwrap_or_default()).map_err(|error| {
        let place = format!("{}:{}:{}", name.at.file, name.at.line, name.at.column);
        wrong(&format!("{place}: `name` cannot name the deployment: {error}"), &name.at.file)
    })?;
    Ok(accepted.to_string())
}

pub(super) fn folders_name(directory: &str) -> Result<String, UserError> {
    let path = std::fs::canonicalize(if directory.is_empty() { "." } else { directory }).ok();
    let folder = path.as_deref().and_then(Path::file_name).map(|name| name.to_string_lossy().into_owned());
    let name = normalized(&folder.unwrap_or_default());
    if name.is_empty() {
        let text = "the deployment has no name, and its folder's gives none: add `name: <name>` to the compose file";
        return Err(wrong(text, directory));
    }
    Ok(name)
}

/// Turns a folder's name into a deployment's name, in the same way as docker compose.
fn normalized(folder: &str) -> String {
    let lower = folder.to_lowercase();
    let kept: String = lower.chars().filter(|c| matches!(c, 'a'..='z' | '0'..='9' | '_' | '-')).collect();
    kept.trim_start_matches(['_', '-']).chars().take(63).collect()
}

fn kind_of(path: &str) -> Result<Kind, UserError> {
    let text = match Disk::new(".").read(path) {
        Ok(text) => text,
        Err(ReadError::NotAFile) if Path::new(path).is_dir() => return Ok(Kind::Folder),
        Err(ReadError::NotFound) => return Err(missing(path)),
        Err(error) => return Err(wrong(&format!("{}: {error}", quote(path)), path)),
    };
    if text.starts_with(b"apiVersion:") || text.windows(12).any(|part| part == b"\napiVersion:") {
        let text = format!("{} is a Kubernetes manifest; JACO deploys compose files", quote(path));
        return Err(wrong(&text, path));
    }
    Ok(kind_by_content(path, &text))
}

/// Tells the two kinds of files apart by their keys. The file's name decides when the keys do
/// not, or when the text is invalid.
fn kind_by_content(path: &str, text: &[u8]) -> Kind {
    let by_name = if file_name(path).starts_with("jaco.") { Kind::Jaco } else { Kind::Compose };
    let Ok(node) = load(path, text, Budget::default()) else { return by_name };
    let has = |keys: &[&str]| keys.iter().any(|key| node.get(key).is_some());
    let services = node.get("services");
    if has(&["deployment", "routes", "acme", "acme_email"]) || services.is_some_and(|node| node.as_list().is_some()) {
        Kind::Jaco
    } else if has(&["name", "include", "version"]) || services.is_some_and(|node| node.as_map().is_some()) {
        Kind::Compose
    } else {
        by_name
    }
}

fn missing(path: &str) -> UserError {
    let reason = if path == "-" {
        "standard input is not read: write the text to a file first".to_owned()
    } else if path.contains("://") {
        format!("{} is not on this machine: download it first", quote(path))
    } else if path.contains(['/', '.']) {
        format!("there is no file or folder {}", quote(path))
    } else {
        format!(
            "there is no file or folder {}; files belong here and not names, as a deployment is applied as a whole",
            quote(path)
        )
    };
    wrong(&reason, path)
}

fn wrong(message: &str, path: &str) -> UserError {
    UserError::new(ErrorCode::ValidationFailed, message).with("path", path)
}

/// A path in a message. It is never shortened, so that users can copy it.
fn quote(path: &str) -> String {
    format!("`{path}`")
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The folder of a file; empty for a bare name.
fn directory_of(path: &str) -> String {
    match path.rsplit_once('/') {
        Some(("", _)) => "/".to_owned(),
        Some((directory, _)) => directory.to_owned(),
        None => String::new(),
    }
}

fn join(directory: &str, name: &str) -> String {
    match directory.trim_end_matches('/') {
        "" if directory.is_empty() => name.to_owned(),
        trimmed => format!("{trimmed}/{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folders_name_becomes_a_deployments_name_as_with_compose() {
        for (folder, name) in [("My Shop.v2", "myshopv2"), ("_-web_1", "web_1"), ("Läden", "lden"), ("***", "")] {
            assert_eq!(normalized(folder), name, "{folder}");
        }
        assert_eq!(normalized(&"a".repeat(80)).len(), 63);
    }

    #[test]
    fn files_are_told_apart_by_their_content_and_else_by_their_name() {
        for (path, text, kind) in [
            ("jaco.yaml", "services: {web: {image: a}}", Kind::Compose),
            ("compose.yml", "deployment: shop", Kind::Jaco),
            ("x.yml", "services: [{name: web, replicas: 2}]", Kind::Jaco),
            ("x.yml", "name: shop\nservices: {}", Kind::Compose),
            ("jaco.yaml", "", Kind::Jaco),
            ("jaco.yaml", "deployment: [", Kind::Jaco),
            ("stack.yml", "services: [", Kind::Compose),
        ] {
            assert_eq!(kind_by_content(path, text.as_bytes()), kind, "{path}: {text}");
        }
    }

    #[test]
    fn paths_are_joined_as_text() {
        assert_eq!([join("", "a"), join("/", "a"), join("b/", "a"), join("b/c", "a")], ["a", "/a", "b/a", "b/c/a"]);
        assert_eq!([directory_of("a"), directory_of("/a"), directory_of("b/a")], ["", "/", "b"]);
    }
}
