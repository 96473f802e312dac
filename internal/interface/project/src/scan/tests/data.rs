//! Tests that secrets and live data are not uploaded as project files.

use std::cell::RefCell;
use std::io::Seek;

use jaco_types::ErrorCode;

use super::*;

const IN_USE: &str = "the running container db mounts it (stop the container with `docker compose stop`)";

thread_local! {
    /// The scan takes a function pointer, which cannot capture variables.
    static MOUNTS: RefCell<LocalMounts> = const { RefCell::new(Vec::new()) };
}

/// Scans a project that writes to `./d` while the container `db` mounts `source`, relative to the project's parent
/// directory.
fn scan_with_container(source: &str, script: &str, choices: &Choices) -> ProjectScan {
    let dir = tempfile::tempdir().unwrap();
    MOUNTS.set(vec![(dir.path().canonicalize().unwrap().join(source), "db".to_owned())]);
    scanned_in(dir.path(), script, "./d:/d", choices, || MOUNTS.take())
}

fn only_d() -> Vec<String> {
    vec!["d".to_owned()]
}

fn copy_data() -> Choices {
    Choices { copy_data: only_d(), ..Choices::default() }
}

/// Returns the paths in each archive that would be uploaded.
fn sent(result: ProjectScan) -> Vec<String> {
    assert_eq!(result.errors, []);
    let paths = |mut blob: crate::Blob| {
        blob.content.rewind().unwrap();
        jaco_file_copy::changed_paths(None::<&[u8]>, blob.content).unwrap().join(" ")
    };
    result.blobs.into_iter().map(paths).collect()
}

#[test]
fn secret_files_are_excluded_from_copied_data_and_from_seeds() {
    let script = "mkdir d; touch d/rows d/key d/conf; echo 'secrets: {key: {file: d/key}}' >>compose.yml; \
                  echo 'configs: {conf: {file: d/conf}}' >>compose.yml";
    for choices in [copy_data(), Choices::default()] {
        let result = scanned(script, "./d:/d], secrets: [key], configs: [conf", &choices);
        assert_eq!(sent(result), ["conf rows"], "{choices:?}");
    }
}

#[test]
fn copied_data_ignores_jacoignore_but_excludes_nested_volumes() {
    let script = "mkdir -p d/inner; touch d/a.log d/inner/own; echo '*.log' >.jacoignore";
    assert_eq!(sent(scanned(script, "./d:/d, ./d/inner:/inner", &copy_data())), ["a.log inner", "own"]);
}

#[test]
fn a_directory_in_use_is_a_seed_only_if_git_tracks_every_file_in_it() {
    let tracked = "mkdir d; seq 9 >d/page; git init -q; git add d";
    let in_use = || Representation::NotSent(IN_USE.to_owned());
    for (change, expected) in [
        ("", Representation::SeededVolume),
        ("echo 1 >d/upload", in_use()),
        ("echo 1 >d/small.db; echo '*.db' >.gitignore", in_use()),
        // The Git command fails.
        ("rm .git/HEAD", in_use()),
        ("rm -r .git", in_use()),
    ] {
        let result = scan_with_container("p/d", &format!("{tracked}; {change}"), &Choices::default());
        assert_eq!(result.plan[0].representation, expected, "{change}");
    }
}

#[test]
fn a_directory_is_in_use_if_a_child_or_a_parent_inside_the_project_is_mounted() {
    for (source, is_in_use) in [("p/d", true), ("p/d/part", true), ("p", true), ("p/data", false), ("", false)] {
        let result = scan_with_container(source, "mkdir d; touch d/x", &Choices::default());
        let is_live = result.paths["./d"]
            == ScannedPath::LiveData(format!("the directory looks like live data, because {IN_USE}"));
        assert_eq!((is_live, result.blobs.is_empty()), (is_in_use, is_in_use), "{source}");
    }
}

#[test]
fn a_directory_in_use_is_not_copied() {
    let result = scan_with_container("p/d", "mkdir d; touch d/x", &copy_data());
    let text = format!("./d: cannot copy the directory while {IN_USE}");
    assert_eq!(result.errors, [UserError::new(ErrorCode::ProjectFileInvalid, text).with("path", "./d")]);
    assert!(result.blobs.is_empty());
}

#[test]
fn a_choice_must_be_unique_and_refer_to_a_writable_directory() {
    let errors = |volumes, choices: &Choices| scanned("mkdir d", volumes, choices).errors;
    let usage = |text| [UserError::new(ErrorCode::Usage, text)];
    let unknown = "no service mounts d as a writable directory; use the path as written in the compose file";
    assert_eq!(errors("./d:/d:ro", &copy_data()), usage(unknown));
    let both = Choices { keep_files: only_d(), ..copy_data() };
    assert_eq!(errors("./d:/d", &both), usage("./d: --copy-data and --keep-files are mutually exclusive"));
}

#[test]
fn a_seed_is_merged_or_kept_only_by_that_choice() {
    let outcome = |choices: Choices| {
        let result = scanned("mkdir d; touch d/x", "./d:/d", &choices);
        (result.merged.contains("./d"), matches!(result.paths["./d"], ScannedPath::KeptSeed(_)))
    };
    assert_eq!(outcome(Choices::default()), (false, false));
    assert_eq!(outcome(Choices { merge_files: only_d(), ..Choices::default() }), (true, false));
    assert_eq!(outcome(Choices { keep_files: only_d(), ..Choices::default() }), (false, true));
}

#[test]
fn placeholders_and_a_few_ignored_files_do_not_make_a_directory_live_data() {
    for script in [
        "echo d >.gitignore; touch d/.gitkeep",
        "echo '*.pyc' >.gitignore; echo 1 >d/a.py; echo 1 >d/a.pyc",
        "echo '*.db' >.gitignore; echo '!a.db' >d/.gitignore; seq 99 >d/a.db",
    ] {
        let line = planned(&format!("mkdir .git d; {script}"), "./d:/d", &Choices::default());
        assert_eq!(line.representation, Representation::SeededVolume, "{script}");
    }
}

#[test]
fn a_missing_read_only_directory_is_uploaded_empty_and_reported() {
    let result = scanned("", "./conf.d:/d:ro", &Choices::default());
    assert_eq!(result.missing, ["./conf.d"]);
    assert_eq!(sent(result), [""]);
}

#[test]
fn an_unreadable_secret_is_rejected_by_name() {
    let too_large = format!("head -c {} /dev/zero >key", MAX_SECRET_BYTES + 1);
    for (script, source, code, beginning) in [
        ("mkdir key", "file: key", ErrorCode::ProjectFileInvalid, "key: a secret or config must be a regular file"),
        ("", "file: key", ErrorCode::ProjectFileInvalid, "key: no such file or directory; create it"),
        ("touch ../key", "file: ../key", ErrorCode::ProjectFileInvalid, "../key: /"),
        ("", "environment: NO_KEY", ErrorCode::ProjectFileInvalid, "secrets.key: variable NO_KEY is not set"),
        (
            &too_large,
            "file: key",
            ErrorCode::RequestTooLarge,
            "secrets.key: the total size of secrets and configs exceeds the limit of",
        ),
    ] {
        let script = format!("echo 'secrets: {{key: {{{source}}}}}' >>compose.yml; {script}");
        let ProjectScan { errors, secrets, .. } = scanned(&script, "], secrets: [key", &Choices::default());
        assert!(
            matches!(&errors[..], [only] if only.code == code && only.message.starts_with(beginning)),
            "{errors:?}"
        );
        assert!(secrets.is_empty(), "{script}");
    }
}
