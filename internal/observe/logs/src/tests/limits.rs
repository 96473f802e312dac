//! Tests the log quota, the retention period, and corrupt log files.

use std::sync::atomic::Ordering;
use std::time::Duration;

use jaco_state::Clock;

use super::rig::{QUOTA, Rig, noise, settle};

const HOUR: Duration = Duration::from_hours(1);

fn bytes_on_disk(rig: &Rig) -> u64 {
    let files = rig.dir("a").read_dir().unwrap().flat_map(|stream_dir| stream_dir.unwrap().path().read_dir().unwrap());
    files.map(|file| file.unwrap().metadata().unwrap().len()).sum()
}

async fn pass_hours(rig: &Rig, hours: u32) {
    for _ in 0..hours {
        rig.cluster.clock.advance(HOUR);
        let now_ms = rig.cluster.clock.now_ms();
        rig.logs("a").disk().with(move |disk| disk.expire(now_ms)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_flood_evicts_only_its_own_lines_and_leaves_space_for_the_store() {
    let mut rig = Rig::new(&["a"]);
    let (quiet, noisy, flood) = (rig.run("a", "db-0", 1), rig.run("a", "web-0", 1), noise(40_000));
    rig.print(&quiet, &flood[..2000]);
    rig.print(&noisy, &flood);
    settle().await;
    let assert_kept = async |rig: &Rig, max_bytes: u64| {
        assert!(bytes_on_disk(rig).abs_diff(max_bytes) < 1 << 20, "{}", bytes_on_disk(rig));
        let seen = rig.search(|request, _| request.service = "db".into()).await;
        assert!(seen.lines == flood[..2000] && seen.warnings.is_empty());
        let seen = rig.search(|request, _| request.service = "web".into()).await;
        assert!(flood.ends_with(&seen.lines) && seen.lines.len() > 10_000);
        seen.assert_warns(&[("a: log lines of shop/web up to", "reached log_quota or the disk was nearly full")]);
    };
    assert_kept(&rig, QUOTA).await;
    rig.search(|request, _| request.tail = Some(5)).await.assert_warns(&[]);
    rig.kill("a").await;
    rig.hosts["a"].free_bytes.store(100 << 20, Ordering::Relaxed);
    rig.start("a");
    settle().await;
    assert_kept(&rig, 8 << 20).await;
}

#[tokio::test(start_paused = true)]
async fn lines_expire_and_are_not_read_from_docker_again() {
    let mut rig = Rig::new(&["a"]);
    let (stays, gone) = (rig.run("a", "web-0", 1), rig.run("a", "db-0", 1));
    rig.print(&stays, ["old"]);
    rig.print(&gone, ["last"]);
    rig.retire(&gone).await;
    rig.logs("a")
        .disk()
        .with(|disk| {
            disk.retain_positions(&["web-0.1".to_owned()].into());
            Ok(())
        })
        .await
        .unwrap();
    settle().await;
    pass_hours(&rig, 5 * 24).await;
    rig.print(&stays, ["newer"]);
    settle().await;
    pass_hours(&rig, 9 * 24 - 1).await;
    assert_eq!(rig.all().await.lines, ["old", "last", "newer"]);
    pass_hours(&rig, 2).await;
    assert_eq!(rig.all().await.lines, ["newer"]);
    assert!(!rig.stream_dir("a", "db").exists());
    pass_hours(&rig, 5 * 24).await;
    rig.kill("a").await;
    rig.start("a");
    let seen = rig.all().await;
    assert!(seen.lines.is_empty() && seen.warnings.is_empty(), "{:?}", seen.lines);
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_years_ahead_does_not_expire_all_lines_at_once() {
    let rig = Rig::new(&["a"]);
    let container = rig.run("a", "web-0", 1);
    for day in 0..3 {
        rig.print(&container, [format!("day {day}")]);
        settle().await;
        pass_hours(&rig, 25).await;
    }
    rig.cluster.clock.advance(HOUR * 24 * 3650);
    pass_hours(&rig, 1).await;
    assert_eq!(rig.all().await.lines, ["day 1", "day 2"]);
}

#[tokio::test(start_paused = true)]
async fn corruption_loses_only_its_block_and_is_reported() {
    type Damage = fn(&std::path::Path);
    fn flip(path: &std::path::Path, at: usize) {
        let mut bytes = std::fs::read(path).unwrap();
        bytes[at] ^= 1;
        std::fs::write(path, bytes).unwrap();
    }
    let damages: [(Damage, &str); 4] = [
        (|path| flip(path, 20), "is corrupt"),
        (|path| flip(path, 20_000), "is corrupt"),
        (|path| std::fs::File::options().write(true).open(path).unwrap().set_len(5000).unwrap(), "is corrupt"),
        (|path| std::fs::remove_file(path).unwrap(), "was deleted"),
    ];
    for (damage, reason) in damages {
        let (rig, lines) = (Rig::new(&["a"]), noise(1000));
        rig.print(&rig.run("a", "web-0", 1), &lines);
        settle().await;
        let mut files = Vec::from_iter(rig.stream_dir("a", "web").read_dir().unwrap().map(|file| file.unwrap().path()));
        files.sort();
        damage(&files[0]);
        let seen = rig.all().await;
        assert!(lines.ends_with(&seen.lines) && (700..1000).contains(&seen.lines.len()), "{}", seen.lines.len());
        seen.assert_warns(&[("a: log lines of shop/web up to", reason)]);
    }
}

#[tokio::test(start_paused = true)]
async fn lines_are_stored_again_after_an_operator_deletes_the_directory() {
    let rig = Rig::new(&["a"]);
    let (container, lines) = (rig.run("a", "web-0", 1), noise(1500));
    rig.print(&container, &lines[..600]);
    settle().await;
    std::fs::remove_dir_all(rig.dir("a")).unwrap();
    rig.print(&container, &lines[600..]);
    assert!(rig.all().await.lines == lines[600..]);
}
