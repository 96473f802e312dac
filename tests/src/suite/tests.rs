use anyhow::Context;

use super::*;

/// An environment that starts as `START` says: 0 well, 1 with a skip, 2 with an error.
struct Fake<const START: u8> {
    is_dirty: bool,
}

impl<const START: u8> Shared for Fake<START> {
    fn start() -> anyhow::Result<Self> {
        match START {
            0 => Ok(Fake { is_dirty: false }),
            1 => Err(skip("no engine")),
            _ => anyhow::bail!("broken"),
        }
    }

    fn evidence(&self) -> String {
        String::new()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        anyhow::ensure!(!std::mem::take(&mut self.is_dirty), "dirty");
        Ok(())
    }
}

/// The numbers of passed and skipped cases, and the names of the failed ones.
fn counts<const START: u8>(kinds: &str, words: &[&str], is_soak: bool) -> (usize, usize, String) {
    let cases: [Case<Fake<START>>; 6] = [
        Case { name: "passes", kind: Kind::Usual, body: |_| Ok(()) },
        Case { name: "skips", kind: Kind::Usual, body: |_| Err(skip("no netem")).context("in a step") },
        Case { name: "fails", kind: Kind::Usual, body: |_| anyhow::bail!("wrong") },
        Case {
            name: "litters",
            kind: Kind::Usual,
            body: |fake| {
                fake.is_dirty = true;
                Ok(())
            },
        },
        Case { name: "timed", kind: Kind::Timed, body: |_| Ok(()) },
        Case { name: "long", kind: Kind::Soak, body: |_| Ok(()) },
    ];
    let words = words.iter().map(|word| (*word).to_owned()).collect();
    let selection = Selection { words, kinds: selection::kinds(kinds).unwrap(), only_lists: false, is_soak };
    let mut run = Run::new(selection, |_| ());
    run.suite("fake", &cases);
    (run.passed, run.skipped, run.failed.join(" "))
}

#[test]
fn a_skipped_case_does_not_count_as_passed() {
    assert_eq!(counts::<0>("", &[], false), (2, 2, "fake::fails fake::litters".to_owned()));
    assert_eq!(counts::<0>("", &["long"], true), (1, 0, String::new()));
}

#[test]
fn every_case_is_either_timed_or_untimed() {
    assert_eq!(counts::<0>("timed", &[], false), (1, 0, String::new()));
    assert_eq!(counts::<0>("untimed", &[], false), (1, 2, "fake::fails fake::litters".to_owned()));
    assert_eq!(counts::<0>("none", &[], false), (0, 0, String::new()));
    assert!(selection::kinds("timd").is_err());
}

#[test]
fn the_cases_of_a_suite_that_does_not_start_end_as_its_start_does() {
    assert_eq!(counts::<1>("", &["fake::"], false), (0, 6, String::new()));
    assert_eq!(counts::<2>("", &["passes", "timed"], false), (0, 0, "fake::passes fake::timed".to_owned()));
}
