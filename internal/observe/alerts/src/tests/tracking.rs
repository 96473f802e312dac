//! Tests when alerts fire and resolve, using synthetic problem lists.

use std::time::Duration;

use jaco_problems::{Findings, Kind, Problem};
use jaco_testkit::hostname;
use jaco_types::AlertState;

use crate::message::Message;
use crate::silence::Silences;
use crate::tracker::{MAX_ALERTS, Now, Tracker};

const NONE: [&str; 0] = [];

#[derive(Default)]
struct Run {
    tracker: Tracker,
    findings: Findings,
    silences: Silences,
    second: u64,
    wall_ahead_ms: u64,
}

impl Run {
    /// Reports these problems for `seconds`. Returns the messages as `<second> <title>`.
    fn with(&mut self, seconds: u64, problems: &[Problem]) -> Vec<String> {
        self.findings.problems = problems.to_vec();
        let mut messages = Vec::new();
        for _ in 0..seconds / 5 {
            let now = Now {
                wall_ms: self.wall_ahead_ms + 1 + self.second * 1000,
                monotonic: Duration::from_secs(self.second),
            };
            self.tracker.update(&self.findings, &self.silences, &["chat".to_owned()].into(), now);
            let notices = self.tracker.due("chat", &self.silences, now.wall_ms);
            self.tracker.mark_notified("chat", &notices, now.wall_ms);
            if !notices.is_empty() {
                let message = Message { cluster: String::new(), is_restored: false, sender: String::new(), notices };
                let title = message.title();
                messages.push(format!("{} {}", self.second, title.trim_start_matches("[] ")));
            }
            self.second += 5;
        }
        messages
    }
}

fn problem(kind: Kind, subject: &str) -> Problem {
    Problem::new(kind, subject, &format!("{} {subject}", kind.as_str()), "act")
}

fn symptom_of(cause: &Problem, symptom: &Problem) -> Problem {
    Problem { cause: Some(cause.id()), ..symptom.clone() }
}

fn expected(problem: &Problem) -> Problem {
    Problem { is_expected: true, ..problem.clone() }
}

#[test]
fn expected_or_short_lived_problems_send_nothing() {
    let (mut run, missing) = (Run::default(), problem(Kind::ReplicasMissing, "web"));
    for _ in 0..20 {
        assert_eq!(run.with(600, &[expected(&missing)]), NONE);
        assert_eq!(run.with(55, std::slice::from_ref(&missing)), NONE);
    }
}

#[test]
fn resolution_waits_for_symptoms_and_a_persistent_one_fires_its_own_alert() {
    let (node, db, web) =
        (problem(Kind::NodeDown, "c"), problem(Kind::ReplicasMissing, "db"), problem(Kind::RouteErrors, "web"));
    let during = [node.clone(), symptom_of(&node, &db), symptom_of(&node, &web)];
    let mut run = Run::default();
    assert_eq!(run.with(100, &during), ["30 node_down c"]);
    assert_eq!(run.with(200, &[expected(&db), web]), NONE);
    assert_eq!(run.with(100, &[]), ["315 Resolved: node_down c"]);

    let mut run = Run::default();
    run.with(100, &during);
    assert_eq!(run.with(400, &[db]), ["400 replicas_missing db", "415 Resolved: node_down c"]);
}

#[test]
fn missing_replicas_followed_by_a_crash_loop_are_one_alert() {
    let mut run = Run::default();
    assert_eq!(run.with(100, &[problem(Kind::ReplicasMissing, "web")]), ["60 replicas_missing web"]);
    assert_eq!(run.with(600, &[problem(Kind::ReplicasLoop, "web")]), NONE);
    assert_eq!(run.with(100, &[]), ["760 Resolved: replicas_loop web"]);
}

#[test]
fn node_that_flaps_for_hours_sends_four_messages() {
    let (mut run, mut messages) = (Run::default(), Vec::new());
    for _ in 0..50 {
        messages.extend(run.with(120, &[problem(Kind::NodeDown, "c")]));
        messages.extend(run.with(120, &[]));
    }
    messages.extend(run.with(3600, &[]));
    assert_eq!(
        messages,
        ["30 node_down c", "135 Resolved: node_down c", "270 node_down c", "12780 Resolved: node_down c"]
    );
}

#[test]
fn escalation_is_sent_at_once_and_alert_stays_firing_while_its_node_is_unresponsive() {
    let (mut run, disk) = (Run::default(), Problem { reporter: Some(hostname("c")), ..problem(Kind::DiskFull, "c") });
    assert_eq!(run.with(100, std::slice::from_ref(&disk)), ["30 disk_full c"]);
    assert_eq!(run.with(100, &[Problem { is_critical: true, ..disk.clone() }]), ["100 Now critical: disk_full c"]);
    assert_eq!(run.with(100, &[disk]), NONE);
    run.findings.unobserved_nodes.insert(hostname("c"));
    assert_eq!(run.with(36_000, &[]), NONE);
    run.findings.unobserved_nodes.clear();
    assert_eq!(run.with(700, &[]), ["36900 Resolved: disk_full c"]);
}

