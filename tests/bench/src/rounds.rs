//! Measures JACO, its peers and its baseline in paired rounds. Does no I/O except for printing progress.
//!
//! Each round samples every candidate once. The order rotates between rounds, so that no candidate always goes first. A
//! failed sample is recorded and leaves a gap, so the values of one round have the same index in every [`Series`].

use serde_json::json;

use crate::progress;
use crate::report::{FailedRound, Figure, Measure, Report, Row, Threshold};

/// Number of rounds for a threshold within 20% of the peer, which is how much the speed of a shared machine varies.
pub(crate) const MANY_ROUNDS: usize = 9;
/// Number of rounds for any other threshold.
pub(crate) const FEW_ROUNDS: usize = 5;

/// Returns the number of rounds that a measurement with these thresholds requires.
pub(crate) fn rounds_for(thresholds: &[Threshold]) -> usize {
    let is_close = |threshold: &Threshold| match *threshold {
        Threshold::RatioAtLeast(ratio)
        | Threshold::RatioAtMost(ratio)
        | Threshold::RatioOrBaselineAtMost { ratio, .. } => (0.8..=1.2).contains(&ratio),
        Threshold::AtMost(_) => false,
    };
    if thresholds.iter().any(is_close) { MANY_ROUNDS } else { FEW_ROUNDS }
}

/// Returns the indexes of `count` candidates in the order in which this round samples them.
pub(crate) fn order(round: usize, count: usize) -> impl Iterator<Item = usize> {
    (0..count).map(move |sample| (sample + round) % count)
}

/// One of the systems being compared. Its subject identifies what to measure, such as a port.
pub(crate) struct Candidate<C> {
    name: &'static str,
    /// Whether its failure fails the run.
    is_ours: bool,
    subject: Option<C>,
}

impl<C> Candidate<C> {
    /// Creates a JACO candidate.
    pub(crate) fn ours(name: &'static str, subject: C) -> Self {
        Candidate { name, is_ours: true, subject: Some(subject) }
    }

    /// Creates a peer or baseline candidate.
    pub(crate) fn other(name: &'static str, subject: C) -> Self {
        Candidate::optional(name, Some(subject))
    }

    /// Creates a peer that may not be installed. Without a subject, it is never sampled.
    pub(crate) fn optional(name: &'static str, subject: Option<C>) -> Self {
        Candidate { name, is_ours: false, subject }
    }
}

/// The values of one candidate.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Series<V> {
    /// The candidate's name.
    pub(crate) name: &'static str,
    /// One entry for each round; `None` for a round without a value.
    pub(crate) rounds: Vec<Option<V>>,
}

impl<V> Series<V> {
    /// Returns the values of the rounds that have one.
    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.rounds.iter().flatten()
    }

    /// Extracts one number from each value, and returns the median with the per-round numbers.
    pub(crate) fn measure(&self, number: impl Fn(&V) -> f64) -> Measure {
        let measure = Measure::over(self.rounds.iter().map(|round| round.as_ref().map(&number)).collect());
        let rounds = measure.values();
        measure.numbers(json!({ "rounds": rounds }))
    }

    /// Combines the two values of each round with `both`. The result has a gap wherever either series has one.
    pub(crate) fn paired<W>(&self, other: &Series<V>, both: impl Fn(&V, &V) -> W) -> Series<W> {
        let pairs = self.rounds.iter().zip(&other.rounds);
        let rounds = pairs.map(|(own, theirs)| Some(both(own.as_ref()?, theirs.as_ref()?))).collect();
        Series { name: self.name, rounds }
    }
}

impl Series<f64> {
    /// Creates a series without gaps.
    pub(crate) fn complete(name: &'static str, values: &[f64]) -> Self {
        Series { name, rounds: values.iter().copied().map(Some).collect() }
    }

    /// Returns the median with the per-round values.
    pub(crate) fn plain(&self) -> Measure {
        self.measure(|value| *value)
    }
}

/// Samples every candidate in each round. Failed samples are reported under the name `what`.
pub(crate) fn alternate<C, V, const COUNT: usize>(
    report: &mut Report,
    what: &str,
    rounds: usize,
    candidates: &[Candidate<C>; COUNT],
    mut sample: impl FnMut(&C) -> anyhow::Result<V>,
) -> [Series<V>; COUNT] {
    let mut all = candidates.each_ref().map(|candidate| Series { name: candidate.name, rounds: Vec::new() });
    for round in 0..rounds {
        progress(&format!("  {what}: round {} of {rounds}", round + 1));
        for position in order(round, COUNT) {
            let Candidate { name, is_ours, subject } = &candidates[position];
            let value = subject.as_ref().map(&mut sample).transpose().unwrap_or_else(|error| {
                let reason = format!("{error:#}");
                progress(&format!("  {name} failed: {reason}"));
                let (what, round) = (what.to_owned(), round + 1);
                report.fail_round(FailedRound { what, round, candidate: name, is_ours: *is_ours, reason });
                None
            });
            all[position].rounds.push(value);
        }
    }
    all
}

