//! Parses the result of a step from its log.
//!
//! A step passes only if its command succeeded and each planned case reported a result. A skipped test never counts as
//! passed.

#[cfg(test)]
mod tests;

const FOOTER: &str = "step ended:";

/// Returns the last line of a log. A log without this line belongs to an interrupted step.
pub fn footer(has_succeeded: bool, seconds: u64, revision: &str) -> String {
    format!("\n{FOOTER} {} {seconds} s {revision}\n", if has_succeeded { "ok" } else { "FAILED" })
}

/// Returns the lines of a log, except for the output of each test binary that passed, which would bury a failure.
pub fn without_passed_binaries(log: &str) -> Vec<&str> {
    let lines = Vec::from_iter(log.lines().filter(|line| !line.is_empty()));
    let has_passed = |binary: &&[&str]| binary.last().is_some_and(|line| line.starts_with("test result: ok"));
    let binaries = lines.chunk_by(|line, next| libtest_summary(line).is_none() && !next.starts_with("running "));
    binaries.filter(|binary| !has_passed(binary)).flatten().copied().collect()
}

/// The result of a step.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The number of tests that passed.
    pub passed: usize,
    /// The number of tests that failed.
    pub failed: usize,
    /// `name: reason` of each skipped test.
    pub skips: Vec<String>,
    /// The duration in seconds.
    pub seconds: u64,
    /// The revision that was tested.
    pub revision: String,
    /// Why the step failed. Empty if it passed.
    pub errors: Vec<String>,
}

impl Outcome {
    /// Evaluates a log. If the content of `tests/allowed-skips` is given, any unlisted skip is an error.
    pub fn of(log: &str, cases: &[String], allowed_skips: Option<&str>) -> Outcome {
        // Tests print concurrently, so a skip may follow other output on its line.
        let skips = log.lines().flat_map(|line| line.split("SKIPPED ").skip(1)).map(str::to_owned).collect();
        let mut outcome = Outcome { skips, ..Outcome::default() };
        outcome.read_footer(log);
        let summaries = Vec::from_iter(log.lines().filter_map(libtest_summary));
        if summaries.is_empty() {
            outcome.count_cases(log, cases);
        } else {
            outcome.count_libtest(&summaries);
        }
        if outcome.failed > 0 {
            outcome.errors.push(format!("{} of its tests failed", outcome.failed));
        }
        for name in outcome.skips.iter().map(|skip| skipped_name(skip)) {
            if allowed_skips.is_some_and(|allowed| allowed.lines().all(|line| line != name)) {
                outcome.errors.push(format!("{name} was skipped, and is not in tests/allowed-skips"));
            }
        }
        outcome
    }

    fn read_footer(&mut self, log: &str) {
        let footer = log.lines().rev().find_map(|line| line.strip_prefix(FOOTER)).unwrap_or_default();
        let [result, seconds, _, revision] = Vec::from_iter(footer.split_whitespace())[..] else {
            return self.errors.push("it did not finish".to_owned());
        };
        self.seconds = seconds.parse().unwrap_or_default();
        revision.clone_into(&mut self.revision);
        if result != "ok" {
            self.errors.push("its command failed".to_owned());
        }
    }

    fn count_cases(&mut self, log: &str, cases: &[String]) {
        for case in cases {
            if log.contains(&format!("test {case} ... FAILED")) {
                self.failed += 1;
            } else if log.contains(&format!("test {case} ... ok")) {
                self.passed += 1;
            } else if self.skips.iter().all(|skip| skipped_name(skip) != case) {
                self.errors.push(format!("{case} reported no result"));
            }
        }
    }

    fn count_libtest(&mut self, summaries: &[Summary]) {
        let passed: usize = summaries.iter().map(|summary| summary.passed).sum();
        // libtest counts a test that skips itself as passed.
        self.passed = passed.saturating_sub(self.skips.len());
        self.failed = summaries.iter().map(|summary| summary.failed).sum();
        if passed + self.failed == 0 {
            self.errors.push("it ran no test".to_owned());
        }
    }
}

struct Summary {
    passed: usize,
    failed: usize,
}

/// Parses `test result: ok. 3 passed; 0 failed; …`.
fn libtest_summary(line: &str) -> Option<Summary> {
    let mut numbers = line.strip_prefix("test result: ")?.split(' ').filter_map(|word| word.parse().ok());
    Some(Summary { passed: numbers.next()?, failed: numbers.next()? })
}

fn skipped_name(skip: &str) -> &str {
    skip.split_once(": ").map_or(skip, |(name, _)| name)
}
