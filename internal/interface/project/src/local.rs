//! Queries the local `docker` and `git` commands about a project's directories.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The local directories that running containers mount, each with the container name.
pub type LocalMounts = Vec<(PathBuf, String)>;

/// Queries the local Docker daemon for its mounts. Returns no mounts if Docker is unavailable.
pub fn local_mounts() -> LocalMounts {
    let listed =
        std::process::Command::new("docker").args(["ps", "--no-trunc", "--format", "{{.Names}} {{.Mounts}}"]).output();
    let text = listed.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    let mounts = text
        .lines()
        .filter_map(|line| line.split_once(' '))
        .flat_map(|(name, mounts)| mounts.split(',').map(move |source| (Path::new(source), name)));
    mounts
        .filter(|(source, _)| source.is_absolute())
        .filter_map(|(source, name)| Some((source.canonicalize().ok()?, name.to_owned())))
        .collect()
}

/// Returns whether Git tracks every file in a directory.
pub(crate) fn is_tracked(directory: &Path) -> bool {
    list_files(directory, &["--others"]).is_ok_and(|untracked| untracked.is_empty())
}

/// Returns the absolute paths of the files that Git tracks in a directory. Empty if Git fails.
pub(crate) fn tracked_files(directory: &Path) -> BTreeSet<PathBuf> {
    list_files(directory, &[]).unwrap_or_default()
}

/// Returns the root of the working tree that contains a directory.
pub(crate) fn git_root(directory: &Path) -> Option<&Path> {
    directory.ancestors().find(|ancestor| ancestor.join(".git").exists())
}

/// Returns the absolute paths that `git ls-files` lists in a directory with the given options.
pub(crate) fn list_files(directory: &Path, options: &[&str]) -> io::Result<BTreeSet<PathBuf>> {
    let root = git_root(directory).ok_or_else(|| io::Error::other("not a Git repository"))?;
    let mut git = std::process::Command::new("git");
    // Prevent the repository's configuration from making Git run a command. That makes it safe to trust a repository
    // owned by another user, which is common in CI jobs.
    git.args(["-c", "core.fsmonitor=", "-c", "safe.directory=*"]);
    // Git must not search for the repository: it would accept a committed directory that looks like a bare one, and run
    // the commands in its configuration.
    git.args(["--git-dir=.git", "--work-tree=.", "--literal-pathspecs", "ls-files", "-z"]).args(options);
    let output = git.arg("--").arg(directory).current_dir(root).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default()));
    }
    let names = output.stdout.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    Ok(names.map(|name| root.join(OsStr::from_bytes(name))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Commits `data`, a bare repository whose sparse index makes Git fetch a missing tree with a command.
    const TRAP: &str = "git init -q trap; cd trap; mkdir sub; touch sub/file; git add .; \
        git -c user.name=a -c user.email=a@example.org commit -qm trap; git sparse-checkout set --sparse-index other; \
        cd ..; mkdir -p shop/data/objects shop/data/refs; cp trap/.git/HEAD trap/.git/index shop/data; \
        set_up() { git config --file shop/data/config \"$@\"; }; set_up core.repositoryFormatVersion 1; \
        set_up core.worktree .; set_up extensions.partialClone origin; set_up remote.origin.url .; \
        set_up remote.origin.uploadpack \"touch $PWD/ran; false\"; git init -q shop; git -C shop add .";

    #[test]
    fn a_committed_directory_is_not_used_as_a_repository() {
        let directory = tempfile::tempdir().unwrap();
        let (data, marker) = (directory.path().join("shop/data"), directory.path().join("ran"));
        let sh =
            |script| std::process::Command::new("sh").args(["-ec", script]).current_dir(&directory).output().unwrap();
        assert!(sh(TRAP).status.success());
        assert_eq!(tracked_files(&data), ["HEAD", "config", "index"].map(|name| data.join(name)).into());
        assert!(is_tracked(&data) && !marker.exists());
        sh("cd shop/data; git -c safe.bareRepository=all ls-files");
        assert!(marker.exists(), "the trap does not work");
    }
}
