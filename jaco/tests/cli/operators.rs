//! Tests operator tokens, contexts, and commands over the network.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use jaco_identity::{Authority, SystemWallClock, WallClock};
use jaco_proto::v1::{NodeInfo, NodeProgressResponse};
use serde_json::json;

use crate::fake::{Fake, Remote, member};
use crate::run::{jaco, jaco_at, run};
use crate::tls::operator;

const TOKEN: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";

#[test]
fn token_is_generated_locally_and_only_its_hash_is_sent() {
    let fake = Fake::start();
    let issue = ["token", "issue", "--name", "ci", "--role", "deployer", "--allow-privileged"];
    let end = run(&mut jaco_at(&fake.socket(), &issue));
    let token = end.stdout.strip_prefix("Token for ci (save this; not recoverable): ").unwrap().trim_end();
    assert_eq!(token.len(), 64);
    let request = fake.script.issued.lock().unwrap().clone().unwrap();
    assert!(request.allows_privileged && request.role == 2 && request.token_hash.len() == 64);
    assert!(!format!("{request:?}").contains(token));
    let end = run(&mut jaco_at(&fake.socket(), &["token", "issue", "--name", "ops", "-o", "json"]));
    let json = end.json();
    assert_eq!(
        (&json["identity"], &json["role"], &json["allows_privileged"], &json["issued_at"]),
        (&"ops".into(), &"admin".into(), &false.into(), &"2023-11-14T22:13:20Z".into())
    );
    let end = run(&mut jaco_at(&fake.socket(), &["token", "issue"]));
    assert!(end.code == 2 && end.stderr.contains("--name"), "{end:?}");
}

#[test]
fn login_code_is_generated_locally_and_only_its_hash_is_sent() {
    let fake = Fake::start();
    let end = run(&mut jaco_at(&fake.socket(), &["ui", "--link"]));
    let code = jaco_identity::LoginCode::parse(end.stdout.strip_prefix("https://jaco.test/login#").unwrap()).unwrap();
    assert!(end.stderr.contains(&format!("jaco.test has no certificate yet: {}", code.hash())), "{end:?}");
    assert_eq!(run(&mut jaco_at(&fake.socket(), &["ui", "--log-out", "-o", "json"])).json(), json!({"ended": 2}));
}

#[test]
fn token_scope_is_sent_so_that_an_older_daemon_issues_no_token() {
    let fake = Fake::start();
    let issue = |name, deployment| {
        run(&mut jaco_at(&fake.socket(), &["token", "issue", "--name", name, "--deployment", deployment, "-o", "json"]))
    };
    let json = issue("ci", "shop").json();
    assert_eq!((&json["role"], &json["deployments"]), (&json!("deployer"), &json!(["shop"])));
    let request = fake.script.issued.lock().unwrap().take().unwrap();
    assert_eq!((request.role, request.limit.unwrap().deployments), (0, vec!["shop".to_owned()]));
    // The second case is what an unset shell variable produces.
    for (name, deployment, code) in
        [("for-old-daemon", "shop", "version_incompatible"), ("ci", "", "validation_failed")]
    {
        let end = issue(name, deployment);
        assert!(end.code != 0 && format!("{end:?}").contains(code), "{end:?}");
        assert!(fake.script.issued.lock().unwrap().is_none());
    }
    let end = run(&mut jaco_at(&fake.socket(), &["whoami"]));
    assert_eq!(end.stdout, "IDENTITY   PRIVILEGED   ROLE       DEPLOYMENTS\nci         no           DEPLOYER   shop\n");
}

#[test]
fn a_client_certificate_comes_with_its_key_in_files_for_their_owner() {
    let fake = Fake::start();
    let directory = tempfile::tempdir().unwrap();
    let cert_dir = directory.path().join("ci");
    let issue = ["token", "issue", "--name", "ci", "--certificate", cert_dir.to_str().unwrap()];
    let end = run(&mut jaco_at(&fake.socket(), &issue));
    assert!(end.code == 0 && end.stdout.contains(cert_dir.to_str().unwrap()), "{end:?}");
    for (name, part) in [("client.crt", "THE CERTIFICATE"), ("client.key", "PRIVATE KEY"), ("ca.crt", "THE CA")] {
        let path = cert_dir.join(name);
        assert!(fs::read_to_string(&path).unwrap().contains(part), "{name}");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600, "{name}");
    }
    let end = run(&mut jaco_at(&fake.socket(), &issue));
    assert!(end.code == 2 && end.stderr.contains("client.key"), "a key is never overwritten: {end:?}");
}

