//! Scans each path that a project mounts, and decides how it is represented in the cluster: as files, a volume or a
//! secret. See `docs/reference/project-files.md` for the rules.

#[cfg(test)]
mod tests;
mod volumes;

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

use jaco_manifest::PREVIEW_SUFFIX;
use jaco_manifest::interpolate::Variables;
use jaco_manifest::project_paths::{check_count, used_paths};
use jaco_types::{BlobId, DeploymentSpec, MAX_SECRET_BYTES, ProjectMount, SecretSource, UserError, size_text};

use crate::branch::Branch;
use crate::error::{Problem, ProjectError, invalid};
use crate::local::LocalMounts;
use crate::plan::{Choices, PlanEntry, ProjectScan, Representation, ScannedPath};
use crate::project_dirs::ProjectDirs;
use crate::tree::{IgnoreFiles, Tree};

const DEFAULT_LIMIT_MIB: u32 = 64;
const MAX_LISTED_FILES: usize = 3;
/// Directories have dots too, as in `example.com` and `data.old`.
const FILE_EXTENSIONS: &str = "cer cert cfg cnf conf config crt css csv db env gz hcl html ini jar js json jsonc key lua \
                               pem php png properties py rb sh sql sqlite sqlite3 svg template tmpl toml txt vcl xml \
                               yaml yml";

/// A spec and the sources of its paths and variables.
#[derive(Clone, Copy)]
pub struct Project<'a> {
    /// The deployment spec.
    pub spec: &'a DeploymentSpec,
    /// The base directory of the spec's relative paths.
    pub directory: &'a Path,
    /// The project variables, from which secrets may take their values.
    pub variables: &'a Variables,
    /// For a preview, the original deployment's env files and secret files, which the preview must not receive.
    pub withheld: Option<&'a BTreeSet<PathBuf>>,
    /// Set for a preview that is restricted to the files that Git tracks.
    pub branch: Option<&'a Branch>,
    /// The root of an untrusted checkout. Nothing outside it is read, wherever the project directory is.
    pub checkout: Option<&'a Path>,
}

impl<'a> Project<'a> {
    pub(crate) fn dirs(&self, allow_outside: bool) -> ProjectDirs<'a> {
        let dirs = ProjectDirs::of(self.directory, allow_outside).confined_to(self.checkout);
        dirs.with_untracked(self.branch.map(|branch| &branch.untracked))
    }
}

/// Returns whether a missing path looks like a file name. Docker would create a directory there, and the application
/// would fail with an obscure error.
fn looks_like_file_name(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    let is_extension = |extension: &str| FILE_EXTENSIONS.split(' ').any(|known| extension.eq_ignore_ascii_case(known));
    Path::new(name).extension().and_then(|extension| extension.to_str()).is_some_and(is_extension)
        || [".env", "htpasswd", "Caddyfile", "Corefile", "crontab", "authorized_keys"]
            .iter()
            .any(|known| name.ends_with(known))
        || (name.starts_with('.') && name.ends_with("rc"))
}

struct Scanner<'a> {
    choices: &'a Choices,
    is_compose_up: bool,
    dirs: ProjectDirs<'a>,
    gitignore: Option<IgnoreFiles>,
    jacoignore: IgnoreFiles,
    /// The directories that become volumes.
    volumes: BTreeSet<PathBuf>,
    /// Secret files, which must not be uploaded in plaintext as part of a directory.
    secret_files: BTreeSet<PathBuf>,
    /// See [`Project::withheld`].
    withheld: Option<&'a BTreeSet<PathBuf>>,
    local_mounts: std::cell::LazyCell<LocalMounts>,
    /// The trees to pack after their total size has been checked against the limit.
    uploads: Vec<Upload>,
    scan: ProjectScan,
}

struct Upload {
    path: String,
    tree: Tree,
    to_scanned_path: fn(BlobId) -> ScannedPath,
}

