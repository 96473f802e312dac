//! Turns a parser error into one line that says what is wrong and what to type instead.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::{advice, options};

/// Commands and options that are never suggested: a typo in a harmless command must not lead to a destructive one.
const DESTRUCTIVE: [&str; 14] = [
    "reboot",
    "--allow-quorum-loss",
    "restore",
    "recover",
    "delete",
    "down",
    "remove",
    "revoke",
    "drain",
    "rollback",
    "stop",
    "--force",
    "--yes",
    "--drop-old",
];

/// Explains a parser error in one line. `current_deployment` returns the deployment defined in the current directory.
pub fn explain(error: &clap::Error, arguments: &[OsString], current_deployment: &dyn Fn() -> Option<String>) -> String {
    let usage = error.get(ContextKind::Usage).map(ToString::to_string).unwrap_or_default();
    let command = command_of(&usage);
    let first = |kind| error.get(kind).map(values).and_then(|values| values.into_iter().next());
    let explanation = match error.kind() {
        ErrorKind::InvalidSubcommand
            if first(ContextKind::InvalidSubcommand)
                .is_some_and(|word| command == "jaco rollout" && word == "undo") =>
        {
            Some(
                "use `jaco rollback <deployment>` to roll back, or `jaco rollout abort` to abort a rollout in \
                 progress"
                    .to_owned(),
            )
        }
        ErrorKind::InvalidSubcommand
            if first(ContextKind::InvalidSubcommand)
                .is_some_and(|word| command == "jaco rollout" && word == "history") =>
        {
            Some("use `jaco history <deployment>` to list revisions".to_owned())
        }
        ErrorKind::InvalidSubcommand => first(ContextKind::InvalidSubcommand)
            .map(|word| unknown_command(&command, &word, suggestion(error, ContextKind::SuggestedSubcommand, &word))),
        ErrorKind::UnknownArgument => first(ContextKind::InvalidArg).map(|word| {
            if word.starts_with('-') {
                unknown_option(&command, &word, suggestion(error, ContextKind::SuggestedArg, &word))
            } else {
                unexpected_argument(&command, &word, arguments, &usage)
            }
        }),
        // A command that has both an argument and subcommands parses an extra word as a subcommand.
        ErrorKind::ArgumentConflict if usage.contains("/SERVICE") => {
            first(ContextKind::InvalidSubcommand).map(|word| unexpected_argument(&command, &word, arguments, &usage))
        }
        ErrorKind::MissingRequiredArgument => error
            .get(ContextKind::InvalidArg)
            .map(|missing| missing_arguments(&command, &values(missing), current_deployment)),
        ErrorKind::InvalidValue => unknown_value(error),
        _ => None,
    };
    explanation.unwrap_or_else(|| parser_text(&error.render().to_string()))
}

/// Explains what is missing when a command is run without arguments. If its `help` lists subcommands, that is a
/// subcommand; otherwise an option.
pub fn missing_input(help: &str) -> String {
    let command = command_of(help.lines().find(|line| line.starts_with("Usage:")).unwrap_or_default());
    if command == "jaco" || help.contains("<COMMAND>") {
        return "missing command; run `jaco help` to list the commands".to_owned();
    }
    format!("`{command}` requires at least one option; run `{command} --help` to list the options")
}

/// Extracts the command from a usage line, such as `jaco node drain`.
fn command_of(usage: &str) -> String {
    let words = usage.split_whitespace().skip_while(|word| *word != "jaco");
    let words: Vec<&str> = words.take_while(|word| !word.starts_with(['<', '[', '-'])).collect();
    if words.is_empty() { "jaco".to_owned() } else { words.join(" ") }
}

fn values(value: &ContextValue) -> Vec<String> {
    match value {
        ContextValue::String(text) => vec![text.clone()],
        ContextValue::Strings(texts) => texts.clone(),
        _ => Vec::new(),
    }
}

/// Returns the parser's suggestion for a mistyped word. Skips destructive commands, and words with a different first
/// letter: the parser would suggest `history` for `stop`.
fn suggestion(error: &clap::Error, kind: ContextKind, word: &str) -> Option<String> {
    let first = |word: &str| word.trim_start_matches('-').chars().next();
    let is_close = |known: &String| !DESTRUCTIVE.contains(&known.as_str()) && first(known) == first(word);
    // The best match comes last.
    values(error.get(kind)?).into_iter().rfind(is_close)
}

fn unknown_command(command: &str, word: &str, suggestion: Option<String>) -> String {
    let known = matches!(command, "jaco" | "jaco get").then(|| advice::command(word)).flatten();
    let hint = match (known, suggestion) {
        (Some(known), _) => known.to_owned(),
        (None, Some(suggestion)) => format!("did you mean `{command} {suggestion}`?"),
        (None, None) if command == "jaco" => "run `jaco help` to list the commands".to_owned(),
        (None, None) => format!("run `{command} --help` to list the commands"),
    };
    format!("unknown command `{command} {word}`; {hint}")
}

