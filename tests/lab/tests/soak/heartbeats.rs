//! Uses heartbeats to measure how long two containers of an exclusive service ran at the same time.
//!
//! Each container run writes the time to its own file, about fifty times per second. All hosts share the directory, so
//! network faults do not affect it. They also share one kernel, and therefore one boot-time clock, which is read in
//! hundredths of a second. A container counts as running from its first line to its last.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;

/// The heartbeat directory inside a container.
const MOUNT_PATH: &str = "/beats";

/// The container script that writes the heartbeats.
const SCRIPT: &str = "read id < /proc/sys/kernel/random/uuid; exec 3>> /beats/$$JACO_EPOCH.$$id; \
                      while :; do read up rest < /proc/uptime; echo $$up >&3; sleep 0.02; done";

/// The directory that contains the heartbeat files.
pub(crate) struct Heartbeats {
    dir: tempfile::TempDir,
}

/// One run of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Instance {
    /// The exclusive replica's epoch when the container was started.
    pub(crate) epoch: u64,
    /// The time of the first heartbeat, since the machine booted.
    pub(crate) first: Duration,
    /// The time of the latest heartbeat.
    pub(crate) last: Duration,
    /// Number of heartbeats.
    pub(crate) count: usize,
}

/// The result of comparing the heartbeats of all container runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OverlapReport {
    /// Number of container runs.
    pub(crate) instances: usize,
    /// The total time during which two containers ran at once.
    pub(crate) overlap: Duration,
    /// The shortest gap between one owner's last heartbeat and the next owner's first.
    pub(crate) shortest_gap: Option<Duration>,
}

/// Returns the time since the machine booted, as the containers read it.
pub(crate) fn now() -> anyhow::Result<Duration> {
    seconds(&std::fs::read_to_string("/proc/uptime")?).context("/proc/uptime")
}

fn seconds(line: &str) -> Option<Duration> {
    let text = line.split_whitespace().next()?;
    Duration::try_from_secs_f64(text.parse().ok()?).ok()
}

impl Heartbeats {
    /// Creates an empty heartbeat directory.
    pub(crate) fn new() -> anyhow::Result<Heartbeats> {
        Ok(Heartbeats { dir: tempfile::Builder::new().prefix("jaco-beats-").tempdir()? })
    }

    /// Returns a compose file for the service `beat`. Its container exits immediately on the stop signal if
    /// `handles_sigterm` is set, and otherwise only on SIGKILL.
    pub(crate) fn compose(&self, grace: Duration, handles_sigterm: bool) -> String {
        let trap = if handles_sigterm { "trap 'exit 0' TERM; " } else { "trap '' TERM; " };
        format!(
            "services:\n  beat:\n    image: jaco.test/web:1\n    pull_policy: never\n    stop_grace_period: {}s\n    \
             command: [\"/bin/sh\", \"-c\", \"{trap}{SCRIPT}\"]\n    volumes: [\"{}:{MOUNT_PATH}\"]\n",
            grace.as_secs(),
            self.dir.path().display()
        )
    }

    /// Returns all container runs so far, ordered by first heartbeat.
    pub(crate) fn instances(&self) -> anyhow::Result<Vec<Instance>> {
        let mut all = Vec::new();
        for entry in std::fs::read_dir(self.dir.path())? {
            all.extend(read(&entry?.path())?);
        }
        all.sort_by_key(|instance| instance.first);
        Ok(all)
    }

    /// Compares the heartbeats of all container runs.
    pub(crate) fn overlap_report(&self) -> anyhow::Result<OverlapReport> {
        Ok(measure_overlap(&self.instances()?))
    }
}

/// Reads the file of one container run. Returns `None` until it contains a complete line.
fn read(path: &Path) -> anyhow::Result<Option<Instance>> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let epoch = name.split('.').next().and_then(|epoch| epoch.parse().ok());
    let epoch = epoch.with_context(|| format!("a container was started without its epoch: {name}"))?;
    let text = std::fs::read_to_string(path)?;
    let times: Vec<Duration> =
        text.split_inclusive('\n').filter(|line| line.ends_with('\n')).filter_map(seconds).collect();
    let (Some(first), Some(last)) = (times.first(), times.last()) else { return Ok(None) };
    Ok(Some(Instance { epoch, first: *first, last: *last, count: times.len() }))
}

/// Compares container runs, which must be ordered by first heartbeat.
fn measure_overlap(all: &[Instance]) -> OverlapReport {
    let (mut overlap, mut shortest_gap) = (Duration::ZERO, None::<Duration>);
    let mut before: Option<&Instance> = None;
    for instance in all {
        if let Some(before) = before {
            overlap += before.last.min(instance.last).saturating_sub(instance.first);
            if before.epoch != instance.epoch {
                let gap = instance.first.saturating_sub(before.last);
                shortest_gap = Some(shortest_gap.map_or(gap, |known| known.min(gap)));
            }
        }
        // The next run may overlap with the container that has the latest heartbeat.
        before = before.into_iter().chain([instance]).max_by_key(|instance| instance.last);
    }
    OverlapReport { instances: all.len(), overlap, shortest_gap }
}
