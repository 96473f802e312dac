//! Reads the room on this node's disks and their history, for [`jaco_problems::DiskWatches`].

use std::path::Path;

use jaco_history::History;
use jaco_problems::{Disk, Disks};
use jaco_proto::v1;

/// The engine's disk is that of the first of its folders that is not on the disk of `data_dir`. Blocks.
pub(crate) fn measure_disks(data_dir: &Path, engine_folders: [&Path; 2]) -> Option<Disks> {
    let measure = |folder: &Path| {
        let disk = rustix::fs::statvfs(folder).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        let used_bytes = bytes(disk.f_blocks.saturating_sub(disk.f_bfree));
        let free_bytes = bytes(disk.f_bavail);
        Some(Disk { folder: folder.display().to_string(), used_bytes, free_bytes })
    };
    let device = |folder: &Path| rustix::fs::stat(folder).ok().map(|found| found.st_dev);
    let engine_folder =
        engine_folders.into_iter().find(|folder| device(folder).is_some_and(|own| Some(own) != device(data_dir)));
    Some(Disks { data: measure(data_dir)?, engine: engine_folder.and_then(measure) })
}

/// The curves of this node; none if the history cannot be read. Blocks.
pub(crate) fn own_curves(history: &History, request: &v1::UsageHistoryRequest, now_ms: u64) -> Vec<v1::Curve> {
    let Ok(window) = jaco_history::window(request, now_ms) else { return Vec::new() };
    let question = v1::NodeHistoryRequest { with_node: true, ..window };
    history.read(&question).map(|answer| answer.curves).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use jaco_history::{SAMPLE_MS, Sample, Used};
    use jaco_problems::DiskWatches;

    use super::*;

    #[test]
    fn the_disk_of_the_layers_is_measured_if_the_engines_other_data_is_beside_ours() {
        let folder = tempfile::tempdir().unwrap();
        let engine = |layers: &Path| measure_disks(folder.path(), [folder.path(), layers]).unwrap().engine;
        assert_eq!(engine(Path::new("/dev")).unwrap().folder, "/dev");
        assert!(engine(folder.path()).is_none());
    }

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
            let disks = Disks { data: disk(1 << 30), engine: Some(disk(engine_bytes)) };
            let disks = watches.report(disks, |request| own_curves(&history, request, now_ms), now_ms);
            assert_eq!(disks[0].full_in_ms, None);
            first_warning = first_warning.or(disks[1].full_in_ms.map(|left_ms| (sample / 6, left_ms / 3_600_000)));
        }
        assert_eq!(first_warning, Some((60, 4)));
    }
}
