//! (a) Measures commit throughput, compared with the disk's limit: one thread that writes and syncs the same number of
//! bytes.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use jaco_client::Deadline;
use jaco_consensus::{Options, ReplicatedStore};
use jaco_proto::v1::ApplyRequest;
use jaco_state::{Store, Transaction};
use jaco_testkit::{claim, cluster_meta};
use jaco_types::{Claim, ClaimKind, NodeId};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::node::Node;
use crate::process::cpu_seconds;
use crate::report::{Figure, Measure, Report, Threshold};
use crate::stats::{Load, paired_ratio};
use crate::{Settings, progress};

const WRITERS: [usize; 3] = [1, 16, 64];
/// Body size of the record that a transaction writes, in bytes.
const BODY: usize = 256;
/// Size of the preallocated file. When the file is full, the baseline wraps around to its start.
const PREALLOCATED: u64 = 64 << 20;
const NOTE: &str = "baseline: one thread appends the bytes of a commit to a file and calls fdatasync, on the same disk, in the same round";
const PREALLOCATED_NOTE: &str = "the same, but into a preallocated file: stricter, because the file system need not update the \
                                 file size; JACO also preallocates its log";

/// All rounds of one write method.
#[derive(Default)]
struct Rounds(Vec<Load>);

/// The syncs and CPU time that commits used.
#[derive(Default)]
struct Overhead {
    commits: f64,
    syncs: f64,
    cpu_seconds: f64,
}

impl Overhead {
    /// Explains why throughput does not scale with the writers: the CPU time per commit does not shrink when commits
    /// share a sync.
    fn note(&self) -> String {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let micros = self.cpu_seconds / self.commits.max(1.0) * 1e6;
        format!(
            "{:.0} commits share a sync, and each takes {micros:.1} us of CPU time, including the writers: on {cores} \
             cores at most {:.0} /s, regardless of the disk",
            self.commits / self.syncs.max(1.0),
            cores as f64 / micros.max(f64::MIN_POSITIVE) * 1e6
        )
    }
}

impl Rounds {
    fn rates(&self) -> Vec<f64> {
        self.0.iter().map(|round| round.per_second).collect()
    }

    fn measure(&self) -> Measure {
        let over = Load::over(&self.0);
        let rounds: Vec<Value> = self.0.iter().map(Load::json).collect();
        Measure::of(over.per_second)
            .detail(over.latencies())
            .numbers(json!({ "p50_us": over.p50, "p99_us": over.p99, "rounds": rounds }))
    }
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let scratch = tempfile::Builder::new().prefix("commits-").tempdir()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let in_process = in_process(settings, report, scratch.path(), &runtime)?;
    over_the_socket(settings, report, &runtime, &in_process)
}

