//! Decides whether a writable directory becomes an empty volume, a seeded volume, or a copy of live data.
//!
//! A seeded volume is initialized from the directory's files, its *seed*. A later apply may update and delete those
//! files in the volume, which would corrupt a database. A directory that might contain such *live data* is therefore
//! not uploaded until the operator chooses what to do.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use jaco_manifest::project_paths::{normalize, relative_to};
use jaco_types::{BlobId, ProjectMount};

use super::{Scanner, looks_like_file_name};
use crate::error::{InUse, LiveData, Problem, ProjectError, invalid};
use crate::local::{is_tracked, tracked_files};
use crate::plan::{Choices, PlanEntry, Representation, ScannedPath};
use crate::tree::{Tree, pack_data};

/// Files whose only purpose is to keep an empty directory in Git.
const PLACEHOLDERS: [&str; 5] = [".gitkeep", ".gitignore", ".keep", "README", "README.md"];

/// An operator's choice for one directory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Choice {
    CopyData,
    EmptyData,
    MergeFiles,
    KeepFiles,
}

impl Choice {
    const ALL: [Choice; 4] = [Choice::CopyData, Choice::EmptyData, Choice::MergeFiles, Choice::KeepFiles];

    fn flag(self) -> &'static str {
        match self {
            Choice::CopyData => "--copy-data",
            Choice::EmptyData => "--empty-data",
            Choice::MergeFiles => "--merge-files",
            Choice::KeepFiles => "--keep-files",
        }
    }

    /// Returns the directories that this choice applies to, as the operator specified them.
    fn directories(self, choices: &Choices) -> &[String] {
        match self {
            Choice::CopyData => &choices.copy_data,
            Choice::EmptyData => &choices.empty_data,
            Choice::MergeFiles => &choices.merge_files,
            Choice::KeepFiles => &choices.keep_files,
        }
    }
}