#[test]
fn token_issue_writes_a_context_for_the_operator() {
    let fake = Fake::start();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("ann.yaml");
    let issue = ["token", "issue", "--name", "ann", "--role", "viewer", "--context-file", path.to_str().unwrap()];
    let end = run(&mut jaco_at(&fake.socket(), &issue));
    let next = format!("jaco context import {}\n", path.display());
    assert!(end.code == 0 && end.stdout.ends_with(&next) && end.stderr.contains("viewer role"), "{end:?}");
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let text = fs::read_to_string(&path).unwrap();
    for part in ["10.0.0.1:7000", "THE CA", "THE CERTIFICATE", "PRIVATE KEY"] {
        assert!(text.contains(part), "{part} in {text}");
    }
    let end = run(&mut jaco_at(&fake.socket(), &issue));
    assert!(end.code == 2 && end.stderr.contains("already exists"), "{end:?}");
    let end = run(&mut jaco_at(&fake.socket(), &["token", "issue", "--name", "ci"]));
    assert!(end.stderr.contains("admin role") && end.stderr.contains("--role deployer"), "{end:?}");
}

#[test]
fn tokens_are_listed_and_revoked() {
    let fake = Fake::start();
    let end = run(&mut jaco_at(&fake.socket(), &["token", "list"]));
    assert_eq!(
        end.stdout,
        "IDENTITY   ISSUED                 REVOKED                PRIVILEGED   ROLE       DEPLOYMENTS\n\
         ci         2023-11-14T22:13:20Z   2023-11-14T22:13:21Z   no           DEPLOYER   blog,shop\n\
         ops        2023-11-14T22:13:20Z   -                      yes          ADMIN      *\n"
    );
    let json = run(&mut jaco_at(&fake.socket(), &["token", "list", "-o", "json"])).json();
    assert_eq!(json["tokens"][1].get("revoked_at"), None);
    let end = run(&mut jaco_at(&fake.socket(), &["token", "revoke", "ci"]));
    assert_eq!(end.stdout, "Revoked token for ci\n");
    let json = run(&mut jaco_at(&fake.socket(), &["token", "revoke", "ci", "-o", "json"])).json();
    assert_eq!(json, json!({"identity": "ci", "revoked_at": "2023-11-14T22:13:20Z"}));
}

/// Builds a command for a remote node, with the token in the environment.
fn remote(remote: &Remote, arguments: &[&str]) -> Command {
    let mut command = jaco(arguments);
    command.env("JACO_SERVER", remote.address.to_string()).env("JACO_TOKEN", TOKEN);
    command
}

#[test]
fn commands_work_over_the_network_with_a_token() {
    let fake = Fake::start();
    let server = Remote::start(&fake);
    let directory = tempfile::tempdir().unwrap();
    let ca = directory.path().join("ca.crt");
    fs::write(&ca, &server.ca).unwrap();
    let end = run(remote(&server, &["cluster", "status"]).env("JACO_CA_CERT", &ca));
    assert!(end.code == 0 && end.stdout.contains("initialized"), "{end:?}");
    assert_eq!(fake.script.authorizations.lock().unwrap().pop().unwrap().unwrap(), format!("Bearer {TOKEN}"));
    let flags = [
        "--server",
        &format!("127.0.0.1:1,{}", server.address),
        "--token",
        TOKEN,
        "--ca-fingerprint",
        &server.fingerprint,
        "node",
        "list",
    ];
    let end = run(&mut jaco(&flags));
    assert!(end.code == 0 && end.stdout.starts_with("n1\t"), "{end:?}");
    let end = run(remote(&server, &["status"]).env("JACO_CA_FINGERPRINT", &server.fingerprint));
    assert_eq!(end.code, 0, "{end:?}");
}

