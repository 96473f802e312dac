//! Looks at each path that a project mounts, and decides what it becomes in the cluster. `docs/concepts/volumes.md` has the rule.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use jaco_manifest::PREVIEW_ENDING;
use jaco_manifest::interpolate::Variables;
use jaco_manifest::project_paths::{below, check_count, normal, used_paths};
use jaco_types::{
    BlobId, DeploymentSpec, ErrorCode, MAX_SECRET_BYTES, ProjectMount, SecretSource, UserError, size_text,
};

use crate::folders::{Folders, invalid};
use crate::local::{LocalMounts, is_tracked};
use crate::plan::{Becomes, Choices, Found, Planned, Survey};
use crate::tree::{IgnoreFiles, Tree, pack_data};

/// Files that only keep an empty directory in git.
const PLACEHOLDERS: [&str; 5] = [".gitkeep", ".gitignore", ".keep", "README", "README.md"];
const DEFAULT_LIMIT_MIB: u32 = 64;
const NAMED_FILES: usize = 3;

/// A spec, and where its paths and variables come from.
#[derive(Clone, Copy)]
pub struct Project<'a> {
    /// The spec.
    pub spec: &'a DeploymentSpec,
    /// The folder at which its paths begin.
    pub directory: &'a Path,
    /// The variables, from which secrets may take their values.
    pub variables: &'a Variables,
    /// Present for a preview: the files that it must not get, as they have the original's variables and secrets.
    pub withheld: Option<&'a BTreeSet<PathBuf>>,
}

/// Whether a missing path was meant to be a file. Docker would make a directory there, and the program would fail in some obscure way.
fn is_named_like_a_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    let is_ending = |ending: &str| {
        ending != "d" && ending.starts_with(char::is_alphabetic) && ending.chars().all(char::is_alphanumeric)
    };
    Path::new(name).extension().and_then(|ending| ending.to_str()).is_some_and(is_ending)
        || [".env", "htpasswd", "Caddyfile", "Corefile", "crontab", "authorized_keys"]
            .iter()
            .any(|known| name.ends_with(known))
        || (name.starts_with('.') && name.ends_with("rc"))
}

struct Surveyor<'a> {
    choices: &'a Choices,
    folders: Folders,
    git: Option<IgnoreFiles>,
    excluded: IgnoreFiles,
    /// The directories that become volumes.
    volumes: BTreeSet<PathBuf>,
    /// The files of secrets, which no directory takes along in clear.
    secret_files: BTreeSet<PathBuf>,
    /// See [`Project::withheld`].
    withheld: Option<&'a BTreeSet<PathBuf>>,
    local_mounts: std::cell::LazyCell<LocalMounts>,
    /// The trees to pack, once they are known to fit into the limit.
    shipped: Vec<Shipment>,
    survey: Survey,
}

struct Shipment {
    path: String,
    tree: Tree,
    found: fn(BlobId) -> Found,
}

/// Reads all paths of a project. `local_mounts` is called only if a directory may be in use.
pub fn survey(project: Project<'_>, choices: &Choices, local_mounts: fn() -> LocalMounts) -> Survey {
    let Project { spec, directory, variables, withheld } = project;
    let folders = Folders::of(directory, choices.allow_outside);
    let mut surveyor = Surveyor {
        choices,
        git: folders.is_in_git.then(|| IgnoreFiles::new(".gitignore", &folders.root)),
        excluded: IgnoreFiles::new(".jacoignore", &folders.root),
        folders,
        volumes: BTreeSet::new(),
        secret_files: withheld.cloned().unwrap_or_default(),
        withheld,
        local_mounts: std::cell::LazyCell::new(local_mounts),
        shipped: Vec::new(),
        survey: Survey::default(),
    };
    let mut errors: Vec<UserError> = spec
        .secrets
        .iter()
        .filter_map(|(key, secret)| surveyor.read_secret(key, &secret.source, variables).err())
        .collect();
    let paths = used_paths(spec);
    errors.extend(check_count(paths.len()).err());
    let volumes: Vec<&str> = paths.keys().copied().filter(|path| surveyor.is_volume(path, &paths)).collect();
    surveyor.volumes = volumes.iter().map(|path| surveyor.folders.locate(path)).collect();
    for given in choices
        .copy_data
        .iter()
        .chain(&choices.empty_data)
        .chain(&choices.merge_files)
        .chain(&choices.keep_files)
        .filter(|given| !volumes.iter().any(|path| surveyor.refers_to(given, path)))
    {
        errors.push(UserError::new(
            ErrorCode::Usage,
            format!("no service writes to a directory {given}; name it as the compose file does"),
        ));
    }
    errors.extend(paths.keys().filter_map(|path| {
        if volumes.contains(path) { surveyor.plan_volume(path) } else { surveyor.plan_files(path, &paths[path]) }.err()
    }));
    errors.extend(surveyor.pack_shipments().err());
    Survey { errors, ..surveyor.survey }
}

