//! (j) Measures the transfer of a 100 MiB state snapshot to a new member, compared with copying and syncing the file.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::cluster::{Installed, Single};
use crate::report::{Figure, Measure, Report};
use crate::stats::{median, paired_ratio};
use crate::{Settings, progress};

const STATE_BYTES: u64 = 100 << 20;
const NOTE: &str = "JACO: from adding the learner until it has caught up: reading the file, TLS on loopback, checksums, \
                    writing, syncing and decoding; baseline: the same file copied and synced in the same round";

/// One round.
struct Round {
    ours: f64,
    copy: f64,
    mebibytes: f64,
    cpu: (f64, f64),
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let single = Single::start()?;
    single.fill(STATE_BYTES)?;
    let mut rounds = Vec::new();
    for number in 0..settings.rounds(5, 2) {
        let Installed { took, cpu, snapshot } = single.install(2 + number as u64)?;
        let round = Round {
            ours: took.as_secs_f64(),
            copy: copy(&snapshot)?.as_secs_f64(),
            mebibytes: std::fs::metadata(&snapshot)?.len() as f64 / f64::from(1 << 20),
            cpu,
        };
        progress(&format!(
            "  round {}: {:.0} MiB in {:.2} s, copy {:.2} s",
            number + 1,
            round.mebibytes,
            round.ours,
            round.copy
        ));
        rounds.push(round);
    }
    let all = |of: fn(&Round) -> f64| rounds.iter().map(of).collect::<Vec<f64>>();
    let mebibytes = median(&all(|round| round.mebibytes));
    let measure = |times: &[f64]| {
        let took = median(times);
        let rate = mebibytes / took.max(f64::MIN_POSITIVE);
        Measure::of(took)
            .detail(format!("{rate:.0} MiB/s"))
            .numbers(json!({ "mib_per_second": rate, "rounds_s": times }))
    };
    let (ours, copies) = (all(|round| round.ours), all(|round| round.copy));
    let (leader, learner) = (median(&all(|round| round.cpu.0)), median(&all(|round| round.cpu.1)));
    report.add(Figure {
        part: 'j',
        name: format!("snapshot of {mebibytes:.0} MiB to a new member"),
        unit: "s",
        ours: measure(&ours),
        baseline: Some(("copy + fsync".to_owned(), measure(&copies))),
        ratio: Some(paired_ratio(&ours, &copies)),
        threshold: None,
        note: format!("{NOTE}; CPU time: leader {leader:.2} s, learner {learner:.2} s"),
    });
    Ok(())
}

fn copy(snapshot: &Path) -> anyhow::Result<Duration> {
    let target = snapshot.with_extension("copy");
    let begun = Instant::now();
    std::fs::copy(snapshot, &target)?;
    File::open(&target)?.sync_all()?;
    let took = begun.elapsed();
    std::fs::remove_file(&target)?;
    Ok(took)
}