/// Scans all paths of a project. `local_mounts` is called only if a directory might be in use.
pub fn scan(project: Project<'_>, choices: &Choices, local_mounts: fn() -> LocalMounts) -> ProjectScan {
    let Project { spec, variables, withheld, .. } = project;
    let dirs = project.dirs(choices.allow_outside);
    let mut scanner = Scanner {
        choices,
        is_compose_up: spec.is_compose_up,
        gitignore: dirs.is_in_git.then(|| IgnoreFiles::new(".gitignore", &dirs.root)),
        jacoignore: IgnoreFiles::new(".jacoignore", &dirs.root),
        dirs,
        volumes: BTreeSet::new(),
        secret_files: withheld.cloned().unwrap_or_default(),
        withheld,
        local_mounts: std::cell::LazyCell::new(local_mounts),
        uploads: Vec::new(),
        scan: ProjectScan::default(),
    };
    let mut errors: Vec<UserError> = Vec::new();
    // Read the secrets first, so that their files are excluded from directories.
    for (key, secret) in &spec.secrets {
        if let Err(error) = scanner.read_secret(key, &secret.source, variables) {
            errors.push(error.into());
        }
    }
    let paths = used_paths(spec);
    errors.extend(check_count(paths.len()).err());
    let volumes: Vec<&str> = paths.keys().copied().filter(|path| scanner.is_volume(path, &paths)).collect();
    scanner.volumes = volumes.iter().map(|path| scanner.dirs.locate(path)).collect();
    errors.extend(scanner.choices_without_volume(&volumes).into_iter().map(UserError::from));
    for (path, mounts) in &paths {
        let planned = if volumes.contains(path) { scanner.plan_volume(path) } else { scanner.plan_files(path, mounts) };
        errors.extend(planned.err().map(UserError::from));
    }
    errors.extend(scanner.pack_uploads().err().map(UserError::from));
    if let Some(file) = scanner.jacoignore.too_large.or(scanner.gitignore.and_then(|git| git.too_large)) {
        return ProjectScan { errors: vec![ProjectError::IgnoreFileTooLarge(file).into()], ..ProjectScan::default() };
    }
    let copied = scanner.scan.plan.iter().filter(|entry| entry.representation == Representation::FilePerReplica);
    let warnings = copied.filter_map(|entry| unshared_file_warning(spec, &entry.path));
    let warnings = warnings.chain(scanner.dirs.take_warning()).collect();
    ProjectScan { errors, warnings, ..scanner.scan }
}

/// Under Docker Compose, the services that mount a file see each other's changes to it.
fn unshared_file_warning(spec: &DeploymentSpec, path: &str) -> Option<String> {
    let mounts_file = |service: &jaco_types::ServiceSpec| {
        service.job.is_none() && service.container.project_mounts().any(|mount| mount.source == path)
    };
    let names = Vec::from_iter(spec.services.iter().filter(|(_, own)| mounts_file(own)).map(|(name, _)| name.as_str()));
    (names.len() > 1).then(|| {
        format!(
            "{} each get their own copy of {path}, and do not see each other's changes; mount its directory to share \
             it, or add `:ro`",
            names.join(", ")
        )
    })
}

