use anyhow::Context;

use super::*;

/// An environment whose startup depends on `START`: 0 succeeds, 1 skips, and 2 fails.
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

    fn diagnostics(&self) -> String {
        String::new()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        anyhow::ensure!(!std::mem::take(&mut self.is_dirty), "dirty");
        Ok(())
    }
}

/// Returns the numbers of passed and skipped cases, and the names of the failed ones.
fn counts<const START: u8>(selection: &str) -> (usize, usize, String) {
    let cases: [Case<Fake<START>>; 4] = [
        Case { name: "passes", body: |_| Ok(()) },
        Case { name: "skips", body: |_| Err(skip("no netem")).context("in a step") },
        Case { name: "fails", body: |_| anyhow::bail!("wrong") },
        Case {
            name: "litters",
            body: |fake| {
                fake.is_dirty = true;
                Ok(())
            },
        },
    ];
    let mut run = Run::new(selection.to_owned(), |_| ());
    run.suite("fake", &cases);
    (run.passed, run.skipped, run.failed.join(" "))
}

#[test]
fn a_skipped_case_does_not_count_as_passed() {
    let all = "fake::passes fake::skips fake::fails fake::litters";
    assert_eq!(counts::<0>(all), (1, 1, "fake::fails fake::litters".to_owned()));
}

#[test]
fn only_a_full_name_selects_a_case() {
    assert_eq!(counts::<0>("fake:: fails fake::passes"), (1, 0, String::new()));
    assert_eq!(counts::<2>(""), (0, 0, String::new()));
}

#[test]
fn a_skipped_or_failed_setup_applies_to_all_cases_of_the_suite() {
    assert_eq!(counts::<1>("fake::passes fake::fails"), (0, 2, String::new()));
    assert_eq!(counts::<2>("fake::passes fake::skips"), (0, 0, "fake::passes fake::skips".to_owned()));
}
