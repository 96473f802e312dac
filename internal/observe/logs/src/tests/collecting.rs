//! Tests that each line in the Docker log is stored exactly once, or reported as a gap.

use std::sync::atomic::Ordering;
use std::time::Duration;

use jaco_types::{LogLine, LogStream};

use super::rig::{NEW_YEAR_2027_MS, Rig, noise, numbered, settle};

#[tokio::test(start_paused = true)]
async fn a_search_includes_the_newest_lines_and_those_of_removed_containers() {
    let rig = Rig::new(&["a"]);
    for revision in 1..=3 {
        let container = rig.run("a", "web-0", revision);
        rig.print(&container, [format!("begin {revision}")]);
        assert_eq!(rig.all().await.lines.last(), Some(&format!("begin {revision}")));
        rig.print(&container, [format!("end {revision}")]);
        rig.retire(&container).await;
    }
    settle().await;
    let seen = rig.search(|_, search| search.revision = Some(2)).await;
    assert_eq!(seen.lines, ["begin 2", "end 2"]);
    rig.all().await.assert_warns(&[]);
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_the_last_lines_ends_when_the_container_is_gone() {
    let rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    settle().await;
    let begun = tokio::time::Instant::now();
    tokio::join!(rig.logs("a").read_to_end(&container), async { rig.remove(&container) });
    assert_eq!(begun.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn killing_the_daemon_neither_loses_nor_duplicates_lines() {
    let (mut rig, mut printed) = (Rig::new(&["a"]), 0);
    let container = rig.run("a", "web-0", 1);
    for (before, lived_ms, meanwhile) in
        [(0, 0, 5), (3, 0, 0), (3, 5, 999), (3, 20, 1000), (40_000, 0, 5000), (1, 20, 1)]
    {
        rig.print(&container, numbered(printed..printed + before));
        tokio::time::sleep(Duration::from_millis(lived_ms)).await;
        rig.kill("a").await;
        rig.print(&container, numbered(printed + before..printed + before + meanwhile));
        printed += before + meanwhile;
        rig.start("a");
    }
    let seen = rig.all().await;
    assert!(seen.lines == numbered(0..printed), "{} of {printed}", seen.lines.len());
    seen.assert_warns(&[]);
}

#[tokio::test(start_paused = true)]
async fn setting_the_clock_back_neither_loses_nor_duplicates_lines() {
    let mut rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    rig.print(&container, ["ahead"]);
    rig.cluster.clock.set_wall(NEW_YEAR_2027_MS - 3_600_000);
    rig.print(&container, ["set back"]);
    settle().await;
    rig.kill("a").await;
    rig.cluster.clock.set_wall(NEW_YEAR_2027_MS - 7_200_000);
    rig.print(&container, numbered(0..2000));
    rig.start("a");
    rig.retire(&container).await;
    let seen = rig.all().await;
    assert!(seen.lines == [numbered(0..2000), vec!["set back".into(), "ahead".into()]].concat());
    seen.assert_warns(&[]);
}

#[tokio::test(start_paused = true)]
async fn a_journal_truncated_anywhere_is_refilled_from_docker() {
    let mut rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    for line in numbered(0..3) {
        rig.print(&container, [line]);
        settle().await;
    }
    rig.kill("a").await;
    let journal = rig.stream_dir("a", "web").join("journal");
    let intact = std::fs::read(&journal).unwrap();
    for length in (0..intact.len()).step_by(7) {
        std::fs::write(&journal, &intact[..length]).unwrap();
        rig.start("a");
        assert_eq!(rig.all().await.lines, numbered(0..3), "{length}");
        rig.kill("a").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_between_writing_a_block_and_replacing_the_journal_duplicates_nothing() {
    let mut rig = Rig::new(&["a"]);
    let (container, lines) = (rig.run("a", "web-0", 1), noise(300));
    rig.print(&container, &lines[..256]);
    settle().await;
    let journal = rig.stream_dir("a", "web").join("journal");
    let full = std::fs::read(&journal).unwrap();
    rig.print(&container, &lines[256..]);
    settle().await;
    rig.kill("a").await;
    assert!(rig.stream_dir("a", "web").read_dir().unwrap().count() > 1, "no block was written");
    std::fs::write(&journal, full).unwrap();
    rig.start("a");
    assert!(rig.all().await.lines == lines);
}

#[tokio::test(start_paused = true)]
async fn rotated_lines_leave_a_gap_that_a_text_search_also_reports() {
    let mut rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    rig.print(&container, numbered(0..2));
    settle().await;
    rig.kill("a").await;
    rig.print(&container, numbered(2..6));
    rig.change(&container, |log| log.rotated = 4);
    rig.start("a");
    assert_eq!(rig.all().await.lines, [numbered(0..2), numbered(4..6)].concat());
    let seen =
        rig.search(|_, search| (search.text, search.until_ms) = ("line 3".into(), Some(NEW_YEAR_2027_MS + 4))).await;
    seen.assert_warns(&[(
        "a: log lines of shop-web-0 up to 2027-01-01T00:00:00Z are missing",
        "they were no longer in Docker's log",
    )]);
}

#[tokio::test(start_paused = true)]
async fn lines_are_stored_again_after_the_engines_log_is_truncated() {
    for quiet_seconds in [1, 3600] {
        let rig = Rig::new(&["a"]);
        let container = rig.run("a", "web-0", 1);
        rig.print(&container, numbered(0..3));
        tokio::time::sleep(Duration::from_secs(quiet_seconds)).await;
        rig.change(&container, |log| (log.rotated, log.truncations) = (3, 1));
        rig.print(&container, numbered(3..5));
        tokio::time::sleep(Duration::from_secs(90)).await;
        rig.print(&container, numbered(5..6));
        tokio::time::sleep(Duration::from_secs(12)).await;
        assert_eq!(rig.all().await.lines, numbered(0..6));
    }
}

fn torn_line() -> LogLine {
    LogLine { time_ns: 0, stream: LogStream::Stdout, text: "Error grabbing logs".into() }
}

#[tokio::test(start_paused = true)]
async fn a_torn_line_in_the_docker_log_does_not_stop_collection() {
    let mut rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    rig.print(&container, ["before"]);
    settle().await;
    rig.kill("a").await;
    rig.change(&container, |log| log.lines.push(torn_line()));
    rig.print(&container, numbered(0..7));
    rig.start("a");
    settle().await;
    rig.print(&container, ["after"]);
    rig.retire(&container).await;
    let seen = rig.all().await;
    assert_eq!(seen.lines, [vec!["before".into()], numbered(0..7), vec!["after".into()]].concat());
    seen.assert_warns(&[("a: log lines of shop-web-0", "they were no longer in Docker's log")]);
}

#[tokio::test(start_paused = true)]
async fn on_a_full_disk_new_lines_come_from_docker_and_are_stored_later() {
    let rig = Rig::new(&["a"]);
    let stays = rig.run("a", "web-0", 1);
    let mut followed = rig.open(|request, _| (request.service, request.follow) = ("web".into(), true)).await;
    rig.print(&stays, ["stored"]);
    followed.read_for(Duration::from_secs(2)).await;
    rig.hosts["a"].free_bytes.store(40 << 20, Ordering::Relaxed);
    let gone = rig.run("a", "db-0", 1);
    rig.print(&gone, ["lost"]);
    rig.retire(&gone).await;
    rig.print(&stays, ["kept"]);
    let seen = rig.all().await;
    assert_eq!(seen.lines, ["stored", "kept"]);
    seen.assert_warns(&[("a: the node's disk is full", "are shown")]);
    followed.read_for(Duration::from_secs(10)).await;
    assert_eq!(followed.lines, seen.lines);

    rig.hosts["a"].free_bytes.store(1 << 40, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(60)).await;
    rig.remove(&stays);
    let seen = rig.all().await;
    assert_eq!(seen.lines, ["stored", "kept"]);
    seen.assert_warns(&[("a: log lines of shop-db-0", "for logs in the data directory; free up space")]);
}

#[tokio::test(start_paused = true)]
async fn with_the_none_driver_nothing_is_stored_and_a_search_reports_why() {
    let mut rig = Rig::new(&["a"]);
    rig.kill("a").await;
    let container = rig.run("a", "web-0", 1);
    rig.change(&container, |log| log.container.has_log = false);
    rig.print(&container, ["private"]);
    rig.start("a");
    rig.all().await.assert_warns(&[("a: cannot read the logs of shop-web-0", "`none`")]);
    rig.retire(&container).await;
    assert_eq!(rig.dir("a").read_dir().unwrap().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn lines_that_the_engine_sends_twice_are_stored_once_and_equal_lines_twice() {
    let rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    settle().await;
    for (round, replayed) in [1, 2, 10].into_iter().enumerate() {
        rig.change(&container, |log| log.replays.store(replayed, Ordering::Relaxed));
        rig.print(&container, numbered(round * 10..round * 10 + 10));
        settle().await;
    }
    rig.change(&container, |log| log.lines.push(log.lines[29].clone()));
    settle().await;
    let seen = rig.all().await;
    assert_eq!(seen.lines, [numbered(0..30), numbered(29..30)].concat());
    seen.assert_warns(&[]);
}

#[tokio::test(start_paused = true)]
async fn corruption_inside_a_journal_loses_no_later_lines() {
    let mut rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    for line in numbered(0..3) {
        rig.print(&container, [line]);
        settle().await;
    }
    rig.retire(&container).await;
    rig.kill("a").await;
    let journal = rig.stream_dir("a", "web").join("journal");
    let mut bytes = std::fs::read(&journal).unwrap();
    let at = memchr::memmem::find(&bytes, b"line 1").unwrap();
    bytes[at] ^= 1;
    std::fs::write(journal, bytes).unwrap();
    rig.start("a");
    let seen = rig.all().await;
    assert_eq!(seen.lines, ["line 0", "line 2"]);
    seen.assert_warns(&[("a: log lines of shop/web", "is corrupt")]);
}

#[tokio::test(start_paused = true)]
async fn a_file_that_docker_skips_for_a_lagging_read_is_not_lost() {
    let rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    settle().await;
    rig.change(&container, |log| log.skipped = 500..1000);
    rig.print(&container, numbered(0..1500));
    settle().await;
    rig.print(&container, numbered(1500..1501));
    let seen = rig.all().await;
    assert!(seen.lines == numbered(0..1501) && seen.warnings.is_empty(), "{}", seen.lines.len());
}

#[tokio::test(start_paused = true)]
async fn a_lagging_read_finishes_a_file_that_a_rotation_deleted() {
    let rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    rig.print(&container, numbered(0..1));
    settle().await;
    rig.print(&container, numbered(1..1500));
    rig.change(&container, |log| {
        // The jump in time makes the reader suspect skipped lines.
        log.lines[500..].iter_mut().for_each(|line| line.time_ns += 30_000_000);
        log.rotated = 1000;
    });
    rig.cluster.clock.advance(Duration::from_secs(2));
    settle().await;
    let seen = rig.all().await;
    assert!(seen.lines == numbered(0..1500), "{}", seen.lines.len());
    seen.assert_warns(&[("a: log lines of shop-web-0", "while the node was catching up")]);
}

#[tokio::test(start_paused = true)]
async fn a_read_stuck_on_a_rotated_file_restarts_whether_or_not_the_next_file_fills() {
    for printed in [7, 11] {
        let rig = Rig::new(&["a"]);
        let container = rig.run("a", "web-0", 1);
        rig.print(&container, numbered(0..7));
        rig.change(&container, |log| log.skipped = 5..10);
        tokio::time::sleep(Duration::from_millis(100)).await;
        rig.change(&container, |log| log.skipped = 0..0);
        rig.print(&container, numbered(7..printed));
        settle().await;
        let seen = rig.all().await;
        assert_eq!(seen.lines, numbered(0..printed));
        seen.assert_warns(&[]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lagging_read_fetches_at_most_twice_the_missing_lines() {
    let mut rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    rig.print(&container, std::iter::repeat_n("old", 100_000));
    settle().await;
    rig.kill("a").await;
    rig.print(&container, std::iter::repeat_n("new", 70_000));
    rig.hosts["a"].engine.1.store(0, Ordering::Relaxed);
    rig.start("a");
    rig.retire(&container).await;
    let sent = rig.hosts["a"].engine.1.load(Ordering::Relaxed);
    assert!((70_000..140_000).contains(&sent), "{sent}");
}

#[tokio::test(start_paused = true)]
async fn new_lines_are_stored_after_a_clock_reset_without_the_last_stored_line() {
    let set_back = [("a: log lines of shop-web-0", "last stored line was no longer in Docker's log")];
    for (kept, meanwhile, warnings) in [(0, 0, &[][..]), (0, 3, &set_back), (1, 3, &set_back)] {
        let mut rig = Rig::new(&["a"]);
        let container = rig.run("a", "web-0", 1);
        rig.print(&container, ["ahead", "last"]);
        settle().await;
        rig.kill("a").await;
        rig.change(&container, |log| log.lines.truncate(kept));
        rig.cluster.clock.set_wall(NEW_YEAR_2027_MS - 3_600_000);
        rig.print(&container, numbered(0..meanwhile));
        for text in ["new", "newer"] {
            rig.start("a");
            settle().await;
            rig.print(&container, [text]);
            settle().await;
            rig.kill("a").await;
        }
        rig.start("a");
        let seen = rig.all().await;
        assert_eq!(seen.lines, ["new", "newer", "ahead", "last"]);
        seen.assert_warns(warnings);
    }
}

#[tokio::test(start_paused = true)]
async fn reading_a_log_that_lost_its_end_stops_when_the_container_exits() {
    let mut rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    rig.print(&container, numbered(0..10));
    settle().await;
    rig.kill("a").await;
    rig.change(&container, |log| log.lines.truncate(5));
    rig.start("a");
    settle().await;
    rig.retire(&container).await;
    let seen = rig.all().await;
    assert_eq!(seen.lines, numbered(0..10));
    seen.assert_warns(&[]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_final_read_leaves_a_gap_even_after_a_successful_read() {
    let rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    rig.print(&container, ["stored"]);
    settle().await;
    // Docker closes the read while the container keeps running.
    let set_up =
        |is_up| rig.hosts["a"].engine.0.send_modify(|logs| logs.get_mut(&container).unwrap().container.is_up = is_up);
    set_up(false);
    tokio::time::sleep(Duration::from_millis(100)).await;
    set_up(true);
    rig.hosts["a"].free_bytes.store(40 << 20, Ordering::Relaxed);
    rig.print(&container, ["lost"]);
    rig.retire(&container).await;
    rig.hosts["a"].free_bytes.store(1 << 40, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(60)).await;
    rig.all().await.assert_warns(&[("a: log lines of shop-web-0", "for logs in the data directory; free up space")]);
}

#[tokio::test(start_paused = true)]
async fn failed_requests_on_a_full_disk_leave_one_gap() {
    let rig = Rig::new(&["a"]);
    rig.hosts["a"].free_bytes.store(40 << 20, Ordering::Relaxed);
    for second in 0..3 {
        let (deployment, service) = (jaco_testkit::deployment_name("shop"), jaco_testkit::service_name("web"));
        let time_ns = (NEW_YEAR_2027_MS + second * 1000) * 1_000_000;
        let lines = vec![LogLine { time_ns, stream: LogStream::Ingress, text: "502".into() }];
        rig.logs("a")
            .record(crate::Subject { deployment, service, replica: None, revision: 0 }, lines)
            .await
            .unwrap_err();
        settle().await;
    }
    rig.hosts["a"].free_bytes.store(1 << 40, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(60)).await;
    let one_gap =
        [("a: log lines of shop/web up to 2027-01-01T00:00:02Z", "for logs in the data directory; free up space")];
    rig.all().await.assert_warns(&one_gap);
    rig.search(|_, search| search.until_ms = Some(NEW_YEAR_2027_MS + 500)).await.assert_warns(&one_gap);
}

#[tokio::test(start_paused = true)]
async fn a_journal_emptied_by_a_power_failure_duplicates_nothing_and_leaves_gaps() {
    let mut rig = Rig::new(&["a"]);
    let (quiet, noisy, lines) = (rig.run("a", "web-0", 1), rig.run("a", "web-1", 1), noise(600));
    rig.print(&quiet, ["quiet"]);
    settle().await;
    rig.print(&noisy, &lines);
    settle().await;
    rig.kill("a").await;
    std::fs::write(rig.stream_dir("a", "web").join("journal"), "").unwrap();
    for _ in 0..2 {
        rig.start("a");
        let seen = rig.all().await;
        assert!(seen.lines[0] == "quiet" && seen.lines[1..] == lines, "{}", seen.lines.len());
        seen.assert_warns(&[
            ("a: log lines of shop-web-0", "power failure"),
            ("a: log lines of shop-web-1", "power failure"),
        ]);
        rig.kill("a").await;
    }
}

/// Stores a log with a torn line followed by `lines_behind` lines, and then empties the journal as a power failure
/// would.
async fn emptied_journal_of_a_torn_log(lines_behind: usize) -> (Rig, String) {
    let mut rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    rig.print(&container, numbered(0..lines_behind));
    settle().await;
    let noisy = rig.run("a", "web-1", 1);
    rig.print(&noisy, noise(600));
    rig.retire(&noisy).await;
    rig.kill("a").await;
    rig.change(&container, |log| log.lines.insert(0, torn_line()));
    std::fs::write(rig.stream_dir("a", "web").join("journal"), "").unwrap();
    rig.start("a");
    settle().await;
    (rig, container)
}

#[tokio::test(start_paused = true)]
async fn an_emptied_journal_duplicates_nothing_after_a_torn_docker_log_line() {
    let (rig, container) = emptied_journal_of_a_torn_log(250).await;
    rig.print(&container, ["after"]);
    rig.retire(&container).await;
    let seen = rig.search(|request, _| request.replica_id = "shop-web-0".into()).await;
    assert!(seen.lines == [numbered(0..250), vec!["after".into()]].concat(), "{}", seen.lines.len());
    seen.assert_warns(&[("a: log lines of shop-web-0", "power failure")]);
}

#[tokio::test(start_paused = true)]
async fn reading_a_torn_log_without_the_last_stored_line_stops_at_container_exit() {
    let (rig, container) = emptied_journal_of_a_torn_log(1500).await;
    rig.retire(&container).await;
    let seen = rig.search(|request, _| request.replica_id = "shop-web-0".into()).await;
    assert!(seen.lines == numbered(0..1500), "{}", seen.lines.len());
    seen.assert_warns(&[("a: log lines of shop-web-0", "power failure")]);
}

#[tokio::test(start_paused = true)]
async fn lost_positions_are_remembered_across_another_restart() {
    let mut rig = Rig::new(&["a"]);
    let (late, noisy) = (rig.run("a", "web-0", 1), rig.run("a", "web-1", 1));
    rig.print(&late, ["once"]);
    settle().await;
    rig.print(&noisy, noise(600));
    settle().await;
    rig.kill("a").await;
    std::fs::write(rig.stream_dir("a", "web").join("journal"), "").unwrap();
    let mut hidden = None;
    rig.hosts["a"].engine.0.send_modify(|logs| hidden = logs.remove_entry(&late));
    rig.start("a");
    settle().await;
    rig.kill("a").await;
    rig.hosts["a"].engine.0.send_modify(|logs| logs.extend(hidden));
    rig.start("a");
    settle().await;
    assert_eq!(rig.all().await.lines.iter().filter(|line| *line == "once").count(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_gap_after_a_clock_was_set_back_covers_the_lines_that_are_rotated_away() {
    let mut rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    rig.print(&container, ["ahead"]);
    settle().await;
    rig.kill("a").await;
    let set_back_ms = NEW_YEAR_2027_MS - 3_600_000;
    rig.cluster.clock.set_wall(set_back_ms);
    rig.print(&container, numbered(0..10));
    rig.change(&container, |log| log.rotated = 8);
    rig.start("a");
    settle().await;
    let seen = rig.search(|_, search| search.until_ms = Some(set_back_ms + 5)).await;
    seen.assert_warns(&[("a: log lines of shop-web-0", "last stored line was no longer in Docker's log")]);
}

#[tokio::test(start_paused = true)]
async fn a_line_on_the_other_stream_does_not_truncate_an_incomplete_long_line() {
    let rig = Rig::new(&["a"]);
    let (container, chunk) = (rig.run("a", "web-0", 1), "x".repeat(16 << 10));
    rig.print(&container, ["first", &chunk]);
    // A read in follow mode withholds the chunk.
    rig.change(&container, |log| log.skipped = 1..2);
    tokio::time::sleep(Duration::from_millis(100)).await;
    rig.print(&container, ["error"]);
    rig.change(&container, |log| log.lines[2].stream = LogStream::Stderr);
    settle().await;
    rig.change(&container, |log| log.lines.push(LogLine { text: format!("{chunk}end"), ..log.lines[1].clone() }));
    settle().await;
    let lengths = Vec::from_iter(rig.all().await.lines.iter().map(String::len));
    assert_eq!(lengths, [5, chunk.len() + 3, 5]);
}
