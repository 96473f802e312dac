//! Rejects import cycles between the files of a crate. Files in a cycle can only be understood together.
//!
//! A file *imports* another file when its code names an item that the other file defines: in a `use`, or in a path such
//! as `crate::plan::Step`, including inside a macro call. Re-exports and globs are followed to the defining file.
//!
//! These do not count as imports:
//! - `mod`, and a `pub use` of a name that the file does not use itself. They only make names reachable.
//! - Names that an ancestor file defines, such as a type from `plan.rs` used in `plan/memory.rs`. A module that is
//!   split into files is still one module. However, `plan.rs` does import what it uses from `plan/memory.rs`, and the
//!   files in `plan/` import each other.
//! - Code under `#[cfg(test)]`, comments, and the crates in `tests/`.
//!
//! The test resolves names but not types, so it does not see a call to a method whose `impl` is in another file.
//!
//! To break a cycle, move the items that both files need into a file that imports neither.

mod modules;
mod names;
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::workspace::{metadata, text, workspace_root};
use modules::Modules;

/// For each file, the files that it imports and the names that it uses from them.
type Imports<'a> = BTreeMap<&'a Path, BTreeMap<&'a Path, BTreeSet<String>>>;

#[test]
fn no_crate_has_an_import_cycle() {
    let roots = crate_roots();
    assert!(roots.contains(&PathBuf::from("jacod/src/main.rs")), "the crates were not found: {roots:?}");
    let read = |file: &Path| std::fs::read_to_string(workspace_root().join(file)).ok();
    let found: Vec<String> = roots.iter().flat_map(|root| cycles(&modules::read_crate(root, &read))).collect();
    assert!(found.is_empty(), "import cycles between files:\n\n{}", found.join("\n\n"));
}

/// Returns the root file of each library and binary outside `tests/`, relative to the workspace root.
fn crate_roots() -> Vec<PathBuf> {
    let metadata = metadata();
    let ours = metadata["packages"].as_array().unwrap().iter().filter(|package| package["source"].is_null());
    ours.flat_map(|package| package["targets"].as_array().unwrap())
        .filter(|target| matches!(text(&target["kind"][0]), "lib" | "bin"))
        .map(|target| Path::new(text(&target["src_path"])).strip_prefix(workspace_root()).unwrap().to_owned())
        .filter(|root| !root.starts_with("tests"))
        .collect()
}

/// Describes each group of files that form a cycle, with one line for each import within the group.
fn cycles(modules: &Modules) -> Vec<String> {
    let imports = imports(modules);
    let reached: BTreeMap<&Path, BTreeSet<&Path>> =
        imports.keys().map(|file| (*file, reached_from(&imports, file))).collect();
    let mut groups = BTreeSet::new();
    for (file, others) in &reached {
        let group: Vec<&Path> = others.iter().copied().filter(|other| reached[other].contains(file)).collect();
        if !group.is_empty() {
            groups.insert(group);
        }
    }
    groups.iter().map(|group| describe(&imports, group)).collect()
}

fn imports(modules: &Modules) -> Imports<'_> {
    let mut imports = Imports::new();
    for (path, module) in modules {
        let imported = imports.entry(&module.file).or_default();
        for item in module.used_paths().filter_map(|used| names::definition(modules, path, used)) {
            let owner = &modules[&item.module];
            let is_here_or_above = path.starts_with(&owner.module_of_file);
            if !is_here_or_above {
                imported.entry(&owner.file).or_default().insert(item.name);
            }
        }
    }
    imports
}

/// Returns the files that `start` imports, directly or transitively.
fn reached_from<'a>(imports: &Imports<'a>, start: &'a Path) -> BTreeSet<&'a Path> {
    let mut reached = BTreeSet::new();
    let mut pending = vec![start];
    while let Some(file) = pending.pop() {
        for imported in imports[file].keys() {
            if reached.insert(*imported) {
                pending.push(imported);
            }
        }
    }
    reached
}

fn describe(imports: &Imports<'_>, group: &[&Path]) -> String {
    let mut lines = Vec::new();
    for file in group {
        for (imported, names) in imports[file].iter().filter(|(imported, _)| group.contains(imported)) {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            lines.push(format!("{} -> {}: {}", file.display(), imported.display(), names.join(", ")));
        }
    }
    lines.join("\n")
}
