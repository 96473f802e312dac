//! Reads the revision and its recent changes from git.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context, ensure};
use jaco_runner::plan::Change;

/// CI tests only the last commit of a push, so changes are taken from roughly one push's worth of commits.
const RECENT_COMMITS: &str = "--max-count=20";

/// Suffix for a revision that has uncommitted changes.
pub(crate) const DIRTY: &str = "-dirty";

fn git(arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new("git").args(arguments).output().context("the tests need git")?;
    ensure!(output.status.success(), "the tests need a git clone: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the abbreviated commit hash, followed by [`DIRTY`] if the working tree differs from the commit.
pub(crate) fn revision() -> anyhow::Result<String> {
    let suffix = if git(&["status", "--porcelain"])?.is_empty() { "" } else { DIRTY };
    Ok(format!("{:.12}{suffix}", git(&["rev-parse", "HEAD"])?))
}

/// Returns `JACO_SEED`, or a number derived from the commit hash.
pub(crate) fn seed() -> anyhow::Result<u64> {
    match std::env::var("JACO_SEED") {
        Ok(text) => text.parse().with_context(|| format!("JACO_SEED must be a number, not {text:?}")),
        Err(_) => Ok(u64::from_str_radix(&format!("{:.8}", revision()?), 16)?),
    }
}

/// Returns the uncommitted changes, followed by those of the recent commits, newest first.
pub(crate) fn changes() -> anyhow::Result<Vec<Change>> {
    let paths = git(&["ls-files", "--others", "--exclude-standard"])?
        + &git(&["diff", "--name-only", "--no-renames", "HEAD"])?
        + &git(&["log", "--name-only", "--no-renames", "--format=", RECENT_COMMITS])?;
    let mut seen = BTreeSet::new();
    // Deleted and binary files define no case.
    let change = |path: &str| Change { path: path.to_owned(), text: std::fs::read_to_string(path).unwrap_or_default() };
    Ok(paths.lines().filter(|path| seen.insert(*path)).map(change).collect())
}
