//! Lists the releases, and builds their binaries.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};

/// The `tests/released` directory.
pub(crate) const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../released");

pub(crate) struct Release {
    /// The first seven digits of the release's commit hash.
    pub(crate) name: String,
    pub(crate) level: u64,
}

impl Release {
    /// Returns all releases in `tests/released/commits`, oldest first.
    pub(crate) fn all() -> anyhow::Result<Vec<Release>> {
        let text = std::fs::read_to_string(format!("{RELEASED}/commits"))?;
        text.lines().filter(|line| !line.starts_with('#')).map(Release::parse).collect()
    }

    fn parse(line: &str) -> anyhow::Result<Release> {
        let [commit, _version, level] = Vec::from_iter(line.split_whitespace())[..] else {
            bail!("tests/released/commits: {line:?} is not a commit, a version and a level");
        };
        Ok(Release { name: commit.chars().take(7).collect(), level: level.parse()? })
    }

    /// Returns the release with this commit hash, which may be abbreviated to seven digits.
    pub(crate) fn named(commit: &str) -> anyhow::Result<Release> {
        let found = Release::all()?.into_iter().find(|release| commit.starts_with(&release.name));
        found.with_context(|| format!("tests/released/commits does not list {commit}"))
    }

    pub(crate) fn last() -> anyhow::Result<Release> {
        Release::all()?.pop().context("there is no release")
    }

    /// Returns the directory of the release's `jacod` and `jaco`. The first call on a machine compiles them, which
    /// takes minutes.
    pub(crate) fn build(&self) -> anyhow::Result<PathBuf> {
        let built = Command::new(format!("{RELEASED}/build")).arg(&self.name).stderr(Stdio::inherit()).output()?;
        ensure!(built.status.success(), "{} could not be built", self.name);
        Ok(String::from_utf8(built.stdout)?.trim().into())
    }
}