#[test]
fn pending_period_pauses_while_the_node_is_unresponsive() {
    let (mut run, loss) =
        (Run::default(), [Problem { reporter: Some(hostname("c")), ..problem(Kind::NodeImpaired, "c") }]);
    for silence in [400, 5, 100] {
        assert_eq!(run.with(25, &loss), NONE);
        run.findings.unobserved_nodes.insert(hostname("c"));
        assert_eq!(run.with(silence, &[]), NONE);
        run.findings.unobserved_nodes.clear();
    }
    assert_eq!(run.with(25, &loss), ["590 node_impaired c"]);
    assert_eq!(run.tracker.alerts["node_impaired:c"].since_ms, 425_001, "the long silence has ended the first wait");
}

#[test]
fn repeats_are_batched_and_a_clock_jump_causes_one_repeat() {
    let (mut run, both) = (Run::default(), [problem(Kind::JobFailed, "a"), problem(Kind::JobFailed, "b")]);
    run.with(3600, &both[..1]);
    assert_eq!(run.with(5 * 3600, &both), ["3630 job_failed b", "14430 Still firing: job_failed a (and 1 more)"]);
    for jump_ms in [1 << 40, 0] {
        run.wall_ahead_ms = jump_ms;
        assert_eq!(run.with(3600, &both).len(), 1);
    }
}

#[test]
fn a_silence_covers_a_subject_a_deployment_a_kind_or_all() {
    let failed = [Problem { deployment: Some("shop".parse().unwrap()), ..problem(Kind::JobFailed, "shop/dump") }];
    for (subject, messages) in [("shop/dump", 0), ("shop", 0), ("job_failed", 0), ("*", 0), ("shop/web", 1), ("sho", 1)]
    {
        let mut run = Run { silences: Silences(vec![subject.into()]), ..Run::default() };
        assert_eq!(run.with(100, &failed).len(), messages, "{subject}");
    }
}

#[test]
fn the_largest_state_fits_into_a_transaction() {
    let long = |kind, number| Problem::new(kind, format!("{number:0>250}"), &"🙂".repeat(999), &"a".repeat(999));
    let causes = Vec::from_iter((0..150).map(|number| long(Kind::NodeDown, number)));
    let symptoms = (0..1500).map(|number| symptom_of(&causes[number % 150], &long(Kind::ReplicasLoop, number)));
    let mut run = Run::default();
    assert_eq!(run.with(35, &Vec::from_iter(causes.iter().cloned().chain(symptoms))).len(), 1);
    assert_eq!(run.tracker.alerts.len(), MAX_ALERTS);
    for alert in run.tracker.alerts.values_mut() {
        alert.told = (0..16).map(|target| (format!("{target:0>77}"), u64::MAX)).collect();
    }
    let bytes = serde_json::to_vec(&AlertState { alerts: run.tracker.alerts, ..AlertState::default() }).unwrap().len();
    assert!(bytes < 1 << 20, "{bytes}");
}

#[test]
fn resolution_also_waits_for_symptoms_that_no_message_lists() {
    let (mut run, node) = (Run::default(), problem(Kind::NodeDown, "c"));
    let services = Vec::from_iter((10..40).map(|number| problem(Kind::ReplicasMissing, &format!("s{number}"))));
    let during = Vec::from_iter(services.iter().map(|service| symptom_of(&node, service)).chain([node.clone()]));
    assert_eq!(run.with(100, &during), ["30 node_down c"]);
    assert_eq!(run.with(200, &services[29..]), NONE);
    assert_eq!(run.with(100, &[]), ["315 Resolved: node_down c"]);
}

#[test]
fn warnings_and_undelivered_resolutions_do_not_crowd_out_a_node_down_alert() {
    let (mut run, mut problems) = (Run::default(), Vec::new());
    let ended = jaco_types::Alert { ended_at_ms: Some(1), owed: ["chat".to_owned()].into(), ..Default::default() };
    problems.extend((0..200).map(|number| problem(Kind::JobFailed, &number.to_string())));
    run.with(100, &problems);
    problems.push(problem(Kind::NodeDown, "c"));
    run.with(30, &problems);
    while run.tracker.alerts.len() < MAX_ALERTS {
        run.tracker.alerts.insert(format!("ended {}", run.tracker.alerts.len()), ended.clone());
    }
    assert_eq!(run.with(5, &problems), ["130 node_down c (and 29 more)"]);
}