impl Scanner<'_> {
    fn is_preview(&self) -> bool {
        self.withheld.is_some()
    }

    fn limit(&self) -> u64 {
        u64::from(self.choices.files_limit_mib.unwrap_or(DEFAULT_LIMIT_MIB)) << 20
    }

    fn read_secret(&mut self, key: &str, source: &SecretSource, variables: &Variables) -> Result<(), ProjectError> {
        // Keys without this prefix belong to configs, whose files may be uploaded in plaintext.
        let is_secret = key.starts_with("secrets.");
        let mut value = Vec::new();
        match source {
            SecretSource::Content | SecretSource::External(_) => return Ok(()),
            SecretSource::Environment(name) => {
                let text = variables.get(name).ok_or_else(|| invalid(key, Problem::UnsetVariable(name.clone())))?;
                value.extend(text.bytes());
                if is_secret {
                    self.secret_files.insert(self.dirs.base.join(".env"));
                }
            }
            SecretSource::File(path) => {
                let absolute = match path.strip_suffix(PREVIEW_SUFFIX) {
                    Some(original) if self.is_preview() => self.dirs.locate_for_preview(original)?,
                    Some(_) | None => self.dirs.locate_allowed(path)?,
                };
                if !absolute.is_file() {
                    return Err(invalid(path, Problem::SecretNotAFile));
                }
                std::fs::File::open(&absolute)
                    .and_then(|file| file.take(MAX_SECRET_BYTES as u64 + 1).read_to_end(&mut value))
                    .map_err(|error| invalid(path, error))?;
                self.scan.plan.push(PlanEntry::without_files(path, Representation::Secret(key.to_owned())));
                if is_secret {
                    self.secret_files.insert(absolute);
                }
            }
        }
        if self.scan.secrets.values().map(Vec::len).sum::<usize>() + value.len() > MAX_SECRET_BYTES {
            return Err(ProjectError::SecretsTooLarge { key: key.to_owned() });
        }
        self.scan.secrets.insert(key.to_owned(), value);
        Ok(())
    }

    fn list(&mut self, absolute: &Path) -> std::io::Result<Tree> {
        if self.jacoignore.matches(absolute, absolute.is_dir()) {
            return Err(std::io::Error::other("the path is excluded by .jacoignore"));
        }
        Tree::list(absolute, &self.volumes, |path, is_directory| {
            path.ends_with(".git")
                || self.secret_files.contains(path)
                || self.jacoignore.matches(path, is_directory)
                || self.dirs.excludes(path)
        })
    }

    fn add_upload(
        &mut self,
        path: &str,
        tree: Tree,
        to_scanned_path: fn(BlobId) -> ScannedPath,
        representation: Representation,
    ) {
        let bytes = tree.files().map(|(_, size)| size).fold(0, u64::saturating_add);
        self.scan.plan.push(PlanEntry { path: path.to_owned(), representation, files: tree.files().count(), bytes });
        self.uploads.push(Upload { path: path.to_owned(), tree, to_scanned_path });
    }

    fn plan_files(&mut self, path: &str, mounts: &[&ProjectMount]) -> Result<(), ProjectError> {
        let mut names = mounts.iter().map(|mount| mount.target.as_str()).chain([path]);
        if self.dirs.is_missing(path) && !names.any(looks_like_file_name) {
            let tree = Tree::empty(&self.dirs.base).map_err(|error| invalid(path, error))?;
            self.scan.missing.push(path.to_owned());
            self.add_upload(path, tree, ScannedPath::Directory, Representation::Files);
            return Ok(());
        }
        let is_withheld = self.withheld.is_some_and(|files| files.contains(&self.dirs.locate(path)));
        let absolute =
            if is_withheld { self.dirs.locate_for_preview(path)? } else { self.dirs.locate_allowed(path)? };
        let tree = self.list(&absolute).map_err(|error| invalid(path, error))?;
        match (absolute.is_dir(), mounts.iter().all(|mount| mount.read_only)) {
            (true, _) => self.add_upload(path, tree, ScannedPath::Directory, Representation::Files),
            (false, true) => self.add_upload(path, tree, ScannedPath::File, Representation::File),
            (false, false) => self.add_upload(path, tree, ScannedPath::File, Representation::FilePerReplica),
        }
        Ok(())
    }

    fn largest(&self, files: impl Iterator<Item = (PathBuf, u64)>) -> String {
        let by_size: BTreeSet<_> = files.map(|(file, size)| (size, file)).collect();
        let describe = |(size, file): &(u64, PathBuf)| {
            format!("{} {}", file.strip_prefix(&self.dirs.base).unwrap_or(file).display(), size_text(*size))
        };
        by_size.iter().rev().take(MAX_LISTED_FILES).map(describe).collect::<Vec<_>>().join(", ")
    }

    fn pack_uploads(&mut self) -> Result<(), ProjectError> {
        let total = self.uploads.iter().map(|upload| upload.tree.bytes()).fold(0, u64::saturating_add);
        if total > self.limit() {
            let largest = self.largest(self.uploads.iter().flat_map(|upload| upload.tree.files()));
            return Err(ProjectError::FilesTooLarge { bytes: total, limit_bytes: self.limit(), largest });
        }
        let boundary = if self.choices.allow_outside { None } else { Some(self.dirs.root.as_path()) };
        for Upload { path, tree, to_scanned_path } in &self.uploads {
            let blob = tree.pack(boundary).map_err(|error| invalid(path, error))?;
            self.scan.paths.insert(path.clone(), to_scanned_path(blob.id.clone()));
            self.scan.blobs.push(blob);
        }
        Ok(())
    }
}
