//! Tracks problems over time, and decides which notifications each target needs. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_problems::{Findings, Kind, Problem};
use jaco_types::{Alert, Hostname};

use crate::message::{Notice, Stage};
use crate::silence::Silences;
use crate::timing::{FLAP_WINDOW, REPEAT_INTERVAL_MS, SYMPTOM_PENDING_PERIOD, pending_period, resolve_delay};

/// The maximum number of alerts. Together with the limits below, it ensures that all alerts fit into one record.
pub(crate) const MAX_ALERTS: usize = 80;
/// A new warning fires only while fewer alerts than this are firing, which reserves the remaining capacity for more
/// urgent alerts.
const MAX_ALERTS_FOR_WARNING: usize = 50;
const MAX_ALERTS_FOR_CRITICAL: usize = 70;
const MAX_SYMPTOMS: usize = 8;
const MAX_SYMPTOM_CHARACTERS: usize = 120;
/// How long a resolved alert is kept if a target cannot be notified of the resolution.
const RESOLVED_TTL_MS: u64 = 24 * 3_600_000;
/// The pending period (how long a problem must last before its alert fires) restarts after a pause longer than this, so
/// that unrelated short problems do not add up.
const MAX_PAUSE: Duration = Duration::from_secs(5 * 60);

/// A sentinel notification time: the target was notified only of a warning that has since become critical.
const NOTIFIED_AS_WARNING: u64 = 0;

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
struct Pending {
    since: Duration,
    /// The total time for which the period was paused, because the reporting node was unresponsive.
    paused: Duration,
    checked_at: Duration,
    reporter: Option<Hostname>,
}

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    pub(crate) alerts: BTreeMap<String, Alert>,
    /// Whether the alerts must be stored again. Changes to their texts alone do not count.
    pub(crate) is_dirty: bool,
    pending: BTreeMap<String, Pending>,
    /// The keys of all symptoms of each firing alert. The record stores only the first few.
    symptoms: BTreeMap<String, BTreeSet<String>>,
    /// For each firing alert, since when its problem and symptoms have all been absent.
    absent_since: BTreeMap<String, Duration>,
    /// When each recently resolved alert resolved. `refired` lists the ones that have fired again since.
    resolved_at: BTreeMap<String, Duration>,
    refired: BTreeSet<String>,
    /// The firing alerts that are not repeated, because their problem is currently absent, or is a normal part of a
    /// change (`is_expected`).
    repeat_suppressed: BTreeSet<String>,
}

/// Returns a problem's alert key. A crash-looping service is intermittently missing replicas, so both kinds share one
/// alert.
fn key(problem: &Problem) -> String {
    let kind = if problem.kind == Kind::ReplicasLoop { Kind::ReplicasMissing } else { problem.kind };
    format!("{}:{}", kind.as_str(), problem.subject)
}

/// The current problems, indexed for lookup.
struct Snapshot<'a> {
    by_key: BTreeMap<String, &'a Problem>,
    /// The symptoms that are not marked `is_expected`, by the ID of their root cause.
    symptoms: BTreeMap<&'a str, Vec<&'a Problem>>,
}

impl<'a> Snapshot<'a> {
    fn of(problems: &'a [Problem]) -> Snapshot<'a> {
        let mut symptoms: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for problem in problems.iter().filter(|problem| !problem.is_expected) {
            if let Some(cause) = &problem.cause {
                symptoms.entry(cause.as_str()).or_default().push(problem);
            }
        }
        Snapshot { by_key: problems.iter().map(|problem| (key(problem), problem)).collect(), symptoms }
    }

    /// Updates an alert's texts and symptoms. A symptom that outlasts its root cause stays with the alert until another
    /// root cause is found for the symptom.
    fn refresh_alert(&self, alert: &mut Alert, symptom_keys: &mut BTreeSet<String>, problem: Option<&Problem>) {
        let direct_symptoms =
            problem.and_then(|problem| self.symptoms.get(problem.id().as_str())).map_or(&[][..], Vec::as_slice);
        let lingering =
            symptom_keys.iter().filter_map(|key| self.by_key.get(key)).filter(|symptom| symptom.cause.is_none());
        let symptoms = Vec::from_iter(direct_symptoms.iter().chain(lingering));
        let text = |symptom: &Problem| symptom.what.chars().take(MAX_SYMPTOM_CHARACTERS).collect();
        *symptom_keys = symptoms.iter().map(|symptom| key(symptom)).collect();
        alert.more_effects = symptoms.len().saturating_sub(MAX_SYMPTOMS);
        alert.effects = symptoms.into_iter().take(MAX_SYMPTOMS).map(|symptom| (key(symptom), text(symptom))).collect();
        let Some(problem) = problem.filter(|problem| !problem.is_expected) else { return };
        alert.is_critical |= problem.is_critical || direct_symptoms.iter().any(|symptom| symptom.is_critical);
        (alert.kind, alert.subject) = (problem.kind.as_str().to_owned(), problem.subject.clone());
        (alert.what, alert.advice) = (problem.what.clone(), problem.advice.clone());
        (alert.deployment, alert.reporter) = (problem.deployment.clone(), problem.reporter.clone());
    }
}

impl Tracker {
    /// Resumes from the stored alerts. Problems that were still pending restart their pending period.
    pub(crate) fn new(alerts: BTreeMap<String, Alert>) -> Tracker {
        let firing = alerts.iter().filter(|(_, alert)| alert.ended_at_ms.is_none());
        let symptoms = firing.map(|(key, alert)| (key.clone(), alert.effects.keys().cloned().collect())).collect();
        Tracker { alerts, symptoms, ..Tracker::default() }
    }

