use super::*;
use crate::cli;
use crate::contexts::Context;

/// Environment variables as name and value pairs.
type Variables<'a> = &'a [(&'a str, &'a str)];

fn decided(arguments: &[&str], variables: Variables<'_>) -> Result<EndpointOptions, UserError> {
    let environment =
        |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned());
    let words: Vec<_> = ["jaco", "version"].iter().chain(arguments).map(Into::into).collect();
    let global = cli::parse(&words).map(|cli| cli.global).unwrap_or_else(|end| panic!("{end:?}"));
    endpoint_options(&global, given_token(&global)?.as_ref(), &environment)
}

/// Returns the selected daemon as text: `socket <path>`, `remote <servers>`, or the error code.
fn chosen(arguments: &[&str], variables: Variables<'_>) -> String {
    match decided(arguments, variables) {
        Err(error) => error.code.to_string(),
        Ok(EndpointOptions { remote: Some(remote), .. }) => format!("remote {}", remote.servers),
        Ok(EndpointOptions { socket: Some(path), remote: None }) => format!("socket {}", path.display()),
        Ok(EndpointOptions { socket: None, remote: None }) => "socket -".to_owned(),
    }
}

/// A clusters file with three contexts: `full` has both kinds of credentials, `token` only a token, and `bare` only its
/// servers.
struct Home(tempfile::TempDir);

impl Home {
    fn new(current: Option<&str>) -> Home {
        let bare = |name: &str| Context {
            sso_provider: None,
            ssh: Vec::new(),
            name: name.into(),
            server_addrs: vec![format!("{name}:7000")],
            server_name: None,
            ca_cert_path: None,
            token: None,
            client_cert_path: None,
            client_key_path: None,
        };
        let full = Context {
            server_name: Some("context-name".into()),
            ca_cert_path: Some("/context.crt".into()),
            token: Some("context-token".into()),
            client_cert_path: Some("/client.crt".into()),
            client_key_path: Some("/client.key".into()),
            ..bare("full")
        };
        let token = Context { token: Some("context-token".into()), ..bare("token") };
        let home = Home(tempfile::tempdir().unwrap());
        let clusters =
            Clusters { current_context: current.map(str::to_owned), contexts: vec![full, token, bare("bare")] };
        clusters.write(&home.0.path().join("jaco/clusters.yaml")).unwrap();
        home
    }

    fn variable(&self) -> (&str, &str) {
        ("XDG_CONFIG_HOME", self.0.path().to_str().unwrap())
    }
}

#[test]
fn the_most_explicit_setting_selects_the_daemon() {
    let home = Home::new(None);
    let xdg = home.variable();
    assert_eq!(chosen(&[], &[]), "socket -");
    assert_eq!(chosen(&[], &[xdg]), "socket -");
    assert_eq!(chosen(&["--socket", "/f"], &[("JACO_SOCKET", "/e")]), "socket /f");
    assert_eq!(chosen(&[], &[("JACO_SOCKET", "/e")]), "socket /e");
    assert_eq!(chosen(&["--server", "a:1", "--socket", "/f"], &[]), "remote a:1");
    assert_eq!(chosen(&[], &[("JACO_SERVER", "a:1"), ("JACO_SOCKET", "/e")]), "remote a:1");
    assert_eq!(chosen(&["--socket", "/f"], &[("JACO_SERVER", "a:1")]), "socket /f");
    assert_eq!(chosen(&["--context", "full"], &[xdg, ("JACO_SERVER", "a:1")]), "remote full:7000");
    assert_eq!(chosen(&[], &[xdg, ("JACO_CONTEXT", "full")]), "remote full:7000");
    assert_eq!(chosen(&["--context", "none"], &[xdg]), "usage");
    assert_eq!(chosen(&["--context", "full"], &[]), "usage", "no home");
    let home = Home::new(Some("token"));
    let xdg = home.variable();
    assert_eq!(chosen(&[], &[xdg]), "remote token:7000");
    assert_eq!(chosen(&[], &[xdg, ("JACO_SOCKET", "/e")]), "socket /e");
}

