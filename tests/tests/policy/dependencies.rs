//! Checks the dependencies of each workspace crate.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::workspace::{members, metadata, text};

/// Each crate group, which is a directory in `internal`, and the other groups that it may use. A group uses only groups
/// listed before it.
const GROUPS: &[(&str, &[&str])] = &[
    ("base", &[]),
    ("cluster", &["base"]),
    ("data", &["base", "cluster"]),
    ("image", &["base", "cluster"]),
    ("sandbox", &["base", "cluster"]),
    ("node", &["base", "cluster", "data", "image"]),
    ("net", &["base", "cluster", "node"]),
    ("observe", &["base", "cluster", "data", "net", "sandbox"]),
    ("interface", &["base", "cluster", "data", "image", "net", "observe", "sandbox"]),
];

/// Crates that use no other workspace crate. The guard must work when everything else fails, and a build script
/// compiles the sandbox agent with rustc alone.
const STANDALONE: &[&str] = &["jaco-guard", "jaco-sandbox-agent"];

/// Dependencies that the groups would allow, but that a crate must not have, even transitively.
const FORBIDDEN: &[(&str, &[&str])] = &[
    // API clients. Without the state store, they can see and do only what their user is permitted to.
    ("jaco", &["jaco-state"]),
    ("jaco-web", &["jaco-state"]),
    ("jaco-upgrade", &["jaco-state"]),
    // These communicate through the state store.
    ("jaco-scheduler", &["jaco-consensus"]),
    ("jaco-runtime", &["jaco-scheduler"]),
    ("jaco-ingress", &["jaco-scheduler", "jaco-runtime"]),
    ("jaco-api", &["jaco-runtime", "jaco-ingress"]),
];

/// External crates that only the listed workspace crates may use.
const CONFINED: &[(&str, &[&str])] = &[
    ("openraft", &["jaco-consensus"]),
    ("bollard", &["jaco-runtime"]),
    ("gotatun", &["jaco-network", "jaco-bench"]),
    ("instant-acme", &["jaco-certificates"]),
    ("h2", &["jaco-ingress"]),
    (
        "hyper",
        &[
            "jaco-sandbox-gateway",
            "jaco-image-store",
            "jaco-ingress",
            "jaco-data-plane",
            "jaco-http-client",
            "jaco",
            "jacod",
            "jaco-floors",
            "jaco-bench",
            "jaco-lab",
        ],
    ),
    ("lettre", &["jaco-alerts"]),
    ("mimalloc", &["jacod", "jaco-bench", "jaco-floors"]),
    ("minisign-verify", &["jaco-upgrade"]),
    ("saphyr-parser", &["jaco-manifest"]),
];

/// Crates that must build without an RPC library, a server or a Docker client.
const PURE: &[&str] = &["jaco-types", "jaco-manifest", "jaco-project", "jaco-scheduler"];
const IMPURE_CRATES: &[&str] = &["tonic", "openraft", "bollard", "hyper"];

/// Returns each workspace crate's non-dev dependencies within the workspace.
fn workspace_dependencies(metadata: &Value) -> BTreeMap<String, Vec<String>> {
    let members = members(metadata);
    let ours = |dependencies: &Vec<(String, String)>| {
        let ours = dependencies.iter().filter(|(name, kind)| kind != "dev" && members.contains_key(name));
        ours.map(|(name, _)| name.clone()).collect()
    };
    members.iter().map(|(name, dependencies)| (name.clone(), ours(dependencies))).collect()
}

/// Returns the group of each crate, based on its directory. For a crate outside `internal`, that is its top-level
/// directory.
fn groups(metadata: &Value) -> BTreeMap<&str, &str> {
    let root = format!("{}/", text(&metadata["workspace_root"]));
    let packages = metadata["packages"].as_array().unwrap().iter().filter(|package| package["source"].is_null());
    packages
        .map(|package| {
            let path = text(&package["manifest_path"]).strip_prefix(&root).unwrap();
            let directory = path.trim_start_matches("internal/").split('/').next().unwrap();
            (text(&package["name"]), if directory == "proto" { "base" } else { directory })
        })
        .collect()
}

#[test]
fn groups_depend_only_in_the_allowed_directions() {
    let metadata = metadata();
    let groups = groups(&metadata);
    let mut violations = Vec::new();
    for (name, dependencies) in workspace_dependencies(&metadata) {
        let group = groups[name.as_str()];
        if group == "tests" || name == "jaco-testkit" {
            continue;
        }
        let allowed = match GROUPS.iter().find(|(known, _)| *known == group) {
            Some((_, others)) => [others, &[group][..]].concat(),
            None if ["jaco", "jacod"].contains(&group) => GROUPS.iter().map(|(group, _)| *group).collect(),
            None => panic!("the group {group} has no row in GROUPS"),
        };
        let is_wrong = |dependency: &String| {
            let is_allowed = allowed.contains(&groups[dependency.as_str()]) && dependency != "jaco-testkit";
            !is_allowed || STANDALONE.contains(&name.as_str())
        };
        violations
            .extend(dependencies.into_iter().filter(is_wrong).map(|used| format!("{name} may not depend on {used}")));
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn no_crate_reaches_a_forbidden_one() {
    let dependencies = workspace_dependencies(&metadata());
    for (name, forbidden) in FORBIDDEN {
        assert!(forbidden.iter().all(|name| dependencies.contains_key(*name)), "{forbidden:?} has an unknown crate");
        let (mut pending, mut seen) = (vec![*name], BTreeSet::new());
        while let Some(user) = pending.pop() {
            for used in dependencies[user].iter().map(String::as_str) {
                assert!(!forbidden.contains(&used), "{name} may not depend on {used}, which {user} uses");
                pending.extend(seen.insert(used).then_some(used));
            }
        }
    }
}

#[test]
fn confined_crates_are_used_only_where_allowed() {
    let mut violations = Vec::new();
    for (name, dependencies) in members(&metadata()) {
        for (dependency, kind) in &dependencies {
            let entry = CONFINED.iter().find(|(confined, _)| confined == dependency);
            if kind == "normal" && entry.is_some_and(|(_, users)| !users.contains(&name.as_str())) {
                violations.push(format!("{name} uses {dependency}, which is confined to {:?}", entry.unwrap().1));
            }
            if PURE.contains(&name.as_str()) && kind == "normal" && IMPURE_CRATES.contains(&dependency.as_str()) {
                violations.push(format!("{name} is pure and may not use {dependency}"));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn openraft_uses_the_histogram_of_this_workspace() {
    let metadata = metadata();
    let sources: Vec<&Value> = metadata["packages"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|package| text(&package["name"]) == "base2histogram")
        .map(|package| &package["source"])
        .collect();
    assert_eq!(sources, [&Value::Null], "docs/adr/0006: internal/base/base2histogram is not the linked crate");
}
