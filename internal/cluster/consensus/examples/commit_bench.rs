//! Benchmarks the store's commits against the raw write and sync rate of the same disk.
//!
//! `commit_bench [directory] [seconds per run] [writers,...]` prints one JSON object. The key `"floor"` holds the
//! baselines: one thread that writes and syncs the bytes of a commit, once into a growing file and once into a
//! preallocated one. For each number of writers (1, 16 and 64), the object also contains transactions per second,
//! latencies in microseconds, the whole process's CPU time per transaction, and the ratio to the faster of the two
//! baselines.
#![allow(clippy::print_stdout, clippy::unwrap_used, clippy::expect_used)]

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use jaco_consensus::{Options, ReplicatedStore};
use jaco_state::{Store, Transaction};
use jaco_types::{Claim, ClaimKind, ClusterMeta, DeploymentName, NodeId};
use serde_json::{Value, json};
use tokio::task::JoinSet;

/// The size of a record body in bytes. In the log, its transaction takes about 150 bytes more.
const BODY: usize = 256;

fn main() {
    let mut arguments = std::env::args().skip(1);
    let directory = arguments.next().map_or_else(std::env::temp_dir, PathBuf::from);
    let seconds: f64 =
        arguments.next().map_or(2.0, |seconds| seconds.parse().expect("seconds per run should be a number"));
    let duration = Duration::from_secs_f64(seconds);
    let writers = arguments.next().unwrap_or_else(|| "1,16,64".to_owned());
    let writers: Vec<usize> =
        writers.split(',').map(|number| number.parse().expect("writer counts should be numbers")).collect();
    let scratch = tempfile::tempdir_in(directory).expect("the directory should be writable");
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");

    let growing = baseline(&scratch.path().join("growing"), false, duration);
    let preallocated = baseline(&scratch.path().join("preallocated"), true, duration);
    let best = rate(&growing).max(rate(&preallocated));
    let mut results = Vec::new();
    for writers in writers {
        let data_dir = scratch.path().join(format!("store-{writers}"));
        let mut result = runtime.block_on(commits(&data_dir, writers, duration));
        result["ratio_to_floor"] = json!(rate(&result) / best);
        results.push(result);
    }
    let result = json!({
        "body_bytes": BODY,
        "floor": { "append_fdatasync": growing, "preallocated_fdatasync": preallocated },
        "commits": results,
    });
    println!("{}", serde_json::to_string_pretty(&result).expect("JSON"));
}

fn rate(result: &Value) -> f64 {
    result["per_second"].as_f64().unwrap_or(0.0)
}

fn summary(mut latencies: Vec<Duration>, elapsed: Duration) -> Value {
    latencies.sort_unstable();
    let latency_us = |quantile: f64| {
        latencies.get((latencies.len() as f64 * quantile) as usize).map_or(0.0, |l| l.as_secs_f64() * 1e6)
    };
    json!({
        "count": latencies.len(),
        "per_second": latencies.len() as f64 / elapsed.as_secs_f64(),
        "p50_us": latency_us(0.5),
        "p99_us": latency_us(0.99),
    })
}

fn baseline(path: &Path, preallocated: bool, duration: Duration) -> Value {
    let bytes = vec![0x5a; BODY + 150];
    let file = File::create(path).expect("a file");
    if preallocated {
        file.write_all_at(&vec![0; 64 << 20], 0).expect("64 MiB of disk space should be free");
        file.sync_all().expect("sync");
    }
    let run_started = Instant::now();
    let (mut offset, mut latencies) = (0, Vec::new());
    while run_started.elapsed() < duration {
        let started = Instant::now();
        file.write_all_at(&bytes, offset).expect("write");
        file.sync_data().expect("sync");
        latencies.push(started.elapsed());
        offset += bytes.len() as u64;
        if preallocated && offset + bytes.len() as u64 > 64 << 20 {
            offset = 0;
        }
    }
    summary(latencies, run_started.elapsed())
}

async fn commits(data_dir: &Path, writers: usize, duration: Duration) -> Value {
    let store = ReplicatedStore::open(Options::new(data_dir, NodeId(1))).await.expect("a fresh store");
    store.initialize(meta(), Transaction::new("bench")).await.expect("a fresh cluster");
    let store = Arc::new(store);
    let before = store.status().log.syncs;
    let cpu = cpu_time();
    let mut tasks = JoinSet::new();
    let run_started = Instant::now();
    for writer in 0..writers {
        let store = store.clone();
        tasks.spawn(async move {
            let mut latencies = Vec::new();
            let mut sequence = 0u64;
            while run_started.elapsed() < duration {
                let started = Instant::now();
                let mut transaction = Transaction::new("bench");
                transaction.put(record(writer, sequence % 64));
                store.propose(transaction).await.expect("a commit");
                latencies.push(started.elapsed());
                sequence += 1;
            }
            latencies
        });
    }
    let latencies: Vec<Duration> = tasks.join_all().await.into_iter().flatten().collect();
    let elapsed = run_started.elapsed();
    let cpu = cpu_time() - cpu;
    let commits = latencies.len() as f64;
    let mut result = summary(latencies, elapsed);
    result["processor_us_per_commit"] = json!(cpu.as_secs_f64() * 1e6 / commits);
    result["writers"] = json!(writers);
    result["syncs"] = json!(store.status().log.syncs - before);
    store.shutdown().await;
    result
}

/// Returns this process's CPU time, user plus system.
fn cpu_time() -> Duration {
    let spent = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(spent.tv_sec as u64, spent.tv_nsec as u32)
}

fn record(writer: usize, sequence: u64) -> Claim {
    Claim {
        kind: ClaimKind::Port,
        key: format!("{writer}/{sequence}"),
        owner: DeploymentName::new("bench").expect("a name"),
        detail: "d".repeat(BODY),
    }
}

fn meta() -> ClusterMeta {
    ClusterMeta {
        cluster_id: "bench".to_owned(),
        name: "bench".to_owned(),
        incarnation: 0,
        feature_level: 1,
        created_at_ms: 0,
        ipam_pool: "10.64.0.0/10".parse().expect("a network"),
        extra_ipam_pools: Vec::new(),
        mesh_cidr: "10.63.0.0/16".parse().expect("a network"),
        node_down_after_ms: 10_000,
        serves_ipv6: false,
    }
}
