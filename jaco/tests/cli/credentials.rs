//! Tests which servers receive a token over the network, and which token they receive.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::fake::{Fake, Remote};
use crate::run::{by_stdin, jaco, run};

const TOKEN: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";
const OTHER: &str = "ffeeddccbbaa99887766554433221100ffeeddccbbaa99887766554433221100";

/// Builds a `cluster status` command that dials the server by this hostname or address.
fn status(server: &Remote, host: &str) -> Command {
    let mut command = jaco(&["cluster", "status", "--ca-fingerprint", &server.fingerprint]);
    command.args(["--server", &format!("{host}:{}", server.address.port())]);
    command
}

/// Returns the `authorization` header of each call since the last call to this function.
fn authorizations(fake: &Fake) -> Vec<Option<String>> {
    std::mem::take(&mut *fake.script.authorizations.lock().unwrap())
}

fn bearer(token: &str) -> Vec<Option<String>> {
    vec![Some(format!("Bearer {token}"))]
}

/// The connection to one node reaches another node of the same cluster, as if an attacker with that node's key had
/// redirected it.
#[test]
fn another_node_of_the_cluster_is_given_no_token() {
    let fake = Fake::start();
    let server = Remote::of_node(&fake, "n2", "10.0.0.2");
    for host in ["127.0.0.1", "localhost"] {
        let end = run(status(&server, host).env("JACO_TOKEN", TOKEN));
        assert!(end.code == 5 && end.stderr.starts_with("Error: ca_fingerprint_mismatch: "), "{end:?}");
        let dialled = format!("{host}:{}", server.address.port());
        for part in [&dialled, "n2, 10.0.0.2", &format!(", not {host};"), "--server-name", "public_names"] {
            assert!(end.stderr.contains(part), "{part:?} in {end:?}");
        }
    }
    let end = run(status(&server, "127.0.0.1").env("JACO_TOKEN", TOKEN).args(["--server-name", "n1"]));
    assert!(end.code == 5 && end.stderr.contains(", not n1;"), "{end:?}");
    assert_eq!(authorizations(&fake), []);
}

#[test]
fn a_node_behind_a_tunnel_is_known_by_the_name_that_is_given() {
    let fake = Fake::start();
    let server = Remote::of_node(&fake, "n2", "10.0.0.2");
    for name in ["n2", "10.0.0.2"] {
        let end = run(status(&server, "localhost").env("JACO_TOKEN", TOKEN).args(["--server-name", name]));
        assert_eq!((end.code, authorizations(&fake)), (0, bearer(TOKEN)), "{end:?}");
    }
    let end = run(status(&server, "localhost").env("JACO_TOKEN", TOKEN).env("JACO_SERVER_NAME", "n2"));
    assert_eq!((end.code, authorizations(&fake)), (0, bearer(TOKEN)), "{end:?}");
}

/// The certificate must contain the hostname that the user typed, here `localhost`, rather than the address that it
/// resolves to.
#[test]
fn certificate_is_checked_against_the_dialed_hostname() {
    let fake = Fake::start();
    let server = Remote::of_node(&fake, "localhost", "10.0.0.2");
    let end = run(status(&server, "localhost").env("JACO_TOKEN", TOKEN));
    assert_eq!((end.code, authorizations(&fake)), (0, bearer(TOKEN)), "{end:?}");
    let end = run(status(&server, "127.0.0.1").env("JACO_TOKEN", TOKEN));
    assert_eq!((end.code, authorizations(&fake)), (5, vec![]), "{end:?}");
}

#[test]
fn a_token_comes_from_a_file_or_from_standard_input() {
    let fake = Fake::start();
    let server = Remote::start(&fake);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("token");
    std::fs::write(&path, format!("{TOKEN}\n")).unwrap();
    let end = run(status(&server, "127.0.0.1").arg("--token-file").arg(&path));
    assert_eq!((end.code, authorizations(&fake)), (0, bearer(TOKEN)), "{end:?}");
    let end = run(by_stdin(&mut status(&server, "127.0.0.1"), TOKEN).env("JACO_TOKEN", OTHER));
    assert_eq!((end.code, authorizations(&fake)), (0, bearer(TOKEN)), "{end:?}");
    let end = run(by_stdin(&mut status(&server, "127.0.0.1"), ""));
    assert!(end.code == 2 && end.stderr.contains("standard input"), "{end:?}");
    let end = run(by_stdin(&mut status(&server, "127.0.0.1"), TOKEN).args(["--token", OTHER]));
    assert!(end.code == 2 && !end.stderr.contains(OTHER), "{end:?}");
    assert_eq!(authorizations(&fake), []);
}

/// Imports a context, optionally with the certificate and key of the server's operator.
fn import(home: &Path, server: &Remote, name: &str, token: Option<&str>, has_certificate: bool) {
    let operator = has_certificate.then_some(&server.operator);
    let file = json!({
        "name": name,
        "server_addrs": [server.address.to_string()],
        "server_name": "n2",
        "ca_cert": server.ca,
        "token": token,
        "client_cert": operator.map(|(certificate, _)| certificate),
        "client_key": operator.map(|(_, key)| key),
    });
    let path = home.join("import.yaml");
    std::fs::write(&path, file.to_string()).unwrap();
    let end = run(jaco(&["context", "import", path.to_str().unwrap()]).env("HOME", home));
    assert_eq!(end.code, 0, "{end:?}");
}

#[test]
fn context_sends_its_own_credentials_not_another_clusters() {
    let fake = Fake::start();
    let server = Remote::of_node(&fake, "n2", "10.0.0.2");
    let home = tempfile::tempdir().unwrap();
    import(home.path(), &server, "both", Some(TOKEN), true);
    import(home.path(), &server, "token", Some(TOKEN), false);
    import(home.path(), &server, "none", None, false);
    let status = |arguments: &[&str]| {
        let mut command = jaco(&["cluster", "status"]);
        let end = run(command.args(arguments).env("HOME", home.path()).env("JACO_TOKEN", OTHER));
        assert_eq!(end.code, 0, "{end:?}");
        authorizations(&fake)
    };
    assert_eq!(status(&["--context", "both"]), [None], "a client certificate needs no token beside it");
    assert_eq!(status(&[]), [None], "the current context");
    assert_eq!(status(&["--context", "token"]), bearer(TOKEN));
    assert_eq!(status(&["--context", "none"]), bearer(OTHER));
    assert_eq!(status(&["--context", "both", "--token", OTHER]), bearer(OTHER));
    let list = run(jaco(&["context", "list", "-o", "json"]).env("HOME", home.path())).json();
    assert_eq!(list["contexts"][0]["login"], "certificate");
}
