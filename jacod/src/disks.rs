//! Reads this node's disk usage and its history, for [`jaco_problems::DiskForecasters`] and for the node status.

use std::path::Path;

use jaco_problems::{Disk, Disks};
use jaco_proto::v1;
use jaco_state::{Transaction, View};
use jaco_types::{Actor, DISK_PRESSURE_DETAIL, NodeId, NodeStatus};
use jaco_usage::History;
use rustix::fs::{AtFlags, CWD, StatVfs, StatxFlags};

/// The minimum free space on a disk, or 1% of the disk if that is less.
const MIN_FREE_BYTES: u64 = 256 << 20;
const MIN_FREE_INODES: u64 = 10_000;

/// Measures the disk of `data_dir`, and Docker's disk if that is a different one. Docker's disk is that of the first of
/// `engine_dirs` that is not on the same disk as `data_dir`. Blocks.
pub(crate) fn measure_disks(data_dir: &Path, engine_dirs: [&Path; 2]) -> Option<Disks> {
    let measure = |dir: &Path| {
        let disk = rustix::fs::statvfs(dir).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        let used_bytes = bytes(disk.f_blocks.saturating_sub(disk.f_bfree));
        let free_bytes = bytes(disk.f_bavail);
        Some(Disk { directory: dir.display().to_string(), used_bytes, free_bytes })
    };
    let device = |dir: &Path| rustix::fs::stat(dir).ok().map(|found| found.st_dev);
    let engine_dir =
        engine_dirs.into_iter().find(|dir| device(dir).is_some_and(|dir_device| Some(dir_device) != device(data_dir)));
    Some(Disks { data: measure(data_dir)?, engine: engine_dir.and_then(measure) })
}

/// Reports the first of these directories whose disk is read-only or too full for a new container. If a shortage is
/// already reported (`has_pressure`), a disk needs twice as much free space to recover, so that the report does not
/// flap. Blocks.
pub(crate) fn pressure(dirs: &[&Path], has_pressure: bool) -> Option<String> {
    let factor = if has_pressure { 2 } else { 1 };
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    dirs.iter().find_map(|dir| {
        let mount = rustix::fs::statx(CWD, *dir, AtFlags::empty(), StatxFlags::MNT_ID).ok()?.stx_mnt_id;
        let read_only = is_read_only(&mounts, mount).then_some("is read-only; check `dmesg` for a disk failure");
        let shortage = read_only.or_else(|| shortage(&rustix::fs::statvfs(*dir).ok()?, factor))?;
        Some(format!("the disk containing {} {shortage}", dir.display()))
    })
}

/// Checks the superblock options, which come last in a `mountinfo` line. The mount options are meaningless here,
/// because jacod's systemd unit makes most mounts read-only. Since Linux 6.15, ext4 shows `emergency_ro` after an
/// error.
fn is_read_only(mounts: &str, mount: u64) -> bool {
    let line = mounts.lines().find(|line| line.split(' ').next().is_some_and(|id| id.parse() == Ok(mount)));
    let options = line.and_then(|line| line.rsplit(' ').next()).unwrap_or_default();
    options.split(',').any(|option| ["ro", "emergency_ro", "shutdown"].contains(&option))
}

/// Describes what a disk is running out of. A file system without a limit, such as btrfs for inodes, reports a total of 0.
fn shortage(disk: &StatVfs, factor: u64) -> Option<&'static str> {
    let is_low = |free: u64, total: u64, minimum: u64| free < factor * minimum.min(total / 100);
    if is_low(disk.f_favail, disk.f_files, MIN_FREE_INODES) {
        return Some("has almost no free inodes; find directories with many small files using `du --inodes`");
    }
    is_low(disk.f_bavail, disk.f_blocks, MIN_FREE_BYTES / disk.f_frsize.max(1)).then_some("is full")
}

