//! Tests the bundle that `debug` writes.

use std::collections::BTreeMap;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use jaco_proto::v1::{DeploymentStatus, DiagnosticFile, NodeInfo, ReplicaState};
use jaco_types::{ErrorCode, UserError};

use crate::fake::{Fake, Remote, audit_event, member, state};
use crate::run::{CommandResult, jaco, jaco_at, run};

fn named(name: &str, text: &str) -> DiagnosticFile {
    DiagnosticFile { name: name.into(), data: text.as_bytes().to_vec() }
}

/// Starts a fake two-node cluster whose second node does not respond.
fn fake() -> Fake {
    let fake = Fake::start();
    *fake.script.status.lock().unwrap() = Some(state(DeploymentStatus::Active, ReplicaState::Running));
    fake.script.members.lock().unwrap().push(NodeInfo { hostname: "n2".into(), ..member() });
    fake.script.audit.lock().unwrap().push(audit_event(7, "apply", &[("deployment", "shop")]));
    let files = vec![named("log.jsonl", "a line\n"), named("../../etc/evil", "x")];
    fake.script.diagnoses.lock().unwrap().insert("n1".into(), files);
    fake
}

/// Returns a bundle's files, keyed by their path under its top-level directory.
fn files(path: &Path) -> BTreeMap<String, String> {
    let file = std::fs::File::open(path).unwrap();
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(file));
    let mut found = BTreeMap::new();
    for entry in archive.entries().unwrap() {
        let mut entry = entry.unwrap();
        let path = entry.path().unwrap().display().to_string();
        let (top_dir, inner) = path.split_once('/').unwrap();
        assert!(top_dir.starts_with("jaco-debug-"), "{path}");
        let mut text = String::new();
        entry.read_to_string(&mut text).unwrap();
        found.insert(inner.to_owned(), text);
    }
    found
}

fn debug(fake: &Fake, path: &Path, more: &[&str]) -> CommandResult {
    run(jaco_at(&fake.socket(), &["debug", "--file", path.to_str().unwrap()]).args(more))
}

#[test]
fn bundle_has_each_nodes_diagnostics_and_lists_unresponsive_nodes() {
    let fake = fake();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("b.tar.gz");
    let end = debug(&fake, &path, &[]);
    assert_eq!(end.code, 0, "{end:?}");
    let bytes = std::fs::metadata(&path).unwrap();
    assert_eq!(end.stdout, format!("Wrote {} bytes to {} (nodes: n1)\n", bytes.len(), path.display()));
    assert!(end.stderr.contains("Warning: the bundle contains no data from n2: n2 is not responding"), "{end:?}");
    assert_eq!(bytes.permissions().mode() & 0o777, 0o600);
    let found = files(&path);
    assert_eq!(found["nodes/n1/log.jsonl"], "a line\n");
    assert_eq!(found["nodes/n1/etc/evil"], "x", "nothing leads out of the directory");
    for part in [
        "about.json",
        "cluster/cluster.json",
        "cluster/status.json",
        "cluster/replicas.json",
        "cluster/audit.json",
        "nodes/n1/status.json",
        "machine/doctor.json",
    ] {
        let value: serde_json::Value = serde_json::from_str(&found[part]).unwrap();
        assert!(!value.is_null(), "{part}");
    }
    assert!(found["about.json"].contains("n2 is not responding") && found["cluster/audit.json"].contains("shop"));
}

#[test]
fn the_bundle_never_replaces_a_file_and_has_a_default_name() {
    let fake = fake();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("b.tar.gz");
    std::fs::write(&path, "mine").unwrap();
    let end = debug(&fake, &path, &[]);
    assert!(end.code == 2 && end.stderr.contains("already exists"), "{end:?}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "mine");
    let end = run(jaco_at(&fake.socket(), &["debug", "-q"]).current_dir(directory.path()));
    let name = end.stdout.trim();
    assert!(end.code == 0 && name.starts_with("jaco-debug-") && name.ends_with(".tar.gz"), "{end:?}");
    assert!(files(&directory.path().join(name)).contains_key("about.json"));
}

#[test]
fn json_reports_whether_each_node_was_collected() {
    let fake = fake();
    let directory = tempfile::tempdir().unwrap();
    let end = debug(&fake, &directory.path().join("b.tar.gz"), &["-o", "json"]);
    let json = end.json();
    assert_eq!((&json["nodes"][0]["hostname"], &json["nodes"][0]["collected"]), (&"n1".into(), &true.into()));
    assert_eq!(
        (&json["nodes"][1]["collected"], &json["nodes"][1]["error"]),
        (&false.into(), &"n2 is not responding".into())
    );
    let one = directory.path().join("one.tar.gz");
    let end = debug(&fake, &one, &["--node", "n1", "-o", "json"]);
    assert_eq!(end.json()["nodes"].as_array().unwrap().len(), 1, "{end:?}");
    assert!(end.stderr.is_empty(), "{end:?}");
    let end = debug(&fake, &directory.path().join("none.tar.gz"), &["--node", "n9"]);
    assert!(end.code == 4 && end.stderr.starts_with("Error: node_not_found: "), "{end:?}");
}

#[test]
fn without_permission_there_is_an_error_and_no_file() {
    let fake = fake();
    let denied = || UserError::new(ErrorCode::PermissionDenied, "this call requires the admin role");
    fake.script.rejections.lock().unwrap().extend([denied(), denied()]);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("b.tar.gz");
    let end = debug(&fake, &path, &[]);
    assert_eq!((end.code, end.stderr.as_str()), (5, "Error: permission_denied: this call requires the admin role\n"));
    assert!(!path.exists());
}

#[test]
fn over_the_network_the_bundle_has_nothing_of_this_machine_and_no_token() {
    let fake = fake();
    let remote = Remote::start(&fake);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("b.tar.gz");
    let token = "5e".repeat(32);
    let mut command =
        jaco(&["debug", "--server", &remote.address.to_string(), "--ca-fingerprint", &remote.fingerprint]);
    let end = run(command.env("JACO_TOKEN", &token).args(["--file", path.to_str().unwrap()]));
    assert_eq!(end.code, 0, "{end:?}");
    let found = files(&path);
    assert!(!found.keys().any(|name| name.starts_with("machine/")), "{:?}", found.keys());
    assert!(found.values().all(|text| !text.contains(&token)));
    assert!(found["about.json"].contains(&remote.address.to_string()));
}

#[test]
fn bundle_is_written_even_if_the_local_daemon_is_unreachable() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("b.tar.gz");
    let socket = directory.path().join("none.sock");
    let end = run(&mut jaco_at(&socket, &["debug", "--file", path.to_str().unwrap()]));
    assert_eq!(end.code, 0, "{end:?}");
    assert!(end.stderr.contains("Warning: the bundle contains no data from this node: "), "{end:?}");
    let found = files(&path);
    assert!(found.contains_key("machine/doctor.json") && found.contains_key("about.json"), "{:?}", found.keys());
}