#[test]
fn no_connection_is_made_unverified() {
    let fake = Fake::start();
    let (server, other) = (Remote::start(&fake), Remote::start(&fake));
    let directory = tempfile::tempdir().unwrap();
    let wrong = directory.path().join("ca.crt");
    fs::write(&wrong, &other.ca).unwrap();
    let garbage = directory.path().join("garbage.crt");
    fs::write(&garbage, "no certificate").unwrap();
    for path in ["", "/nonexistent/ca.crt", garbage.to_str().unwrap()] {
        let end = run(&mut remote(&server, &["status", "--ca-cert", path]));
        assert_eq!(end.code, 2, "{end:?}");
        for part in [format!("{path:?}").as_str(), "--ca-cert", "JACO_CA_CERT"] {
            assert!(end.stderr.contains(part), "{part} in {end:?}");
        }
    }
    for trust in [["--ca-cert", wrong.to_str().unwrap()], ["--ca-fingerprint", &other.fingerprint]] {
        let end = run(remote(&server, &["status"]).args(trust));
        assert!(end.code == 5 && end.stderr.starts_with("Error: ca_fingerprint_mismatch: "), "{end:?}");
    }
    assert!(fake.script.authorizations.lock().unwrap().is_empty(), "no token was sent");
    let end = run(jaco(&["status"]).env("JACO_SERVER", server.address.to_string()));
    assert!(end.code == 5 && end.stderr.starts_with("Error: token_invalid: "), "{end:?}");
    assert!(end.stderr.contains("JACO_TOKEN"), "{end:?}");
    let end = run(remote(&server, &["status", "--token", "short", "--ca-fingerprint", &server.fingerprint])
        .env_remove("JACO_TOKEN"));
    assert!(end.code == 5 && !end.stderr.contains("short"), "{end:?}");
    let end = run(jaco(&["status", "--server", "nowhere:x", "--token", TOKEN]).env_remove("JACO_SERVER"));
    assert!(end.code == 2 && end.stderr.contains("host:port"), "{end:?}");
}

#[test]
fn a_context_whose_only_node_is_removed_names_the_others() {
    let fake = Fake::start();
    let server = Remote::start(&fake);
    let named = NodeInfo { hostname: "n2".into(), grpc_address: server.address.to_string(), ..member() };
    *fake.script.members.lock().unwrap() = vec![member(), named];
    *fake.script.progress.lock().unwrap() =
        [NodeProgressResponse { hostname: "n2".into(), ..NodeProgressResponse::default() }].into();
    let home = tempfile::tempdir().unwrap();
    let at_home = |arguments: &[&str]| run(jaco(arguments).env("HOME", home.path()));
    let path = home.path().join("import.yaml");
    let servers = [server.address.to_string()];
    let file = json!({"name": "prod", "server_addrs": servers, "ca_cert": server.ca, "token": TOKEN});
    fs::write(&path, file.to_string()).unwrap();
    assert_eq!(at_home(&["context", "import", path.to_str().unwrap()]).code, 0);
    let end = at_home(&["node", "remove", "n2"]);
    assert!(end.stdout.starts_with("Removed node n2\n"), "{end:?}");
    let contexts = at_home(&["context", "list", "-o", "json"]).json();
    assert_eq!(contexts["contexts"][0]["server_addrs"], json!(["10.0.0.1:7000"]));
}