impl Surveyor<'_> {
    /// Whether an argument names this path, as the compose file does or from the current folder.
    fn refers_to(&self, given: &str, path: &str) -> bool {
        normal(given) == path || Path::new(given).canonicalize().is_ok_and(|given| given == self.folders.locate(path))
    }

    fn limit(&self) -> u64 {
        u64::from(self.choices.files_limit_mib.unwrap_or(DEFAULT_LIMIT_MIB)) << 20
    }

    fn read_secret(&mut self, key: &str, source: &SecretSource, variables: &Variables) -> Result<(), UserError> {
        let mut value = Vec::new();
        match source {
            SecretSource::Content | SecretSource::External(_) => return Ok(()),
            SecretSource::Environment(name) => {
                let unset =
                    || invalid(key, format!("the variable {name} is not set; write it into .env, or pass `-e {name}`"));
                value.extend(variables.get(name).ok_or_else(unset)?.bytes());
                self.secret_files.extend(key.starts_with("secrets.").then(|| self.folders.base.join(".env")));
            }
            SecretSource::File(path) => {
                let of_original = path.strip_suffix(PREVIEW_ENDING).filter(|_| self.withheld.is_some());
                let located = match of_original {
                    Some(original) => self.folders.locate_for_preview(original)?,
                    None => self.folders.locate_allowed(path)?,
                };
                let absolute = Some(located)
                    .filter(|absolute| absolute.is_file())
                    .ok_or_else(|| invalid(path, "a secret or config must be a regular file"))?;
                std::fs::File::open(&absolute)
                    .and_then(|file| file.take(MAX_SECRET_BYTES as u64 + 1).read_to_end(&mut value))
                    .map_err(|error| invalid(path, error))?;
                self.survey.plan.push(Planned::without_files(path, Becomes::Sealed(key.to_owned())));
                self.secret_files.extend(key.starts_with("secrets.").then_some(absolute));
            }
        }
        if self.survey.secrets.values().map(Vec::len).sum::<usize>() + value.len() > MAX_SECRET_BYTES {
            let text = format!(
                "{key}: secrets and configs together may have {}; mount large files under `volumes` with `:ro`",
                size_text(MAX_SECRET_BYTES as u64)
            );
            return Err(UserError::new(ErrorCode::RequestTooLarge, text));
        }
        self.survey.secrets.insert(key.to_owned(), value);
        Ok(())
    }

    /// Whether the path is a directory that a service writes to, itself or through a directory above it.
    fn is_volume(&self, path: &str, all: &BTreeMap<&str, Vec<&ProjectMount>>) -> bool {
        let mut reaching = all
            .iter()
            .filter(|(outer, _)| **outer == path || below(path, outer).is_some())
            .flat_map(|(_, mounts)| mounts);
        let mut names = all.get(path).into_iter().flatten().map(|mount| mount.target.as_str()).chain([path]);
        reaching.any(|mount| !mount.read_only)
            && self
                .folders
                .locate(path)
                .metadata()
                .map_or_else(|_| !names.any(is_named_like_a_file), |found| found.is_dir())
    }

    fn list(&mut self, absolute: &Path) -> std::io::Result<Tree> {
        if self.excluded.matches(absolute, absolute.is_dir()) {
            return Err(std::io::Error::other(".jacoignore excludes it"));
        }
        Tree::list(absolute, &self.volumes, |path, is_directory| {
            path.ends_with(".git") || self.secret_files.contains(path) || self.excluded.matches(path, is_directory)
        })
    }

    fn ship(&mut self, path: &str, tree: Tree, found: fn(BlobId) -> Found, becomes: Becomes) {
        let bytes = tree.files().map(|(_, size)| size).fold(0, u64::saturating_add);
        self.survey.plan.push(Planned { path: path.to_owned(), becomes, files: tree.files().count(), bytes });
        self.shipped.push(Shipment { path: path.to_owned(), tree, found });
    }

    fn plan_files(&mut self, path: &str, mounts: &[&ProjectMount]) -> Result<(), UserError> {
        // A link without a target may lead to a disk that is not mounted.
        let is_missing =
            self.folders.locate(path).symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
        if is_missing && !mounts.iter().map(|mount| mount.target.as_str()).chain([path]).any(is_named_like_a_file) {
            let tree = Tree::empty(&self.folders.base).map_err(|error| invalid(path, error))?;
            self.survey.missing.push(path.to_owned());
            self.ship(path, tree, Found::Directory, Becomes::Files);
            return Ok(());
        }
        let is_withheld = self.withheld.is_some_and(|files| files.contains(&self.folders.locate(path)));
        let absolute =
            if is_withheld { self.folders.locate_for_preview(path)? } else { self.folders.locate_allowed(path)? };
        let tree = self.list(&absolute).map_err(|error| invalid(path, error))?;
        match (absolute.is_dir(), mounts.iter().all(|mount| mount.read_only)) {
            (true, _) => self.ship(path, tree, Found::Directory, Becomes::Files),
            (false, true) => self.ship(path, tree, Found::File, Becomes::File),
            (false, false) => self.ship(path, tree, Found::File, Becomes::FileOfEachReplica),
        }
        Ok(())
    }

    fn plan_volume(&mut self, path: &str) -> Result<(), UserError> {
        let is_in = |given: &[String]| given.iter().any(|given| self.refers_to(given, path));
        let Choices { copy_data, empty_data, merge_files, keep_files, .. } = self.choices;
        let flags = [
            ("--copy-data", copy_data),
            ("--empty-data", empty_data),
            ("--merge-files", merge_files),
            ("--keep-files", keep_files),
        ];
        if let [(first, _), (second, _), ..] = Vec::from_iter(flags.into_iter().filter(|(_, given)| is_in(given)))[..] {
            return Err(UserError::new(ErrorCode::Usage, format!("{path} has both {first} and {second}")));
        }
        let [copies, empties, merges, keeps] = flags.map(|(_, given)| is_in(given));
        // A preview is applied by a script, which cannot answer a question. Its data is thrown away anyway.
        let is_preview = self.withheld.is_some();
        self.survey.merged.extend((merges || (is_preview && !keeps)).then(|| path.to_owned()));
        let (found, becomes) = match (copies, empties) {
            (true, _) => self.copy_data(path)?,
            (false, true) => (Found::EmptiedData, Becomes::EmptiedVolume),
            // A link without a target may lead to a disk that is not mounted.
            (false, false)
                if self
                    .folders
                    .locate(path)
                    .symlink_metadata()
                    .is_err_and(|error| error.kind() == ErrorKind::NotFound) =>
            {
                (Found::Nothing, Becomes::Volume)
            }
            (false, false) => match self.seed_unless_live(&self.folders.locate_allowed(path)?) {
                Ok(tree) => {
                    let becomes = if tree.files().next().is_none() { Becomes::Volume } else { Becomes::SeededVolume };
                    self.ship(path, tree, if keeps { Found::KeptSeed } else { Found::Seed }, becomes);
                    return Ok(());
                }
                Err(_) if is_preview => (Found::EmptiedData, Becomes::EmptiedVolume),
                Err(why) => (Found::LiveData(format!("it looks like live data, as {why}")), Becomes::NotSent(why)),
            },
        };
        self.survey.plan.push(Planned::without_files(path, becomes));
        self.survey.paths.insert(path.to_owned(), found);
        Ok(())
    }

    /// The content of a directory that is written to, or why it is taken for live data.
    fn seed_unless_live(&mut self, absolute: &Path) -> Result<Tree, String> {
        let tree = self.list(absolute).map_err(|error| format!("it cannot be read ({error})"))?;
        let content = tree.files().filter(|(file, _)| !PLACEHOLDERS.iter().any(|name| file.ends_with(name)));
        let (ignored, others): (Vec<_>, Vec<_>) =
            content.partition(|(file, _)| self.git.as_mut().is_some_and(|git| git.matches(file, false)));
        let size = |files: &[(PathBuf, u64)]| files.iter().map(|(_, size)| *size).fold(0, u64::saturating_add);
        if others.is_empty() {
            if ignored.is_empty() { Ok(tree) } else { Err("git ignores it".to_owned()) }
        } else if size(&ignored) > size(&others) {
            // For example a database beside its configuration file.
            Err(format!(
                "git ignores most of it ({}; name what is no data in .jacoignore)",
                self.largest(ignored.into_iter())
            ))
        } else if tree.bytes() > self.limit() {
            Err(format!("it has more than {} MiB ({})", self.limit() >> 20, self.largest(tree.files())))
        } else if self.git.is_some() && is_tracked(absolute) {
            // Files under version control are no database, whoever mounts them.
            Ok(tree)
        } else {
            self.in_use(absolute).map_or(Ok(tree), Err)
        }
    }

    /// Mounts above the project do not count: monitoring containers mount all of `/`.
    fn in_use(&self, absolute: &Path) -> Option<String> {
        let overlaps = |source: &Path| {
            source.starts_with(absolute) || (absolute.starts_with(source) && source.starts_with(&self.folders.root))
        };
        let (_, name) = self.local_mounts.iter().find(|(source, _)| overlaps(source))?;
        Some(format!("the running container {name} mounts it (`docker compose stop` stops it)"))
    }

    fn copy_data(&mut self, path: &str) -> Result<(Found, Becomes), UserError> {
        let absolute = self.folders.locate_allowed(path)?;
        if let Some(why) = self.in_use(&absolute) {
            return Err(invalid(path, format!("it is not copied while {why}")));
        }
        let blob = pack_data(&absolute, &self.volumes, &self.secret_files).map_err(|error| invalid(path, error))?;
        let planned = (Found::CopiedData(blob.id.clone()), Becomes::CopiedVolume(blob.id.bytes()));
        self.survey.blobs.push(blob);
        Ok(planned)
    }

    fn largest(&self, files: impl Iterator<Item = (PathBuf, u64)>) -> String {
        let by_size: BTreeSet<_> = files.map(|(file, size)| (size, file)).collect();
        let described = |(size, file): &(u64, PathBuf)| {
            format!("{} {}", file.strip_prefix(&self.folders.base).unwrap_or(file).display(), size_text(*size))
        };
        by_size.iter().rev().take(NAMED_FILES).map(described).collect::<Vec<_>>().join(", ")
    }

    fn pack_shipments(&mut self) -> Result<(), UserError> {
        let total = self.shipped.iter().map(|shipment| shipment.tree.bytes()).fold(0, u64::saturating_add);
        if total > self.limit() {
            let largest = self.largest(self.shipped.iter().flat_map(|shipment| shipment.tree.files()));
            let text = format!(
                "the project's files have {} and the limit is {} MiB; the largest are {largest}; exclude some in .jacoignore, or raise --files-limit",
                size_text(total),
                self.limit() >> 20
            );
            return Err(UserError::new(ErrorCode::RequestTooLarge, text).with("limit", self.limit()));
        }
        for Shipment { path, tree, found } in &self.shipped {
            let blob = tree
                .pack((!self.choices.allow_outside).then_some(&self.folders.root))
                .map_err(|error| invalid(path, error))?;
            self.survey.paths.insert(path.clone(), found(blob.id.clone()));
            self.survey.blobs.push(blob);
        }
        Ok(())
    }
}
