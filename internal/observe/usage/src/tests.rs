//! Tests the usage history with real files, and with samples at controlled times.

use std::os::unix::fs::FileExt;
use std::time::Duration;

use jaco_proto::v1;
use jaco_types::{ErrorCode, Hostname};

use crate::files::MAX_SUBJECTS;
use crate::ring::{Row, Value};
use crate::{History, RequestCounters, ResourceUsage, SAMPLE_MS, Sample, merge, window};

const START: u64 = 1_798_761_600_000;
const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

struct Node {
    history: History,
    dir: tempfile::TempDir,
}

impl Node {
    fn new() -> Node {
        let dir = tempfile::tempdir().unwrap();
        Node { history: History::new(dir.path().to_owned()), dir }
    }

    fn restart(&mut self) {
        self.history.write();
        self.history = History::new(self.dir.path().to_owned());
    }

    /// Takes a sample at each of these times, which are relative to `START`.
    fn run(&self, times: impl IntoIterator<Item = u64>, fill: impl Fn(u64, &mut Sample)) {
        for time in times {
            let mut sample =
                Sample::new(START + time, ResourceUsage { cpus: 1.0, ..ResourceUsage::default() }, (5, None));
            fill(time, &mut sample);
            self.history.record(sample, true);
        }
    }

    fn files(&self) -> Vec<std::fs::DirEntry> {
        self.dir.path().read_dir().unwrap().map(Result::unwrap).collect()
    }
}

fn between(from: u64, to: u64) -> impl Iterator<Item = u64> {
    (from..to).step_by(SAMPLE_MS as usize)
}

fn run_replica(sample: &mut Sample, service: &str, memory_bytes: u64) {
    sample.add_replica(
        &"shop".parse().unwrap(),
        &service.parse().unwrap(),
        ResourceUsage { memory_bytes, ..ResourceUsage::default() },
    );
}

fn query(since: u64, now: u64, points: u32) -> v1::NodeHistoryRequest {
    let request = v1::UsageHistoryRequest { since_ms: START + since, points, ..Default::default() };
    v1::NodeHistoryRequest { with_node: true, with_deployments: true, ..window(&request, START + now).unwrap() }
}

fn time_series(nodes: &[&Node], query: &v1::NodeHistoryRequest) -> Vec<v1::Curve> {
    let names = ["a", "b"].map(|name| Hostname::new(name).unwrap());
    let responses = names.iter().zip(nodes.iter().map(|node| node.history.read(query).unwrap()));
    merge(responses.collect(), query.points).unwrap()
}

/// Formats the points of a time series as `mean/peak`, followed by a bar and the values for the whole period.
fn formatted(nodes: &[&Node], query: &v1::NodeHistoryRequest, name: &str, quantity: &str) -> String {
    let series = time_series(nodes, query)
        .into_iter()
        .find(|series| series.name == name && series.quantity == quantity)
        .unwrap();
    let round = |value: f32| (value * 1000.0).round() / 1000.0;
    let point = |(mean, peak): (&f32, &f32)| {
        if mean.is_nan() { "-".to_owned() } else { format!("{}/{}", round(*mean), round(*peak)) }
    };
    let points = Vec::from_iter(series.means.iter().zip(&series.peaks).map(point));
    format!("{} | {}", points.join(" "), point((&series.mean, &series.peak)))
}

#[test]
fn a_peak_of_ten_seconds_is_still_there_after_a_month_and_the_files_do_not_grow() {
    let node = Node::new();
    let memory = |time, sample: &mut Sample| run_replica(sample, "web", if time == 5 * MINUTE { 1000 } else { 100 });
    node.run(between(0, 30 * MINUTE), memory);
    let memory_since = |since, now, points| formatted(&[&node], &query(since, now, points), "shop/web", "memory_bytes");
    assert_eq!(memory_since(0, 30 * MINUTE, 3), "115/1000 100/100 100/100 | 105/1000");

    node.run((HOUR..30 * DAY).step_by(15 * MINUTE as usize), memory);
    assert_eq!(memory_since(0, 30 * DAY, 2), "100.557/1000 100/100 | 100.278/1000");
    node.run((30 * DAY..62 * DAY).step_by(15 * MINUTE as usize), memory);
    assert_eq!(memory_since(0, 62 * DAY, 2), "100/100 100/100 | 100/100");
    assert!(node.files().iter().all(|file| file.metadata().unwrap().len() <= 288 << 10));
}

