//! Queries the local `docker` and `git` commands about a project's directories.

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
pub(crate) fn tracked_files(directory: &Path) -> std::collections::BTreeSet<PathBuf> {
    let names = String::from_utf8_lossy(&list_files(directory, &[]).unwrap_or_default()).into_owned();
    names.split_terminator('\0').map(|name| directory.join(name)).collect()
}

/// Returns the output of `git ls-files` with the given options. Each name ends with a NUL byte.
pub(crate) fn list_files(directory: &Path, options: &[&str]) -> std::io::Result<Vec<u8>> {
    let mut git = std::process::Command::new("git");
    // Prevent the repository's configuration from making Git run a command. That makes it safe to trust a repository
    // owned by another user, which is common in CI jobs.
    git.args(["-c", "core.fsmonitor=", "-c", "safe.directory=*", "ls-files", "-z"]).args(options);
    let output = git.current_dir(directory).output()?;
    if !output.status.success() {
        return Err(std::io::Error::other(String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default()));
    }
    Ok(output.stdout)
}
