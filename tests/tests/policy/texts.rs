//! Checks that the docs cover every error code and record kind, and that texts use standard terms and no build paths.

use std::collections::BTreeSet;

use jaco_types::{ErrorCode, Kind};

use crate::workspace::{git_grep, workspace_root};

#[test]
fn every_error_code_has_its_page_and_every_page_its_code() {
    let dir = workspace_root().join("docs/reference/errors");
    let pages: BTreeSet<String> = std::fs::read_dir(&dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| name != "README.md")
        .map(|name| name.trim_end_matches(".md").to_owned())
        .collect();
    let codes: BTreeSet<String> = ErrorCode::ALL.iter().map(|code| code.as_str().to_owned()).collect();
    let missing: Vec<_> = codes.difference(&pages).collect();
    let stray: Vec<_> = pages.difference(&codes).collect();
    assert!(
        missing.is_empty() && stray.is_empty(),
        "codes without a page: {missing:?}; pages without a code: {stray:?}"
    );
    for code in ErrorCode::ALL {
        let page = std::fs::read_to_string(dir.join(format!("{code}.md"))).unwrap();
        let exit = format!("Exit code: {}", code.exit_code());
        assert!(page.contains(&exit), "docs/reference/errors/{code}.md does not say `{exit}`");
    }
}

#[test]
fn every_kind_of_record_is_in_the_architecture() {
    let text = std::fs::read_to_string(workspace_root().join("docs/internals/architecture.md")).unwrap();
    let table = text.split("| record | who writes it |").nth(1).unwrap().split("\n\n").next().unwrap();
    let missing: Vec<&str> =
        Kind::ALL.iter().map(|kind| kind.as_str()).filter(|name| !table.contains(&format!("`{name}`"))).collect();
    assert_eq!(missing, [] as [&str; 0]);
}

#[test]
fn no_tracked_text_holds_a_path_of_a_build_machine() {
    let found = git_grep(&["-nIE", "/(work|farm)/(main|shared|\\.library)"]);
    assert!(found.is_empty(), "{found}");
}

/// Paraphrases that the project no longer uses, as extended regular expressions, each with the standard term.
const RETIRED_TERMS: &[(&str, &str)] = &[
    ("paths? of the host([^'s]|$)", "host path or bind mount"),
    ("data without a name", "anonymous volumes and writable file mounts"),
    ("the way back", "rollback"),
    ("growing pauses?", "exponential backoff"),
    ("limited tokens?", "scoped token"),
    ("put-back node", "node restored from a snapshot"),
    ("changeovers?", "deployment update"),
    ("probation", "post-upgrade health check"),
    ("time limits?", "timeout"),
    ("power cuts?", "power failure"),
    ("(a|the|its|this|that) (folder|processor|rehearsal|drill|ledger)s?[ .,;:]", "directory, CPU, dry run, etc."),
];

#[test]
fn no_text_uses_a_retired_term() {
    // CONTRIBUTING.md and this file list the terms, and the records of releases must not change.
    let files = ["--", "*.md", "*.rs", "*.proto", ":!CONTRIBUTING.md", ":!*/policy/texts.rs", ":!tests/released/*.rs"];
    let mut report = String::new();
    for (retired, standard) in RETIRED_TERMS {
        let found = git_grep(&[&["-nIiE", &format!("\\b{retired}")], &files[..]].concat());
        report.extend(found.lines().map(|line| format!("{line}\n    write instead: {standard}\n")));
    }
    assert!(report.is_empty(), "{report}");
}

#[test]
fn limits_are_named_max_and_min() {
    let found = git_grep(&["-nE", "const (MOST|LONGEST|LARGEST|LEAST|SHORTEST|FEWEST)(_|:)", "--", "*.rs", "*.js"]);
    assert!(found.is_empty(), "{found}");
}