    /// Fires and resolves alerts. `targets` has the IDs of the targets that receive alerts.
    pub(crate) fn update(&mut self, findings: &Findings, silences: &Silences, targets: &BTreeSet<String>, now: Now) {
        let snapshot = Snapshot::of(&findings.problems);
        self.resolved_at.retain(|_, at| now.monotonic.saturating_sub(*at) < FLAP_WINDOW);
        self.fire_due(findings, &snapshot, silences, now);
        self.repeat_suppressed.clear();
        for (key, alert) in self.alerts.iter_mut().filter(|(_, alert)| alert.ended_at_ms.is_none()) {
            let problem = snapshot.by_key.get(key).copied();
            let was_critical = alert.is_critical;
            snapshot.refresh_alert(alert, self.symptoms.entry(key.clone()).or_default(), problem);
            if alert.is_critical && !was_critical {
                // An escalation must be sent immediately, without waiting for the repeat interval.
                alert.told.values_mut().for_each(|at_ms| *at_ms = NOTIFIED_AS_WARNING);
                self.is_dirty = true;
            }
            if problem.is_none_or(|problem| problem.is_expected) {
                self.repeat_suppressed.insert(key.clone());
            }
            let is_unobserved = alert.reporter.as_ref().is_some_and(|node| findings.unobserved_nodes.contains(node));
            if problem.is_some() || !alert.effects.is_empty() || is_unobserved {
                self.absent_since.remove(key);
                continue;
            }
            let absent_at = *self.absent_since.entry(key.clone()).or_insert(now.monotonic);
            let required_duration =
                if self.refired.contains(key) { FLAP_WINDOW / 2 } else { resolve_delay(Kind::parse(&alert.kind)) };
            if now.monotonic.saturating_sub(absent_at) >= required_duration {
                // A target that missed the firing notification still receives the resolution, unless the alert is
                // silenced.
                let needs_resolution = |target: &&String| alert.told.contains_key(*target) || !silences.cover(alert);
                alert.owed = targets.iter().filter(needs_resolution).cloned().collect();
                alert.ended_at_ms = Some(now.wall_ms_at(absent_at));
                self.absent_since.remove(key);
                self.symptoms.remove(key);
                self.refired.remove(key);
                self.resolved_at.insert(key.clone(), now.monotonic);
                self.is_dirty = true;
            }
        }
        self.prune(targets, now.wall_ms);
    }

    fn is_firing(&self, key: &str) -> bool {
        self.alerts.get(key).is_some_and(|alert| alert.ended_at_ms.is_none())
    }

    /// Returns whether the alert may fire. If necessary, evicts the oldest resolved alert that a failing target has not
    /// been notified of.
    fn reserve_slot(&mut self, key: &str, alert: &Alert) -> bool {
        let is_node_alert = [Kind::NodeDown, Kind::DiskFull].iter().any(|kind| kind.as_str() == alert.kind);
        let max_firing = match (is_node_alert, alert.is_critical) {
            (true, _) => MAX_ALERTS,
            (false, true) => MAX_ALERTS_FOR_CRITICAL,
            (false, false) => MAX_ALERTS_FOR_WARNING,
        };
        if self.alerts.values().filter(|other| other.ended_at_ms.is_none()).count() >= max_firing {
            return false;
        }
        if self.alerts.len() >= MAX_ALERTS && !self.alerts.contains_key(key) {
            let resolved_at = self.alerts.iter().filter_map(|(key, other)| Some((other.ended_at_ms?, key.clone())));
            if let Some((_, oldest)) = resolved_at.min() {
                self.alerts.remove(&oldest);
            }
        }
        true
    }

