//! (i) Measures an idle three-member cluster: traffic between members, CPU time, and entries written to the Raft log.
//!
//! `members` compares the state store alone with etcd. `daemons` compares the complete daemon with Swarm.

mod daemons;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use serde_json::json;

use crate::cluster::{Cluster, Etcd, Ours};
use crate::idle::wait;
use crate::process::{cpu_seconds, memory};
use crate::report::{Figure, Measure, Report, Threshold};
use crate::{Settings, progress};

/// The measurements that can run individually.
pub(crate) const MEASUREMENTS: &[&str] = &["members", "daemons"];
const NOTE: &str = "JACO: state store and cluster port, without sessions and control loops; bytes from the socket \
                    counters, including TLS, plus 52 bytes of TCP and IP headers per segment";
/// Header size of a TCP segment over IPv4: 20 bytes for IP, 20 for TCP and 12 for timestamps.
const HEADER_BYTES: u64 = 52;

/// The resource usage of one idle cluster.
struct IdleUsage {
    /// Payload bytes per second between the members, in all directions.
    payload: f64,
    /// Bytes per second including headers.
    on_the_wire: f64,
    /// CPU usage of all members together, in percent of one core.
    cpu: f64,
    /// Average resident memory per member, in MiB.
    resident: f64,
    /// Number of log entries written.
    entries: u64,
}

/// The kernel's counters for one end of a connection.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Sent {
    bytes: u64,
    segments: u64,
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if settings.wants("members")
        && let Err(error) = members(settings, report)
    {
        report.fail("(i) idle members", format!("{error:#}"));
    }
    if settings.wants("daemons") {
        daemons::run(settings, report)?;
    }
    Ok(())
}

fn members(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let length = settings.seconds(60.0, 20.0);
    let ours = observe(&Ours::start()?, length)?;
    let etcd = match Etcd::start(runtime.handle())? {
        Some(etcd) => Some(observe(&etcd, length)?),
        None => {
            report.skip("(i) an idle etcd cluster", "etcd is not installed");
            None
        }
    };
    add_figures(report, &ours, etcd.as_ref());
    Ok(())
}

fn observe(cluster: &dyn Cluster, length: Duration) -> anyhow::Result<IdleUsage> {
    // Let earlier work finish first: elections, and idle threads, which exit after ten seconds.
    wait(Duration::from_secs(12));
    let pids: Vec<u32> = cluster.processes().iter().map(|process| process.id()).collect();
    let cpu = || pids.iter().map(|pid| cpu_seconds(*pid)).sum::<anyhow::Result<f64>>();
    let index = cluster.last_index()?;
    let (sockets, used, begun) = (sockets(&pids)?, cpu()?, Instant::now());
    wait(length);
    let took = begun.elapsed().as_secs_f64();
    let (later, used) = (self::sockets(&pids)?, cpu()? - used);
    let mut sent = Sent::default();
    for (connection, now) in &later {
        // The counters of a new connection start at zero.
        let before = sockets.get(connection).copied().unwrap_or_default();
        sent.bytes += now.bytes.saturating_sub(before.bytes);
        sent.segments += now.segments.saturating_sub(before.segments);
    }
    let resident: Vec<f64> = pids.iter().map(|pid| Ok(memory(*pid)?.resident)).collect::<anyhow::Result<_>>()?;
    let usage = IdleUsage {
        payload: sent.bytes as f64 / took,
        on_the_wire: (sent.bytes + sent.segments * HEADER_BYTES) as f64 / took,
        cpu: used / took * 100.0,
        resident: resident.iter().sum::<f64>() / resident.len().max(1) as f64,
        entries: cluster.last_index()? - index,
    };
    progress(&format!(
        "  {}: {:.0} B/s, {:.2} % of a core, {} entries in {took:.0} s",
        cluster.name(),
        usage.on_the_wire,
        usage.cpu,
        usage.entries
    ));
    Ok(usage)
}

