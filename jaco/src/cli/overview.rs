//! Renders the top-level help of `jaco`, with the commands grouped by purpose.

use clap::Command;

/// The heading of each group, and its commands in display order. Names that match no command are skipped.
const GROUPS: [(&str, &[&str]); 5] = [
    (
        "Deploy and update",
        &[
            "apply", "git", "scale", "restart", "stop", "start", "rollout", "rollback", "history", "job", "delete",
            "validate",
        ],
    ),
    (
        "Monitor and troubleshoot",
        &["status", "ui", "logs", "top", "alert", "events", "get", "network", "explain", "audit"],
    ),
    (
        "Work with containers and data",
        &["exec", "run", "cp", "port-forward", "volume", "image", "push", "secret", "sandbox"],
    ),
    (
        "Manage the cluster",
        &[
            "doctor",
            "cluster",
            "node",
            "token",
            "sso",
            "certificate",
            "floating-ip",
            "dns",
            "registry",
            "backup",
            "restore",
            "self-upgrade",
            "debug",
        ],
    ),
    ("Client commands", &["context", "login", "completions", "help", "version", "whoami"]),
];

const EXAMPLES: &str = "\
\
Examples:
  jaco apply --wait              deploy the compose file in this directory
  jaco status shop               show the status of the deployment shop
  jaco logs shop/web -f          follow the logs of its web service

`jaco help <command>` shows a command's options. `jaco <command> --help` also
shows the global options: -o json, --context, --server, --timeout, …
";

/// Returns the help text, at most 80 columns wide.
pub fn text(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let mut text = format!("{about}\n\nUsage: jaco <command> [options]\n\n");
    let grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
    let ungrouped: Vec<&str> =
        command.get_subcommands().map(Command::get_name).filter(|name| !grouped.contains(name)).collect();
    let groups = GROUPS.iter().map(|(title, names)| (*title, *names)).chain([("More", ungrouped.as_slice())]);
    for (title, names) in groups {
        let lines: String = names.iter().filter_map(|name| line(command, name)).collect();
        if !lines.is_empty() {
            text += &format!("{title}:\n{lines}\n");
        }
    }
    text + EXAMPLES
}

fn line(command: &Command, name: &str) -> Option<String> {
    // The parser adds this command itself, after this text is rendered.
    if name == "help" {
        return Some(entry(name, "Show help for a command"));
    }
    let command = command.find_subcommand(name).filter(|command| !command.is_hide_set())?;
    Some(entry(name, &command.get_about()?.to_string()))
}

fn entry(name: &str, about: &str) -> String {
    format!("  {name:<13}{about}\n")
}