fn unknown_option(command: &str, word: &str, suggestion: Option<String>) -> String {
    let known = advice::grep_option(command, word).or(advice::option(word)).map(str::to_owned);
    let hint = known
        .or_else(|| suggest_for_option(command, word, suggestion))
        .unwrap_or_else(|| format!("run `{command} --help` to list the options"));
    format!("unknown option {word} for `{command}`; {hint}")
}

/// Suggests what to use instead of an unknown option.
fn suggest_for_option(command: &str, word: &str, suggestion: Option<String>) -> Option<String> {
    let definition = options::definition_of(command)?;
    if let Some(arguments) = options::arguments_for(&definition, word) {
        return Some(format!("pass the value as a positional argument: `{command} {arguments}`"));
    }
    let suggested = options::suggest(&definition, word, suggestion)
        .filter(|suggested| !DESTRUCTIVE.contains(&suggested.as_str()))?;
    Some(format!("did you mean {suggested}?"))
}

/// Explains a value that is not one of the allowed values. Returns `None` if the value is missing.
fn unknown_value(error: &clap::Error) -> Option<String> {
    let word = values(error.get(ContextKind::InvalidValue)?).pop().filter(|word| !word.is_empty())?;
    let argument = values(error.get(ContextKind::InvalidArg)?).pop()?;
    // An option is rendered with its placeholder: `--source <SOURCE>`, or `--build[=<WHERE>]`.
    let name = if argument.starts_with('-') { argument.split([' ', '[', '=']).next()? } else { argument.as_str() };
    let mut possible = values(error.get(ContextKind::ValidValue)?);
    let last = possible.pop()?;
    let choice = if possible.is_empty() { last } else { format!("{} or {last}", possible.join(", ")) };
    let tip =
        suggestion(error, ContextKind::SuggestedValue, &word).map(|suggested| format!("; did you mean {suggested}?"));
    Some(format!("{name} must be {choice}, not {word:?}{}", tip.unwrap_or_default()))
}

/// Explains an extra positional argument. It is often a service name, which must be written as deployment/service.
fn unexpected_argument(command: &str, word: &str, arguments: &[OsString], usage: &str) -> String {
    // The word may be the secret itself, so do not echo it.
    if command == "jaco logs purge" {
        return format!("`{command}` reads its text from a prompt, a pipe or --file, never from an argument");
    }
    let position = arguments.iter().position(|argument| argument == word).unwrap_or_default();
    let previous = position.checked_sub(1).and_then(|previous| arguments[previous].to_str()).unwrap_or_default();
    let hint = if usage.contains("/SERVICE") && !previous.is_empty() && !previous.contains(['/', '-']) {
        format!("specify a service as deployment/service: `{command} {previous}/{word}`")
    } else if command == "jaco rollback" && word.parse::<u64>().is_ok() {
        format!("specify the revision as `--to {word}`")
    } else if command.ends_with("apply") || command.ends_with("validate") {
        "pass one file or directory, and add more compose files with `-f`".to_owned()
    } else {
        format!("run `{command} --help` for usage")
    };
    format!("unexpected argument {word:?} for `{command}`; {hint}")
}

fn missing_arguments(command: &str, missing: &[String], current_deployment: &dyn Fn() -> Option<String>) -> String {
    // The parser renders a group of alternatives as `<--a <A>|--b <B>>`.
    let readable = |name: &String| match name.strip_prefix('<').and_then(|name| name.strip_suffix('>')) {
        Some(group) if group.starts_with("--") => format!("one of {}", group.replace('|', ", ")),
        _ => name.clone(),
    };
    let names = Vec::from_iter(missing.iter().map(readable)).join(" and ");
    let hint = match missing {
        [name] if name.starts_with("<DEPLOYMENT") => match current_deployment() {
            Some(deployment) => {
                format!("for the project in this directory ({deployment}), run `{command} {deployment}`")
            }
            None => "run `jaco get deployments` to list deployments".to_owned(),
        },
        [name] if name == "<REPLICA>" => "run `jaco get replicas` to list replicas".to_owned(),
        [name] if name == "<HOSTNAME>" => "run `jaco node list` to list nodes".to_owned(),
        _ => format!("run `{command} --help` for usage"),
    };
    format!("`{command}` requires {names}; {hint}")
}

/// Returns the parser's own error text and tip, without the usage block.
fn parser_text(rendered: &str) -> String {
    let lines = rendered.lines().map(str::trim);
    let lines = lines.take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more information"));
    let lines = lines.filter(|line| !line.is_empty()).map(|line| line.strip_prefix("error: ").unwrap_or(line));
    lines.collect::<Vec<_>>().join(" ")
}
