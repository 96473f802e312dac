//! (w) Counts and times the alert notifications for twenty rollouts and a node failure, compared with Prometheus and
//! Alertmanager on the same cluster.
//!
//! Prometheus uses the rules in `packaging/monitoring`. Alertmanager uses its default intervals, with all alerts in one
//! group.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use jaco_lab::{JacodOptions, Lab, Process, Project, eventually, web_compose, web_jaco};
use serde_json::Value;

use crate::hosts::{form, start_lab};
use crate::inbox::{Inbox, Message};
use crate::network::serve;
use crate::report::{Figure, Measure, Report, Threshold};
use crate::rounds::comparison;
use crate::{Settings, progress};

const TITLE: &str = "(w) alerts";
const PEER: &str = "Alertmanager";
const MONITORING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/monitoring");
const SENDERS: [&str; 2] = ["/jaco", "/peer"];
const LONG_TIMEOUT: Duration = Duration::from_secs(600);
const ALERTMANAGER: &str =
    "route: {receiver: hook}\nreceivers: [{name: hook, webhook_configs: [{url: 'http://127.0.0.1:9999/peer'}]}]";

/// Returns the number of notifications received from each sender so far.
fn counts(inbox: &Inbox) -> [f64; 2] {
    let received = inbox.messages();
    SENDERS.map(|sender| received.iter().filter(|message| message.path == sender).count() as f64)
}

/// Waits for each sender's first firing or resolved notification, and returns the seconds since `began`.
fn wait_for(inbox: &Inbox, is_resolved: bool, began: Instant) -> anyhow::Result<[f64; 2]> {
    let resolves = |body: &Value| body["status"] == "resolved" || body["alerts"][0]["state"] == "resolved";
    eventually(LONG_TIMEOUT, "both send a notification", || {
        let received = inbox.messages();
        let fits = |message: &&Message| message.at > began && resolves(&message.body) == is_resolved;
        let first = |sender| received.iter().filter(fits).find(|message| message.path == sender);
        match SENDERS.map(first) {
            [Some(ours), Some(theirs)] => Ok([ours, theirs].map(|message| (message.at - began).as_secs_f64())),
            [ours, _] => Err(format!("none from {}", if ours.is_some() { PEER } else { "JACO" })),
        }
    })
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if !std::path::Path::new("/usr/bin/prometheus-alertmanager").exists() {
        report.skip(TITLE, "Prometheus and Alertmanager are not installed");
        return Ok(());
    }
    let Some(lab) = start_lab(TITLE, 3, report)? else { return Ok(()) };
    form(&lab)?;
    let listener = lab.host(1).inside(|| TcpListener::bind("0.0.0.0:9999"))??;
    let figures = Inbox::during(&listener, |inbox| measure(settings, &lab, inbox))?;
    figures.into_iter().for_each(|figure| report.add(Figure { part: 'w', ..figure }));
    Ok(())
}

fn start_peers(lab: &Lab, project: &Project) -> anyhow::Result<[Process; 2]> {
    let (first, dir) = (lab.host(1), project.dir().display());
    project.write("alertmanager.yml", ALERTMANAGER)?;
    let address = first.address();
    let setup = format!(
        "cd {dir}; cp {MONITORING}/* .; sed -i s/192.0.2.1/{address}/ prometheus.yml; \
         echo \"alerting: {{alertmanagers: [{{static_configs: [{{targets: ['127.0.0.1:9093']}}]}}]}}\" >>prometheus.yml; \
         echo 'global: {{evaluation_interval: 15s}}' >>prometheus.yml; \
         jaco token issue --name prometheus --role viewer -q >jaco.token; cp /var/lib/jaco/node/ca.crt jaco-ca.crt; \
         echo http://{address}:9999/jaco | jaco alert add webhook"
    );
    first.run(&["sh", "-ec", &setup])?.ok()?;
    let alertmanager =
        format!("--config.file {dir}/alertmanager.yml --storage.path {dir}/told --cluster.listen-address=");
    Ok([
        serve(first, &format!("prometheus --config.file {dir}/prometheus.yml --storage.tsdb.path {dir}/series"))?,
        serve(first, &format!("prometheus-alertmanager {alertmanager}"))?,
    ])
}

fn measure(settings: &Settings, lab: &Lab, inbox: &Inbox) -> anyhow::Result<[Figure; 4]> {
    let pinned = web_compose("pinned") + "    deploy: {placement: {constraints: ['node.hostname == host3']}}\n";
    let pinned = Project::new(&web_jaco("pinned", 30), &pinned.replace("interval: 1s", "interval: 10s"))?;
    let _peers = start_peers(lab, &pinned)?;
    let apply = |project: &Project| lab.host(1).jaco_within(LONG_TIMEOUT, &["apply", &project.jaco(), "--wait"])?.ok();
    apply(&pinned)?;
    for release in 0..=settings.rounds(20, 2) {
        apply(&Project::new(&web_jaco("rolled", 3), &web_compose(&format!("v{release}")))?)?;
    }
    let in_rollouts = counts(inbox);
    progress(&format!("  notifications during the rollouts: {in_rollouts:?}"));

    let killed_at = Instant::now();
    lab.host(3).kill()?;
    let fired = wait_for(inbox, false, killed_at)?;
    progress(&format!("  fired after {fired:.0?} s"));
    let booted_at = Instant::now();
    lab.host(3).boot()?;
    lab.host(3).start_jacod(&JacodOptions::default())?;
    let resolved = wait_for(inbox, true, booted_at)?;
    let ([ours, theirs], [ours_before, theirs_before]) = (counts(inbox), in_rollouts);

    let count = |name: &str, [ours, theirs]: [f64; 2], max| Figure {
        part: 'w',
        name: name.to_owned(),
        unit: "messages",
        ours: Measure::of(ours),
        baseline: Some((PEER.to_owned(), Measure::of(theirs))),
        ratio: None,
        threshold: Some(Threshold::AtMost(max)),
        note: String::new(),
    };
    let time = |name, [ours, theirs]: [f64; 2]| {
        comparison(name, "s", &[ours], (PEER, &[theirs]), Some(Threshold::RatioAtMost(1.0)))
    };
    Ok([
        count("20 successful rollouts", in_rollouts, 0.0),
        count("a node with 30 replicas fails and recovers", [ours - ours_before, theirs - theirs_before], 2.0),
        time("node failure to firing notification", fired),
        time("node boot to resolved notification", resolved),
    ])
}
