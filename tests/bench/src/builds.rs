//! (r) Compares this build with another one, in the ingress and in writes. `BENCH_OTHER` names the folder with that build's `jacod` and
//! `jaco-bench`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use jaco_e2e::{Engine, program};

use crate::cluster::Ours;
use crate::node::Node;
use crate::report::{Bar, Report, Row};
use crate::rounds::{Candidate, alternate, needed};
use crate::{Settings, image, ingress, writes};

const BAR: Bar = Bar::RatioAtLeast(0.95);
const NOTE: &str = "both builds in turn, and each pair in the other order than the one before; the ratio is the median of the pairs' ratios";

#[derive(Clone, Copy)]
enum Build {
    This,
    Other,
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let Some(other) = std::env::var_os("BENCH_OTHER").map(PathBuf::from) else {
        report.skip("(r) beside another build", "BENCH_OTHER names none");
        return Ok(());
    };
    compare_ingress(settings, &other, report)?;
    compare_writes(settings, &other, report)
}

/// Two daemons cannot share a machine's firewall, so they take turns on one data directory.
fn compare_ingress(settings: &Settings, other: &Path, report: &mut Report) -> anyhow::Result<()> {
    let engine = Engine::start(false)?;
    image::build(&engine)?;
    let mut node = Node::start(&engine.socket())?;
    ingress::publish(&node, &engine, "off")?;
    let url = format!("http://{}/", node.http());
    compare(settings, report, "ingress", "req/s", |build| {
        node.restart_as(&match build {
            Build::This => program("jacod"),
            Build::Other => other.join("jacod"),
        })?;
        ingress::answers("jaco", node.http())?;
        // This opens the connections to the upstream.
        ingress::wrk(&url, Duration::from_secs(1))?;
        Ok(ingress::wrk(&url, settings.seconds(4.0, 1.0))?.per_second)
    });
    Ok(())
}

fn compare_writes(settings: &Settings, other: &Path, report: &mut Report) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let (ours, others) = (Ours::start()?, Ours::start_with(&other.join("jaco-bench"))?);
    for case in writes::cases() {
        compare(settings, report, &format!("writes, {}", case.name()), "/s", |build| {
            let cluster = match build {
                Build::This => &ours,
                Build::Other => &others,
            };
            Ok(writes::measure(&runtime, cluster, &case, settings.seconds(2.0, 0.5))?.load.per_second)
        });
    }
    Ok(())
}

/// Measures a rate of both builds in paired rounds.
fn compare(
    settings: &Settings,
    report: &mut Report,
    name: &str,
    unit: &'static str,
    mut rate: impl FnMut(Build) -> anyhow::Result<f64>,
) {
    let builds = [Candidate::ours("this build", Build::This), Candidate::other("the other build", Build::Other)];
    let rounds = settings.pairs(needed(&[BAR]), 2);
    let [ours, other] = alternate(report, &format!("(r) {name}"), rounds, &builds, |build| rate(*build));
    report.add(Row::new('r', name, unit, ours.plain()).beside(other.name, other.plain()).bar(BAR).note(NOTE));
}
