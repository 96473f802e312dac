use std::fs;

use super::*;

fn context(name: &str) -> Context {
    Context {
        name: name.into(),
        sso_provider: None,
        server_addrs: vec!["a:7000".into(), "b:7000".into()],
        server_name: None,
        ca_cert_path: Some("/ca.crt".into()),
        ssh: Vec::new(),
        token: Some("secret".into()),
        client_cert_path: None,
        client_key_path: None,
    }
}

fn file(text: &str, mode: u32) -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("clusters.yaml");
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    (directory, path)
}

fn expect_error<T>(result: Result<T, UserError>) -> UserError {
    result.err().expect("it was accepted")
}

#[test]
fn clusters_file_round_trips() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("jaco/clusters.yaml");
    assert!(Clusters::read(&path).unwrap().contexts.is_empty(), "no file is an empty one");
    let mut clusters = Clusters { current_context: Some("prod".into()), contexts: vec![context("prod")] };
    clusters.put(context("test"));
    clusters.put(Context { token: None, ..context("prod") });
    clusters.write(&path).unwrap();
    let read = Clusters::read(&path).unwrap();
    assert_eq!(read.current_context.as_deref(), Some("prod"));
    let rows: Vec<(&str, &str)> = read.contexts.iter().map(|c| (c.name.as_str(), c.credential_type())).collect();
    assert_eq!(rows, [("prod", "none"), ("test", "token")]);
    assert_eq!(read.find("test", &path).unwrap().remote_options().servers, "a:7000,b:7000");
    let error = expect_error(read.find("nope", &path));
    assert!(error.code == ErrorCode::Usage && error.message.contains("prod, test"), "{error}");
}

#[test]
fn file_with_a_mode_other_than_0600_is_rejected() {
    for mode in [0o644, 0o640, 0o400, 0o700] {
        let (_directory, path) = file("contexts: []\n", mode);
        let error = expect_error(Clusters::read(&path));
        assert_eq!(error.code, ErrorCode::PermissionDenied, "{mode:o}");
        assert!(error.message.contains("chmod 600") && error.message.contains(path.to_str().unwrap()), "{error}");
    }
}

#[test]
fn parse_error_names_the_line_without_quoting_it() {
    for text in [
        "contexts:\n- name: a\n  server_addrs: [x:1]\n  tokn: sesame\n",
        "contexts: sesame\n",
        "contexts: [sesame\n",
        "sesame",
        "contexts:\n- name: sesame2\n",
    ] {
        let (_directory, path) = file(text, 0o600);
        let error = expect_error(Clusters::read(&path));
        assert_eq!(error.code, ErrorCode::ValidationFailed);
        assert!(!error.message.contains("sesame") && error.message.contains("line"), "{error}");
    }
    let (_directory, path) = file("contexts:\n- name: a\n  server_addrs: []\n", 0o600);
    assert!(expect_error(Clusters::read(&path)).message.contains("server_addrs"));
    let (_directory, path) = file("contexts:\n- name: a\n  server_addrs: [x:1]\n  client_cert_path: /c\n", 0o600);
    assert!(expect_error(Clusters::read(&path)).message.contains("client_key_path"));
}

