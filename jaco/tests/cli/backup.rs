//! Tests `backup`, key rotation, and the commands that run `jacod`.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

use jaco_proto::v1::backup_response::Part;
use jaco_proto::v1::{BackupDone, BackupResponse};

use crate::fake::Fake;
use crate::run::{jaco, jaco_at, run};

/// SHA-256 of `archive`.
const DIGEST: &str = "0eb3e36bfb24dcd9bb1d1bece1531216b59539a8fde17ee80224af0653c92aa3";

fn data(bytes: &[u8]) -> BackupResponse {
    BackupResponse { part: Some(Part::Data(bytes.to_vec())) }
}

fn done(bytes: u64, sha256: &str) -> BackupResponse {
    let done = BackupDone {
        bytes,
        snapshot_index: 9,
        cluster_id: "c0ffee".into(),
        sha256: sha256.into(),
        ..Default::default()
    };
    BackupResponse { part: Some(Part::Done(done)) }
}

fn names(dir: &Path) -> Vec<String> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn backup_is_written_completely_with_output_or_file() {
    let fake = Fake::start();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("b.tar.gz");
    let text = path.to_str().unwrap();
    *fake.script.backup.lock().unwrap() = vec![data(b"arch"), data(b"ive"), done(7, DIGEST)];
    let end = run(&mut jaco_at(&fake.socket(), &["backup", "--output", text]));
    assert_eq!(
        (end.code, end.stdout.as_str(), end.stderr.as_str()),
        (0, format!("Wrote 7 bytes to {text}\n").as_str(), "")
    );
    assert_eq!(fs::read(&path).unwrap(), b"archive");
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let json = run(&mut jaco_at(&fake.socket(), &["backup", "--file", text, "-o", "json"])).json();
    let expected = serde_json::json!({
        "path": text, "bytes": 7, "snapshot_index": 9, "cluster_id": "c0ffee", "sha256": DIGEST
    });
    assert_eq!(json, expected);
    assert_eq!(names(dir.path()), ["b.tar.gz"]);
}

#[test]
fn an_incomplete_backup_leaves_no_file() {
    let fake = Fake::start();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("b.tar.gz");
    let cases = [
        vec![],
        vec![data(b"archive")],
        vec![data(b"archive"), done(8, DIGEST)],
        vec![data(b"archivE"), done(7, DIGEST)],
        vec![BackupResponse { part: None }],
    ];
    for chunks in cases {
        *fake.script.backup.lock().unwrap() = chunks.clone();
        let end = run(&mut jaco_at(&fake.socket(), &["backup", "--file", path.to_str().unwrap()]));
        assert_eq!(end.code, 6, "{chunks:?}: {end:?}");
        assert!(names(dir.path()).is_empty(), "{chunks:?}: {:?}", names(dir.path()));
    }
    fs::write(&path, "old").unwrap();
    let end = run(&mut jaco_at(&fake.socket(), &["backup", "export", "--file", path.to_str().unwrap()]));
    assert_eq!((end.code, fs::read_to_string(&path).unwrap()), (6, "old".to_owned()), "{end:?}");
    assert_eq!(names(dir.path()).len(), 1);
    let end = run(&mut jaco_at(&fake.socket(), &["backup", "export"]));
    assert!(end.code == 2 && end.stderr.contains("--file"), "{end:?}");
}

#[test]
fn export_writes_a_backup_file_with_either_flag() {
    let fake = Fake::start();
    let dir = tempfile::tempdir().unwrap();
    *fake.script.backup.lock().unwrap() = vec![data(b"archive"), done(7, DIGEST)];
    for (flag, name) in [("--file", "a.tar.gz"), ("--output", "b.tar.gz")] {
        let end = run(jaco_at(&fake.socket(), &["backup", "export", flag, name]).current_dir(&dir));
        assert_eq!(end.code, 0, "{end:?}");
        assert_eq!(fs::read(dir.path().join(name)).unwrap(), b"archive");
    }
}

#[test]
fn the_help_shows_configure_and_export_and_hides_their_aliases() {
    let fake = Fake::start();
    let end = run(&mut jaco_at(&fake.socket(), &["backup"]));
    let shows = |text: &str| end.stderr.contains(text);
    assert!(end.code == 2 && shows("\n  configure ") && shows("\n  export "), "{end:?}");
    assert!(!shows("\n  set ") && !shows("--file") && !shows("--dir"), "{end:?}");
    let alias = run(&mut jaco_at(&fake.socket(), &["backup", "set", "--help"]));
    assert!(alias.code == 0 && alias.stdout.contains("jaco backup configure"), "{alias:?}");
}

