//! Tracks problems over time, and decides which notifications each target needs. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_problems::{Findings, Kind, Problem};
use jaco_types::{Alert, Hostname};

use crate::message::{Notice, Stage};
use crate::silence::Silences;
use crate::timing::{RELAPSE, REPEAT_MS, WAIT_AFTER_CAUSE, calm, wait};

/// These limits ensure that all alerts fit into one record.
pub(crate) const MAX_ALERTS: usize = 80;
/// The remaining capacity is reserved for more urgent alerts.
const MAX_WITH_WARNING: usize = 50;
const MAX_WITHOUT_NODE: usize = 70;
const MAX_EFFECTS: usize = 8;
const MAX_EFFECT_CHARACTERS: usize = 120;
/// How long a resolved alert is kept for a failing target.
const OWED_MS: u64 = 24 * 3_600_000;
/// A pending period that is paused for longer than this restarts, so that unrelated short problems do not add up.
const MAX_PAUSE: Duration = Duration::from_secs(5 * 60);

/// A sentinel notification time: the target was notified only of a warning that has since become critical.
const TOLD_LESS: u64 = 0;

/// Pending periods use monotonic time; stored times use the wall clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    pub(crate) wall_ms: u64,
    pub(crate) monotonic: Duration,
}

impl Now {
    fn wall_ms_at(self, earlier: Duration) -> u64 {
        self.wall_ms.saturating_sub(self.monotonic.saturating_sub(earlier).as_millis() as u64)
    }
}

/// The pending period of a problem that has no alert yet.
#[derive(Debug)]
struct Wait {
    since: Duration,
    /// How much of that time the problem's node was unresponsive.
    paused: Duration,
    checked_at: Duration,
    reporter: Option<Hostname>,
}

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    pub(crate) alerts: BTreeMap<String, Alert>,
    /// Whether the alerts differ from the stored ones in more than their texts.
    pub(crate) is_changed: bool,
    waiting: BTreeMap<String, Wait>,
    /// The keys of all symptoms of each firing alert. The record stores only the first few.
    effects: BTreeMap<String, BTreeSet<String>>,
    /// For each firing alert, since when its problem and symptoms have all been absent.
    gone: BTreeMap<String, Duration>,
    /// When alerts recently resolved, and which of them have fired again since.
    ended: BTreeMap<String, Duration>,
    relapsed: BTreeSet<String>,
    /// The firing alerts that are not repeated, because their problem is currently absent or expected.
    quiet: BTreeSet<String>,
}

/// Returns a problem's alert key. A crash-looping service is intermittently missing replicas, so both kinds share one
/// alert.
fn key(problem: &Problem) -> String {
    let kind = if problem.kind == Kind::ReplicasLoop { Kind::ReplicasMissing } else { problem.kind };
    format!("{}:{}", kind.as_str(), problem.subject)
}

/// The current problems, indexed for lookup.
struct Present<'a> {
    by_key: BTreeMap<String, &'a Problem>,
    /// The unexpected symptoms, by the ID of their root cause.
    effects: BTreeMap<&'a str, Vec<&'a Problem>>,
}

impl<'a> Present<'a> {
    fn of(problems: &'a [Problem]) -> Present<'a> {
        let mut effects: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for problem in problems.iter().filter(|problem| !problem.is_expected) {
            if let Some(cause) = &problem.cause {
                effects.entry(cause.as_str()).or_default().push(problem);
            }
        }
        Present { by_key: problems.iter().map(|problem| (key(problem), problem)).collect(), effects }
    }

    /// Updates an alert's texts and symptoms. A symptom that outlasts its root cause stays with the alert, until it has
    /// another root cause.
    fn describe(&self, alert: &mut Alert, known: &mut BTreeSet<String>, problem: Option<&Problem>) {
        let caused = problem.and_then(|problem| self.effects.get(problem.id().as_str())).map_or(&[][..], Vec::as_slice);
        let left = known.iter().filter_map(|key| self.by_key.get(key)).filter(|effect| effect.cause.is_none());
        let effects = Vec::from_iter(caused.iter().chain(left));
        let text = |effect: &Problem| effect.what.chars().take(MAX_EFFECT_CHARACTERS).collect();
        *known = effects.iter().map(|effect| key(effect)).collect();
        alert.more_effects = effects.len().saturating_sub(MAX_EFFECTS);
        alert.effects = effects.into_iter().take(MAX_EFFECTS).map(|effect| (key(effect), text(effect))).collect();
        let Some(problem) = problem.filter(|problem| !problem.is_expected) else { return };
        alert.is_critical |= problem.is_critical || caused.iter().any(|effect| effect.is_critical);
        (alert.kind, alert.subject) = (problem.kind.as_str().to_owned(), problem.subject.clone());
        (alert.what, alert.advice) = (problem.what.clone(), problem.advice.clone());
        (alert.deployment, alert.reporter) = (problem.deployment.clone(), problem.reporter.clone());
    }
}

impl Tracker {
    /// Resumes from the stored alerts. Problems that were still pending restart their pending period.
    pub(crate) fn new(alerts: BTreeMap<String, Alert>) -> Tracker {
        let open = alerts.iter().filter(|(_, alert)| alert.ended_at_ms.is_none());
        let effects = open.map(|(key, alert)| (key.clone(), alert.effects.keys().cloned().collect())).collect();
        Tracker { alerts, effects, ..Tracker::default() }
    }

