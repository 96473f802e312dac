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
            self.tracker.see(&self.findings, &self.silences, &["chat".to_owned()].into(), now);
            let notices = self.tracker.due("chat", &self.silences, now.wall_ms);
            self.tracker.told("chat", &notices, now.wall_ms);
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

fn effect_of(cause: &Problem, effect: &Problem) -> Problem {
    Problem { cause: Some(cause.id()), ..effect.clone() }
}

fn expected(problem: &Problem) -> Problem {
    Problem { is_expected: true, ..problem.clone() }
}

#[test]
fn what_is_expected_or_passes_within_its_wait_sends_nothing() {
    let (mut run, missing) = (Run::default(), problem(Kind::ReplicasMissing, "web"));
    for _ in 0..20 {
        assert_eq!(run.with(600, &[expected(&missing)]), NONE);
        assert_eq!(run.with(55, std::slice::from_ref(&missing)), NONE);
    }
}

#[test]
fn the_all_clear_waits_for_the_effects_and_one_that_stays_gets_its_own_alert() {
    let (node, db, web) =
        (problem(Kind::NodeDown, "c"), problem(Kind::ReplicasMissing, "db"), problem(Kind::RouteErrors, "web"));
    let during = [node.clone(), effect_of(&node, &db), effect_of(&node, &web)];
    let mut run = Run::default();
    assert_eq!(run.with(100, &during), ["30 node_down c"]);
    assert_eq!(run.with(200, &[expected(&db), web]), NONE);
    assert_eq!(run.with(100, &[]), ["315 Resolved: node_down c"]);

    let mut run = Run::default();
    run.with(100, &during);
    assert_eq!(run.with(400, &[db]), ["400 replicas_missing db", "415 Resolved: node_down c"]);
}

#[test]
fn a_service_that_lacks_replicas_and_then_loops_is_one_alert() {
    let mut run = Run::default();
    assert_eq!(run.with(100, &[problem(Kind::ReplicasMissing, "web")]), ["60 replicas_missing web"]);
    assert_eq!(run.with(600, &[problem(Kind::ReplicasLoop, "web")]), NONE);
    assert_eq!(run.with(100, &[]), ["760 Resolved: replicas_loop web"]);
}

#[test]
fn a_node_that_comes_and_goes_for_hours_gives_four_messages() {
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
fn a_warning_that_becomes_critical_is_sent_at_once_and_does_not_end_while_its_node_is_silent() {
    let (mut run, disk) = (Run::default(), Problem { reporter: Some(hostname("c")), ..problem(Kind::DiskFull, "c") });
    assert_eq!(run.with(100, std::slice::from_ref(&disk)), ["30 disk_full c"]);
    assert_eq!(run.with(100, &[Problem { is_critical: true, ..disk.clone() }]), ["100 Now critical: disk_full c"]);
    assert_eq!(run.with(100, &[disk]), NONE);
    run.findings.unseen.insert(hostname("c"));
    assert_eq!(run.with(36_000, &[]), NONE);
    run.findings.unseen.clear();
    assert_eq!(run.with(700, &[]), ["36900 Resolved: disk_full c"]);
}

#[test]
fn the_wait_of_a_problem_pauses_while_its_node_is_silent() {
    let (mut run, loss) =
        (Run::default(), [Problem { reporter: Some(hostname("c")), ..problem(Kind::NodeImpaired, "c") }]);
    for silence in [400, 5, 100] {
        assert_eq!(run.with(25, &loss), NONE);
        run.findings.unseen.insert(hostname("c"));
        assert_eq!(run.with(silence, &[]), NONE);
        run.findings.unseen.clear();
    }
    assert_eq!(run.with(25, &loss), ["590 node_impaired c"]);
    assert_eq!(run.tracker.alerts["node_impaired:c"].since_ms, 425_001, "the long silence has ended the first wait");
}

#[test]
fn repeats_go_together_and_a_clock_that_jumps_costs_one() {
    let (mut run, both) = (Run::default(), [problem(Kind::JobFailed, "a"), problem(Kind::JobFailed, "b")]);
    run.with(3600, &both[..1]);
    assert_eq!(run.with(5 * 3600, &both), ["3630 job_failed b", "14430 Still: job_failed a (and 1 more)"]);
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
    let effects = (0..1500).map(|number| effect_of(&causes[number % 150], &long(Kind::ReplicasLoop, number)));
    let mut run = Run::default();
    assert_eq!(run.with(35, &Vec::from_iter(causes.iter().cloned().chain(effects))).len(), 1);
    assert_eq!(run.tracker.alerts.len(), MAX_ALERTS);
    for alert in run.tracker.alerts.values_mut() {
        alert.told = (0..16).map(|target| (format!("{target:0>77}"), u64::MAX)).collect();
    }
    let bytes = serde_json::to_vec(&AlertState { alerts: run.tracker.alerts, ..AlertState::default() }).unwrap().len();
    assert!(bytes < 1 << 20, "{bytes}");
}

#[test]
fn the_all_clear_waits_also_for_effects_that_no_message_names() {
    let (mut run, node) = (Run::default(), problem(Kind::NodeDown, "c"));
    let services = Vec::from_iter((10..40).map(|number| problem(Kind::ReplicasMissing, &format!("s{number}"))));
    let during = Vec::from_iter(services.iter().map(|service| effect_of(&node, service)).chain([node.clone()]));
    assert_eq!(run.with(100, &during), ["30 node_down c"]);
    assert_eq!(run.with(200, &services[29..]), NONE);
    assert_eq!(run.with(100, &[]), ["315 Resolved: node_down c"]);
}

#[test]
fn neither_warnings_nor_unheard_ends_keep_a_dead_node_from_being_told() {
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
