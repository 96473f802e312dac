//! Queries cargo and git about the workspace.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;

pub(crate) fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

pub(crate) fn metadata() -> Value {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--locked", "--filter-platform", "x86_64-unknown-linux-gnu"])
        .current_dir(workspace_root())
        .output()
        .unwrap();
    assert!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the workspace packages with their dependencies, each with its kind ("normal", "dev" or "build").
pub(crate) fn members(metadata: &Value) -> BTreeMap<String, Vec<(String, String)>> {
    let ids: BTreeSet<&str> = metadata["workspace_members"].as_array().unwrap().iter().map(text).collect();
    metadata["packages"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|package| ids.contains(text(&package["id"])))
        .map(|package| {
            let dependencies = package["dependencies"]
                .as_array()
                .unwrap()
                .iter()
                .map(|dependency| {
                    let kind = dependency["kind"].as_str().unwrap_or("normal");
                    (text(&dependency["name"]).to_owned(), kind.to_owned())
                })
                .collect();
            (text(&package["name"]).to_owned(), dependencies)
        })
        .collect()
}

fn git(command: &str, arguments: &[&str]) -> Output {
    Command::new("git").arg(command).args(arguments).current_dir(workspace_root()).output().unwrap()
}

/// Returns the lines that `git grep` finds. Panics if git fails, because its empty output would look like a clean
/// workspace.
pub(crate) fn git_grep(arguments: &[&str]) -> String {
    let output = git("grep", arguments);
    // Exit code 1 means that no line matches.
    let has_searched = matches!(output.status.code(), Some(0 | 1));
    assert!(has_searched, "git grep: {}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns all Rust files, including uncommitted ones, relative to the workspace root.
pub(crate) fn rust_files() -> Vec<PathBuf> {
    let output = git("ls-files", &["-z", "--cached", "--others", "--exclude-standard", "*.rs"]);
    assert!(output.status.success(), "git ls-files: {}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    let listed = String::from_utf8(output.stdout).unwrap();
    // Git lists a deleted file until the deletion is staged.
    listed.split_terminator('\0').map(PathBuf::from).filter(|file| workspace_root().join(file).exists()).collect()
}
