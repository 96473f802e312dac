//! Reads which measurements to run, and for how many rounds. Only [`Settings::from_environment`] does I/O.

use std::num::NonZeroUsize;
use std::time::Duration;

use anyhow::{Context, ensure};

/// The settings of one part of a run.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    /// `BENCH_QUICK`: fewer and shorter rounds.
    pub(crate) quick: bool,
    /// `BENCH_ROUNDS`: the number of paired rounds.
    pairs: Option<NonZeroUsize>,
    /// The selected measurements of the part; empty to run all.
    selected: Vec<String>,
}

impl Settings {
    /// Reads the settings that all parts share.
    pub(crate) fn from_environment() -> anyhow::Result<Settings> {
        let pairs = std::env::var("BENCH_ROUNDS").ok().map(|text| text.parse::<NonZeroUsize>()).transpose();
        Ok(Settings {
            quick: std::env::var_os("BENCH_QUICK").is_some_and(|value| value != "0"),
            pairs: pairs.context("BENCH_ROUNDS must be a number of at least 1")?,
            selected: Vec::new(),
        })
    }

    /// Returns the settings for a part, or `None` if the arguments do not select it.
    pub(crate) fn for_part(&self, part: char, arguments: &[String]) -> Option<Settings> {
        if arguments.is_empty() || arguments.contains(&part.to_string()) {
            return Some(self.clone());
        }
        let prefix = format!("{part}:");
        let selected: Vec<String> =
            arguments.iter().filter_map(|argument| argument.strip_prefix(&prefix)).map(str::to_owned).collect();
        (!selected.is_empty()).then(|| Settings { selected, ..self.clone() })
    }

    /// Whether this measurement of the part is selected.
    pub(crate) fn wants(&self, measurement: &str) -> bool {
        self.selected.is_empty() || self.selected.iter().any(|selected| selected == measurement)
    }

    /// Returns `full`, or `quick` in a quick run.
    pub(crate) fn rounds(&self, full: usize, quick: usize) -> usize {
        if self.quick { quick } else { full }
    }

    /// Like [`Settings::rounds`], but for paired rounds, whose number `BENCH_ROUNDS` overrides.
    pub(crate) fn pairs(&self, full: usize, quick: usize) -> usize {
        self.pairs.map_or(self.rounds(full, quick), NonZeroUsize::get)
    }

    /// Returns a duration of `full` seconds, or `quick` seconds in a quick run.
    pub(crate) fn seconds(&self, full: f64, quick: f64) -> Duration {
        Duration::from_secs_f64(if self.quick { quick } else { full })
    }
}

/// Rejects an argument that names neither one of the `parts` nor one of a part's `measurements`.
pub(crate) fn check_argument(argument: &str, parts: &[char], measurements: &[(char, &[&str])]) -> anyhow::Result<()> {
    let letter = argument.split(':').next().unwrap_or_default();
    let part = parts.iter().find(|part| part.to_string() == letter);
    let part = part.with_context(|| format!("unknown part {letter}: the parts are a to z"))?;
    let Some((_, name)) = argument.split_once(':') else { return Ok(()) };
    let known = measurements.iter().find(|(of, _)| of == part).map(|(_, names)| *names);
    let known = known.with_context(|| format!("unknown measurement {argument}: part {part} runs only as a whole"))?;
    ensure!(known.contains(&name), "unknown measurement {argument}: part {part} has {}", known.join(", "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_choose_parts_and_single_measurements() {
        let arguments = ["c", "p:start", "p:one", "l:ports", "l"].map(str::to_owned);
        let of = |part| Settings::default().for_part(part, &arguments);
        assert!(of('a').is_none());
        assert!(of('c').is_some());
        assert!(of('l').unwrap().wants("resolver"));
        let swarm = of('p').unwrap();
        assert_eq!(["start", "start-first", "one"].map(|name| swarm.wants(name)), [true, false, true]);
        assert!(Settings::default().for_part('a', &[]).is_some());
    }

    #[test]
    fn an_unknown_part_or_measurement_is_rejected() {
        let measurements: &[(char, &[&str])] = &[('p', &["start", "one"])];
        let check = |argument| check_argument(argument, &['c', 'p'], measurements).map_err(|error| error.to_string());
        assert_eq!(["c", "p", "p:one"].map(check), [Ok(()), Ok(()), Ok(())]);
        assert_eq!(check("z:one").unwrap_err(), "unknown part z: the parts are a to z");
        assert_eq!(check("c:one").unwrap_err(), "unknown measurement c:one: part c runs only as a whole");
        assert_eq!(check("p:").unwrap_err(), "unknown measurement p:: part p has start, one");
    }

    #[test]
    fn bench_rounds_applies_only_to_paired_rounds() {
        let quick = Settings { quick: true, ..Settings::default() };
        assert_eq!([Settings::default().pairs(9, 1), quick.pairs(9, 1)], [9, 1]);
        let given = Settings { pairs: NonZeroUsize::new(3), ..quick };
        assert_eq!([given.pairs(9, 1), given.rounds(1000, 20)], [3, 20]);
    }
}
