//! Checks that the docs cover every error code and record kind, and that no file contains a build machine's path.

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
