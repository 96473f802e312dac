//! Measures JACO's overhead on a start-first update of one replica, and breaks down that update and a first start by
//! stage.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use jaco_lab::get;

use super::Variant;
use super::engines::{self, Change};
use super::service::{Order, Service};
use super::stages::Trace;
use super::test_cluster::{Contender, Side, TestCluster, apply_jaco};
use crate::clock::{Span, now, until};
use crate::report::{Report, Row, Stages, Threshold};
use crate::rounds::{Candidate, MANY_ROUNDS, Series, alternate};
use crate::{Settings, progress};

const THRESHOLD: Threshold = Threshold::AtMost(150.0);
/// Interval between requests.
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
/// Timeout for a new container to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const NOTE: &str = "start-first, with a route and `monitor: 1s`; a request every 5 ms, of which the old container gets \
                    about half while both serve; baseline: create, start, wait 1 s, and until exit also the stop and \
                    removal of the old container; the overhead is the difference within each round";

pub(super) fn measure(settings: &Settings, report: &mut Report, jaco: &mut Contender) {
    let variants =
        [Candidate::ours("jaco", Variant::Cluster(Side::Jaco)), Candidate::other("Docker API", Variant::Engines)];
    let (mut starts, mut changes) = (Vec::new(), Vec::new());
    // Docker's own time varies by a large part of the threshold, so this uses as many rounds as a tight threshold does.
    let [ours, baseline] = alternate(report, "(p) one replica", settings.pairs(MANY_ROUNDS, 2), &variants, |variant| {
        let took = jaco.sample(|site| match variant {
            Variant::Cluster(_) => start_and_change(site, &mut starts, &mut changes),
            Variant::Engines => engines::change(site.lab()),
        })?;
        progress(&format!("    {variant:?}: {took:.3?}"));
        Ok(took)
    });
    let mut add = |name: &str, seconds: fn(&Change) -> f64| {
        let millis = |series: &Series<Change>| series.measure(|change| seconds(change) * 1e3);
        report.add(Row::new('p', name, "ms", millis(&ours)).versus(baseline.name, millis(&baseline)).note(NOTE));
        let overhead = ours.paired(&baseline, |own, bare| (seconds(own) - seconds(bare)) * 1e3);
        report.add(Row::new('p', &format!("{name}, overhead"), "ms", overhead.plain()).threshold(THRESHOLD).note(NOTE));
    };
    add("single update, first response", |change| change.until_request);
    add("single update, command exit", |change| change.total);
    for (name, traces) in [("start of one replica of a new deployment", starts), ("update of one replica", changes)] {
        let milestones = traces.iter().flat_map(Trace::since_command).collect();
        report.add_stages(Stages { title: format!("(p) {name}, from the start of the command"), milestones });
    }
}

/// Starts a new single-replica deployment, and then updates it. Appends a trace of each operation to its list.
fn start_and_change(
    site: &mut TestCluster,
    starts: &mut Vec<Trace>,
    changes: &mut Vec<Trace>,
) -> anyhow::Result<Change> {
    site.clear()?;
    let first = Service::first(1, Order::StartFirst);
    let (command, responded) = apply_under_load(site, first)?;
    starts.extend(Trace::read(site.lab(), command, Some(responded)));
    let (command, responded) = apply_under_load(site, first.changed())?;
    changes.extend(Trace::read(site.lab(), command, Some(responded)));
    Ok(Change { until_request: responded - command.begun, total: command.seconds() })
}

/// Applies the service while a client outside the cluster polls the ingress. Also returns when this version first
/// responded.
fn apply_under_load(site: &mut TestCluster, service: Service) -> anyhow::Result<(Span, f64)> {
    site.record_deployed(service);
    let (network, host) = (site.lab().network(), site.lab().host(1));
    let ingress = SocketAddr::from((host.address(), 80));
    std::thread::scope(|scope| {
        let client = scope.spawn(|| network.inside(|| first_response(ingress, service.version)));
        let command = apply_jaco(host, service);
        let responded = client.join().map_err(|_| anyhow!("the client panicked"))?;
        Ok((command?, responded??))
    })
}

fn first_response(ingress: SocketAddr, version: u32) -> anyhow::Result<f64> {
    let page = format!("{version}\n");
    until("the new container responds", RESPONSE_TIMEOUT, REQUEST_INTERVAL, || {
        let reply = get(ingress, "bench.test", "/")?;
        ensure!(reply.status == 200 && reply.body == page, "status {}: {}", reply.status, reply.body);
        Ok(now())
    })
}