    /// Fires and resolves alerts. `targets` has the IDs of the targets that receive alerts.
    pub(crate) fn see(&mut self, findings: &Findings, silences: &Silences, targets: &BTreeSet<String>, now: Now) {
        let present = Present::of(&findings.problems);
        self.ended.retain(|_, at| now.monotonic.saturating_sub(*at) < RELAPSE);
        self.open_due(findings, &present, silences, now);
        self.quiet.clear();
        for (key, alert) in self.alerts.iter_mut().filter(|(_, alert)| alert.ended_at_ms.is_none()) {
            let problem = present.by_key.get(key).copied();
            let was_critical = alert.is_critical;
            present.describe(alert, self.effects.entry(key.clone()).or_default(), problem);
            if alert.is_critical && !was_critical {
                // An escalation must be sent immediately, without waiting for the repeat interval.
                alert.told.values_mut().for_each(|at_ms| *at_ms = TOLD_LESS);
                self.is_changed = true;
            }
            if problem.is_none_or(|problem| problem.is_expected) {
                self.quiet.insert(key.clone());
            }
            let is_unseen = alert.reporter.as_ref().is_some_and(|node| findings.unseen.contains(node));
            if problem.is_some() || !alert.effects.is_empty() || is_unseen {
                self.gone.remove(key);
                continue;
            }
            let gone_at = *self.gone.entry(key.clone()).or_insert(now.monotonic);
            let needed = if self.relapsed.contains(key) { RELAPSE / 2 } else { calm(Kind::parse(&alert.kind)) };
            if now.monotonic.saturating_sub(gone_at) >= needed {
                // A target that was unreachable must still learn what happened.
                let is_owed = |target: &&String| alert.told.contains_key(*target) || !silences.cover(alert);
                alert.owed = targets.iter().filter(is_owed).cloned().collect();
                alert.ended_at_ms = Some(now.wall_ms_at(gone_at));
                self.gone.remove(key);
                self.effects.remove(key);
                self.relapsed.remove(key);
                self.ended.insert(key.clone(), now.monotonic);
                self.is_changed = true;
            }
        }
        self.forget(targets, now.wall_ms);
    }

    fn is_open(&self, key: &str) -> bool {
        self.alerts.get(key).is_some_and(|alert| alert.ended_at_ms.is_none())
    }

    /// Returns whether the alert may fire. If necessary, evicts the oldest resolved alert that a failing target has not
    /// been notified of.
    fn make_room(&mut self, key: &str, alert: &Alert) -> bool {
        let is_of_node = [Kind::NodeDown, Kind::DiskFull].iter().any(|kind| kind.as_str() == alert.kind);
        let most_open = match (is_of_node, alert.is_critical) {
            (true, _) => MAX_ALERTS,
            (false, true) => MAX_WITHOUT_NODE,
            (false, false) => MAX_WITH_WARNING,
        };
        if self.alerts.values().filter(|other| other.ended_at_ms.is_none()).count() >= most_open {
            return false;
        }
        if self.alerts.len() >= MAX_ALERTS && !self.alerts.contains_key(key) {
            let ended = self.alerts.iter().filter_map(|(key, other)| Some((other.ended_at_ms?, key.clone())));
            if let Some((_, oldest)) = ended.min() {
                self.alerts.remove(&oldest);
            }
        }
        true
    }

