//! Restricts a preview (a temporary copy of a deployment, such as for a pull request) to the files that Git tracks.
//!
//! The author of a branch controls its manifests, so they cannot be trusted to declare which files are secret. Only Git
//! can distinguish the branch's files from secrets in the same working tree.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};

use jaco_manifest::{COMPOSE_NAMES, Files, ProjectRequest, ReadError};

use crate::error::Problem;
use crate::local::list_files;
use crate::project_dirs::{ProjectDirs, Untracked};
use crate::tree::normalize_lexically;

/// The entries of `.git` that `git describe` needs. The others may contain a CI job's token.
const GIT_HISTORY_ENTRIES: [&str; 6] = ["HEAD", "index", "objects", "packed-refs", "refs", "shallow"];

/// A Git working tree.
#[derive(Debug)]
pub struct Branch {
    pub(crate) untracked: Untracked,
    /// The project directory.
    base: PathBuf,
    allows_outside: bool,
}

impl Branch {
    /// Returns the project's working tree, or `None` if the project is not in one. `allowed` lists the untracked paths
    /// that the operator allows.
    ///
    /// Fails if Git is missing or fails, or if it tracks no file in the project directory.
    pub fn of(request: &ProjectRequest, allowed: &[String], allows_outside: bool) -> io::Result<Option<Branch>> {
        let directories = request.compose.iter().chain(&request.jaco_path).filter_map(|file| Path::new(file).parent());
        let Some(dirs) =
            directories.map(|directory| ProjectDirs::of(directory, false)).find(|candidate| candidate.is_in_git)
        else {
            return Ok(None);
        };
        let tracked = list_files(&dirs.root, &["--recurse-submodules"])?;
        if !tracked.iter().any(|file| file.starts_with(&dirs.base)) {
            return Err(io::Error::other("no file in the project directory is tracked"));
        }
        // Do not resolve symlinks, because the branch may have replaced an allowed path with one.
        let current = Path::new(".").canonicalize()?;
        let history = GIT_HISTORY_ENTRIES.map(|name| dirs.root.join(".git").join(name));
        let allowed = allowed.iter().map(|path| normalize_lexically(&current.join(path))).chain(history).collect();
        Ok(Some(Branch { untracked: Untracked { root: dirs.root, tracked, allowed }, base: dirs.base, allows_outside }))
    }

    /// Returns whether a file is a manifest with a default name, which a CI job may have generated.
    fn is_default_manifest(&self, real_path: &Path) -> bool {
        let name = real_path.file_name().and_then(OsStr::to_str).unwrap_or_default().replacen(".override", "", 1);
        real_path.parent() == Some(&self.base)
            && COMPOSE_NAMES.iter().chain(&["jaco.yaml", "jaco.yml"]).any(|known| *known == name)
    }

    /// Wraps `files` so that a manifest can read only the branch's tracked files and the files passed on the command
    /// line.
    pub fn guard<'a>(&'a self, files: &'a dyn Files, request: &'a ProjectRequest) -> impl Files + 'a {
        GuardedFiles { branch: self, files, request }
    }
}

struct GuardedFiles<'a> {
    branch: &'a Branch,
    files: &'a dyn Files,
    request: &'a ProjectRequest,
}

impl Files for GuardedFiles<'_> {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        let ProjectRequest { jaco_path, compose, env_files, .. } = self.request;
        let Ok(real_path) = Path::new(path).canonicalize() else { return self.files.read(path) };
        // Trust a file that was passed on the command line only if it is not a symlink, because the branch may have
        // replaced it with one.
        let is_explicit = jaco_path.iter().chain(compose).chain(env_files).any(|explicit_path| explicit_path == path)
            && !Path::new(path).is_symlink();
        let Branch { untracked, allows_outside, .. } = self.branch;
        if !is_explicit && !self.branch.is_default_manifest(&real_path) {
            if untracked.contains(&real_path) {
                return Err(ReadError::Failed(Problem::Untracked.to_string()));
            }
            if !real_path.starts_with(&untracked.root) && !allows_outside {
                return Err(ReadError::Failed(
                    Problem::Outside { absolute: real_path, root: untracked.root.clone() }.to_string(),
                ));
            }
        }
        self.files.read(path)
    }

    fn exists(&self, path: &str) -> bool {
        self.files.exists(path)
    }

    fn is_directory(&self, path: &str) -> bool {
        self.files.is_directory(path)
    }

    fn is_executable(&self, path: &str) -> bool {
        self.files.is_executable(path)
    }
}

