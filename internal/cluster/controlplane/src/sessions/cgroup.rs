//! Reads the limits and usage of a node that itself runs in a container, from the root of its cgroup hierarchy.
//!
//! In a container, `/proc` would show the whole machine. The root cgroup of a real machine has no limits, so both
//! functions return `None` there.

use std::path::Path;

/// For cgroup v2 and v1: the files with the limit, the usage and the statistics, and the key of the reclaimable memory.
const MEMORY_LAYOUTS: [[&str; 4]; 2] = [
    ["memory.max", "memory.current", "memory.stat", "inactive_file"],
    ["memory/memory.limit_in_bytes", "memory/memory.usage_in_bytes", "memory/memory.stat", "total_inactive_file"],
];
/// Without a limit, cgroup v1 shows a number just below 2^63 that depends on the page size.
const V1_UNLIMITED: u64 = 1 << 62;

fn stat_value(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' ')?.parse().ok())
}

fn read(root: &Path, file: &str) -> Option<String> {
    std::fs::read_to_string(root.join(file)).ok()
}

/// Returns the CPU limit in cores, and the cumulative CPU time in microseconds. Requires cgroup v2.
pub(super) fn cpu(root: &Path) -> Option<(f64, u64)> {
    let limit = read(root, "cpu.max")?;
    let (quota, period) = limit.trim().split_once(' ')?;
    Some((
        quota.parse::<f64>().ok()? / period.parse::<f64>().ok()?,
        stat_value(&read(root, "cpu.stat")?, "usage_usec")?,
    ))
}

/// Returns the memory limit in bytes, and the fraction of it that is in use and not easily reclaimable.
pub(super) fn memory(root: &Path) -> Option<(u64, f64)> {
    MEMORY_LAYOUTS.into_iter().find_map(|[limit, usage, stat, reclaimable]| {
        let number = |file| read(root, file)?.trim().parse::<u64>().ok();
        let limit = number(limit).filter(|limit| *limit < V1_UNLIMITED)?;
        let used = number(usage)?.saturating_sub(stat_value(&read(root, stat)?, reclaimable)?);
        Some((limit, used as f64 / limit.max(1) as f64))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cgroup_with_limits_counts() {
        let root = tempfile::tempdir().unwrap();
        let write = |files: &[(&str, &str)]| {
            files.iter().for_each(|(name, text)| std::fs::write(root.path().join(name), text).unwrap())
        };
        write(&[
            ("cpu.stat", "usage_usec 42\n"),
            ("memory.current", "700\n"),
            ("memory.stat", "file 300\ninactive_file 200\n"),
        ]);
        write(&[("cpu.max", "max 100000\n"), ("memory.max", "max\n")]);
        assert_eq!((cpu(root.path()), memory(root.path())), (None, None));
        write(&[("cpu.max", "150000 100000\n"), ("memory.max", "1000\n")]);
        assert_eq!((cpu(root.path()), memory(root.path())), (Some((1.5, 42)), Some((1000, 0.5))));

        std::fs::remove_file(root.path().join("memory.max")).unwrap();
        std::fs::create_dir(root.path().join("memory")).unwrap();
        write(&[("memory/memory.usage_in_bytes", "900\n"), ("memory/memory.stat", "total_inactive_file 150\n")]);
        for (limit, expected) in [("9223372036854771712\n", None), ("1000\n", Some((1000, 0.75)))] {
            write(&[("memory/memory.limit_in_bytes", limit)]);
            assert_eq!(memory(root.path()), expected);
        }
    }
}
