//! Tests that an unreadable file produces its own error and no follow-on errors.

use super::*;

/// Without its variables, each key of this service produces a warning, a note or an error.
const NEEDS_VARIABLES: (&str, &str) =
    ("compose.yml", "services: {web: {image: 'web:${TAG}', environment: [A, 'B=${B:?}'], volumes: ['${DATA}/x:/x']}}");

const ROUTE_TO_API: (&str, &str) =
    ("jaco.yaml", "deployment: d\nroutes: [{domain: a.example, service: api, port: 80}]");

/// Asserts that reading and validation produce exactly these diagnostics, each matched by a substring.
#[track_caller]
fn reports(case: &Case, expected: &[&str]) {
    let checked = crate::check(&MapFiles::new(case.files.clone()), &case.request, &Default::default());
    let found = Vec::from_iter(checked.resolution.diagnostics.iter().map(ToString::to_string));
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    assert!(found.iter().zip(expected).all(|(text, part)| text.contains(part)), "{found:#?}");
}

#[test]
fn an_unreadable_env_file_is_the_only_error() {
    let missing = "`staging.env`: no such file";
    reports(&Case::new(&[NEEDS_VARIABLES, ("jaco.yaml", "deployment: d\nenvironment: staging.env")]), &[missing]);
    let mut by_flag = Case::new(&[NEEDS_VARIABLES, ("later.env", "C=${TAG:?}")]);
    by_flag.request.env_files = vec!["staging.env".to_owned(), "later.env".to_owned()];
    reports(&by_flag, &[missing]);
    reports(&Case::new(&[NEEDS_VARIABLES, ("vars.env", "TAG=\"1\n")]), &["has no closing quote"]);
    let including = ("compose.yml", "include: [{path: web.yml, env_file: staging.env}]");
    reports(&Case::new(&[including, ("web.yml", NEEDS_VARIABLES.1)]), &[missing]);
    let of_service = ("compose.yml", "services: {web: {image: a, env_file: [staging.env, later.env, no.env]}}");
    reports(&Case::new(&[of_service, ("later.env", "C=${TAG:?}")]), &[missing, "`no.env`: no such file"]);
}

#[test]
fn jaco_yaml_is_still_checked_without_its_variables() {
    let jaco = ("jaco.yaml", "deployment: d\nenvironment: staging.env\nnonsense: 1");
    reports(&Case::new(&[NEEDS_VARIABLES, jaco]), &["no such file", "`nonsense`"]);
}

#[test]
fn a_value_rejected_while_loading_is_not_reported_again_for_its_key() {
    let jaco = ("jaco.yaml", "deployment: d\nenvironment: [a]");
    reports(&Case::new(&[NEEDS_VARIABLES, jaco]), &["environment: must be a file path, not a list"]);
    let compose = ("compose.yml", "services: {web: {image: a, mem_limit: '${MEMORY:?}', init: maybe}}");
    reports(&Case::new(&[compose]), &["mem_limit: variable `MEMORY` is required", "init: must be true or false"]);
}

#[test]
fn a_jaco_yaml_that_cannot_be_read_is_the_only_error() {
    let twice = ["duplicate key `deployment`"];
    let of_sandboxes = ("jaco.yaml", "deployment: d\ndeployment: d\nsandboxes: {templates: {base: {image: a}}}");
    reports(&Case::new(&[of_sandboxes]), &twice);
    let with_variables = ("jaco.yaml", "deployment: d\ndeployment: d\nenvironment: vars.env");
    reports(&Case::new(&[with_variables, NEEDS_VARIABLES]), &twice);
}

#[test]
fn services_of_an_unreadable_compose_file_are_not_reported_as_missing() {
    let over = ("compose.override.yml", "services: {web: {init: true}}");
    reports(&Case::new(&[ROUTE_TO_API, ("compose.yml", "services: ["), over]), &["invalid YAML"]);
    for compose in [
        "include: [api.yml]\nservices: {web: {image: a, depends_on: [api]}}",
        "include: [api.yml]\nservices: {web: {extends: api}}",
        "services: {api: {extends: {file: api.yml, service: api}}}",
    ] {
        reports(&Case::new(&[ROUTE_TO_API, ("compose.yml", compose)]), &["`api.yml`: no such file"]);
    }
}

#[test]
fn each_compose_file_that_cannot_be_read_is_reported() {
    let case = Case::new(&[("b.yml", "services: [")]).compose(&["a.yml", "b.yml"]);
    reports(&case, &["`a.yml`: no such file", "invalid YAML"]);
}
