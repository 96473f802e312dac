//! Tests how the paths of small projects on disk are classified.

mod data;

use jaco_manifest::model::Options;
use jaco_manifest::{Disk, ParsingMode, ProjectRequest, check};

use super::*;

/// Scans a project that `script` creates, with a single service that has the given volumes.
fn scanned(script: &str, volumes: &str, choices: &Choices) -> ProjectScan {
    scanned_in(tempfile::tempdir().unwrap().path(), script, volumes, choices, Vec::new)
}

/// Scans a project that `script` creates in the subdirectory `p`, on a machine whose containers have the given mounts.
fn scanned_in(dir: &Path, script: &str, volumes: &str, choices: &Choices, mounts: fn() -> LocalMounts) -> ProjectScan {
    let script = format!(
        "mkdir p; cd p; echo 'deployment: p' >jaco.yaml; echo 'services: {{a: {{image: x, volumes: [{volumes}]}}}}' \
         >compose.yml; {script}"
    );
    assert!(std::process::Command::new("sh").args(["-ec", &script]).current_dir(dir).status().unwrap().success());
    let jaco_path = Some(format!("{}/p/jaco.yaml", dir.display()));
    let parsing_mode = if script.contains("compose-up") { ParsingMode::ComposeUp } else { ParsingMode::Compose };
    let request = ProjectRequest { jaco_path, parsing_mode, ..Default::default() };
    let checked = check(&Disk::new("."), &request, &Options::default());
    let (read, spec) = (checked.project.unwrap(), checked.resolution.spec.unwrap());
    scan(
        Project {
            spec: &spec,
            directory: Path::new(&read.directory),
            variables: &read.variables,
            withheld: None,
            branch: None,
            checkout: None,
        },
        choices,
        mounts,
    )
}

/// Returns the first entry of the plan.
fn planned(script: &str, volumes: &str, choices: &Choices) -> PlanEntry {
    let ProjectScan { mut plan, errors, .. } = scanned(script, volumes, choices);
    assert_eq!(errors, [], "{script}");
    plan.remove(0)
}

const IGNORED: &str = "mkdir .git d; echo d >.gitignore; touch d/x";

#[test]
fn each_path_is_classified_by_the_documented_rules() {
    let secret = "echo P=1 >.env; touch f; echo 'secrets: {p: {environment: P}}' >>compose.yml";
    for (script, volumes, becomes, files) in [
        ("touch f", "./f:/f:ro", Representation::File, 1),
        ("touch f", "./f:/f", Representation::FilePerReplica, 1),
        (IGNORED, "./d:/d:ro", Representation::Files, 1),
        ("mkdir d; touch d/x d/y d/z.log; echo '*.log' >.jacoignore", "./d:/d", Representation::SeededVolume, 2),
        ("", "./conf.d:/d", Representation::Volume, 0),
        // The two manifests and `f`, but not `.env`.
        (secret, ".:/d:ro], secrets: [p", Representation::Files, 3),
        ("mkdir ../.git; touch ../f", "../f:/f:ro", Representation::File, 1),
    ] {
        let line = planned(script, volumes, &Choices::default());
        assert_eq!((line.representation, line.files), (becomes, files), "{script}");
    }
}

#[test]
fn what_looks_like_live_data_is_not_sent() {
    for (script, expected) in [
        (IGNORED, "Git ignores it"),
        ("mkdir .git d; printf '*\\n!.gitignore' >d/.gitignore; touch d/x", "Git ignores it"),
        ("mkdir .git d; echo '*.ibd' >.gitignore; echo >d/my.cnf; seq 9 >d/t.ibd", "ignores most of it (d/t.ibd"),
        ("mkdir d; truncate -s 1T d/sparse", "(d/sparse "),
    ] {
        let becomes = planned(script, "./d:/d", &Choices::default()).representation;
        assert!(matches!(&becomes, Representation::NotSent(why) if why.contains(expected)), "{script}: {becomes:?}");
    }
}