#[test]
fn a_restart_loses_nothing_and_an_outage_is_not_shown_as_idle_or_as_the_hour_before() {
    let mut node = Node::new();
    node.run(between(0, 70 * MINUTE + 30_000), |_, sample| run_replica(sample, "web", 100));
    node.restart();
    node.run(between(70 * MINUTE + 30_000, 71 * MINUTE), |_, sample| run_replica(sample, "web", 300));
    node.restart();
    for (now, points) in [(73 * MINUTE, 3), (5 * HOUR, 230)] {
        let memory = formatted(&[&node], &query(70 * MINUTE, now, points), "shop/web", "memory_bytes");
        assert!(memory.starts_with("200/300 - -") && memory.ends_with("- | 200/300"), "{memory}");
    }
}

#[test]
fn replicas_are_summed_across_nodes_and_a_rescheduled_one_counts_once() {
    let (a, b) = (Node::new(), Node::new());
    a.run(between(0, 2 * MINUTE), |time, sample| {
        (0..2).for_each(|_| run_replica(sample, "web", 10));
        if time < 30_000 {
            run_replica(sample, "db", 100);
        }
    });
    b.run(between(0, 2 * MINUTE), |time, sample| {
        run_replica(sample, "web", 10);
        if time >= 30_000 {
            run_replica(sample, "db", 100);
        }
    });
    let query = query(0, 2 * MINUTE, 2);
    assert_eq!(formatted(&[&a, &b], &query, "shop/web", "memory_bytes"), "30/30 30/30 | 30/30");
    assert_eq!(formatted(&[&a, &b], &query, "shop/db", "memory_bytes"), "100/200 100/100 | 100/200");
    assert_eq!(formatted(&[&a, &b], &query, "b", "processors"), "1/1 1/1 | 1/1");
}

#[test]
fn route_latency_weights_requests_equally_and_is_absent_while_idle() {
    let (a, b, route) = (Node::new(), Node::new(), jaco_testkit::route("shop.test", "shop", "web", 80));
    let add_requests = |sample: &mut Sample, requests, errors, each_ms| {
        let responses = RequestCounters { requests, errors, duration: Duration::from_millis(requests * each_ms) };
        sample.add_route(&route, responses, Duration::from_secs(10));
    };
    a.run(between(0, 2 * MINUTE), |time, sample| add_requests(sample, if time < MINUTE { 90 } else { 0 }, 0, 100));
    b.run(between(0, 2 * MINUTE), |time, sample| add_requests(sample, if time == 0 { 60 } else { 0 }, 60, 1100));
    let of = |quantity| formatted(&[&a, &b], &query(0, 2 * MINUTE, 2), "shop.test", quantity);
    assert_eq!(of("requests_per_second"), "10/15 0/0 | 5/15");
    assert_eq!(of("errors_per_second"), "1/6 0/0 | 0.5/6");
    assert_eq!(of("latency_seconds"), "0.2/1.1 - | 0.2/1.1");
}

#[test]
fn a_response_has_only_selected_subjects_with_samples_in_the_period() {
    let node = Node::new();
    node.run([0], |_, sample| run_replica(sample, "gone", 1));
    node.run([HOUR], |_, sample| {
        ["web", "db"].into_iter().for_each(|service| run_replica(sample, service, 1));
        sample.add_volume(&"blog".parse().unwrap(), "blog/data".into(), 7);
    });
    let names = |change: fn(&mut v1::NodeHistoryRequest)| {
        let mut query = query(HOUR, HOUR + MINUTE, 1);
        change(&mut query);
        let mut names = Vec::from_iter(time_series(&[&node], &query).into_iter().map(|series| series.name));
        names.dedup();
        names.join(" ")
    };
    assert_eq!(names(|_| {}), "a shop/db shop/web blog/data");
    assert_eq!(names(|query| query.deployments = vec!["blog".into()]), "a blog/data");
    assert_eq!(names(|query| (query.service, query.with_node) = ("web".into(), false)), "shop/web");
    assert_eq!(names(|query| query.with_deployments = false), "a");
}

#[test]
fn a_clock_jump_loses_only_the_rows_that_it_overwrites() {
    let mut node = Node::new();
    let web = |_, sample: &mut Sample| run_replica(sample, "web", 100);
    node.run(between(0, 10 * MINUTE), web);
    node.run(between(3650 * DAY, 3650 * DAY + 10 * MINUTE), |_, sample| run_replica(sample, "web", 999));
    node.run(between(5 * MINUTE, 20 * MINUTE), web);
    node.restart();
    assert_eq!(formatted(&[&node], &query(0, 20 * MINUTE, 2), "shop/web", "memory_bytes"), "100/100 100/100 | 100/100");
}

