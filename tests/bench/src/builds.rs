//! (r) Compares this build with another one on ingress throughput, write throughput and idle CPU usage. `BENCH_OTHER`
//! names the directory that contains the other build's `jacod` and `jaco-bench`.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use jaco_lab::{JacodOptions, Lab, LabOptions, binary_path, lab_name};

use crate::cluster::Ours;
use crate::engine::Engine;
use crate::idle::wait;
use crate::node::Node;
use crate::process::{cpu_seconds, with_children};
use crate::report::{Report, Row, Threshold};
use crate::rounds::{Candidate, alternate, rounds_for};
use crate::swarm::service::{Order, Service};
use crate::swarm::test_cluster::apply_jaco;
use crate::{Settings, hosts, image, ingress, writes};

/// The measurements that can run individually.
pub(crate) const MEASUREMENTS: &[&str] = &["ingress", "writes", "idle"];
const RATE_THRESHOLD: Threshold = Threshold::RatioAtLeast(0.95);
const NOTE: &str =
    "the builds alternate, and swap their order in each pair; the ratio is the median of the per-pair ratios";

#[derive(Clone, Copy)]
enum Build {
    This,
    Other,
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let Some(other) = std::env::var_os("BENCH_OTHER").map(PathBuf::from) else {
        report.skip("(r) comparison with another build", "BENCH_OTHER is not set");
        return Ok(());
    };
    let comparisons = MEASUREMENTS.iter().zip([compare_ingress, compare_writes, compare_idle]);
    comparisons.filter(|(name, _)| settings.wants(name)).try_for_each(|(_, compare)| compare(settings, &other, report))
}

/// Two daemons cannot share a machine's firewall, so the builds alternate on one data directory.
fn compare_ingress(settings: &Settings, other: &Path, report: &mut Report) -> anyhow::Result<()> {
    let engine = Engine::start()?;
    image::build(&engine)?;
    let mut node = Node::start(&engine.socket())?;
    ingress::publish(&node, &engine, "off")?;
    let url = format!("http://{}/", node.http());
    compare(settings, report, "ingress", "req/s", RATE_THRESHOLD, |build| {
        node.restart_as(&match build {
            Build::This => binary_path("jacod"),
            Build::Other => other.join("jacod"),
        })?;
        ingress::wait_for_upstream("jaco", node.http())?;
        // Warm-up: opens the upstream connections.
        ingress::wrk(&url, Duration::from_secs(1), None)?;
        Ok(ingress::wrk(&url, settings.seconds(4.0, 1.0), None)?.load.per_second)
    });
    Ok(())
}

fn compare_writes(settings: &Settings, other: &Path, report: &mut Report) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let (ours, others) = (Ours::start()?, Ours::start_with(&other.join("jaco-bench"))?);
    for case in writes::cases() {
        compare(settings, report, &format!("writes, {}", case.name()), "/s", RATE_THRESHOLD, |build| {
            let cluster = match build {
                Build::This => &ours,
                Build::Other => &others,
            };
            Ok(writes::measure(&runtime, cluster, &case, settings.seconds(2.0, 0.5))?.load.per_second)
        });
    }
    Ok(())
}

/// Each cluster has three nodes and three replicas, because a cluster without replicas sends no probes.
fn compare_idle(settings: &Settings, other: &Path, report: &mut Report) -> anyhow::Result<()> {
    let start = |name: String, jacod: &Path| {
        let lab = Lab::start(LabOptions { name, ..LabOptions::default() })?;
        lab.build_web_image()?;
        hosts::form_with(&lab, &JacodOptions::default().binary(&jacod.to_string_lossy()))?;
        apply_jaco(lab.host(1), Service::first(3, Order::StartFirst)).map(|_| lab)
    };
    let ours = start(lab_name(), &binary_path("jacod"))?;
    let others = start(format!("{}-other", lab_name()), &other.join("jacod"))?;
    wait(settings.seconds(60.0, 10.0));
    compare(settings, report, "CPU of three idle daemons", "% of a core", Threshold::RatioAtMost(1.1), |build| {
        let hosts = match build {
            Build::This => ours.hosts(),
            Build::Other => others.hosts(),
        };
        let used =
            || hosts.iter().map(|host| with_children(host.jacod().pid()?, cpu_seconds)).sum::<anyhow::Result<f64>>();
        let (before, began) = (used()?, Instant::now());
        // Most periodic tasks run at this interval or more often.
        wait(settings.seconds(10.0, 5.0));
        Ok((used()? - before) / began.elapsed().as_secs_f64() * 100.0)
    });
    Ok(())
}

/// Measures a rate of both builds in paired rounds.
fn compare(
    settings: &Settings,
    report: &mut Report,
    name: &str,
    unit: &'static str,
    threshold: Threshold,
    mut rate: impl FnMut(Build) -> anyhow::Result<f64>,
) {
    let builds = [Candidate::ours("this build", Build::This), Candidate::other("the other build", Build::Other)];
    let rounds = settings.pairs(rounds_for(&[threshold]), 2);
    let [ours, other] = alternate(report, &format!("(r) {name}"), rounds, &builds, |build| rate(*build));
    report
        .add(Row::new('r', name, unit, ours.plain()).versus(other.name, other.plain()).threshold(threshold).note(NOTE));
}
