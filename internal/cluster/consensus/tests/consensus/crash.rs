//! Kills the process at arbitrary moments, and simulates power failures right after an acknowledgment.
//!
//! Afterward, no acknowledged transaction may be missing, and none may be partially applied.

use jaco_state::Store;

use crate::support::{
    LoopDisk, WriterProcess, assert_nothing_lost, can_mount, committed, open, run_as_writer, runtime,
};

/// The full name of [`writer`], which the test binary needs to run only that test.
const WRITER: &str = "crash::writer";

fn rounds(variable: &str, default: u64) -> u64 {
    std::env::var(variable).ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(default)
}

/// Not a real test. The tests below start it as a separate process.
#[test]
fn writer() {
    run_as_writer();
}

#[test]
fn a_store_killed_at_random_moments_loses_no_acknowledged_write() {
    let directory = tempfile::tempdir().unwrap();
    let rounds = rounds("JACO_KILL_ROUNDS", 40);
    let mut acknowledged = None;
    for round in 0..rounds {
        let mut writer = WriterProcess::start(WRITER, directory.path());
        // The number depends only on the round, so that a failing round can be reproduced. The exact moment depends on
        // the OS scheduler.
        let acks = 1 + round.wrapping_mul(7919) % 150;
        acknowledged = Some(writer.wait_for_acks(acks));
        acknowledged = writer.kill().or(acknowledged);
        if round % 10 == 9 || round + 1 == rounds {
            check(directory.path(), acknowledged);
        }
    }
    println!("{rounds} kills, {} transactions", acknowledged.map_or(0, |last| last + 1));
}

#[test]
fn a_store_that_is_killed_while_it_starts_can_start_again() {
    let directory = tempfile::tempdir().unwrap();
    for round in 0..rounds("JACO_KILL_ROUNDS", 40) / 2 {
        let writer = WriterProcess::start(WRITER, directory.path());
        let begun = std::time::Instant::now();
        let delay = std::time::Duration::from_micros(round * 1_700);
        while begun.elapsed() < delay {
            std::thread::yield_now();
        }
        writer.kill();
    }
    let store = runtime().block_on(async {
        let store = open(directory.path()).await;
        committed(&store.view());
        store.shutdown().await;
        store
    });
    assert!(store.view().cluster().is_some());
}

#[test]
fn power_failure_right_after_an_acknowledgment_loses_nothing() {
    if !can_mount("power_failure_right_after_an_acknowledgment_loses_nothing") {
        return;
    }
    let mut disk = LoopDisk::new(96);
    let rounds = rounds("JACO_POWER_CUT_ROUNDS", 12);
    let mut acknowledged = None;
    for round in 0..rounds {
        let data_dir = disk.path().join("data");
        let mut writer = WriterProcess::start(WRITER, &data_dir);
        let acks = 1 + round.wrapping_mul(7919) % 700;
        acknowledged = Some(writer.wait_for_acks(acks));
        disk.power_off();
        // Acknowledgments that the writer printed before it hit the dead disk count as well.
        acknowledged = last_before_failure(&mut writer).or(acknowledged);
        writer.kill();
        disk.restore_power();
        check(&data_dir, acknowledged);
    }
    println!("{rounds} power failures, {} transactions", acknowledged.map_or(0, |last| last + 1));
    disk.unmount();
}

/// Reads the writer's messages after the power failure, which must end with a failure reason. Returns the last
/// acknowledged transaction.
fn last_before_failure(writer: &mut WriterProcess) -> Option<u64> {
    let mut last = None;
    while let Some(message) = writer.next() {
        if let Some(sequence) = message.strip_prefix("ack ") {
            last = sequence.parse().ok();
        }
        if let Some(reason) = message.strip_prefix("fatal ") {
            assert!(reason.contains("error") || reason.contains("Error"), "the reason names no I/O error: {reason}");
            return last;
        }
    }
    panic!("the writer ended without a reason");
}

fn check(data_dir: &std::path::Path, acknowledged: Option<u64>) {
    runtime().block_on(async {
        let store = open(data_dir).await;
        assert_nothing_lost(&store.view(), acknowledged);
        store.shutdown().await;
    });
}