/// Returns the result for a part that pairs its rounds itself. The caller sets [`Figure::part`].
pub(crate) fn comparison(
    name: &str,
    unit: &'static str,
    ours: &[f64],
    (peer, theirs): (&'static str, &[f64]),
    threshold: Option<Threshold>,
) -> Figure {
    let [ours, theirs] = [ours, theirs].map(|values| Series::complete("", values).plain());
    let figure = Row::new('?', name, unit, ours).versus(peer, theirs).threshold(threshold).figure;
    progress(&format!("  {name}: {:.2} x {peer}", figure.ratio.unwrap_or(f64::NAN)));
    figure
}

#[cfg(test)]
mod tests {
    use anyhow::ensure;

    use super::*;

    fn three() -> [Candidate<char>; 3] {
        [Candidate::ours("jaco", 'j'), Candidate::other("peer", 'p'), Candidate::other("floor", 'f')]
    }

    /// Runs three rounds whose values number the samples, and in which one sample fails.
    fn with_failed_sample(report: &mut Report, failed: u32) -> [Series<f64>; 3] {
        let mut samples = 0_u32;
        alternate(report, "(p) start", 3, &three(), |_| {
            samples += 1;
            ensure!(samples != failed, "no answer");
            Ok(f64::from(samples))
        })
    }

    #[test]
    fn a_threshold_within_20_percent_of_the_peer_needs_nine_rounds() {
        let rounds = [0.6, 0.8, 1.05, 1.2, 1.25].map(|ratio| rounds_for(&[Threshold::RatioAtMost(ratio)]));
        assert_eq!(rounds, [5, 9, 9, 9, 5]);
        assert_eq!(rounds_for(&[Threshold::RatioAtLeast(1.5), Threshold::RatioAtMost(1.0)]), 9);
        assert_eq!(rounds_for(&[Threshold::AtMost(1.0)]), 5);
    }

    #[test]
    fn the_order_rotates_with_each_round() {
        let mut samples = String::new();
        alternate(&mut Report::default(), "", 4, &three(), |letter| {
            samples.push(*letter);
            Ok(())
        });
        assert_eq!(samples, ["jpf", "pfj", "fjp", "jpf"].concat());
    }

    #[test]
    fn a_failed_peer_sample_is_excluded_and_does_not_fail_the_run() {
        let mut report = Report::default();
        let [ours, peer, baseline] = with_failed_sample(&mut report, 4);
        assert_eq!(ours.rounds, [Some(1.0), Some(6.0), Some(8.0)]);
        assert_eq!(peer.rounds, [Some(2.0), None, Some(9.0)]);
        assert_eq!(baseline.rounds, [Some(3.0), Some(5.0), Some(7.0)]);
        assert_eq!(ours.paired(&peer, |own, theirs| theirs - own).rounds, [Some(1.0), None, Some(1.0)]);
        assert_eq!(report.table().lines().last(), Some("EXCLUDED (p) start, round 2 of peer: no answer"));
        assert!(!report.has_failures());
    }

    #[test]
    fn a_failed_jaco_sample_fails_the_run_and_keeps_the_other_rounds() {
        let mut report = Report::default();
        let [ours, ..] = with_failed_sample(&mut report, 1);
        assert_eq!(ours.rounds, [None, Some(6.0), Some(8.0)]);
        assert_eq!(ours.plain().value, 7.0);
        assert_eq!(report.table().lines().last(), Some("FAILED (p) start, round 1 of jaco: no answer"));
        assert!(report.has_failures());
    }

    #[test]
    fn a_peer_that_is_not_installed_is_not_sampled() {
        let candidates = [Candidate::ours("jaco", 1), Candidate::optional("peer", None)];
        let [ours, peer] = alternate(&mut Report::default(), "", 2, &candidates, |subject| Ok(*subject));
        assert_eq!((ours.rounds, peer.rounds), (vec![Some(1), Some(1)], vec![None, None]));
    }
}
