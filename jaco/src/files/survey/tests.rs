use clap::Parser;

use super::*;
use crate::files::project::Selection;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    files: Selection,
    #[command(flatten)]
    choices: PathChoices,
}

/// Surveys a project that the script makes, and whose one service has these volumes.
fn surveyed(script: &str, volumes: &str, options: &str) -> Survey {
    let folder = tempfile::tempdir().unwrap();
    let script =
        format!("mkdir p; cd p; echo 'services: {{a: {{image: x, volumes: [{volumes}]}}}}' >compose.yml; {script}");
    assert!(std::process::Command::new("sh").args(["-ec", &script]).current_dir(&folder).status().unwrap().success());
    let line = Line::parse_from(format!("apply {}/p {options}", folder.path().display()).split_whitespace());
    let texts = crate::files::manifest::read(&line.files, &|_| None).texts.unwrap();
    survey(&texts, texts.spec.as_ref().unwrap(), &line.choices, Vec::new)
}

#[test]
fn each_path_becomes_what_the_rule_says() {
    let ignored = "mkdir .git d; echo d >.gitignore; touch d/x";
    for (script, volumes, options, expected) in [
        ("touch f", "./f:/f:ro", "", "project file, 0"),
        ("touch f", "./f:/f", "", "a copy for each replica"),
        (ignored, "./d:/d:ro", "", "project files, 0"),
        ("mkdir d; touch d/x d/y d/z.log; echo '*.log' >.jacoignore", "./d:/d", "", "seeded volume, 2 files"),
        ("", "./conf.d:/d", "", "volume"),
        (ignored, "./d:/d", "", "not sent, as git ignores it"),
        (
            "mkdir .git d; printf '*\\n!.gitignore' >d/.gitignore; touch d/x",
            "./d:/d",
            "",
            "not sent, as git ignores it",
        ),
        (
            "mkdir .git d; echo '*.ibd' >.gitignore; echo >d/my.cnf; seq 9 >d/t.ibd",
            "./d:/d",
            "",
            "ignores most of it (d/t.ibd",
        ),
        (
            "echo P=1 >.env; touch f; echo 'secrets: {p: {environment: P}}' >>compose.yml",
            ".:/d:ro], secrets: [p",
            "",
            "2 files",
        ),
        ("mkdir d; truncate -s 1T d/sparse", "./d:/d", "", "(d/sparse "),
        (ignored, "./d:/d", "--copy-data d/", "copied once"),
        (ignored, "./d:/d", "--empty-data ./d", "without this machine's data"),
        ("mkdir ../.git; touch ../f", "../f:/f:ro", "", "project file"),
        ("touch ../f", "../f:/f:ro", "--allow-outside", "project file"),
    ] {
        let Survey { plan, errors, .. } = surveyed(script, volumes, options);
        assert!(errors.is_empty() && plan[0].1.contains(expected), "{script}: {plan:?} {errors:?}");
    }
}

#[test]
fn what_cannot_be_sent_is_refused_by_name() {
    for (script, volumes, expected) in [
        ("", "./nginx.conf:/c", "does not exist"),
        ("", "./site:/etc/Caddyfile", "does not exist"),
        ("ln -s /gone d", "./d:/d", "does not exist"),
        ("touch ../f", "./a/../../f:/f", "--allow-outside"),
        ("ln -s /etc/passwd f", "./f:/f", "--allow-outside"),
        ("mkdir d; ln -s ../../gone d/l", "./d:/d:ro", "the link leaves the project"),
        ("mkfifo f", "./f:/f", "a pipe"),
        ("mkdir d; touch d/$(printf '\\377')", "./d:/d:ro", "not UTF-8"),
        ("mkdir d; truncate -s 40M d/a f; truncate -s 41M d/b", "./d:/d:ro, ./f:/f", "the largest are d/b 43"),
    ] {
        let errors = surveyed(script, volumes, "").errors;
        assert!(
            errors.len() == 1 && errors[0].message.contains(expected) && errors[0].code.exit_code() == 3,
            "{script}: {errors:?}"
        );
    }
}

#[test]
fn the_digest_follows_content_and_mode_but_not_time() {
    let digest =
        |change: &str| surveyed(&format!("mkdir d; echo 1 >d/f; {change}"), "./d:/d:ro", "").blobs.remove(0).id;
    assert_eq!(
        ["touch -d 2001-01-01 d/f", "chmod +x d/f", "echo 2 >d/f"].map(|change| digest(change) == digest("")),
        [true, false, false]
    );
}

#[test]
fn a_file_that_changes_while_it_is_read_is_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let tree = Tree::list(file.path(), &BTreeSet::new(), |_, _| false).unwrap();
    std::fs::write(&file, "more").unwrap();
    assert!(tree.pack(None).is_err_and(|error| error.to_string().contains("changed while")));
}