/// Covers every row of the table in docs/reference/jaco.md: command line, context, environment and fallback.
#[test]
fn remote_settings_come_from_flags_then_context_then_environment() {
    let home = Home::new(Some("full"));
    let environment = [
        home.variable(),
        ("JACO_TOKEN", "environment-token"),
        ("JACO_CA_CERT", "/environment.crt"),
        ("JACO_CA_FINGERPRINT", "environment-fingerprint"),
        ("JACO_SERVER_NAME", "environment-name"),
    ];
    let remote = |arguments: &[&str], variables: Variables<'_>| decided(arguments, variables).unwrap().remote.unwrap();
    let credentials = |arguments: &[&str], variables: Variables<'_>| {
        let choice = remote(arguments, variables);
        (choice.certificate.map(|(certificate, _)| certificate.display().to_string()), choice.token)
    };
    let token = |text: &str| (None, Some(text.to_owned()));
    let certificate = (Some("/client.crt".to_owned()), Some("context-token".to_owned()));
    let file = home.0.path().join("token");
    std::fs::write(&file, "file-token\n").unwrap();
    let file = file.to_str().unwrap();
    for context in [&["--context", "full"][..], &[]] {
        let with = |flags: &[&'static str]| [context, flags].concat();
        assert_eq!(credentials(&with(&["--token", "flag-token"]), &environment), token("flag-token"));
        assert_eq!(credentials(&[context, &["--token-file", file]].concat(), &environment), token("file-token"));
        assert_eq!(credentials(&with(&[]), &environment), certificate, "not the environment's token");
    }
    let by_variable = [&environment[..], &[("JACO_CONTEXT", "token")]].concat();
    assert_eq!(credentials(&[], &by_variable), token("context-token"));
    assert_eq!(credentials(&["--context", "token"], &environment), token("context-token"));
    assert_eq!(credentials(&["--context", "bare"], &environment), token("environment-token"));
    assert_eq!(credentials(&["--server", "a:1"], &environment), token("environment-token"));
    assert_eq!(credentials(&["--server", "a:1"], &[]), (None, None));

    let ca = |arguments: &[&str], variables: Variables<'_>| {
        let choice = remote(arguments, variables);
        (choice.ca_cert.map(|path| path.display().to_string()), choice.ca_fingerprint)
    };
    let found =
        |file: Option<&str>, fingerprint: Option<&str>| (file.map(str::to_owned), fingerprint.map(str::to_owned));
    let full = ["--context", "full"];
    assert_eq!(ca(&[&full[..], &["--ca-cert", "/f"]].concat(), &environment), found(Some("/f"), None));
    assert_eq!(ca(&[&full[..], &["--ca-cert", ""]].concat(), &environment), found(Some(""), None));
    assert_eq!(ca(&[&full[..], &["--ca-fingerprint", "f"]].concat(), &environment), found(None, Some("f")));
    assert_eq!(ca(&full, &environment), found(Some("/context.crt"), None));
    let both = found(Some("/environment.crt"), Some("environment-fingerprint"));
    assert_eq!(ca(&["--context", "bare"], &environment), both);
    assert_eq!(ca(&["--server", "a:1"], &environment), both);
    assert_eq!(ca(&["--server", "a:1"], &[]), (None, None));

    let name = |arguments: &[&str], variables: Variables<'_>| remote(arguments, variables).server_name;
    let flag = [&full[..], &["--server-name", "flag-name"]].concat();
    assert_eq!(name(&flag, &environment).as_deref(), Some("flag-name"));
    assert_eq!(name(&full, &environment).as_deref(), Some("context-name"));
    assert_eq!(name(&["--context", "bare"], &environment).as_deref(), Some("environment-name"));
    assert_eq!(name(&["--server", "a:1"], &environment).as_deref(), Some("environment-name"));
    assert_eq!(name(&["--server", "a:1"], &[]), None);
}

#[test]
fn only_a_token_on_the_command_line_requires_a_remote_daemon() {
    assert_eq!(chosen(&[], &[("JACO_TOKEN", "secret")]), "socket -");
    assert_eq!(chosen(&["--token", "t"], &[]), "usage");
    assert_eq!(chosen(&["--token", "t", "--socket", "/s"], &[]), "usage");
    assert_eq!(chosen(&["--token", "t"], &[("JACO_SOCKET", "/s")]), "usage");
    assert_eq!(chosen(&["--token", "t", "--token-file", "/f", "--server", "a:1"], &[]), "usage", "which of them?");
}
