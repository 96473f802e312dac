//! Lists the services, calls, messages, fields and enum values of the `.proto` files.
//!
//! It has its own parser, because using the protobuf compiler in a test would mean building that compiler a second
//! time. An unknown statement fails the test.

use std::collections::BTreeSet;
use std::fs;

use super::record::{Interface, in_repository};

pub fn interface() -> Interface {
    let mut reader = Reader::default();
    for entry in fs::read_dir(in_repository("proto/jaco/v1")).unwrap() {
        reader.read_file(&fs::read_to_string(entry.unwrap().path()).unwrap());
    }
    let compiled: BTreeSet<String> = jaco_proto::CALLS.iter().map(|(path, _)| (*path).to_owned()).collect();
    let differences: Vec<&String> = compiled.symmetric_difference(&reader.calls).collect();
    assert!(differences.is_empty(), "these calls are either in the files or compiled, but not both: {differences:?}");
    reader.interface
}

#[derive(Default)]
struct Reader {
    interface: Interface,
    /// The RPC paths, such as `/jaco.v1.Cluster/Status`.
    calls: BTreeSet<String>,
    package: String,
    /// The keyword and name of each block that is open.
    blocks: Vec<(String, String)>,
}

impl Reader {
    fn read_file(&mut self, text: &str) {
        let lines: Vec<&str> = text.lines().map(|line| line.split_once("//").map_or(line, |(code, _)| code)).collect();
        for statement in lines.join(" ").split_inclusive([';', '{', '}']) {
            let spaced = statement.replace([';', '(', ')'], " ").replace('{', " {").replace('=', " = ");
            // Options such as `[deprecated = true]` do not change the messages.
            let words: Vec<&str> = spaced.split_whitespace().take_while(|word| !word.starts_with('[')).collect();
            self.read_statement(&words);
        }
        assert!(self.blocks.is_empty(), "{:?} is not closed", self.blocks);
    }

    fn read_statement(&mut self, words: &[&str]) {
        let scope = self.scope();
        match words {
            [] | ["syntax", "=", "\"proto3\""] | ["import" | "option" | "reserved", ..] => {}
            ["package", name] => self.package = (*name).to_owned(),
            [keyword @ ("service" | "message" | "enum" | "oneof"), name, "{"] => {
                self.interface.offer(&format!("{scope}.{name}"), keyword);
                self.blocks.push(((*keyword).to_owned(), (*name).to_owned()));
            }
            ["}"] => drop(self.blocks.pop()),
            ["rpc", name, signature @ ..] => {
                self.interface.offer(&format!("{scope}/{name}"), &format!("call, takes {}", signature.join(" ")));
                self.calls.insert(format!("/{scope}/{name}"));
            }
            [name, "=", number] => self.interface.offer(&format!("{scope}.{name}"), &format!("value {number}")),
            [label_and_type @ .., name, "=", number] if number.parse::<u32>().is_ok() => {
                let mut fact = format!("field {number}, {}", label_and_type.join(" "));
                if let Some((_, group)) = self.blocks.last().filter(|(keyword, _)| keyword == "oneof") {
                    fact += &format!(", in oneof {group}");
                }
                self.interface.offer(&format!("{scope}.{name}"), &fact);
            }
            _ => panic!("the statement {:?} in {scope} is unknown; extend {}", words.join(" "), file!()),
        }
    }

    /// The full name of the open block. The fields of a `oneof` belong to its message.
    fn scope(&self) -> String {
        let names = self.blocks.iter().filter(|(keyword, _)| keyword != "oneof").map(|(_, name)| name.as_str());
        Vec::from_iter(std::iter::once(self.package.as_str()).chain(names)).join(".")
    }
}