fn in_process(
    settings: &Settings,
    report: &mut Report,
    scratch: &Path,
    runtime: &tokio::runtime::Runtime,
) -> anyhow::Result<Vec<Rounds>> {
    let length = settings.seconds(3.0, 0.5);
    let store = runtime.block_on(open(&scratch.join("store")))?;
    let bytes = runtime.block_on(bytes_per_commit(&store))?;
    let mut file = PreallocatedFile::new(&scratch.join("preallocated"))?;
    let (mut growing, mut preallocated) = (Rounds::default(), Rounds::default());
    let mut ours: Vec<Rounds> = WRITERS.iter().map(|_| Rounds::default()).collect();
    let mut overheads: Vec<Overhead> = WRITERS.iter().map(|_| Overhead::default()).collect();
    for round in 0..settings.rounds(7, 2) {
        growing.0.push(append_baseline(&scratch.join("growing"), bytes, length)?);
        preallocated.0.push(file.append(bytes, length)?);
        for ((writers, rounds), overhead) in WRITERS.into_iter().zip(&mut ours).zip(&mut overheads) {
            let (syncs, cpu) = (store.status().log.syncs, cpu_seconds(std::process::id())?);
            let load = runtime.block_on(commits(&store, writers, length))?;
            overhead.commits += load.per_second * length.as_secs_f64();
            overhead.syncs += (store.status().log.syncs - syncs) as f64;
            overhead.cpu_seconds += cpu_seconds(std::process::id())? - cpu;
            rounds.0.push(load);
        }
        let latest: Vec<u64> = ours.iter().filter_map(|r| r.0.last()).map(|load| load.per_second as u64).collect();
        progress(&format!("  round {}: commits/s with {WRITERS:?} writers: {latest:?}", round + 1));
    }
    runtime.block_on(store.shutdown());
    let name = "append + fdatasync, 1 writer";
    for ((writers, rounds), overhead) in WRITERS.into_iter().zip(&ours).zip(&overheads) {
        let threshold = match writers {
            1 => Some(Threshold::RatioAtLeast(0.5)),
            64 => Some(Threshold::RatioAtLeast(8.0)),
            _ => None,
        };
        report.add(Figure {
            part: 'a',
            name: format!("commits, {writers} writer{}, in process", if writers == 1 { "" } else { "s" }),
            unit: "/s",
            ours: rounds.measure(),
            baseline: Some((name.to_owned(), growing.measure())),
            ratio: Some(paired_ratio(&rounds.rates(), &growing.rates())),
            threshold,
            note: match writers {
                1 => format!("{NOTE}; {bytes} bytes per commit"),
                _ => overhead.note(),
            },
        });
    }
    for (writers, rounds) in WRITERS.into_iter().zip(&ours) {
        report.add(Figure {
            part: 'a',
            name: format!("commits, {writers} writer{}, vs. a preallocated file", if writers == 1 { "" } else { "s" }),
            unit: "/s",
            ours: rounds.measure(),
            baseline: Some(("append + fdatasync, preallocated, 1 writer".to_owned(), preallocated.measure())),
            ratio: Some(paired_ratio(&rounds.rates(), &preallocated.rates())),
            threshold: None,
            note: if writers == 1 { PREALLOCATED_NOTE.to_owned() } else { String::new() },
        });
    }
    Ok(ours)
}

/// Measures applies of small deployments without replicas through a real daemon's API, compared with the same number of
/// in-process writers.
fn over_the_socket(
    settings: &Settings,
    report: &mut Report,
    runtime: &tokio::runtime::Runtime,
    in_process: &[Rounds],
) -> anyhow::Result<()> {
    let node = Node::start_without_engine()?;
    let length = settings.seconds(5.0, 1.0);
    for (writers, baseline) in WRITERS.into_iter().zip(in_process) {
        let mut rounds = Rounds::default();
        for round in 0..settings.rounds(3, 1) {
            rounds.0.push(runtime.block_on(applies(&node, writers, round, length))?);
        }
        let (ours, reference) = (Load::over(&rounds.0), Load::over(&baseline.0));
        progress(&format!("  applies/s with {writers} writers over the socket: {:.0}", ours.per_second));
        report.add(Figure {
            part: 'a',
            name: format!("applies, {writers} writer{}, over the socket", if writers == 1 { "" } else { "s" }),
            unit: "/s",
            ours: rounds.measure(),
            baseline: Some(("commits in process".to_owned(), baseline.measure())),
            ratio: Some(ours.per_second / reference.per_second.max(f64::MIN_POSITIVE)),
            threshold: None,
            note: "an apply is two calls: one gets the request ID, one parses the manifests, diffs and commits; \
                   the scheduler then commits separately"
                .to_owned(),
        });
    }
    Ok(())
}

struct PreallocatedFile {
    file: File,
    offset: u64,
}

impl PreallocatedFile {
    fn new(path: &Path) -> anyhow::Result<Self> {
        let file = File::create(path)?;
        file.write_all_at(&vec![0; PREALLOCATED as usize], 0)?;
        file.sync_all()?;
        Ok(PreallocatedFile { file, offset: 0 })
    }

    fn append(&mut self, bytes: usize, length: Duration) -> anyhow::Result<Load> {
        if self.offset > PREALLOCATED / 2 {
            self.offset = 0;
        }
        let (load, written) = append(&self.file, self.offset, PREALLOCATED, bytes, length)?;
        self.offset = written;
        Ok(load)
    }
}

/// Repeatedly appends this many bytes to a new file and syncs them.
pub(crate) fn append_baseline(path: &Path, bytes: usize, length: Duration) -> anyhow::Result<Load> {
    let file = File::create(path)?;
    let (load, _) = append(&file, 0, u64::MAX, bytes, length)?;
    drop(file);
    std::fs::remove_file(path)?;
    Ok(load)
}

