//! Tests that load causes no leader election: for an hour, clients alternate between writing and idling while snapshots
//! are created.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Host, JacodOptions, Project, announce, pause, seed, setting};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::Value;

use super::{MEMBERS, Rig};
use crate::support::cluster::{Cluster, cluster_status};

/// The number of concurrent writers, spread across the hosts.
const CLIENTS: usize = 4;

/// How long the clients write, and then how long they idle.
const WRITE_PERIOD: Duration = Duration::from_secs(45);
const IDLE_PERIOD: Duration = Duration::from_secs(15);

/// One in this many writes is large, so that the log grows enough to trigger a snapshot.
const LARGE_EVERY: u64 = 4;
const LARGE_BYTES: usize = 200 << 10;

/// Write statistics for one client, or for all clients.
#[derive(Default)]
struct WriteStats {
    acknowledged: u64,
    failures: Vec<String>,
    longest: Duration,
}

/// The current term and its leader.
#[derive(Debug, PartialEq, Eq)]
struct Leadership {
    term: u64,
    leader: String,
}

/// Fails if the term changes during `JACO_SOAK_MINUTES` minutes of load.
pub(crate) fn load_causes_no_election(rig: &mut Rig) -> anyhow::Result<()> {
    let minutes: u64 = setting("JACO_SOAK_MINUTES", 60)?;
    let cluster = Cluster::form(rig.lab(), MEMBERS.len())?;
    let hosts = cluster.hosts(&MEMBERS);
    for host in &hosts {
        // An hour of debug logs would fill the disk.
        host.jacod().stop()?;
        host.start_jacod(&JacodOptions::default().set("node_down_after", "5s"))?;
    }
    cluster.wait_ready(&MEMBERS)?;
    let dir = tempfile::Builder::new().prefix("jaco-soak-").tempdir()?;
    let first = leadership(hosts[0], dir.path())?;
    let before = index(hosts[0])?;
    announce(&format!("{minutes} minutes of load under {first:?}"));
    let (begin, end) = (Instant::now(), Instant::now() + Duration::from_secs(60 * minutes));
    let (mut written, mut working) = (WriteStats::default(), Duration::ZERO);
    let mut snapshots = [const { std::collections::BTreeSet::new() }; MEMBERS.len()];
    while Instant::now() < end {
        let work = WRITE_PERIOD.min(end.saturating_duration_since(Instant::now()));
        let round = write(&hosts, work)?;
        working += work;
        written.acknowledged += round.acknowledged;
        written.failures.extend(round.failures);
        written.longest = written.longest.max(round.longest);
        let rest = Instant::now() + IDLE_PERIOD;
        while Instant::now() < rest {
            pause();
        }
        for (host, seen) in hosts.iter().zip(&mut snapshots) {
            seen.extend(snapshots_of(host)?);
        }
        let now = leadership(hosts[0], dir.path())?;
        ensure!(now == first, "somebody was elected after {:.0?}: {first:?}, then {now:?}", begin.elapsed());
    }
    let snapshot_counts: Vec<usize> = snapshots.iter().map(std::collections::BTreeSet::len).collect();
    announce(&format!(
        "{:.0} s of load: no election (term {}), {} writes acknowledged ({:.1}/s while writing), {} not, \
         longest {:.2} s, {} log entries, \
         snapshots on the hosts {snapshot_counts:?}",
        begin.elapsed().as_secs_f64(),
        first.term,
        written.acknowledged,
        written.acknowledged as f64 / working.as_secs_f64(),
        written.failures.len(),
        written.longest.as_secs_f64(),
        index(hosts[0])? - before
    ));
    ensure!(written.acknowledged > 10 * minutes, "nothing much was written");
    ensure!(written.failures.is_empty(), "writes failed: {:?}", written.failures);
    ensure!(
        minutes < 5 || snapshot_counts.iter().all(|snapshot_counts| *snapshot_counts > 0),
        "no snapshot was made in {minutes} minutes: {snapshot_counts:?}"
    );
    Ok(())
}

/// Runs all clients for this duration.
fn write(hosts: &[&Host], time: Duration) -> anyhow::Result<WriteStats> {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let stop = &stop;
        let clients: Vec<_> = (0..CLIENTS).map(|number| scope.spawn(move || client(hosts, number, stop))).collect();
        let end = Instant::now() + time;
        while Instant::now() < end {
            pause();
        }
        stop.store(true, Ordering::Release);
        let mut all = WriteStats::default();
        for client in clients {
            let written = client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            all.acknowledged += written.acknowledged;
            all.failures.extend(written.failures);
            all.longest = all.longest.max(written.longest);
        }
        Ok(all)
    })
}

/// Applies the same deployment repeatedly, so that the cluster state does not grow.
fn client(hosts: &[&Host], number: usize, stop: &AtomicBool) -> anyhow::Result<WriteStats> {
    let host = hosts.get(number % hosts.len()).context("no host")?;
    let jaco = format!("deployment: load-{number}\nservices:\n  - name: none\n    replicas: 0\n");
    let project = Project::new(&jaco, "")?;
    let mut written = WriteStats::default();
    let mut random = StdRng::seed_from_u64(seed() + number as u64);
    for count in 0_u64.. {
        if stop.load(Ordering::Acquire) {
            break;
        }
        let size = if count % LARGE_EVERY == 0 { LARGE_BYTES } else { 16 };
        // Revisions are compressed, so repetitive filler would barely grow the log.
        let filler: String = (0..size / 5).map(|_| format!("{:04x} ", random.next_u32() >> 16)).collect();
        let compose =
            format!("services:\n  none:\n    image: jaco.test/web:1\n    environment:\n      FILLER: \"{filler}\"\n");
        project.write("compose.yml", &compose)?;
        let begin = Instant::now();
        let output = host.jaco_within(Duration::from_secs(40), &["apply", &project.jaco(), "--timeout", "30s"])?;
        written.longest = written.longest.max(begin.elapsed());
        if output.is_success() {
            written.acknowledged += 1;
        } else {
            written.failures.push(output.stderr);
        }
    }
    Ok(written)
}

/// Reads the term from a backup, which records the term of its last entry. Every leader starts its term by appending an
/// entry.
fn leadership(host: &Host, dir: &Path) -> anyhow::Result<Leadership> {
    let file = dir.join("backup.tar.gz");
    let path = file.display().to_string();
    let _ = std::fs::remove_file(&file);
    host.jaco_json(&["backup", "--file", &path])?;
    let text = host.run(&["tar", "-xzOf", &path, "meta.json"])?.ok()?;
    let meta: Value = serde_json::from_str(&text)?;
    let leader = cluster_status(host)?["leader"].as_str().unwrap_or_default().to_owned();
    let term = meta["snapshot_term"].as_u64().with_context(|| format!("no term: {meta}"))?;
    Ok(Leadership { term, leader })
}

fn index(host: &Host) -> anyhow::Result<u64> {
    let status = cluster_status(host)?;
    status["raft_index"].as_u64().with_context(|| format!("no index: {status}"))
}

/// Returns the names of a host's current snapshots.
fn snapshots_of(host: &Host) -> anyhow::Result<Vec<String>> {
    let script = "find /var/lib/jaco/raft -name '*.snap'";
    let found = host.run(&["sh", "-c", script])?.ok()?;
    Ok(found.lines().map(str::to_owned).collect())
}
