//! Runs clients that write continuously, and checks that no acknowledged write is lost.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Host, binary_path, eventually};

use crate::support::workload::idle_project;

/// An acknowledged write. Each write creates a separate deployment, so that a lost write is detected.
#[derive(Debug, Clone)]
struct Ack {
    deployment: String,
    at: Instant,
}

/// The results of all writers.
#[derive(Debug)]
pub(crate) struct Report {
    begin: Instant,
    end: Instant,
    acknowledged: Vec<Ack>,
    /// The error codes of writes that were not acknowledged.
    pub(crate) failures: Vec<String>,
}

impl Report {
    /// Returns the longest gap between acknowledged writes.
    pub(crate) fn longest_gap(&self) -> Duration {
        self.gap_between(self.begin, self.end)
    }

    /// Returns the longest gap between acknowledged writes that ended after this moment.
    pub(crate) fn gap_after(&self, moment: Instant) -> Duration {
        self.gap_between(moment, self.end)
    }

    fn gap_between(&self, from: Instant, to: Instant) -> Duration {
        let last_before = self.acknowledged.iter().map(|ack| ack.at).rfind(|at| *at <= from).unwrap_or(self.begin);
        let mut moments = vec![last_before];
        moments.extend(self.acknowledged.iter().map(|ack| ack.at).filter(|at| *at > from && *at < to));
        moments.push(to);
        moments.windows(2).map(|pair| pair[1].duration_since(pair[0])).max().unwrap_or_default()
    }

    /// Returns the number of acknowledged writes.
    pub(crate) fn count(&self) -> usize {
        self.acknowledged.len()
    }

    /// Checks that each of these hosts has every acknowledged write.
    pub(crate) fn check(&self, hosts: &[&Host]) -> anyhow::Result<()> {
        ensure!(self.count() > 10, "only {} writes were acknowledged; failures: {:?}", self.count(), self.failures);
        for host in hosts {
            let what = format!("{} has all {} acknowledged writes", host.name(), self.count());
            eventually(Duration::from_secs(20), &what, || {
                let existing = deployments(host).map_err(|error| format!("{error:#}"))?;
                let lost: Vec<&str> = self
                    .acknowledged
                    .iter()
                    .map(|ack| ack.deployment.as_str())
                    .filter(|name| !existing.contains(*name))
                    .collect();
                if lost.is_empty() { Ok(()) } else { Err(format!("{} are lost: {lost:?}", lost.len())) }
            })?;
        }
        Ok(())
    }

    /// Returns a one-line summary for the test output.
    pub(crate) fn summary(&self) -> String {
        let kinds: BTreeSet<&str> = self.failures.iter().map(String::as_str).collect();
        format!(
            "{} writes acknowledged in {:.1} s, {} not ({kinds:?}), longest gap {:.2} s",
            self.count(),
            self.end.duration_since(self.begin).as_secs_f64(),
            self.failures.len(),
            self.longest_gap().as_secs_f64()
        )
    }
}

fn deployments(host: &Host) -> anyhow::Result<BTreeSet<String>> {
    let list = host.jaco_json(&["get", "deployments"])?;
    let names = list.as_array().into_iter().flatten().filter_map(|deployment| deployment["name"].as_str());
    Ok(names.map(str::to_owned).collect())
}

/// Sleeps for a duration that is part of a case, such as the length of a fault or the lifetime of a token.
pub(crate) fn sleep_for(time: Duration) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        jaco_lab::pause();
    }
}

/// Runs `work` while one client writes on each of these hosts. A client whose write fails switches to the next host.
pub(crate) fn while_writing<T>(
    hosts: &[&Host],
    work: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<(T, Report)> {
    while_writing_with(&binary_path("jaco"), hosts, work)
}

/// Like [`while_writing`], but with a different `jaco` binary as the client.
pub(crate) fn while_writing_with<T>(
    client: &Path,
    hosts: &[&Host],
    work: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<(T, Report)> {
    let stop = AtomicBool::new(false);
    let begin = Instant::now();
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..hosts.len())
            .map(|number| {
                let stop = &stop;
                scope.spawn(move || write(client, hosts, number, stop))
            })
            .collect();
        let done = work();
        let end = Instant::now();
        stop.store(true, Ordering::Release);
        let mut report = Report { begin, end, acknowledged: Vec::new(), failures: Vec::new() };
        let mut written = Ok(());
        for writer in writers {
            match writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
                Ok((acknowledged, failures)) => {
                    report.acknowledged.extend(acknowledged);
                    report.failures.extend(failures);
                }
                Err(error) => written = Err(error),
            }
        }
        report.acknowledged.sort_by_key(|ack| ack.at);
        let done = done?;
        written?;
        Ok((done, report))
    })
}

fn write(client: &Path, hosts: &[&Host], number: usize, stop: &AtomicBool) -> anyhow::Result<(Vec<Ack>, Vec<String>)> {
    let (mut acknowledged, mut failures) = (Vec::new(), Vec::new());
    let client = client.display().to_string();
    let mut at = number;
    for count in 0.. {
        if stop.load(Ordering::Acquire) {
            break;
        }
        let deployment = format!("write-{number}-{count}");
        let project = idle_project(&deployment)?;
        let host = hosts.get(at % hosts.len()).context("no host")?;
        // This is as long as a user would wait for a command during an election.
        let output = host.run_within(Duration::from_secs(30), &[&client, "apply", &project.jaco(), "--timeout", "20s"]);
        match output {
            Ok(output) if output.is_success() => acknowledged.push(Ack { deployment, at: Instant::now() }),
            Ok(output) => {
                failures.push(error_code(&output.stderr));
                at += 1;
            }
            // The host was killed before the client started on it, or while it was starting.
            Err(_) if !host.is_running() => {
                failures.push("host off".to_owned());
                at += 1;
            }
            Err(error) => return Err(error),
        }
    }
    Ok((acknowledged, failures))
}

/// Extracts the error code from the client's output, such as `no_leader` from `Error: no_leader: …`.
fn error_code(stderr: &str) -> String {
    // The host was killed while the client was starting or running.
    if stderr.is_empty() || stderr.starts_with("jaco-lab:") {
        return "host off".to_owned();
    }
    let line = stderr.lines().find_map(|line| line.strip_prefix("Error: "));
    line.and_then(|line| line.split(':').next()).unwrap_or(stderr).trim().to_owned()
}