fn append(file: &File, from: u64, end: u64, bytes: usize, length: Duration) -> anyhow::Result<(Load, u64)> {
    let buffer = vec![0x5a; bytes];
    let (mut offset, mut latencies) = (from, Vec::new());
    let begun = Instant::now();
    while begun.elapsed() < length {
        let start = Instant::now();
        file.write_all_at(&buffer, offset)?;
        file.sync_data()?;
        latencies.push(start.elapsed());
        offset += bytes as u64;
        if offset + bytes as u64 > end {
            offset = 0;
        }
    }
    Ok((Load::of(&latencies, begun.elapsed()), offset))
}

/// Opens a single-voter store the same way as the daemon.
pub(crate) async fn open(data_dir: &Path) -> anyhow::Result<Arc<ReplicatedStore>> {
    let store = ReplicatedStore::open(Options::new(data_dir, NodeId(1))).await?;
    store.initialize(cluster_meta(), Transaction::new("bench")).await?;
    Ok(Arc::new(store))
}

/// Returns one small transaction.
pub(crate) fn transaction(writer: usize, sequence: u64) -> Transaction {
    let mut transaction = Transaction::new("bench");
    let key = format!("{writer}/{}", sequence % 64);
    transaction.put(Claim { detail: "d".repeat(BODY), ..claim(ClaimKind::Port, &key, "bench") });
    transaction
}

async fn bytes_per_commit(store: &ReplicatedStore) -> anyhow::Result<usize> {
    const COMMITS: u64 = 200;
    let before = store.status().log.appended_bytes;
    for sequence in 0..COMMITS {
        store.propose(transaction(0, sequence)).await?;
    }
    Ok(usize::try_from((store.status().log.appended_bytes - before) / COMMITS)?)
}

async fn commits(store: &Arc<ReplicatedStore>, writers: usize, length: Duration) -> anyhow::Result<Load> {
    let mut tasks: JoinSet<anyhow::Result<Vec<Duration>>> = JoinSet::new();
    let begun = Instant::now();
    for writer in 0..writers {
        let store = Arc::clone(store);
        tasks.spawn(async move {
            let mut latencies = Vec::new();
            while begun.elapsed() < length {
                let transaction = transaction(writer, latencies.len() as u64);
                let start = Instant::now();
                store.propose(transaction).await?;
                latencies.push(start.elapsed());
            }
            Ok(latencies)
        });
    }
    collect(tasks, begun).await
}

async fn collect(mut tasks: JoinSet<anyhow::Result<Vec<Duration>>>, begun: Instant) -> anyhow::Result<Load> {
    let mut latencies = Vec::new();
    while let Some(writer) = tasks.join_next().await {
        latencies.extend(writer.context("a writer exited early")??);
    }
    Ok(Load::of(&latencies, begun.elapsed()))
}

async fn applies(node: &Node, writers: usize, round: usize, length: Duration) -> anyhow::Result<Load> {
    let mut clients = Vec::new();
    for _ in 0..writers {
        clients.push(node.client().await?);
    }
    let mut tasks: JoinSet<anyhow::Result<Vec<Duration>>> = JoinSet::new();
    let begun = Instant::now();
    for (writer, client) in clients.into_iter().enumerate() {
        tasks.spawn(async move {
            let mut latencies = Vec::new();
            while begun.elapsed() < length {
                let request = small_apply(&format!("w{writer}"), &format!("{round}-{}", latencies.len()));
                let start = Instant::now();
                client
                    .apply(request, Deadline::after(Duration::from_secs(30)))
                    .await
                    .map_err(|error| anyhow::anyhow!("apply: {}", error.message))?;
                latencies.push(start.elapsed());
            }
            Ok(latencies)
        });
    }
    collect(tasks, begun).await
}

/// Returns an apply request for a deployment without containers. Each new `value` creates a revision.
pub(crate) fn small_apply(deployment: &str, value: &str) -> ApplyRequest {
    ApplyRequest {
        jaco_yaml: format!("deployment: {deployment}\nservices:\n  - name: web\n    replicas: 0\n"),
        compose_yaml: format!(
            "services:\n  web:\n    image: jaco.bench/none:1\n    environment:\n      VALUE: \"{value}\"\n"
        ),
        ..ApplyRequest::default()
    }
}
