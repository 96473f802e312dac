//! Lists the JSON keys that each command prints and the keys of the client's files. Also finds JSON output that these
//! lists would miss.
//!
//! `tests/released/outputs.txt` names the type that each command prints. The keys come from the types.

use std::collections::BTreeSet;

use clap::Command;

use super::record::{Interface, in_repository};
use super::serde_keys::{Direction, Keys};
use super::source::Source;
use crate::view::facts::{Label, Labels};
use crate::view::simple::{Listing, Sentence};

const TABLE: &str = "tests/released/outputs.txt";

/// The files that `jaco` writes and reads, with their types.
const FILES: [(&str, &str); 3] =
    [("clusters file", "Clusters"), ("context file", "ContextFile"), ("index of a backup", "set::Index")];

/// These views serialize as the `view::facts` struct that they wrap, so `outputs.txt` names that struct instead.
const WRAPPERS: [&str; 2] = ["Sentence", "Listing"];

/// The archive that `jaco debug` writes is exempt: it is meant for people, and its format may change.
const DEBUG_ARCHIVE: &str = "jaco/src/command/debug.rs";

/// Parses `outputs.txt`: each output's name, and its Rust type if it has a JSON form.
fn table() -> Vec<(String, Option<String>)> {
    let text = std::fs::read_to_string(in_repository(TABLE)).unwrap();
    let row = |line: &str| {
        let (output, view) = line.split_once(" = ").unwrap_or_else(|| panic!("{TABLE}: {line:?} has no ` = `"));
        (output.to_owned(), (view != "-").then(|| view.to_owned()))
    };
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(row).collect()
}

fn printed_keys(source: &Source) -> Keys<'_> {
    let mut keys = Keys::new(source, Direction::Written);
    for (output, view) in table() {
        if let Some(view) = view {
            keys.add(&output, &view);
        }
    }
    keys
}

fn file_keys(source: &Source) -> Keys<'_> {
    let mut keys = Keys::new(source, Direction::Read);
    for (file, content) in FILES {
        keys.add(file, content);
    }
    keys
}

pub fn printed(source: &Source) -> Interface {
    printed_keys(source).interface
}

pub fn files(source: &Source) -> Interface {
    file_keys(source).interface
}

/// Returns the commands, types and files whose JSON the recorded interface would miss, each with advice.
pub fn gaps(source: &Source, program: &Command) -> Vec<String> {
    let mut gaps = Vec::new();
    let mut listed = BTreeSet::new();
    for (output, _) in table() {
        let words = output.split(' ').take_while(|word| !word.starts_with('('));
        match main_spelling(program, words) {
            Some(command) => drop(listed.insert(command)),
            None => gaps.push(format!("{TABLE} has a line for `{output}`, which is no command")),
        }
    }
    for command in runnable(program, program.get_name()) {
        if !listed.contains(&command) {
            gaps.push(format!("`{command}` has no line in {TABLE}: name the type that it prints"));
        }
    }
    let reached = &printed_keys(source).reached | &file_keys(source).reached;
    for definition in &source.definitions {
        let (file, name) = (definition.file.as_path(), definition.name.as_str());
        if !reached.contains(&(file, name)) && !WRAPPERS.contains(&name) {
            gaps.push(format!(
                "type {name} in {} is not part of any listed output: add the command that prints it to {TABLE}",
                file.display()
            ));
        }
    }
    for file in source.untyped.iter().filter(|file| !file.ends_with(DEBUG_ARCHIVE)) {
        gaps.push(format!("{} makes JSON without a type: use a struct that derives `Serialize`", file.display()));
    }
    gaps
}

/// Resolves aliases in a command path. A renamed command keeps its line in `outputs.txt` under the old name, which is
/// then an alias.
fn main_spelling<'a>(program: &Command, words: impl Iterator<Item = &'a str>) -> Option<String> {
    let (mut command, mut names) = (program, vec![program.get_name()]);
    for word in words {
        command = command.find_subcommand(word)?;
        names.push(command.get_name());
    }
    Some(names.join(" "))
}

/// Returns this command and all its subcommands, except those that require a subcommand.
fn runnable(command: &Command, words: &str) -> Vec<String> {
    let below = command.get_subcommands().flat_map(|next| runnable(next, &format!("{words} {}", next.get_name())));
    below.chain((!command.is_subcommand_required_set()).then(|| words.to_owned())).collect()
}

#[test]
fn a_wrapper_prints_its_facts_and_nothing_else() {
    let label = || Label { name: "zone".to_owned(), value: "a".to_owned() };
    let sentence = Sentence::new("Labelled.".to_owned(), "zone", &label());
    assert_eq!(serde_json::to_string(&sentence).unwrap(), r#"{"name":"zone","value":"a"}"#);
    let listing = Listing::new(|labels| Labels { labels }, ["LABEL"], [(label(), ["zone".to_owned()])].into_iter());
    assert_eq!(serde_json::to_string(&listing).unwrap(), r#"{"labels":[{"name":"zone","value":"a"}]}"#);
    assert_eq!(serde_saphyr::to_string(&sentence).unwrap(), "name: zone\nvalue: a\n");
}