#[cfg(test)]
mod tests {
    use jaco_manifest::model::Options;
    use jaco_manifest::{Disk, check};

    use super::*;
    use crate::{BuildOptions, Choices, Project, Representation, contexts, scan, withhold};

    /// The checkout contains secrets of the original deployment that the branch does not declare.
    const CHECKOUT: &str = "git init -q; mkdir app; echo 'deployment: p' >jaco.yaml; echo 'FROM scratch' >app/Dockerfile; \
        ln -s live.env link.preview; git add .; git update-index --add --cacheinfo 160000,$(printf %040d 1),keys; \
        mkdir keys data dist; touch data/rows dist/page; \
        echo WORD=live | tee live.env compose.env app/key keys/key; echo WORD=try >keys/key.preview";

    /// Returns what a preview with this service receives, or the first error.
    fn read(service: &str) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        let script = format!("{CHECKOUT}; echo 'services: {{a: {{{service}}}}}' >compose.yml");
        assert!(
            std::process::Command::new("sh")
                .args(["-ec", &script])
                .current_dir(&dir)
                .output()
                .unwrap()
                .status
                .success()
        );
        let jaco_path = Some(format!("{}/jaco.yaml", dir.path().display()));
        let request = ProjectRequest { jaco_path, is_preview: true, ..Default::default() };
        let branch = Branch::of(&request, &[format!("{}/dist", dir.path().display())], false).unwrap().unwrap();
        let checked = check(&branch.guard(&Disk::new("."), &request), &request, &Options::default());
        let problems = format!("{:?}", checked.resolution.diagnostics);
        let (read, mut spec) = checked.project.zip(checked.resolution.spec).ok_or(problems)?;
        let directory = Path::new(&read.directory);
        let withheld = withhold(&mut spec, directory, &read.withheld_env_files.unwrap());
        let (variables, withheld, branch) = (&read.variables, Some(&withheld), Some(&branch));
        let project = Project { spec: &spec, directory, variables, withheld, branch, checkout: None };
        let found = scan(project, &Choices::default(), Vec::new);
        if let Some(error) = found.errors.first() {
            return Err(error.message.clone());
        }
        let mut got = Vec::from_iter(spec.services["a"].container.environment.values().map(ToString::to_string));
        got.extend(found.plan.iter().map(|path| match path.representation {
            Representation::EmptiedVolume => "empty".to_owned(),
            _ => format!("{} file", path.files),
        }));
        got.extend(found.warnings);
        for files in contexts(project, &BuildOptions::default()).map_err(|error| error.message)?.into_values() {
            got.extend(files.context.unwrap().entries.iter().map(|entry| entry.path.clone()).chain(files.warning));
        }
        Ok(got.join("; "))
    }

    #[test]
    fn a_preview_never_receives_untracked_files() {
        for service in [
            "image: a, volumes: [./live.env:/a:ro]",
            "image: a, volumes: [./data:/a:ro]",
            "image: a, volumes: [./keys/key:/a]",
            "image: a, volumes: [./.git/config:/a:ro]",
            "image: a, label_file: live.env",
            "image: a, label_file: compose.env",
            "image: a, env_file: link.preview",
            "extends: {file: live.env, service: a}",
            "build: data",
            "build: {context: app, dockerfile: ../live.env}",
            "build: {context: app, additional_contexts: [a=data]}",
        ] {
            let error = read(service).unwrap_err();
            assert!(error.contains("Git does not track") && !error.contains("WORD"), "{service}: {error}");
        }
        let left_out = "previews do not receive files that Git does not track: app/key; pass --allow-untracked \
                        PATH to upload one";
        assert!(read("image: a, label_file: /proc/self/environ").unwrap_err().contains("outside the project"));
        assert_eq!(read("image: a, volumes: [./dist:/a:ro]"), Ok("1 file".to_owned()));
        assert_eq!(read("image: a, volumes: [./app:/a:ro]"), Ok(format!("1 file; {left_out}")));
        assert_eq!(read("build: app"), Ok(format!("Dockerfile; {left_out}")));
        assert_eq!(read("image: a, env_file: keys/key, volumes: [./data:/a]"), Ok("try; empty".to_owned()));
    }
}