/// Returns the data sent on each connection between these processes, keyed by local and peer address.
fn sockets(pids: &[u32]) -> anyhow::Result<BTreeMap<(String, String), Sent>> {
    let output = Command::new("ss").args(["-tinpHO", "state", "established"]).output().context("ss (iproute2)")?;
    if !output.status.success() {
        bail!("ss failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(internal_connections(&String::from_utf8_lossy(&output.stdout), pids))
}

fn internal_connections(text: &str, pids: &[u32]) -> BTreeMap<(String, String), Sent> {
    let owned = |line: &str| pids.iter().any(|pid| line.contains(&format!("pid={pid},")));
    let all: BTreeMap<(String, String), Sent> =
        text.lines().filter(|line| owned(line)).filter_map(parse_socket).collect();
    let ends: BTreeSet<String> = all.keys().map(|(local, _)| local.clone()).collect();
    all.into_iter().filter(|((_, peer), _)| ends.contains(peer)).collect()
}

/// Parses one line of `ss` output: two queue sizes, two addresses, and then more fields.
fn parse_socket(line: &str) -> Option<((String, String), Sent)> {
    let mut words = line.split_whitespace().skip(2);
    let connection = (words.next()?.to_owned(), words.next()?.to_owned());
    // `ss` omits counters that are zero.
    let number = |name: &str| words.clone().find_map(|word| word.strip_prefix(name)?.parse().ok()).unwrap_or(0);
    Some((connection, Sent { bytes: number("bytes_sent:"), segments: number("segs_out:") }))
}

fn add_figures(report: &mut Report, ours: &IdleUsage, etcd: Option<&IdleUsage>) {
    let bytes = |usage: &IdleUsage| {
        Measure::of(usage.on_the_wire)
            .detail(format!("{:.0} without headers", usage.payload))
            .numbers(json!({ "payload_bytes_per_second": usage.payload }))
    };
    let cpu = |usage: &IdleUsage| {
        Measure::of(usage.cpu)
            .detail(format!("{:.0} MiB resident each", usage.resident))
            .numbers(json!({ "resident_mib": usage.resident }))
    };
    let entries = |usage: &IdleUsage| Measure::of(usage.entries as f64);
    let versus = |measure: &dyn Fn(&IdleUsage) -> Measure| etcd.map(|etcd| ("etcd".to_owned(), measure(etcd)));
    let ratio = |of: fn(&IdleUsage) -> f64| etcd.map(|etcd| of(ours) / of(etcd).max(f64::MIN_POSITIVE));
    let note = NOTE.to_owned();
    report.add(Figure {
        part: 'i',
        name: "idle cluster of 3, bytes between members".to_owned(),
        unit: "B/s",
        ours: bytes(ours),
        baseline: versus(&bytes),
        ratio: ratio(|usage| usage.on_the_wire),
        threshold: None,
        note: note.clone(),
    });
    report.add(Figure {
        part: 'i',
        name: "idle cluster of 3, CPU, all members".to_owned(),
        unit: "% of a core",
        ours: cpu(ours),
        baseline: versus(&cpu),
        ratio: ratio(|usage| usage.cpu),
        threshold: None,
        note: note.clone(),
    });
    report.add(Figure {
        part: 'i',
        name: "idle cluster of 3, log entries written".to_owned(),
        unit: "entries",
        ours: entries(ours),
        baseline: versus(&entries),
        ratio: None,
        threshold: Some(Threshold::AtMost(0.0)),
        note,
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connections_with_both_ends_in_the_cluster_count() {
        let text = "0 0 127.0.0.1:10 127.0.0.1:20 users:((\"m\",pid=1,fd=3)) cubic bytes_sent:100 bytes_acked:90 segs_out:7 segs_in:8\n\
                    0 0 127.0.0.1:20 127.0.0.1:10 users:((\"m\",pid=2,fd=3)) cubic bytes_sent:50 segs_out:6\n\
                    0 0 127.0.0.1:20 127.0.0.1:30 users:((\"m\",pid=2,fd=4)) cubic bytes_sent:9 segs_out:1\n\
                    0 0 127.0.0.1:30 127.0.0.1:20 users:((\"x\",pid=12,fd=4)) cubic segs_out:1\n";
        let found = internal_connections(text, &[1, 2]);
        let sent: Vec<Sent> = found.into_values().collect();
        assert_eq!(sent, [Sent { bytes: 100, segments: 7 }, Sent { bytes: 50, segments: 6 }]);
    }
}