impl Scanner<'_> {
    /// Returns whether the path is a directory that a service writes to, directly or through a mount of a parent
    /// directory.
    pub(super) fn is_volume(&self, path: &str, mounts_by_path: &BTreeMap<&str, Vec<&ProjectMount>>) -> bool {
        let mut covering_mounts = mounts_by_path
            .iter()
            .filter(|(outer, _)| **outer == path || relative_to(path, outer).is_some())
            .flat_map(|(_, mounts)| mounts);
        let mut names = mounts_by_path.get(path).into_iter().flatten().map(|mount| mount.target.as_str()).chain([path]);
        covering_mounts.any(|mount| !mount.read_only)
            && self
                .dirs
                .locate(path)
                .metadata()
                .map_or_else(|_| !names.any(looks_like_file_name), |scanned| scanned.is_dir())
    }

    /// Returns whether an argument refers to this path, either as in the compose file or relative to the current
    /// directory.
    fn refers_to(&self, argument: &str, path: &str) -> bool {
        normalize(argument) == path
            || Path::new(argument).canonicalize().is_ok_and(|argument| argument == self.dirs.locate(path))
    }

    /// Returns an error for each directory in the choices that is not one of `volumes`.
    pub(super) fn choices_without_volume(&self, volumes: &[&str]) -> Vec<ProjectError> {
        let arguments = Choice::ALL.into_iter().flat_map(|choice| choice.directories(self.choices));
        let unknown = arguments.filter(|argument| !volumes.iter().any(|path| self.refers_to(argument, path)));
        unknown.map(|argument| ProjectError::NoSuchVolume { argument: argument.clone() }).collect()
    }

    fn choice_for(&self, path: &str) -> Result<Option<Choice>, ProjectError> {
        let applies =
            |choice: &Choice| choice.directories(self.choices).iter().any(|argument| self.refers_to(argument, path));
        match Vec::from_iter(Choice::ALL.into_iter().filter(applies))[..] {
            [] => Ok(None),
            [only] => Ok(Some(only)),
            [first, second, ..] => Err(ProjectError::ConflictingChoices {
                path: path.to_owned(),
                first: first.flag(),
                second: second.flag(),
            }),
        }
    }

    pub(super) fn plan_volume(&mut self, path: &str) -> Result<(), ProjectError> {
        let choice = self.choice_for(path)?;
        let keeps_files = choice == Some(Choice::KeepFiles);
        // Merge by default for a preview. Previews are applied by scripts, which cannot respond to a prompt, and their
        // data is disposable.
        let merges_by_default = self.is_preview() && !keeps_files;
        if choice == Some(Choice::MergeFiles) || merges_by_default {
            self.scan.merged.insert(path.to_owned());
        }
        match choice {
            Some(Choice::CopyData) => self.copy_data(path)?,
            Some(Choice::EmptyData) => self.record(path, ScannedPath::EmptiedData, Representation::EmptiedVolume),
            Some(Choice::KeepFiles) => self.plan_seed(path, ScannedPath::KeptSeed)?,
            Some(Choice::MergeFiles) | None => self.plan_seed(path, ScannedPath::Seed)?,
        }
        Ok(())
    }

    /// Plans a writable directory as a seed, unless it is missing or looks like live data. `scanned` wraps the seed's
    /// blob ID.
    fn plan_seed(&mut self, path: &str, scanned: fn(BlobId) -> ScannedPath) -> Result<(), ProjectError> {
        if self.dirs.is_missing(path) {
            self.record(path, ScannedPath::Missing, Representation::Volume);
            return Ok(());
        }
        if self.dirs.is_untracked(&self.dirs.locate_explicit(path)?) {
            self.record(path, ScannedPath::EmptiedData, Representation::EmptiedVolume);
            return Ok(());
        }
        match self.seed_unless_live(&self.dirs.locate_allowed(path)?) {
            Ok(tree) => {
                let representation =
                    if tree.files().next().is_none() { Representation::Volume } else { Representation::SeededVolume };
                self.add_upload(path, tree, scanned, representation);
            }
            Err(_) if self.is_preview() => self.record(path, ScannedPath::EmptiedData, Representation::EmptiedVolume),
            Err(reason) => {
                let scanned = ScannedPath::LiveData(format!("the directory looks like live data, because {reason}"));
                self.record(path, scanned, Representation::NotSent(reason.to_string()));
            }
        }
        Ok(())
    }

    /// Records a path with no project files to upload.
    fn record(&mut self, path: &str, scanned: ScannedPath, representation: Representation) {
        self.scan.plan.push(PlanEntry::without_files(path, representation));
        self.scan.paths.insert(path.to_owned(), scanned);
    }

    /// Returns the content of a writable directory, or the reason that it is treated as live data.
    fn seed_unless_live(&mut self, absolute: &Path) -> Result<Tree, LiveData> {
        let tree = self.list(absolute).map_err(LiveData::Unreadable)?;
        let content = tree.files().filter(|(file, _)| !PLACEHOLDERS.iter().any(|name| file.ends_with(name)));
        // Git ignores no file that it tracks. In the other modes, a seed would be new to an existing volume.
        let tracked = LazyCell::new(|| if self.is_compose_up { tracked_files(absolute) } else { BTreeSet::new() });
        let (ignored, not_ignored): (Vec<_>, Vec<_>) = content.partition(|(file, _)| {
            self.gitignore.as_mut().is_some_and(|git| git.matches(file, false)) && !tracked.contains(file)
        });
        if not_ignored.is_empty() {
            return if ignored.is_empty() { Ok(tree) } else { Err(LiveData::Ignored) };
        }
        let size = |files: &[(PathBuf, u64)]| files.iter().map(|(_, size)| *size).fold(0, u64::saturating_add);
        if size(&ignored) > size(&not_ignored) {
            return Err(LiveData::MostlyIgnored { largest: self.largest(ignored.into_iter()) });
        }
        if tree.bytes() > self.limit() {
            return Err(LiveData::TooLarge { limit_bytes: self.limit(), largest: self.largest(tree.files()) });
        }
        // Files under version control are not a database, even if a container mounts them.
        let is_under_version_control = self.gitignore.is_some() && is_tracked(absolute);
        if !is_under_version_control {
            self.check_unused(absolute).map_err(LiveData::InUse)?;
        }
        Ok(tree)
    }

    /// Fails if a running container mounts the directory. Mounts above the project root are ignored, because monitoring
    /// containers mount all of `/`.
    fn check_unused(&self, absolute: &Path) -> Result<(), InUse> {
        for (source, container) in self.local_mounts.iter() {
            let mounts_subpath = source.starts_with(absolute);
            let mounts_parent = absolute.starts_with(source) && source.starts_with(&self.dirs.root);
            if mounts_subpath || mounts_parent {
                return Err(InUse { container: container.clone() });
            }
        }
        Ok(())
    }

    fn copy_data(&mut self, path: &str) -> Result<(), ProjectError> {
        let absolute = self.dirs.locate_explicit(path)?;
        self.check_unused(&absolute).map_err(|in_use| invalid(path, Problem::InUse(in_use)))?;
        let blob = pack_data(&absolute, &self.volumes, &self.secret_files).map_err(|error| invalid(path, error))?;
        self.record(path, ScannedPath::CopiedData(blob.id.clone()), Representation::CopiedVolume(blob.id.bytes()));
        self.scan.blobs.push(blob);
        Ok(())
    }
}