/// Returns the transaction that records disk pressure in the node status, or `None` if the status is up to date.
pub(crate) fn pressure_report(view: &View, node: NodeId, pressure: Option<String>) -> Option<Transaction> {
    view.cluster().filter(|cluster| cluster.has_conditions())?;
    let key = node.to_string();
    let mut status = view.get::<NodeStatus>(&key)?.clone();
    if status.details.remove(DISK_PRESSURE_DETAIL) == pressure {
        return None;
    }
    status.details.extend(pressure.map(|text| (DISK_PRESSURE_DETAIL.to_owned(), text)));
    let mut transaction = Transaction::new(Actor::Runtime);
    transaction.check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key)).put(status);
    Some(transaction)
}

/// Returns this node's time series, or none if the history cannot be read. Blocks.
pub(crate) fn local_series(history: &History, request: &v1::UsageHistoryRequest, now_ms: u64) -> Vec<v1::Curve> {
    let Ok(window) = jaco_usage::window(request, now_ms) else { return Vec::new() };
    let query = v1::NodeHistoryRequest { with_node: true, ..window };
    history.read(&query).map(|response| response.curves).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use jaco_problems::DiskForecasters;
    use jaco_usage::{ResourceUsage, SAMPLE_MS, Sample};

    use super::*;

    #[test]
    fn layer_disk_is_measured_if_docker_data_root_shares_the_data_disk() {
        let dir = tempfile::tempdir().unwrap();
        let engine = |layers: &Path| measure_disks(dir.path(), [dir.path(), layers]).unwrap().engine;
        assert_eq!(engine(Path::new("/dev")).unwrap().directory, "/dev");
        assert!(engine(dir.path()).is_none());
    }

    #[test]
    fn a_failed_file_system_is_read_only_and_a_protected_mount_is_not() {
        let mounts = "1 0 8:1 / / ro,relatime shared:1 - ext4 /dev/sda1 rw,errors=remount-ro\n\
                      2 1 8:2 / /a rw - btrfs /dev/sda2 ro,subvol=/\n\
                      3 1 8:3 / /b rw - ext4 /dev/sda3 rw,emergency_ro";
        assert_eq!([0, 1, 2, 3].map(|mount| is_read_only(mounts, mount)), [false, false, true, true]);
    }

    #[test]
    fn a_disk_has_pressure_without_bytes_or_inodes_and_needs_more_to_recover() {
        let lack_with = |free_mib: u64, (f_favail, f_files), factor| {
            let mut disk = rustix::fs::statvfs("/").unwrap();
            (disk.f_frsize, disk.f_blocks, disk.f_bavail) = (1 << 20, 100_000, free_mib);
            (disk.f_favail, disk.f_files) = (f_favail, f_files);
            shortage(&disk, factor)
        };
        assert_eq!([1, 2].map(|factor| lack_with(300, (0, 0), factor)), [None, Some("is full")]);
        assert!(lack_with(50_000, (99, 10_000), 1).unwrap().contains("inodes"));
        assert_eq!(lack_with(50_000, (100, 10_000), 1), None);
    }

    #[test]
    fn docker_disk_is_predicted_to_fill_after_an_hour_of_growth() {
        let dir = tempfile::tempdir().unwrap();
        let history = History::new(dir.path().to_owned());
        let mut watches = DiskForecasters::default();
        let mut first_warning = None;
        for sample in 0..400 {
            let now_ms = 1_798_761_600_000 + sample * SAMPLE_MS;
            let engine_bytes = (sample + 1) * (10 << 20);
            history.record(Sample::new(now_ms, ResourceUsage::default(), (1 << 30, Some(engine_bytes))), true);
            let disk = |used_bytes| Disk { directory: "/".into(), used_bytes, free_bytes: (20 << 30) - used_bytes };
            let disks = Disks { data: disk(1 << 30), engine: Some(disk(engine_bytes)) };
            let disks = watches.report(disks, |request| local_series(&history, request, now_ms), now_ms);
            assert_eq!(disks[0].full_in_ms, None);
            first_warning = first_warning.or(disks[1].full_in_ms.map(|left_ms| (sample / 6, left_ms / 3_600_000)));
        }
        assert_eq!(first_warning, Some((60, 4)));
    }
}