#[test]
fn choices_copy_or_skip_live_data_and_allow_outside_files() {
    let copy = Choices { copy_data: vec!["d/".to_owned()], ..Choices::default() };
    assert!(matches!(planned(IGNORED, "./d:/d", &copy).representation, Representation::CopiedVolume(1..)));
    let empty = Choices { empty_data: vec!["./d".to_owned()], ..Choices::default() };
    assert_eq!(planned(IGNORED, "./d:/d", &empty).representation, Representation::EmptiedVolume);
    let outside = Choices { allow_outside: true, ..Choices::default() };
    assert_eq!(planned("touch ../f", "../f:/f:ro", &outside).representation, Representation::File);
}

#[test]
fn paths_that_cannot_be_uploaded_are_rejected_with_a_reason() {
    for (script, volumes, expected) in [
        ("", "./nginx.conf:/c", "no such file or directory; create it"),
        ("", "./site:/etc/Caddyfile", "no such file or directory; create it"),
        ("ln -s /gone d", "./d:/d", "no such file or directory; create it"),
        ("touch ../f", "./a/../../f:/f", "--allow-outside"),
        ("ln -s /etc/passwd f", "./f:/f", "--allow-outside"),
        ("mkdir d; ln -s ../../gone d/l", "./d:/d:ro", "the symlink points outside the project"),
        ("mkfifo f", "./f:/f", "a socket, pipe or device"),
        ("mkdir d; touch d/$(printf '\\377')", "./d:/d:ro", "not valid UTF-8"),
        ("mkdir d; truncate -s 40M d/a f; truncate -s 41M d/b", "./d:/d:ro, ./f:/f", "largest: d/b 43"),
    ] {
        let errors = scanned(script, volumes, &Choices::default()).errors;
        assert!(
            errors.len() == 1 && errors[0].message.contains(expected) && errors[0].code.exit_code() == 3,
            "{script}: {errors:?}"
        );
    }
}

#[test]
fn the_digest_depends_on_content_and_mode_but_not_timestamps() {
    let digest = |change: &str| {
        scanned(&format!("mkdir d; echo 1 >d/f; {change}"), "./d:/d:ro", &Choices::default()).blobs.remove(0).id
    };
    assert_eq!(
        ["touch -d 2001-01-01 d/f", "chmod +x d/f", "echo 2 >d/f"].map(|change| digest(change) == digest("")),
        [true, false, false]
    );
}

#[test]
fn a_file_that_changes_while_it_is_read_is_rejected() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let tree = Tree::list(file.path(), &BTreeSet::new(), |_, _| false).unwrap();
    std::fs::write(&file, "more").unwrap();
    assert!(tree.pack(None).is_err_and(|error| error.to_string().contains("changed while")));
}

#[test]
fn paths_that_docker_compose_accepts_are_accepted() {
    let tracked = "mkdir d; touch d/x; git init -q; git add d; echo d >.gitignore";
    let up = format!("{tracked}; echo 'reading: compose-up' >>jaco.yaml");
    for (script, volumes, becomes) in [
        (&up[..], "./d:/d", Representation::SeededVolume),
        (tracked, "./d:/d", Representation::NotSent("Git ignores it".to_owned())),
        ("", "./example.com:/var/www/example.com", Representation::Volume),
    ] {
        assert_eq!(planned(script, volumes, &Choices::default()).representation, becomes, "{script}");
    }
    assert_eq!(scanned("", ".:/app:ro, ../cache:/cache", &Choices::default()).errors, []);
}

#[test]
fn a_writable_file_in_two_services_gets_a_warning() {
    let script = "touch f; echo 'services: {a: &a {image: x, volumes: [./f:/f]}, b: *a}' >compose.yml";
    let warnings = scanned(script, "", &Choices::default()).warnings;
    assert!(matches!(&warnings[..], [only] if only.starts_with("a, b each get their own copy of ./f")), "{warnings:?}");
}

#[test]
fn an_ignore_file_above_the_limits_is_rejected() {
    for script in ["seq 10001 >.jacoignore", "truncate -s 3G .jacoignore", "mkdir .git; seq 10001 >.gitignore"] {
        let errors = scanned(&format!("mkdir d; touch d/x; {script}"), "./d:/d", &Choices::default()).errors;
        assert!(matches!(&errors[..], [only] if only.code == jaco_types::ErrorCode::RequestTooLarge), "{errors:?}");
    }
}