    fn open_due(&mut self, findings: &Findings, present: &Present<'_>, silences: &Silences, now: Now) {
        let mut waited = std::mem::take(&mut self.waiting);
        for problem in findings.problems.iter().filter(|problem| !problem.is_expected && problem.cause.is_none()) {
            let key = key(problem);
            if self.is_open(&key) {
                continue;
            }
            let (since, paused) =
                waited.remove(&key).map_or((now.monotonic, Duration::ZERO), |wait| (wait.since, wait.paused));
            let has_had_cause = self.effects.values().any(|effects| effects.contains(&key));
            let needed = if has_had_cause { WAIT_AFTER_CAUSE } else { wait(problem.kind) };
            let mut alert = Alert { since_ms: problem.since_ms.unwrap_or(now.wall_ms_at(since)), ..Alert::default() };
            present.describe(&mut alert, &mut BTreeSet::new(), Some(problem));
            let is_due = now.monotonic.saturating_sub(since + paused) >= needed;
            if !is_due || silences.cover(&alert) || !self.make_room(&key, &alert) {
                self.waiting
                    .insert(key, Wait { since, paused, checked_at: now.monotonic, reporter: problem.reporter.clone() });
                continue;
            }
            if let Some(earlier) = self.alerts.remove(&key) {
                // For targets that were not notified of the resolution, the alert simply continues.
                alert.told = earlier.told.into_iter().filter(|(target, _)| earlier.owed.contains(target)).collect();
            }
            if self.ended.contains_key(&key) {
                self.relapsed.insert(key.clone());
            }
            for of_former_cause in self.effects.values_mut() {
                of_former_cause.remove(&key);
            }
            self.alerts.insert(key, alert);
            self.is_changed = true;
        }
        // An impaired node often misses heartbeats, which hides its problems. That only pauses their pending periods.
        for (key, wait) in waited {
            let paused = wait.paused + now.monotonic.saturating_sub(wait.checked_at);
            if paused <= MAX_PAUSE && wait.reporter.as_ref().is_some_and(|node| findings.unseen.contains(node)) {
                self.waiting.insert(key, Wait { paused, checked_at: now.monotonic, ..wait });
            }
        }
    }

    fn forget(&mut self, targets: &BTreeSet<String>, now_ms: u64) {
        let before = self.alerts.len();
        self.alerts.retain(|_, alert| {
            alert.told.retain(|target, _| targets.contains(target));
            alert.owed.retain(|target| targets.contains(target));
            alert.ended_at_ms.is_none_or(|at_ms| !alert.owed.is_empty() && now_ms.abs_diff(at_ms) < OWED_MS)
        });
        self.is_changed |= self.alerts.len() != before;
    }

    /// Returns the notices that are due for a target. If one repeat is due, all others are included, so that they stay
    /// in one message.
    pub(crate) fn due(&self, target: &str, silences: &Silences, now_ms: u64) -> Vec<Notice> {
        let may_repeat = |key: &String, alert: &Alert| {
            alert.ended_at_ms.is_none() && !self.quiet.contains(key) && !silences.cover(alert)
        };
        let is_old = |alert: &Alert| {
            alert.told.get(target).is_some_and(|at_ms| *at_ms != TOLD_LESS && now_ms.abs_diff(*at_ms) >= REPEAT_MS)
        };
        let repeats = self.alerts.iter().any(|(key, alert)| may_repeat(key, alert) && is_old(alert));
        let notice = |(key, alert): (&String, &Alert)| {
            let stage = match (alert.ended_at_ms, alert.told.contains_key(target)) {
                (Some(_), _) => alert.owed.contains(target).then_some(Stage::Resolved)?,
                (None, false) => (!silences.cover(alert)).then_some(Stage::Open)?,
                (None, true) if alert.told.get(target) == Some(&TOLD_LESS) => {
                    may_repeat(key, alert).then_some(Stage::Escalated)?
                }
                (None, true) => (repeats && may_repeat(key, alert)).then_some(Stage::Repeated)?,
            };
            Some(Notice { key: key.clone(), stage, alert: alert.clone() })
        };
        let mut notices = Vec::from_iter(self.alerts.iter().filter_map(notice));
        notices.sort_by_key(|notice| {
            (notice.stage >= Stage::Repeated, notice.stage == Stage::Resolved, !notice.alert.is_critical)
        });
        notices
    }

    /// Records that these notices were delivered to a target. Their alerts may have resolved or fired again in the
    /// meantime.
    pub(crate) fn told(&mut self, target: &str, notices: &[Notice], now_ms: u64) {
        for notice in notices {
            let Some(alert) = self.alerts.get_mut(&notice.key) else { continue };
            if notice.stage == Stage::Resolved {
                alert.owed.remove(target);
                alert.told.remove(target);
            } else {
                let is_outdated = alert.is_critical && !notice.alert.is_critical;
                alert.told.insert(target.to_owned(), if is_outdated { TOLD_LESS } else { now_ms });
                alert.owed.extend(alert.ended_at_ms.map(|_| target.to_owned()));
            }
            self.is_changed = true;
        }
    }
}
