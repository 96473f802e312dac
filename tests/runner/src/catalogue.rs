//! Parses `tests/catalogue`, whose header describes the format.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};

/// All test cases, in execution order.
#[derive(Debug, Default)]
pub struct Catalogue {
    /// Seconds that each argument of `.ci/install` adds to a run on a fresh machine.
    pub fixtures: BTreeMap<String, u64>,
    /// The suites.
    pub suites: Vec<Suite>,
    /// The cases of all suites.
    pub cases: Vec<Case>,
}

/// Cases that one command runs in a shared environment.
#[derive(Debug, Default)]
pub struct Suite {
    /// The name of its steps and logs.
    pub name: String,
    /// A shell command that runs the cases listed in `$JACO_CASES`.
    pub command: String,
    /// Seconds to set up and tear down the environment.
    pub setup: u64,
    /// Fixtures that all cases of the suite need.
    pub needs: Vec<String>,
}

/// When a case runs. Each phase ends before the next one starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Does not need root. These cases run first.
    InProcess,
    /// Runs concurrently with other suites.
    Parallel,
    /// Runs alone on the machine.
    Serial,
}

/// One row of the catalogue.
#[derive(Debug)]
pub struct Case {
    /// `suite::name`.
    pub name: String,
    /// Index into [`Catalogue::suites`].
    pub suite: usize,
    /// Duration in seconds in `make test` and `make test-full`, if the case runs there.
    pub cost: Option<u64>,
    /// Duration in seconds in `make soak`, if the case runs there.
    pub soak_cost: Option<u64>,
    /// When the case runs.
    pub phase: Phase,
    /// Whether every `make test` runs the case.
    pub is_smoke: bool,
    /// Index of the earlier case whose state this case depends on.
    pub after: Option<usize>,
    /// The required fixtures, including those of the suite.
    pub needs: Vec<String>,
    /// Path prefixes. A change to a matching path selects the case.
    pub covers: Vec<String>,
}

impl Catalogue {
    /// Parses a catalogue. The error includes the number of the first invalid line.
    pub fn parse(text: &str) -> anyhow::Result<Catalogue> {
        let mut catalogue = Catalogue::default();
        let mut covers = Vec::new();
        for (index, line) in text.lines().enumerate().filter(|(_, line)| !line.trim_start().starts_with('#')) {
            catalogue.add_line(line, &mut covers).with_context(|| format!("tests/catalogue:{}", index + 1))?;
        }
        Ok(catalogue)
    }

    fn add_line(&mut self, line: &str, covers: &mut Vec<String>) -> anyhow::Result<()> {
        match Vec::from_iter(line.split_whitespace())[..] {
            [] => {}
            ["fixture", name, cost] => _ = self.fixtures.insert(name.to_owned(), seconds(cost)?),
            ["suite", name, setup, ref needs @ ..] => {
                ensure!(self.suites.iter().all(|suite| suite.name != name), "duplicate suite {name}");
                let needs = needs.iter().map(|need| self.fixture(need)).collect::<Result<_, _>>()?;
                let command = "$CARGO_TEST --test lab".to_owned();
                self.suites.push(Suite { name: name.to_owned(), command, setup: seconds(setup)?, needs });
                covers.clear();
            }
            ["run", ref command @ ..] => {
                self.suites.last_mut().context("expected a suite first")?.command = command.join(" ");
            }
            ["covers", ref paths @ ..] => *covers = paths.iter().map(|&path| path.to_owned()).collect(),
            [cost, soak_cost, name, ref options @ ..] => {
                let suite = self.suites.last().context("expected a suite first")?;
                let optional = |cost| (cost != "-").then(|| seconds(cost)).transpose();
                let case = Case {
                    name: name.to_owned(),
                    suite: self.suites.len() - 1,
                    cost: optional(cost)?,
                    soak_cost: optional(soak_cost)?,
                    phase: Phase::Parallel,
                    is_smoke: false,
                    after: None,
                    needs: suite.needs.clone(),
                    covers: covers.clone(),
                };
                self.add_case(case, options)?;
            }
            _ => bail!("expected fixture, suite, run, covers, or a case: COST SOAK_COST NAME [OPTION…]"),
        }
        Ok(())
    }

    fn add_case(&mut self, mut case: Case, options: &[&str]) -> anyhow::Result<()> {
        for option in options {
            match option.split_once('=').unwrap_or((option, "")) {
                ("smoke", "") => case.is_smoke = true,
                ("serial", "") => case.phase = Phase::Serial,
                ("in-process", "") => case.phase = Phase::InProcess,
                ("needs", fixture) => case.needs.push(self.fixture(fixture)?),
                ("after", part) => {
                    let earlier = self.cases.iter().rposition(|earlier| earlier.name.contains(part));
                    case.after = Some(earlier.with_context(|| format!("no earlier case matches {part}"))?);
                }
                _ => bail!("unknown option {option}; expected smoke, serial, in-process, needs= or after="),
            }
        }
        if let Some(earlier) = case.after.map(|index| &self.cases[index]) {
            let is_same_step = (earlier.suite, earlier.phase) == (case.suite, case.phase);
            ensure!(is_same_step, "{} must have the same suite and phase", earlier.name);
        }
        ensure!(case.cost.or(case.soak_cost).is_some(), "a case without a cost would never run");
        ensure!(self.cases.iter().all(|earlier| earlier.name != case.name), "duplicate case {}", case.name);
        self.cases.push(case);
        Ok(())
    }

    fn fixture(&self, name: &str) -> anyhow::Result<String> {
        ensure!(self.fixtures.contains_key(name), "unknown fixture {name}");
        Ok(name.to_owned())
    }
}

fn seconds(text: &str) -> anyhow::Result<u64> {
    text.parse().with_context(|| format!("expected whole seconds, found {text:?}"))
}

#[cfg(test)]
mod tests {
    use super::Catalogue;

    #[test]
    fn an_invalid_line_is_reported_with_its_number() {
        for (line, message) in [
            ("1.5 - a::two", "expected whole seconds"),
            ("- - a::two", "would never run"),
            ("1 - a::one", "duplicate case"),
            ("suite a 1", "duplicate suite"),
            ("1 - a::two seriel", "unknown option seriel"),
            ("1 - a::two needs=s4", "unknown fixture s4"),
            ("1 - a::two after=three", "no earlier case"),
            ("1 - a::two after=one serial", "same suite and phase"),
            ("1 a::two", "COST SOAK_COST NAME"),
        ] {
            let error = Catalogue::parse(&format!("# comment\nsuite a 1\n1 - a::one\n{line}")).unwrap_err();
            let error = format!("{error:#}");
            assert!(error.starts_with("tests/catalogue:4: ") && error.contains(message), "{error}");
        }
    }
}
