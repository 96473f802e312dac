//! Compares today's interface with the record of the releases, in `tests/released/interface`.
//!
//! An item is one line, `subject: fact`. A fact that begins with `must` restricts the user: it may go, but must not be
//! added to what was released. Any other fact is an offer: it may be added, but must not go.
//!
//! `jaco` and `jacod` are programs without a library, so the unit tests of each include this file as a module.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

const ADVICE: &str = "\
    Programs that were written against a release rely on these items. Keep each one working as it did: put a new \
    name, type or meaning beside the old one. Do not edit the record; see tests/released/README.md.";

/// One part of the interface, as the code has it today.
#[derive(Default)]
pub(crate) struct Interface {
    lines: BTreeSet<String>,
    implied: BTreeSet<String>,
    /// Each line that restricts, with the subjects that a program must use to be affected by it.
    restrictions: BTreeMap<String, Vec<String>>,
}

impl Interface {
    /// Adds an offer.
    pub(crate) fn offer(&mut self, subject: &str, fact: &str) {
        self.lines.insert(format!("{subject}: {fact}"));
    }

    /// Adds an offer that follows from another one. It keeps a released line true, but is not recorded itself.
    pub(crate) fn imply(&mut self, subject: &str, fact: &str) {
        self.implied.insert(format!("{subject}: {fact}"));
    }

    /// Adds `subject: must <duty>`. As a new line it is a break if all of the subjects in `affected` were released.
    pub(crate) fn restrict(&mut self, subject: &str, duty: &str, affected: &[&str]) {
        let line = format!("{subject}: must {duty}");
        self.restrictions.insert(line.clone(), affected.iter().map(|subject| (*subject).to_owned()).collect());
        self.lines.insert(line);
    }

    /// Fails if this breaks the record in `file`. Otherwise `JACO_BLESS=release` adds today's lines to the record.
    pub(crate) fn check(&self, file: &str) {
        let name = format!("tests/released/interface/{file}");
        let path = in_repository(&name);
        // Not any value: `JACO_BLESS=1 cargo test` renews golden files, and must not release anything by the way.
        let is_release = std::env::var("JACO_BLESS").is_ok_and(|value| value == "release");
        let text = if path.exists() { fs::read_to_string(&path).unwrap() } else { String::new() };
        assert!(is_release || !text.is_empty(), "{name} is missing or empty; see tests/released/README.md");
        let released: BTreeSet<&str> = text.lines().collect();
        let breaks = self.breaks(&released);
        assert!(breaks.is_empty(), "the code breaks the interface in {name}:\n{}\n{ADVICE}", breaks.join("\n"));
        if is_release {
            fs::write(&path, self.added_to(&released)).unwrap();
        }
    }

    fn breaks(&self, released: &BTreeSet<&str>) -> Vec<String> {
        let mut breaks = Vec::new();
        for line in released {
            let (subject, fact) = parts(line);
            if fact.starts_with("must ") || self.lines.contains(*line) || self.implied.contains(*line) {
                continue;
            }
            let today = self.lines.iter().map(|line| parts(line)).filter(|(other, _)| *other == subject);
            let facts: Vec<&str> = today.map(|(_, fact)| fact).collect();
            if facts.is_empty() {
                breaks.push(format!("  gone     {line}"));
            } else {
                breaks.push(format!("  changed  {line} (today: {})", facts.join("; ")));
            }
        }
        let subjects: BTreeSet<&str> = released.iter().map(|line| parts(line).0).collect();
        for (line, affected) in &self.restrictions {
            if !released.contains(line.as_str()) && affected.iter().all(|subject| subjects.contains(subject.as_str())) {
                breaks.push(format!("  new duty {line}"));
            }
        }
        breaks
    }

    fn added_to(&self, released: &BTreeSet<&str>) -> String {
        let mut lines = released.clone();
        lines.extend(self.lines.iter().map(String::as_str));
        lines.into_iter().flat_map(|line| [line, "\n"]).collect()
    }
}

/// The subject and the fact of a line.
fn parts(line: &str) -> (&str, &str) {
    line.split_once(": ").unwrap_or_else(|| panic!("{line:?} is not of the form `subject: fact`"))
}

/// The absolute form of a path that begins at the root of the repository.
pub(crate) fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join(path)
}

#[test]
fn an_offer_may_be_added_but_not_removed_or_changed() {
    let mut today = Interface::default();
    today.offer("a", "string");
    today.imply("a", "string or null");
    today.offer("b", "integer");
    assert!(today.breaks(&["a: string", "a: string or null"].into()).is_empty());
    assert_eq!(
        today.breaks(&["b: string", "c: list"].into()),
        ["  changed  b: string (today: integer)", "  gone     c: list"]
    );
}

#[test]
fn a_restriction_may_be_removed_but_not_added_to_what_was_released() {
    let mut today = Interface::default();
    today.offer("old", "command");
    today.restrict("old --a", "be given", &["old"]);
    today.restrict("new --a", "be given", &["new"]);
    assert_eq!(today.breaks(&["old: command"].into()), ["  new duty old --a: must be given"]);
    assert!(today.breaks(&["old: command", "old --a: must be given", "old --b: must be given"].into()).is_empty());
}

#[test]
fn a_release_only_adds_lines() {
    let mut today = Interface::default();
    today.offer("b", "string");
    today.imply("b", "string or null");
    assert_eq!(today.added_to(&["c: list", "a: must be given"].into()), "a: must be given\nb: string\nc: list\n");
}
