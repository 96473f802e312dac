//! Measures the room on this node's disks, and foresees from their history when they will be full.

use std::path::Path;

use jaco_history::History;
use jaco_problems::DiskWatch;
use jaco_proto::v1;
use jaco_types::UserError;

/// How often the pace of the disks is found anew.
const LEARNING_MS: u64 = 5 * 60_000;

/// The room on a disk.
pub(crate) struct Disk {
    folder: String,
    pub(crate) used_bytes: u64,
    pub(crate) free_bytes: u64,
}

/// The disks of this node.
pub(crate) struct Disks {
    pub(crate) data: Disk,
    /// `None` if it is the disk of the data directory, or cannot be measured.
    pub(crate) engine: Option<Disk>,
}

impl Disks {
    /// Blocks.
    pub(crate) fn measure(data_dir: &Path, engine_folder: Option<&Path>) -> Option<Disks> {
        let measure = |folder: &Path| {
            let disk = rustix::fs::statvfs(folder).ok()?;
            let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
            let used_bytes = bytes(disk.f_blocks.saturating_sub(disk.f_bfree));
            let free_bytes = bytes(disk.f_bavail);
            Some(Disk { folder: folder.display().to_string(), used_bytes, free_bytes })
        };
        let device = |folder: &Path| rustix::fs::stat(folder).ok().map(|found| found.st_dev);
        let engine_folder = engine_folder.filter(|folder| device(folder) != device(data_dir));
        Some(Disks { data: measure(data_dir)?, engine: engine_folder.and_then(measure) })
    }
}

/// Follows both disks.
#[derive(Default)]
pub(crate) struct DiskWatches {
    data: DiskWatch,
    engine: DiskWatch,
    learnt_at_ms: u64,
}

impl DiskWatches {
    /// Blocks while it reads the history.
    pub(crate) fn report(&mut self, disks: Disks, history: &History, now_ms: u64) -> Vec<v1::vitals::Disk> {
        if now_ms.abs_diff(self.learnt_at_ms) >= LEARNING_MS {
            self.learnt_at_ms = now_ms;
            let periods =
                DiskWatch::PERIODS_MS.map(|period_ms| own_curves(history, period_ms, now_ms).unwrap_or_default());
            for (watch, quantity) in [(&mut self.data, "disk_bytes"), (&mut self.engine, "engine_disk_bytes")] {
                let curves = periods.each_ref().map(|curves| curves.iter().find(|curve| curve.quantity == quantity));
                watch.learn(curves.map(|curve| curve.map_or(&[][..], |curve| &curve.means)));
            }
        }
        let report = |(watch, disk): (&mut DiskWatch, Option<Disk>)| {
            let Disk { folder, used_bytes, free_bytes } = disk?;
            Some(watch.report(folder, free_bytes, used_bytes.saturating_add(free_bytes), now_ms))
        };
        [(&mut self.data, Some(disks.data)), (&mut self.engine, disks.engine)].into_iter().filter_map(report).collect()
    }
}

fn own_curves(history: &History, period_ms: u64, now_ms: u64) -> Result<Vec<v1::Curve>, UserError> {
    let since_ms = now_ms.saturating_sub(period_ms);
    let request = v1::UsageHistoryRequest { since_ms, points: DiskWatch::POINTS, ..Default::default() };
    let question = v1::NodeHistoryRequest { with_node: true, ..jaco_history::window(&request, now_ms)? };
    Ok(history.read(&question)?.curves)
}

#[cfg(test)]
mod tests {
    use jaco_history::{SAMPLE_MS, Sample, Used};

    use super::*;

    #[test]
    fn the_engines_disk_is_foreseen_to_be_full_after_an_hour_of_growth() {
        let folder = tempfile::tempdir().unwrap();
        let history = History::new(folder.path().to_owned());
        let mut watches = DiskWatches::default();
        let mut first_warning = None;
        for sample in 0..400 {
            let now_ms = 1_798_761_600_000 + sample * SAMPLE_MS;
            let engine_bytes = (sample + 1) * (10 << 20);
            history.record(Sample::new(now_ms, Used::default(), (1 << 30, Some(engine_bytes))), true);
            let disk = |used_bytes| Disk { folder: "/".into(), used_bytes, free_bytes: (20 << 30) - used_bytes };
            let disks =
                watches.report(Disks { data: disk(1 << 30), engine: Some(disk(engine_bytes)) }, &history, now_ms);
            assert_eq!(disks[0].full_in_ms, None);
            first_warning = first_warning.or(disks[1].full_in_ms.map(|left_ms| (sample / 6, left_ms / 3_600_000)));
        }
        assert_eq!(first_warning, Some((60, 4)));
    }
}