#[test]
fn a_corrupt_row_has_no_value_and_a_corrupt_header_is_rewritten() {
    let mut node = Node::new();
    let web = |_, sample: &mut Sample| run_replica(sample, "web", 100);
    node.run(between(0, 20_000), web);
    node.restart();
    let path =
        node.files().iter().find(|file| file.file_name().to_str().unwrap().starts_with("service")).unwrap().path();
    let file = std::fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(b"torn", 2048 + START / SAMPLE_MS % 400 * 60 + 16).unwrap();
    file.write_all_at(b"\xff", 0).unwrap();
    node.run([20_000], web);
    node.restart();
    assert_eq!(formatted(&[&node], &query(0, 30_000, 3), "shop/web", "memory_bytes"), "- 100/100 100/100 | 100/100");
}

#[test]
fn an_unknown_docker_disk_is_not_reported_as_empty() {
    let node = Node::new();
    for (time, engine_disk) in [(0, None), (10_000, Some(9))] {
        node.history.record(Sample::new(START + time, ResourceUsage::default(), (5, engine_disk)), false);
    }
    assert_eq!(formatted(&[&node], &query(0, 20_000, 2), "a", "engine_disk_bytes"), "- 9/9 | 9/9");
}

#[test]
fn a_full_disk_is_not_written_and_the_last_minutes_stay_in_memory() {
    let node = Node::new();
    for time in between(0, 20 * MINUTE) {
        node.history.record(Sample::new(START + time, ResourceUsage::default(), (5, Some(9))), false);
    }
    assert!(node.files().is_empty());
    assert_eq!(formatted(&[&node], &query(0, 20 * MINUTE, 4), "a", "engine_disk_bytes"), "- - - 9/9 | 9/9");
}

#[test]
fn the_number_of_files_is_limited_and_stale_subjects_are_deleted() {
    let mut node = Node::new();
    let has_web = |node: &Node| {
        let query = v1::NodeHistoryRequest { service: "web".into(), ..query(0, 3 * HOUR, 1) };
        time_series(&[node], &query).iter().any(|series| series.name == "shop/web")
    };
    node.run([0], |_, sample| (0..MAX_SUBJECTS + 5).for_each(|number| run_replica(sample, &format!("s{number}"), 1)));
    node.restart();
    let error = node.history.read(&query(0, 3 * HOUR, 1000)).unwrap_err();
    assert_eq!(error.code, ErrorCode::RequestTooLarge);
    for (time, is_kept) in [(MINUTE, false), (2 * HOUR, true)] {
        node.run([time], |_, sample| run_replica(sample, "web", 1));
        node.restart();
        assert_eq!((node.files().len(), has_web(&node)), (MAX_SUBJECTS, is_kept));
    }
    node.run(between(32 * DAY, 32 * DAY + 10 * MINUTE), |_, _| {});
    assert_eq!(node.files().len(), MAX_SUBJECTS, "the clock may have jumped");
    for (days, files) in [(33..62, MAX_SUBJECTS), (62..64, 1)] {
        node.run((days.start * DAY..days.end * DAY).step_by(15 * MINUTE as usize), |_, _| {});
        assert_eq!(node.files().len(), files);
    }
}

#[test]
fn a_period_uses_the_finest_ring_buffer_that_covers_it() {
    let now = 40 * DAY + 12_345;
    for (length, expected) in [
        (5 * MINUTE, (SAMPLE_MS, SAMPLE_MS, 30)),
        (HOUR + 40, (SAMPLE_MS, 80_000, 45)),
        (DAY + 40, (MINUTE, 30 * MINUTE, 48)),
        (30 * DAY, (15 * MINUTE, 15 * HOUR, 48)),
        (40 * DAY, (15 * MINUTE, 930 * MINUTE, 48)),
        (1, (SAMPLE_MS, SAMPLE_MS, 1)),
    ] {
        let query = query(now - length, now, 48);
        assert_eq!((query.slot_ms, query.step_ms, query.points), expected, "{length}");
        assert!(Node::new().history.read(&query).is_ok());
    }
    for (since_ms, until_ms, points) in [(START, None, 9), (0, None, 0), (0, None, 1001), (0, Some(DAY), 9)] {
        let request = v1::UsageHistoryRequest { since_ms, until_ms, points, ..Default::default() };
        assert_eq!(window(&request, START).unwrap_err().code, ErrorCode::ValidationFailed);
    }
    for step_ms in [0, 100 * DAY, u64::MAX] {
        assert!(Node::new().history.read(&v1::NodeHistoryRequest { step_ms, ..query(0, HOUR, 2) }).is_err());
    }
}

#[test]
fn the_on_disk_row_format_is_stable() {
    let row = Row { samples: 2, values: vec![Value { sum: 3.0, peak: 2.0 }] };
    let bytes = row.encode(0x0102);
    assert_eq!(bytes[..16], [2, 1, 0, 0, 2, 0, 0, 0, 0, 0, 0x40, 0x40, 0, 0, 0, 0x40]);
    assert_eq!((Row::decode(&bytes, 0x0102), Row::decode(&bytes, 0x0103)), (Some(row), None));
}
