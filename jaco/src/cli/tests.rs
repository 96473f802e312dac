use super::*;

fn parsed(line: &str) -> Cli {
    let words: Vec<OsString> = line.split_whitespace().map(Into::into).collect();
    parse(&words).unwrap_or_else(|end| panic!("{line}: {end:?}"))
}

fn usage_error(line: &str) -> String {
    let words: Vec<OsString> = line.split_whitespace().map(Into::into).collect();
    match parse(&words) {
        Err(ParseExit::Usage { error, .. }) => {
            assert_eq!(error.code, ErrorCode::Usage);
            assert!(!error.message.contains('\n'), "{}", error.message);
            error.message
        }
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn the_definition_is_sound() {
    definition().debug_assert();
}

#[test]
fn the_synopsis_of_a_man_page_is_the_usage_line() {
    let directory = tempfile::tempdir().unwrap();
    write_manual(directory.path()).unwrap();
    let page = std::fs::read_to_string(directory.path().join("jaco-node-drain.1")).unwrap();
    assert!(page.contains("\\fBjaco node drain\\fR [OPTIONS] <HOSTNAME>\n"), "{page}");
}

#[test]
fn a_bare_command_asks_for_a_subcommand_only_if_it_has_any() {
    for line in ["jaco", "jaco node", "jaco backup"] {
        assert!(usage_error(line).starts_with("missing command"), "{line}");
    }
    let error = usage_error("jaco backup configure");
    assert!(error.starts_with("`jaco backup configure` requires at least one option"), "{error}");
}

#[test]
fn every_global_flag_works_before_and_after_the_command() {
    let flags = [
        "-o json",
        "-ojson",
        "--output json",
        "--output=json",
        "--format json",
        "--context c",
        "--server h:1",
        "--token t",
        "--token-file f",
        "--server-name n",
        "--ca-cert p",
        "--ca-fingerprint f",
        "--socket /s",
        "--timeout 5s",
        "-q",
        "--quiet",
        "-v",
        "--verbose",
        "--log-level info",
    ];
    for flag in flags {
        let forms = [
            format!("jaco {flag} get deployments"),
            format!("jaco get {flag} deployments"),
            format!("jaco get deployments {flag}"),
        ];
        let results: Vec<String> = forms.iter().map(|line| format!("{:?}", parsed(line).global)).collect();
        assert_ne!(results[0], format!("{:?}", parsed("jaco get deployments").global), "{flag} does nothing");
        assert!(results.iter().all(|result| *result == results[0]), "{flag}: {results:#?}");
    }
}

#[test]
fn every_command_of_the_contract_parses() {
    let lines = [
        "jaco cluster init --name prod --no-systemd-enable --socket /s",
        "jaco cluster status",
        "jaco apply jaco.yaml --compose a.yml --compose b.yml --profile p --profile q --strict --wait",
        "jaco apply jaco.yaml --dry-run --exit-code",
        "jaco apply",
        "jaco apply -f compose.yml -f compose.prod.yml",
        "jaco up -d --remove-orphans",
        "jaco down shop",
        "jaco ls",
        "jaco ps",
        "jaco ps -a shop/web",
        "jaco get pods",
        "jaco status",
        "jaco status shop/web -w",
        "jaco status --watch",
        "jaco get deployments",
        "jaco get deployment shop --revision 3",
        "jaco get replicas --deployment shop --service web",
        "jaco get replica shop-web-0",
        "jaco get routes --domain a.example",
        "jaco get route a.example",
        "jaco history shop",
        "jaco rollback shop --to 3 --wait",
        "jaco rollback shop --dry-run",
        "jaco delete shop --wait",
        "jaco logs shop/web -f --since 1h30m --tail 10",
        "jaco logs shop -n 10",
        "jaco logs shop-web-0",
        "jaco logs shop --since 2027-01-01T00:05Z --until 1h --revision 1 --grep -x -E -i --field a=1 --field b=2 -t",
        "jaco logs purge shop/web --file key",
        "jaco logs purge shop --all",
        "jaco validate",
        "jaco validate shop/",
        "jaco validate --jaco jaco.yaml",
        "jaco validate --compose compose.yml",
        "jaco version",
        "jaco completions bash",
        "jaco node status",
        "jaco node status n1",
        "jaco node log-level debug",
        "jaco node issue-join-token --show-ca --ttl 1h",
        "jaco node join --peer h:7000 --token t --no-systemd-enable --socket /s",
        "jaco node list",
        "jaco node drain n1 --no-wait",
        "jaco node uncordon n1",
        "jaco node uncordon n1 --no-wait",
        "jaco node accept-data n1",
        "jaco node reset",
        "jaco node remove n1 --force --no-wait",
        "jaco token issue --name ci --role viewer --allow-privileged --certificate dir",
        "jaco token issue --name ci --deployment shop --deployment blog",
        "jaco whoami",
        "jaco token revoke ci",
        "jaco token list",
        "jaco context list",
        "jaco context use prod",
        "jaco context import prod.yaml",
        "jaco cluster init --context-file prod.yaml",
        "jaco doctor",
    ];
    for line in lines {
        parsed(line);
    }
}

#[test]
fn wrong_command_lines_are_one_line_usage_errors() {
    assert!(usage_error("jaco -o xml status").contains("xml"));
    assert!(usage_error("jaco status --timeout 5").contains("not a duration"));
    assert!(usage_error("jaco aply x").contains("apply"));
    assert!(usage_error("jaco apply a --exit-code").contains("--dry-run"));
    assert!(usage_error("jaco apply a --dry-run --wait").contains("--wait"));
    assert!(usage_error("jaco rollback d --dry-run --wait").contains("--wait"));
    assert!(usage_error("jaco logs shop/").contains("deployment/service"));
    assert!(usage_error("jaco status a/b/c").contains("a/b/c"));
    assert!(usage_error("jaco completions tcsh").contains("tcsh"));
    assert!(usage_error("jaco node log-level loud").contains("loud"));
    assert!(usage_error("jaco token issue").contains("--name"));
    assert!(usage_error("jaco token issue --name a --role root").contains("root"));
    assert!(usage_error("jaco node join").contains("--peer"));
    assert!(usage_error("jaco status --server a:1 --context b").contains("--context"));
    assert!(usage_error("jaco").contains("command"));
}

#[test]
fn help_and_version_are_no_errors() {
    let words = |line: &str| line.split_whitespace().map(OsString::from).collect::<Vec<_>>();
    assert!(matches!(parse(&words("jaco --help")), Err(ParseExit::Print(text)) if text.contains("Usage:")));
    for line in ["jaco --version", "jaco -V"] {
        assert!(matches!(parse(&words(line)), Err(ParseExit::Print(text)) if text == format!("{VERSION}\n")), "{line}");
    }
}

/// Returns every command, including hidden ones, with its full name, such as `jaco node drain`.
fn commands() -> Vec<(String, clap::Command)> {
    fn below(path: &str, command: &clap::Command, found: &mut Vec<(String, clap::Command)>) {
        for child in command.get_subcommands().filter(|child| child.get_name() != "help") {
            let path = format!("{path} {}", child.get_name());
            below(&path, child, found);
            found.push((path, child.clone()));
        }
    }
    let mut found = Vec::new();
    below("jaco", &definition(), &mut found);
    found
}

#[test]
fn every_help_fits_80_columns_and_can_be_requested_in_three_ways() {
    let help = |line: &str| {
        let words: Vec<OsString> = line.split_whitespace().map(Into::into).collect();
        match parse(&words) {
            Err(ParseExit::Print(text)) => text,
            other => panic!("{line}: {other:?}"),
        }
    };
    let mut texts = vec![("jaco".to_owned(), help("jaco help"))];
    assert_eq!((help("jaco -h"), help("jaco --help")), (texts[0].1.clone(), texts[0].1.clone()));
    for (path, _) in commands() {
        let words = path.strip_prefix("jaco ").unwrap();
        let text = help(&format!("jaco help {words}"));
        assert_eq!(help(&format!("{path} -h")), text, "{path}");
        let whole = help(&format!("{path} --help"));
        assert!(
            whole.contains("--ca-cert") && !text.contains("--ca-cert"),
            "{path}: one has the options of every command"
        );
        texts.extend([(path.clone(), text), (path, whole)]);
    }
    for (path, text) in texts {
        for line in text.lines() {
            assert!(line.chars().count() <= 80, "{path}: {line}");
        }
    }
}

#[test]
fn on_a_terminal_every_help_fits_and_keeps_its_words_and_commands_whole() {
    let paths = commands().into_iter().map(|(path, _)| path).chain(["jaco".to_owned()]);
    for line in paths.flat_map(|path| [format!("{path} -h"), format!("{path} --help")]) {
        let words: Vec<OsString> = line.split(' ').map(Into::into).collect();
        let parsed_help = definition().try_get_matches_from(&words).unwrap_err();
        let piped = help(&parsed_help, &words, None);
        for columns in [200, 60] {
            let screen = Screen::plain(columns, 24);
            let text = help(&parsed_help, &words, Some(screen));
            assert!(text.split_whitespace().eq(piped.split_whitespace()), "{line}:\n{text}");
            for row in text.lines() {
                let is_command = row.trim_start_matches("Usage:").trim_start().starts_with("jaco ");
                let limit = if is_command { 80 } else { screen.text_width() };
                assert!(console::measure_text_width(row) <= limit, "{line} at {columns}: {row}");
                assert_eq!(row.matches('`').count() % 2, 0, "{line} at {columns}: {row}");
            }
        }
    }
}

#[test]
fn the_overview_has_every_command_once_and_no_hidden_one() {
    let Err(ParseExit::Print(overview)) = parse(&["jaco".into(), "help".into()]) else { panic!("no help") };
    for command in definition().get_subcommands() {
        let line = format!("\n  {:<13}", command.get_name());
        let expected = usize::from(!command.is_hide_set());
        assert_eq!(overview.matches(&line).count(), expected, "{}: {overview}", command.get_name());
    }
}

#[test]
fn destructive_commands_are_never_suggested() {
    let words = ["restor", "restart", "restores", "delet", "deletee", "recove", "rollbak", "remov", "drian", "revok"];
    let harmful = ["restore", "delete", "recover", "rollback", "remove", "drain", "revoke"];
    let mut groups: Vec<String> = commands()
        .into_iter()
        .filter(|(_, command)| command.has_subcommands() && command.get_positionals().next().is_none())
        .map(|(path, _)| path)
        .collect();
    groups.push("jaco".to_owned());
    for (path, word) in groups.iter().flat_map(|path| words.map(|word| (path, word))) {
        if path == "jaco" && definition().find_subcommand(word).is_some() {
            continue;
        }
        let message = usage_error(&format!("{path} {word}"));
        let suggested = harmful.iter().find(|command| message.contains(&format!("did you mean `{path} {command}`")));
        assert_eq!(suggested, None, "{message}");
    }
    assert!(!usage_error("jaco node remove n1 --forc").contains("--force"));
}

#[test]
fn an_argument_that_is_written_as_an_option_gets_the_usage() {
    assert_eq!(
        usage_error("jaco volume move shop/db --to n2"),
        "unknown option --to for `jaco volume move`; pass the value as a positional argument: \
         `jaco volume move <VOLUME> <NODE>`"
    );
    for (line, usage) in [
        ("jaco volume mv shop/db --to=n2", "`jaco volume move <VOLUME> <NODE>`"),
        ("jaco delete --deployment shop", "`jaco delete <DEPLOYMENT>`"),
        ("jaco logs shop --service web", "DEPLOYMENT[/SERVICE]|REPLICA"),
    ] {
        assert!(usage_error(line).contains(usage), "{}", usage_error(line));
    }
}

#[test]
fn of_several_similar_commands_the_closest_is_suggested() {
    for word in ["stauts", "statsu", "staus"] {
        let text = usage_error(&format!("jaco {word}"));
        assert!(text.ends_with("did you mean `jaco status`?"), "{text}");
    }
}

#[test]
fn global_option_is_suggested_only_for_a_typo_or_a_prefix() {
    for (line, expected) in [
        ("jaco status --sever a:1", "--server"),
        ("jaco status --tokn t", "--token"),
        ("jaco status --tok t", "--token"),
        ("jaco status --time 5s", "--timeout"),
        ("jaco status --server-n a", "--server-name"),
        ("jaco status --fromat json", "--format"),
        ("jaco get replicas --ser web", "--service"),
    ] {
        assert!(usage_error(line).ends_with(&format!("did you mean {expected}?")), "{}", usage_error(line));
    }
    for line in ["jaco --to a", "jaco backup --to a", "jaco apply --conf a", "jaco history shop --service web"] {
        assert!(usage_error(line).ends_with("--help` to list the options"), "{}", usage_error(line));
    }
}

#[test]
fn invalid_value_lists_the_valid_ones_and_suggests_the_closest() {
    for (line, expected) in [
        (
            "jaco logs shop --source ingres",
            "--source must be containers, ingress or builds, not \"ingres\"; did you mean ingress?",
        ),
        ("jaco apply --build=x", "--build must be node or local, not \"x\""),
        ("jaco completions tcsh", "<SHELL> must be bash, zsh or fish, not \"tcsh\""),
    ] {
        assert_eq!(usage_error(line), expected);
    }
    assert!(usage_error("jaco logs shop --source").starts_with("a value is required"));
}

#[test]
fn json_output_is_detected_on_an_invalid_command_line() {
    let json = |line: &str| requests_json(&line.split_whitespace().map(OsString::from).collect::<Vec<_>>());
    assert!(json("jaco -o json nonsense") && json("jaco nonsense --format=json") && json("jaco -ojson x"));
    assert!(!json("jaco -o yaml nonsense") && !json("jaco json"));
}
