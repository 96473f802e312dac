//! Tests the differences between the two parsing modes.

use super::Case;
use crate::{Node, ParsingMode};

/// Returns the value at a dotted path in each parsing mode, or the diagnostics.
fn both(mut case: Case, path: &str) -> [String; 2] {
    case.request.current_dir = Some("/home/me/shop".to_owned());
    case.request.project_name = Some("shop".to_owned());
    [ParsingMode::Compose, ParsingMode::Earlier].map(|mode| {
        case.request.parsing_mode = mode;
        let project = match case.read() {
            Ok(project) => project,
            Err(problems) => return problems.join("\n"),
        };
        let found =
            path.split('.').try_fold(&project.compose, |node, key| node.get(key).or_else(|| node.as_list()?.first()));
        found.filter(|node| !node.is_null()).and_then(Node::as_str).unwrap_or("-").to_owned()
    })
}

fn web(settings: &str, files: &[(&str, &str)]) -> Case {
    let compose = format!("services: {{web: {{image: a, {settings}}}}}");
    Case::new(&[&[("compose.yaml", compose.as_str())], files].concat())
}

#[test]
fn compose_variables_select_files_and_profiles() {
    let overrides =
        [("compose.override.yaml", "services: {web: {user: dev}}"), ("prod.yaml", "services: {web: {user: prod}}")];
    let named = web("", &[&overrides[..], &[(".env", "COMPOSE_FILE=compose.yaml:prod.yaml")]].concat());
    assert_eq!(both(named, "services.web.user"), ["prod", "dev"]);
    let profiled = || web("profiles: [b]", &[(".env", "COMPOSE_PROFILES=a, b"), ("other.env", "")]);
    assert_eq!(both(profiled(), "services.web.image"), ["a", "-"]);
    assert_eq!(both(profiled().profiles(&["c"]), "services.web.image"), ["-", "-"]);
    for (name, value) in
        [("COMPOSE_PROFILES", "c"), ("COMPOSE_ENV_FILES", "other.env"), ("COMPOSE_DISABLE_ENV_FILE", "1")]
    {
        let mut in_shell = profiled();
        in_shell.request.compose_variables.insert(name.to_owned(), value.to_owned());
        assert_eq!(both(in_shell, "services.web.image"), ["-", "-"], "{name}");
    }
    assert_eq!(both(web("", &[("compose.yml", "services: {web: {image: b}}")]), "services.web.image"), ["a", "b"]);
}

#[test]
fn references_resolve_as_in_docker_compose() {
    let mut given = web("user: $URL", &[(".env", "HOST=dev\nURL=http://${HOST}")]);
    given.request.variables.insert("HOST".to_owned(), "prod".to_owned());
    assert_eq!(both(given, "services.web.user"), ["http://prod", "http://dev"]);
    assert_eq!(both(web("user: x$COMPOSE_PROJECT_NAME", &[]), "services.web.user"), ["xshop", "x"]);
    let files = [("a.env", "HOST=h\nDEBUG=1"), ("b.env", "URL=$USER@$HOST")];
    let chained = || web("env_file: [a.env, b.env], environment: [USER=u, DEBUG]", &files);
    assert_eq!(both(chained(), "services.web.environment.URL"), ["u@h", "@"]);
    assert_eq!(both(chained(), "services.web.environment.DEBUG"), ["-", "1"]);
    assert_eq!(both(web("user: $B", &[(".env", "A=1\rB=2\r")]), "services.web.user"), ["2", ""]);
}

#[test]
fn pwd_is_the_project_directory_and_unset_variables_never_mount_host_paths() {
    let mounted = |source: &str| {
        both(web(&format!("volumes: ['{source}:/c']"), &[(".env", "D=$PWD/d")]), "services.web.volumes.0")
    };
    assert_eq!(mounted("${PWD}/etc"), ["./etc:/c", "/etc:/c"]);
    assert_eq!(mounted("$D"), ["./d:/c", "/d:/c"]);
    assert_eq!(mounted("/home/me/shop/etc"), ["/home/me/shop/etc:/c"; 2]);
    assert!(mounted("${DATA}/etc")[0].contains("`DATA` is not set, so an unintended host path would be mounted"));
    assert_eq!(both(web("user: $PWD/x", &[]), "services.web.user"), ["/home/me/shop/x", "/x"]);
}

#[test]
fn a_job_may_use_a_service_whose_profile_is_inactive() {
    let jaco = [("jaco.yaml", "{deployment: d, jobs: [{name: nightly, service: web}]}")];
    web("profiles: [tools], ports: ['80:80']", &jaco).becomes("services: {web: {image: a, scale: '0'}}");
}

#[test]
fn the_documents_of_one_file_are_merged() {
    Case::new(&[("compose.yaml", "# a\n---\nservices: {web: {image: a}}\n--- # b\nservices: {web: {user: b}}\n---\n")])
        .becomes("services: {web: {image: a, user: b}}");
    Case::new(&[("compose.yaml", "services: {web: {image: a}}\r---\rservices: {web: {user: b}}\r")])
        .becomes("services: {web: {image: a, user: b}}");
}

#[test]
fn keys_without_a_value_get_one_note_for_their_service() {
    let notes = web("environment: [A, B, C, D, E, F]", &[]).ok().diagnostics.into_vec();
    assert!(matches!(&notes[..], [only] if only.message.starts_with("`A`, `B`, `C`, `D` and 2 more")), "{notes:?}");
}

#[test]
fn a_size_error_points_to_copies_of_a_shared_env_file() {
    for (services, variables) in [(57, 200), (1000, 30_000)] {
        let compose: String = (0..services).map(|n| format!("\n  s{n}: {{image: a, env_file: app.env}}")).collect();
        let file: String = (0..variables).map(|n| format!("SETTING_{n}=value-{n}\n")).collect();
        let errors = Case::new(&[("compose.yaml", &format!("services:{compose}")), ("app.env", &file)]).errors();
        assert!(matches!(&errors[..], [only] if only.contains("its own copy of its `env_file`")), "{errors:?}");
    }
}

#[test]
fn a_mistyped_profile_or_file_list_is_reported() {
    let diagnostics = web("profiles: [debug]", &[]).profiles(&["debgu"]).ok().diagnostics.into_vec();
    assert_eq!(diagnostics[0].message, "no service has the profile `debgu`");
    let errors = web("", &[(".env", "COMPOSE_FILE=compose.yaml,b.yaml")]).errors();
    assert!(errors[1].starts_with("COMPOSE_FILE lists `compose.yaml,b.yaml`"), "{errors:?}");
}

#[test]
fn the_daemon_reads_the_mode_from_the_text_and_a_marker_in_the_file_does_not_count() {
    let service = "services:\n  web:\n    image: a\n    user: |\n      root";
    for text in [service.to_owned(), format!("{service}\n"), format!("# x-jaco-reading: compose-up\n{service}\n")] {
        for parsing_mode in ParsingMode::ALL {
            let files = crate::MapFiles::new([("jaco.yaml", "deployment: shop"), ("compose.yaml", &text)]);
            let request =
                crate::ProjectRequest { jaco_path: Some("jaco.yaml".into()), parsing_mode, ..Default::default() };
            let checked = crate::check(&files, &request, &Default::default());
            let sent = checked.project.unwrap().compose_yaml;
            let spec = crate::resolve("deployment: shop", &sent, &Default::default(), &Default::default()).spec;
            assert_eq!(spec, checked.resolution.spec, "{sent}");
            assert_eq!(spec.unwrap().is_compose_up, parsing_mode == ParsingMode::ComposeUp, "{sent}");
        }
    }
}