#[test]
fn backup_to_a_missing_directory_names_it_and_suggests_a_fix() {
    let fake = Fake::start();
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("none").display().to_string();
    let path = format!("{dir}/b.tar.gz");
    let end = run(&mut jaco_at(&fake.socket(), &["backup", "--file", &path]));
    let text = format!(
        "Error: usage: cannot write {path}: directory {dir} does not exist; create it, mount its disk, or \
         choose another path\n"
    );
    assert_eq!((end.code, end.stderr), (2, text));
}

#[test]
fn rotate_key_sends_a_request_id_and_prints_the_number_of_the_key() {
    let fake = Fake::start();
    let end = run(&mut jaco_at(&fake.socket(), &["cluster", "rotate-key"]));
    assert_eq!((end.code, end.stdout.as_str()), (0, "All secrets are encrypted with data key 4\n"), "{end:?}");
    assert_eq!(fake.script.request_ids.lock().unwrap().len(), 1);
    let json = run(&mut jaco_at(&fake.socket(), &["cluster", "rotate-key", "-o", "json"])).json();
    assert_eq!(json, serde_json::json!({ "epoch": 4 }));
}

#[test]
fn rotate_ca_first_lists_what_becomes_invalid_and_needs_yes() {
    let fake = Fake::start();
    let end = run(&mut jaco_at(&fake.socket(), &["cluster", "rotate-ca"]));
    assert_eq!((end.code, end.stdout.as_str()), (2, ""), "{end:?}");
    for part in ["2 unused join tokens", "client certificates of ops", "every context", "--yes"] {
        assert!(end.stderr.contains(part), "{part:?} is not in {end:?}");
    }
    let end = run(&mut jaco_at(&fake.socket(), &["cluster", "rotate-ca", "--yes"]));
    assert!(end.code == 0 && end.stdout.contains("ab12") && end.stdout.contains("THE NEW CA"), "{end:?}");
}

