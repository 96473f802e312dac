//! Tests how `apply` parses a project: which files and variables it uses, and what it preserves for an existing
//! deployment.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use jaco_proto::v1::GetDeploymentResponse;

use crate::fake::Fake;
use crate::run::{CommandResult, jaco_at, run};

/// A project in a directory named `shop`, and a daemon that records what was applied.
struct Shop {
    fake: Fake,
    dir: PathBuf,
    _parent: tempfile::TempDir,
}

/// The name and compose text that an apply sent, and the command's result.
struct Sent {
    name: String,
    compose: String,
    end: CommandResult,
}

impl Shop {
    fn with(files: &[(&str, &str)]) -> Shop {
        let parent = tempfile::tempdir().unwrap();
        let shop = Shop { fake: Fake::start(), dir: parent.path().join("shop"), _parent: parent };
        for (name, text) in files {
            let path = shop.dir.join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        shop
    }

    fn jaco(&self, arguments: &[&str], shell: &[(&str, &str)]) -> CommandResult {
        run(jaco_at(&self.fake.socket(), arguments).current_dir(&self.dir).envs(shell.iter().copied()))
    }

    fn apply(&self, flags: &[&str], shell: &[(&str, &str)]) -> Sent {
        let end = self.jaco(&[&["apply"], flags].concat(), shell);
        assert_eq!(end.code, 0, "{end:?}");
        let sent = self.fake.script.applied.lock().unwrap().take().unwrap();
        let name = sent.jaco_yaml.lines().next().unwrap().trim_start_matches("deployment: ").replace('"', "");
        let active = GetDeploymentResponse {
            jaco_yaml: sent.jaco_yaml,
            compose_yaml: sent.compose_yaml.clone(),
            ..Default::default()
        };
        self.fake.script.active.lock().unwrap().insert(name.clone(), active);
        Sent { name, compose: sent.compose_yaml, end }
    }
}

const PROFILED: [(&str, &str); 2] = [
    ("compose.yaml", "services: {web: {image: a}, worker: {image: a, profiles: [jobs]}}"),
    (".env", "COMPOSE_PROFILES=jobs"),
];

#[test]
fn a_new_deployment_is_read_as_compose_reads_it_and_stays_so() {
    let shop = Shop::with(&PROFILED);
    for _ in 0..2 {
        let sent = shop.apply(&[], &[]);
        assert!(sent.compose.contains("worker") && !sent.end.stderr.contains("Warning"), "{:?}", sent.end);
    }
}

#[test]
fn a_token_that_cannot_see_the_earlier_name_makes_no_second_deployment_by_surprise() {
    let shop = Shop::with(&[("compose.yaml", "services: {web: {image: a}}"), (".env", "COMPOSE_PROJECT_NAME=store")]);
    *shop.fake.script.hidden.lock().unwrap() = Some("shop".to_owned());
    let rejected = shop.jaco(&["apply"], &[]);
    assert!(
        rejected.stderr.contains("may already be deployed as shop") && rejected.stderr.contains("--reading compose"),
        "{rejected:?}"
    );
    assert!(rejected.code != 0 && shop.fake.script.applied.lock().unwrap().is_none());
    assert_eq!(shop.apply(&["--reading", "compose"], &[]).name, "store");
    assert_eq!(shop.apply(&[], &[]).name, "store", "once it exists, the other name does not matter");
}

#[test]
fn earlier_parsing_mode_is_kept_until_a_flag_or_key_changes_it() {
    for by_key in [false, true] {
        let shop = Shop::with(&PROFILED);
        let earlier = shop.apply(&["--reading", "earlier"], &[]);
        let kept = shop.apply(&[], &[]);
        assert!(kept.compose == earlier.compose && !kept.compose.contains("worker"));
        assert!(kept.end.stderr.contains("--reading compose"), "{:?}", kept.end);
        if by_key {
            std::fs::write(shop.dir.join("jaco.yaml"), "deployment: shop\nreading: compose\n").unwrap();
        } else {
            shop.apply(&["--reading", "compose"], &[]);
        }
        assert!(shop.apply(&[], &[]).compose.contains("worker"));
    }
}

#[test]
fn compose_project_name_names_a_new_deployment_but_never_renames_one() {
    let files = [
        ("compose.yaml", "services: {web: {image: a, user: $COMPOSE_PROJECT_NAME}}"),
        (".env", "COMPOSE_PROJECT_NAME=store"),
    ];
    let new = Shop::with(&files).apply(&[], &[]);
    assert!(new.name == "store" && new.compose.contains("user: store"), "{}", new.compose);
    assert_eq!(Shop::with(&files).apply(&[], &[("COMPOSE_PROJECT_NAME", "other")]).name, "other");
    assert!(Shop::with(&files).apply(&["-p", "second"], &[]).compose.contains("user: second"));
    let unset = Shop::with(&files[..1]);
    assert!(unset.apply(&[], &[]).compose.contains("user: shop"));
    assert_eq!(unset.apply(&["-e", "COMPOSE_PROJECT_NAME=old"], &[]).name, "shop");

    let shop = Shop::with(&files);
    shop.apply(&["--reading", "earlier"], &[]);
    let kept = shop.apply(&[], &[]);
    assert!(kept.name == "shop" && kept.end.stderr.contains("would name this project store"), "{:?}", kept.end);
}

#[test]
fn differing_shell_values_are_reported_and_used_on_request() {
    let shop =
        Shop::with(&[("compose.yaml", "services: {web: {image: 'a:${TAG:-1}', user: $WHO}}"), (".env", "WHO=file")]);
    let shell = [("TAG", "2"), ("WHO", "hunter2"), ("UNUSED", "x")];
    let ignored = shop.apply(&[], &shell);
    let stderr = &ignored.end.stderr;
    assert!(ignored.compose.contains("a:1") && stderr.contains("TAG, WHO;") && !stderr.contains("hunter2"), "{stderr}");
    let won = shop.apply(&["--shell-variables", "-e", "WHO=flag"], &shell);
    assert!(
        won.compose.contains("a:2") && won.compose.contains("flag") && !won.end.stderr.contains("Warning"),
        "{:?}",
        won.end
    );
    assert!(shop.apply(&[], &[("WHO", "")]).end.stderr.contains("ignoring this shell's values for WHO"));
    assert!(!shop.apply(&["--shell-variables"], &[("WHO", "")]).compose.contains("file"));
    assert_eq!(shop.jaco(&["validate", "--strict"], &shell).code, 0, "neither this nor reading .env is a finding");
}

#[test]
fn a_note_is_not_repeated_at_the_next_apply() {
    let shop =
        Shop::with(&[("compose.yaml", "{version: '3', services: {web: {image: a, environment: [A]}}}"), (".env", "")]);
    assert_eq!(shop.apply(&[], &[]).end.stderr.matches("Note:").count(), 4);
    assert_eq!(shop.apply(&[], &[]).end.stderr, "");
    std::fs::write(shop.dir.join("compose.yaml"), "{version: '3', services: {web: {image: a, ports: [80]}}}").unwrap();
    assert_eq!(shop.apply(&[], &[]).end.stderr.matches("Note:").count(), 1);
    assert_eq!(shop.jaco(&["validate"], &[]).stderr.matches("Note:").count(), 4);
}

#[test]
fn directories_and_encodings_that_compose_accepts_are_accepted() {
    let mut shop = Shop::with(&[(".env/bin/python", ""), ("run.sh", "")]);
    let compose = "{services: {web: {image: a, configs: [run]}}, configs: {run: {file: run.sh}}}";
    let utf16: Vec<u8> = [0xFEFF].into_iter().chain(compose.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    std::fs::write(shop.dir.join("compose.yaml"), utf16).unwrap();
    std::fs::set_permissions(shop.dir.join("run.sh"), std::fs::Permissions::from_mode(0o755)).unwrap();
    shop.dir.push(".env/bin");
    let sent = shop.apply(&[], &[]);
    assert!(sent.name == "shop" && sent.compose.contains("0555"), "{}", sent.compose);
}

#[test]
fn validate_reports_a_missing_directory_and_too_many_paths() {
    let mounts = Vec::from_iter((0..300).map(|number| format!("./d{number}:/d{number}:ro"))).join(", ");
    let stderr = Shop::with(&[("compose.yaml", &format!("services: {{web: {{image: a, volumes: [{mounts}]}}}}"))])
        .jaco(&["validate"], &[])
        .stderr;
    assert!(
        stderr.contains("mounts 300 paths") && stderr.contains("./d7 does not exist, so an empty directory"),
        "{stderr}"
    );
}

#[test]
fn new_plain_project_uses_compose_parsing_mode_once_the_modes_differ() {
    let shop = Shop::with(&[("compose.yaml", "services: {web: {image: a}}\n")]);
    shop.apply(&[], &[]);
    PROFILED.iter().for_each(|(name, text)| std::fs::write(shop.dir.join(name), text).unwrap());
    assert!(shop.apply(&[], &[]).compose.contains("worker"));
}

#[test]
fn earlier_parsing_mode_is_kept_even_if_only_that_mode_fails() {
    let shop = Shop::with(&[PROFILED[0], (".env", "COMPOSE_PROFILES=jobs\nCOMPOSE_PROJECT_NAME=store")]);
    shop.apply(&["--reading", "earlier"], &[]);
    std::fs::write(shop.dir.join("compose.yaml"), PROFILED[0].1.replace("web: {", "web: {depends_on: [worker], "))
        .unwrap();
    let end = shop.jaco(&["apply"], &[]);
    assert!(end.code == 3 && end.stderr.contains("--reading compose"), "{end:?}");
}

#[test]
fn shell_variables_can_set_the_deployment_name() {
    let shop = Shop::with(&[("compose.yaml", "{name: '${STACK:-dev}', services: {web: {image: a}}}")]);
    assert_eq!(shop.apply(&["--shell-variables"], &[("STACK", "prod")]).name, "prod");
}

#[test]
fn a_missing_directory_is_mounted_empty_unless_the_deployment_has_it() {
    let shop = Shop::with(&[("compose.yaml", "services: {web: {image: a, volumes: ['./dist:/www:ro']}}\n")]);
    let is_rejected = || shop.jaco(&["apply", "--dry-run"], &[]).stderr.contains("create it");
    let deployed_as = |text: String| {
        let active = GetDeploymentResponse { compose_yaml: text, ..Default::default() };
        shop.fake.script.active.lock().unwrap().insert("shop".to_owned(), active);
    };
    assert!(!is_rejected());
    deployed_as(shop.fake.script.applied.lock().unwrap().take().unwrap().compose_yaml);
    assert!(!is_rejected(), "it was missing then, too");
    deployed_as(std::fs::read_to_string(shop.dir.join("compose.yaml")).unwrap());
    assert!(is_rejected());
}

#[test]
fn preview_of_invalid_files_reports_their_errors() {
    let good = "services: {web: {image: a}}";
    let cases: [(&[(&str, &str)], &str); 3] = [
        (&[("jaco.yaml", "deployment: ["), ("compose.yaml", good)], "invalid YAML"),
        (&[("jaco.yaml", "routes: []"), ("compose.yaml", good)], "`deployment` is required"),
        (&[("compose.yaml", "services: {web: {image: '${TAG:?}'}}")], "is required; set it in `.env.preview`"),
    ];
    for (files, expected) in cases {
        let shop = Shop::with(files);
        let end = shop.jaco(&["apply", "--preview", "pr-1"], &[]);
        assert!(end.code == 3 && end.stderr.contains(expected), "{end:?}");
        assert!(end.stderr.starts_with("Error: validation_failed: "), "{end:?}");
        assert!(shop.fake.script.applied.lock().unwrap().is_none());
    }
}

#[test]
fn validate_warns_about_what_apply_would_reject_and_fails_with_strict() {
    let many_patterns = "a\n".repeat(10_001);
    let misspelled = "services: {web: {image: a}, worker: {image: a, profiles: [jobs], comand: a}}";
    for (files, expected) in [
        (&[("compose.yaml", "services: {web: {build: ./site}}")][..], "./site: no such file"),
        (
            &[("compose.yaml", "services: {web: {build: .}}"), ("Dockerfile", ""), (".dockerignore", &many_patterns)],
            ".dockerignore exceeds the limit of 10000 lines",
        ),
        (
            &[
                ("compose.yaml", "services: {db: {image: a, volumes: [./d:/d]}}"),
                (".git/a", ""),
                (".gitignore", "d"),
                ("d/a", ""),
            ],
            "--copy-data ./d",
        ),
        (&[("compose.yaml", misspelled), PROFILED[1]], "unknown key `comand`"),
    ] {
        for (flags, code) in [(&["validate"][..], 0), (&["validate", "--strict"], 3)] {
            let end = Shop::with(files).jaco(flags, &[]);
            assert!(end.code == code && end.stderr.contains(expected), "{end:?}");
        }
    }
}

#[test]
fn only_a_new_deployment_or_an_explicit_choice_gets_compose_up() {
    let is_up = |sent: Sent| sent.compose.ends_with("# x-jaco-reading: compose-up\n");
    let old = Shop::with(&[("compose.yaml", "services: {web: {image: a}}\n")]);
    assert!(!is_up(old.apply(&[], &[])), "the cluster lacks the mode");
    let end = old.jaco(&["apply", "--reading", "compose-up"], &[]);
    assert!(end.code != 0 && end.stderr.contains("upgrade all nodes"), "{end:?}");
    *old.fake.script.feature_level.lock().unwrap() = jaco_types::ClusterMeta::COMPOSE_UP_LEVEL;
    assert!(!is_up(old.apply(&[], &[])), "the cluster was upgraded");
    assert!(is_up(old.apply(&["-p", "new"], &[])));
    assert!(is_up(old.apply(&["--reading", "compose-up"], &[])));
    assert!(is_up(old.apply(&[], &[])));
    let sent = old.apply(&["--reading", "compose"], &[]);
    assert!(jaco_manifest::chooses_mode("", &sent.compose) && !is_up(sent));
    assert!(!is_up(old.apply(&[], &[])));
}

#[test]
fn a_git_checkout_reads_nothing_outside_itself() {
    let shop = Shop::with(&[
        (".git/HEAD", ""),
        ("Dockerfile", "FROM scratch"),
        ("../node/key.env", "KEY=hunter2"),
        ("../node/Dockerfile", "FROM hunter2"),
        ("../node/compose.yaml", "services: {hunter2: {image: hunter2}}"),
    ]);
    let apply = |files: &[(&str, &str)]| {
        files.iter().for_each(|(name, text)| std::fs::write(shop.dir.join(name), text).unwrap());
        let end = shop.jaco(&["apply", "--checkout=.", "--git-source=shop"], &[]);
        files.iter().for_each(|(name, _)| std::fs::remove_file(shop.dir.join(name)).unwrap());
        end
    };
    let assert_confined = |files: &[(&str, &str)], reason: &str| {
        let end = format!("{:?}", apply(files));
        assert!(end.contains(reason) && !end.contains("hunter2"), "{files:?}: {end}");
        assert!(shop.fake.script.applied.lock().unwrap().is_none(), "{files:?}");
    };
    let absolute = format!("services: {{a: {{image: a, env_file: {}/../node/key.env}}}}", shop.dir.display());
    for compose in [
        &absolute,
        "include: [../node/compose.yaml]",
        "services: {a: {extends: {file: ../node/compose.yaml, service: x}}}",
        "services: {a: {image: a, env_file: ../node/key.env}}",
        "services: {a: {image: a, label_file: /proc/self/environ}}",
        "services: {a: {image: a, volumes: ['../node:/a:ro']}}",
        "services: {a: {image: a, volumes: ['../node:/a']}}",
        "services: {a: {image: a, volumes: ['../missing:/a']}}",
        "services: {a: {image: a, volumes: ['../missing:/a:ro']}}",
        "services: {a: {build: ../missing}}",
        "services: {a: {image: a, volumes: ['../node/key.env:/a']}}",
        "services: {a: {build: ../node}}",
        "services: {a: {build: {context: ., dockerfile: ../node/Dockerfile}}}",
        "services: {a: {build: {context: ., additional_contexts: [b=../node]}}}",
        "{services: {a: {image: a, secrets: [s]}}, secrets: {s: {file: ../node/key.env}}}",
        "{services: {a: {image: a, configs: [s]}}, configs: {s: {file: ../node/key.env}}}",
    ] {
        assert_confined(&[("compose.yaml", compose)], "outside");
    }
    let plain = ("compose.yaml", "services: {a: {image: a}}");
    assert_confined(&[plain, ("jaco.yaml", "{deployment: shop, environment: ../node/key.env}")], "outside");
    assert_confined(&[(".env", "COMPOSE_FILE=../node/compose.yaml")], "does not exist");
    let moved = (".env", "COMPOSE_FILE=/dev/null:compose.yaml");
    let mounts = ("compose.yaml", "{name: shop, services: {a: {image: a, volumes: ['./shm:/a:ro']}}}");
    assert_confined(&[moved, mounts], "outside");
    let included = ("part.yaml", "services: {a: {image: a, volumes: ['./key.env:/a:ro']}}");
    assert_confined(
        &[("compose.yaml", "include: [{path: part.yaml, project_directory: ../node}]"), included],
        "outside",
    );
    assert_confined(&[plain, ("jaco.yaml", "deployment: blog")], "define the deployment blog, not shop");
    std::fs::write(shop.dir.join("../compose.yaml"), plain.1).unwrap();
    assert_confined(&[], "nothing to deploy");
    assert_eq!(apply(&[plain]).code, 0);
    // An apply reads build secrets only if the daemon needs the build.
    let compose = "{services: {a: {build: {context: ., secrets: [s]}}}, secrets: {s: {file: ../node/key.env}}}";
    std::fs::write(shop.dir.join("compose.yaml"), compose).unwrap();
    assert!(shop.jaco(&["validate", "--checkout=.", "--git-source=shop"], &[]).stderr.contains("outside"));
}