#[test]
fn a_context_file_becomes_files_and_a_context() {
    let directory = tempfile::tempdir().unwrap();
    let whole = ContextFile {
        name: "prod".into(),
        server_addrs: vec!["a:7000".into()],
        server_name: Some("n1".into()),
        ca_cert: "-----BEGIN CA\n".into(),
        token: Some("secret".into()),
        client_cert: Some("-----BEGIN CERT\n".into()),
        client_key: Some("-----BEGIN KEY\n".into()),
    };
    let path = directory.path().join("prod.yaml");
    whole.write(&path).unwrap();
    let context = ContextFile::read(&path).unwrap().unpack(directory.path()).unwrap();
    assert_eq!(
        (context.credential_type(), context.remote_options().server_name.as_deref()),
        ("certificate", Some("n1"))
    );
    assert_eq!(fs::read_to_string(context.ca_cert_path.as_ref().unwrap()).unwrap(), "-----BEGIN CA\n");
    let key = context.client_key_path.clone().unwrap();
    assert_eq!(fs::read_to_string(&key).unwrap(), "-----BEGIN KEY\n");
    assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(context.remote_options().certificate.is_some());
    for wrong in [
        ContextFile { name: "../x".into(), ..whole.clone() },
        ContextFile { server_addrs: vec![], ..whole.clone() },
        ContextFile { client_key: None, ..whole.clone() },
        ContextFile { ca_cert: "/etc/jaco/ca.crt".into(), ..whole.clone() },
        ContextFile { client_key: Some("client.key".into()), ..whole },
    ] {
        wrong.write(&path).unwrap();
        assert_eq!(expect_error(ContextFile::read(&path)).code, ErrorCode::ValidationFailed);
    }
}

#[test]
fn the_file_is_below_the_configuration_directory() {
    let both = |name: &str| match name {
        "XDG_CONFIG_HOME" => Some("/x".to_owned()),
        "HOME" => Some("/h".to_owned()),
        _ => None,
    };
    assert_eq!(default_path(&both), Some("/x/jaco/clusters.yaml".into()));
    let home = |name: &str| (name == "HOME").then(|| "/h".to_owned());
    assert_eq!(default_path(&home), Some("/h/.config/jaco/clusters.yaml".into()));
    let relative = |name: &str| (name == "XDG_CONFIG_HOME").then(|| "x".to_owned());
    assert_eq!(default_path(&relative), None);
}

#[test]
fn a_context_outlives_the_removal_of_every_node_that_it_named() {
    let mut context = context("prod");
    context.replace_node("a:7000", vec!["b:7000".into(), "c:7000".into()]);
    assert_eq!(context.server_addrs, ["b:7000", "c:7000"]);
    // An address that belongs to no node is kept, because the operator chose it.
    context.server_addrs = vec!["public.example:7000".into()];
    context.replace_node("b:7000", vec!["c:7000".into()]);
    assert_eq!(context.server_addrs, ["public.example:7000", "c:7000"]);
    // `server_name` applies only to the addresses that it was set for.
    context =
        Context { server_name: Some("n1".into()), server_addrs: vec!["a:7000".into(), "b:7000".into()], ..context };
    context.replace_node("a:7000", vec!["b:7000".into(), "c:7000".into()]);
    assert_eq!(
        (context.server_addrs.as_slice(), context.server_name.as_deref()),
        (&["b:7000".to_owned()][..], Some("n1"))
    );
    context.replace_node("b:7000", vec!["c:7000".into()]);
    assert_eq!((context.server_addrs.as_slice(), context.server_name.as_deref()), (&["c:7000".to_owned()][..], None));
}

#[test]
fn a_context_that_connects_to_nodes_learns_the_others_and_tries_live_ones_first() {
    let node = |name: &str, status: NodeState| NodeInfo {
        grpc_address: format!("{name}:7000"),
        status: status.into(),
        ..Default::default()
    };
    let nodes = [node("a", NodeState::Down), node("c", NodeState::Ready)];
    let mut direct = context("direct");
    assert_eq!([direct.learn_addresses(&nodes), direct.learn_addresses(&nodes)], [true, false]);
    assert_eq!(direct.server_addrs, ["c:7000", "a:7000", "b:7000"]);
    assert!(!context("through a gateway").learn_addresses(&nodes[1..]));
    let mut many = Vec::from_iter((0..500).map(|number| node(&format!("n{number}"), NodeState::Ready)));
    many.push(node("c", NodeState::Ready));
    direct.learn_addresses(&many);
    assert_eq!((direct.server_addrs.len(), direct.server_addrs[0].as_str()), (MAX_LEARNED_ADDRESSES + 2, "c:7000"));
}