/// Runs a copy of the client next to shell scripts that stand in for `jacod` and `systemctl`.
fn with_jacod(script: &str, arguments: &[&str]) -> crate::run::CommandResult {
    let dir = tempfile::tempdir().unwrap();
    let client = dir.path().join("jaco");
    fs::copy(env!("CARGO_BIN_EXE_jaco"), &client).unwrap();
    let daemon = dir.path().join("jacod");
    fs::write(&daemon, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(&daemon, fs::Permissions::from_mode(0o755)).unwrap();
    let systemctl = dir.path().join("systemctl");
    fs::write(&systemctl, "#!/bin/sh\ntest \"$*\" = 'enable jaco.service'\n").unwrap();
    fs::set_permissions(&systemctl, fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:/usr/bin:/bin", dir.path().display());
    // Another test may be spawning a child right now, which inherits the files that were opened for writing here. They
    // cannot be executed until that child calls exec.
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        let mut command = std::process::Command::new(&client);
        match command.args(arguments).env_clear().env("PATH", &path).output() {
            Err(error) if error.kind() == ErrorKind::ExecutableFileBusy && Instant::now() < deadline => {}
            output => {
                let end = crate::run::CommandResult::from(output.unwrap());
                if !end.stderr.contains("Text file busy") || Instant::now() >= deadline {
                    return end;
                }
            }
        }
    }
}

const RESTORE: [&str; 8] =
    ["restore", "--input", "/b", "--name", "a", "--recovery-key-file", "/k", "--no-systemd-enable"];

#[test]
fn restore_takes_a_set_or_the_newest_of_a_directory_and_enables_the_unit() {
    let script = r#"echo '{"result":{"data_dir":"'"$3"'","cluster_id":"c","snapshot_index":7,"hostname":"a"}}'"#;
    let directory = tempfile::tempdir().unwrap();
    let restore = |input: &Path| {
        with_jacod(script, &["restore", "--input", input.to_str().unwrap(), "--name", "a", "--recovery-key-file", "/k"])
    };
    let end = restore(directory.path());
    assert!(end.code == 3 && end.stderr.contains("no backup found in"), "{end:?}");
    let [old, new] = ["2020", "2021"].map(|year| directory.path().join(format!("jaco-{year}-01-01T000000Z")));
    for set in [&old, &new] {
        fs::create_dir(set).unwrap();
        fs::write(set.join("cluster.tar.gz"), "").unwrap();
    }
    for (input, set) in [(directory.path(), &new), (&old, &old)] {
        let end = restore(input);
        assert!(end.stdout.contains(&format!("{}/cluster.tar.gz", set.display())), "{end:?}");
        assert!(end.stderr.contains("systemd starts jacod at boot"), "{end:?}");
    }
}

#[test]
fn restore_runs_jacod_and_prints_its_result_in_every_format() {
    let script = r#"echo '{"result":{"data_dir":"/d","cluster_id":"'"$*"'","snapshot_index":7,"hostname":"a"}}'"#;
    let json = with_jacod(script, &[&RESTORE[..], &["-o", "json"]].concat()).json();
    assert_eq!(json["cluster_id"], "restore --input /b --name=a --recovery-key-file /k --json");
    let end = with_jacod(script, &[&RESTORE[..], &["--old-nodes-are-off"]].concat());
    assert!(end.code == 0 && end.stdout.contains("--old-nodes-are-off") && end.stdout.contains("Next:"), "{end:?}");
    let script = r#"echo '{"error":{"code":"restore_not_empty","message":"m","details":{"data_dir":"/d"}}}'; exit 7"#;
    let end = with_jacod(script, &[&RESTORE[..], &["-o", "json"]].concat());
    assert_eq!((end.code, end.error()["code"].as_str()), (7, Some("restore_not_empty")));
    let end = with_jacod("exit 1", &RESTORE);
    assert!(end.code == 1 && end.stderr.contains("without a result"), "{end:?}");
    let end = run(&mut jaco(&["restore", "--input", "/b"]));
    assert!(end.code == 2 && end.stderr.contains("--name"), "{end:?}");
}

#[test]
fn repository_restore_checks_the_data_directory_not_the_daemon_at_the_socket() {
    let script = r#"printf '{"error":{"code":"usage","message":"%s","details":{}}}' "$*"; exit 2"#;
    let fake = Fake::start();
    let socket = fake.socket();
    let restore = |flags: &[&str]| {
        let words =
            ["restore", "--repository", "/r", "--recovery-key-file", "/k", "--socket", socket.to_str().unwrap()];
        with_jacod(script, &[&words[..], flags].concat())
    };
    for end in [restore(&[]), restore(&["--no-systemd-enable"])] {
        assert!(end.code == 2 && end.stderr.contains("--dry-run --check-data-dir --check-lock --json"), "{end:?}");
    }
    let end = restore(&["--dry-run"]);
    assert!(end.stderr.contains("--dry-run --json"), "a plan needs no stopped daemon: {end:?}");
}

#[test]
fn recovery_warns_and_is_rejected_without_yes() {
    let script =
        r#"echo '{"result":{"data_dir":"/d","cluster_id":"c","state_index":7,"hostname":"a","old_nodes":["b"]}}'"#;
    let end = with_jacod(script, &["cluster", "recover", "--yes"]);
    assert!(end.stderr.starts_with("Warning: this node will become the only cluster member"), "{end:?}");
    assert!(end.code == 0 && end.stdout.contains("join again: b"), "{end:?}");
    let script = r#"echo '{"error":{"code":"usage","message":"'"$*"'","details":{}}}'; exit 2"#;
    let end = with_jacod(script, &["cluster", "recover"]);
    assert_eq!((end.code, end.stderr.as_str()), (2, "Error: usage: recover --json\n"));
}

#[test]
fn invalid_freeze_flags_are_rejected_before_anything_is_copied() {
    let fake = Fake::start();
    for (flags, named) in [
        ("volume backup shop/data a.tar --freeze-limit 5s", "--freeze"),
        ("volume backup shop/data a.tar --freeze --freeze-limit 51s", "between 1ms and 50s"),
        ("backup schedule --dir /none --freeze --freeze-limit 0", "between 1ms and 50s"),
        ("backup --dir /none --freeze --no-volumes", "--no-volumes"),
        ("backup --file a --freeze", "--freeze"),
        ("backup export --dir /none --freeze --no-volumes", "--no-volumes"),
        ("backup export --file a --dir /none", "--dir"),
    ] {
        let end = run(&mut jaco_at(&fake.socket(), &Vec::from_iter(flags.split(' '))));
        assert!(end.code == 2 && end.stderr.contains(named), "{flags}: {end:?}");
    }
}