#[test]
fn context_is_not_replaced_by_another_operators_and_shows_its_expiry() {
    let now_ms = WallClock::now_ms(&SystemWallClock);
    // A CA does not sign a certificate that is valid before its own.
    let authority = Authority::generate("c0ffee", now_ms - 500 * 24 * 3600 * 1000).unwrap();
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("import.yaml");
    let at_home = |arguments: &[&str]| run(jaco(arguments).env("HOME", home.path()));
    let import = |context: &str, name: &str, validity: (u64, u64), flags: &[&str]| {
        let (certificate, key) = operator(&authority, name, validity);
        let file = json!({
            "name": context,
            "server_addrs": ["127.0.0.1:1"],
            "ca_cert": authority.certificate().to_pem(),
            "client_cert": certificate,
            "client_key": key,
        });
        fs::write(&path, file.to_string()).unwrap();
        at_home(&[&["context", "import", path.to_str().unwrap()], flags].concat())
    };
    assert_eq!(import("prod", "kim", (0, 365), &[]).code, 0);
    assert_eq!(import("prod", "kim", (360, 365), &[]).code, 0, "another certificate of the same identity");
    let end = import("prod", "eve", (0, 365), &[]);
    assert!(end.code == 7 && end.stderr.contains("for kim") && end.stderr.contains("--replace"), "{end:?}");
    let list = at_home(&["context", "list", "-o", "json"]).json();
    let ends = list["contexts"][0]["certificate_ends_at"].as_str().unwrap().to_owned();
    assert!(at_home(&["context", "list"]).stdout.contains(&ends[..10]));
    let end = at_home(&["node", "list"]);
    assert!(end.stderr.contains(&format!("certificate for kim expires on {ends}")), "{end:?}");
    assert_eq!(import("prod", "eve", (366, 365), &["--replace"]).code, 0);
    assert!(at_home(&["node", "list"]).stderr.contains("certificate for eve expired on"));
    let end = import("clusters.yaml", "eve", (0, 365), &[]);
    assert!(end.code == 2 && end.stderr.contains("--name"), "{end:?}");
    assert_eq!(at_home(&["context", "list"]).code, 0);
}

#[test]
fn contexts_are_imported_listed_and_used() {
    let fake = Fake::start();
    let server = Remote::start(&fake);
    let home = tempfile::tempdir().unwrap();
    let at_home = |arguments: &[&str]| {
        let mut command = jaco(arguments);
        command.env("HOME", home.path());
        run(&mut command)
    };
    assert_eq!(at_home(&["context", "list", "-o", "json"]).json(), json!({"contexts": []}));
    for name in ["prod", "test"] {
        let file = json!({
            "name": name,
            "server_addrs": [server.address.to_string()],
            "ca_cert": server.ca,
            "token": TOKEN,
        });
        let path = home.path().join("import.yaml");
        fs::write(&path, file.to_string()).unwrap();
        let end = at_home(&["context", "import", path.to_str().unwrap()]);
        assert!(end.code == 0 && end.stdout.starts_with(&format!("Imported context {name} ")), "{end:?}");
    }
    let other = Remote::start(&fake);
    let file = json!({"name": "prod", "server_addrs": ["n9:7000"], "ca_cert": other.ca});
    let import = home.path().join("import.yaml");
    fs::write(&import, file.to_string()).unwrap();
    let end = at_home(&["context", "import", import.to_str().unwrap()]);
    assert!(end.code == 7 && end.stderr.contains("--name"), "another cluster's context is not replaced: {end:?}");
    let end = at_home(&["context", "import", import.to_str().unwrap(), "--name", "third"]);
    assert!(end.code == 0 && end.stdout.starts_with("Imported context third "), "{end:?}");
    let path = home.path().join(".config/jaco/clusters.yaml");
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let end = at_home(&["context", "list"]);
    assert!(end.stdout.contains("prod*") && end.stdout.contains("test ") && !end.stdout.contains(TOKEN), "{end:?}");
    assert_eq!(at_home(&["context", "use", "test"]).stdout, "Using context test\n");
    let end = at_home(&["context", "use", "nope"]);
    assert!(end.code == 2 && end.stderr.contains("prod, test, third"), "{end:?}");
    assert_eq!(at_home(&["node", "list"]).code, 0, "the current context");
    assert_eq!(at_home(&["node", "list", "--context", "prod"]).code, 0);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    let end = at_home(&["node", "list"]);
    assert!(end.code == 5 && end.stderr.contains("chmod 600"), "{end:?}");
    let end = at_home(&["version"]);
    assert_eq!(end.code, 0, "what needs no cluster does not read it: {end:?}");
}