    fn fire_due(&mut self, findings: &Findings, snapshot: &Snapshot<'_>, silences: &Silences, now: Now) {
        let mut previously_pending = std::mem::take(&mut self.pending);
        for problem in findings.problems.iter().filter(|problem| !problem.is_expected && problem.cause.is_none()) {
            let key = key(problem);
            if self.is_firing(&key) {
                continue;
            }
            let (since, paused) = previously_pending
                .remove(&key)
                .map_or((now.monotonic, Duration::ZERO), |entry| (entry.since, entry.paused));
            let was_symptom = self.symptoms.values().any(|symptoms| symptoms.contains(&key));
            let required_duration = if was_symptom { SYMPTOM_PENDING_PERIOD } else { pending_period(problem.kind) };
            let mut alert = Alert { since_ms: problem.since_ms.unwrap_or(now.wall_ms_at(since)), ..Alert::default() };
            snapshot.refresh_alert(&mut alert, &mut BTreeSet::new(), Some(problem));
            let is_due = now.monotonic.saturating_sub(since + paused) >= required_duration;
            if !is_due || silences.cover(&alert) || !self.reserve_slot(&key, &alert) {
                self.pending.insert(
                    key,
                    Pending { since, paused, checked_at: now.monotonic, reporter: problem.reporter.clone() },
                );
                continue;
            }
            if let Some(earlier) = self.alerts.remove(&key) {
                // For targets that were not notified of the resolution, the alert simply continues.
                alert.told = earlier.told.into_iter().filter(|(target, _)| earlier.owed.contains(target)).collect();
            }
            if self.resolved_at.contains_key(&key) {
                self.refired.insert(key.clone());
            }
            for symptom_keys in self.symptoms.values_mut() {
                symptom_keys.remove(&key);
            }
            self.alerts.insert(key, alert);
            self.is_dirty = true;
        }
        // An impaired node often misses heartbeats, which temporarily hides its problems. Pause their pending periods
        // instead of resetting them.
        for (key, entry) in previously_pending {
            let paused = entry.paused + now.monotonic.saturating_sub(entry.checked_at);
            if paused <= MAX_PAUSE
                && entry.reporter.as_ref().is_some_and(|node| findings.unobserved_nodes.contains(node))
            {
                self.pending.insert(key, Pending { paused, checked_at: now.monotonic, ..entry });
            }
        }
    }

    fn prune(&mut self, targets: &BTreeSet<String>, now_ms: u64) {
        let before = self.alerts.len();
        self.alerts.retain(|_, alert| {
            alert.told.retain(|target, _| targets.contains(target));
            alert.owed.retain(|target| targets.contains(target));
            alert.ended_at_ms.is_none_or(|at_ms| !alert.owed.is_empty() && now_ms.abs_diff(at_ms) < RESOLVED_TTL_MS)
        });
        self.is_dirty |= self.alerts.len() != before;
    }

    /// Returns the notices that are due for a target. If one alert is due to be repeated, all repeatable alerts are
    /// included, so that they stay in one message.
    pub(crate) fn due(&self, target: &str, silences: &Silences, now_ms: u64) -> Vec<Notice> {
        let may_repeat = |key: &String, alert: &Alert| {
            alert.ended_at_ms.is_none() && !self.repeat_suppressed.contains(key) && !silences.cover(alert)
        };
        let is_repeat_due = |alert: &Alert| {
            alert
                .told
                .get(target)
                .is_some_and(|at_ms| *at_ms != NOTIFIED_AS_WARNING && now_ms.abs_diff(*at_ms) >= REPEAT_INTERVAL_MS)
        };
        let repeats = self.alerts.iter().any(|(key, alert)| may_repeat(key, alert) && is_repeat_due(alert));
        let notice = |(key, alert): (&String, &Alert)| {
            let stage = match (alert.ended_at_ms, alert.told.contains_key(target)) {
                (Some(_), _) => alert.owed.contains(target).then_some(Stage::Resolved)?,
                (None, false) => (!silences.cover(alert)).then_some(Stage::Firing)?,
                (None, true) if alert.told.get(target) == Some(&NOTIFIED_AS_WARNING) => {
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
    pub(crate) fn mark_notified(&mut self, target: &str, notices: &[Notice], now_ms: u64) {
        for notice in notices {
            let Some(alert) = self.alerts.get_mut(&notice.key) else { continue };
            if notice.stage == Stage::Resolved {
                alert.owed.remove(target);
                alert.told.remove(target);
            } else {
                let is_outdated = alert.is_critical && !notice.alert.is_critical;
                alert.told.insert(target.to_owned(), if is_outdated { NOTIFIED_AS_WARNING } else { now_ms });
                alert.owed.extend(alert.ended_at_ms.map(|_| target.to_owned()));
            }
            self.is_dirty = true;
        }
    }
}
