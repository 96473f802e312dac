//! (w) Counts and times the messages for twenty rollouts and a dead node, beside Prometheus with Alertmanager on the same cluster.
//!
//! Prometheus has the rules of `packaging/monitoring`, and Alertmanager its default times, with all alerts in one group.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use jaco_e2e::{Project, eventually, web_compose, web_jaco};
use jaco_lab::{JacodOptions, Lab, Process};

use crate::hosts::{form, start_lab};
use crate::idle::wait;
use crate::network::serve;
use crate::report::{Bar, Figure, Measure, Report};
use crate::rounds::comparison;
use crate::{Settings, say};

const TITLE: &str = "(w) alerts";
const PEER: &str = "Alertmanager";
const MONITORING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/monitoring");
const SENDERS: [&str; 2] = ["/jaco", "/peer"];
const LONG: Duration = Duration::from_secs(600);
const ALERTMANAGER: &str =
    "route: {receiver: hook}\nreceivers: [{name: hook, webhook_configs: [{url: 'http://127.0.0.1:9999/peer'}]}]";

struct Received {
    sender: String,
    at: Instant,
    is_all_clear: bool,
}

#[derive(Default)]
struct Inbox(Mutex<Vec<Received>>);

impl Inbox {
    fn take(&self, stream: &TcpStream) -> anyhow::Result<()> {
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        let mut reader = BufReader::new(stream);
        let head = Vec::from_iter(reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
        let length = head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        let body: serde_json::Value = serde_json::from_reader(reader.take(length.context("no length")?))?;
        let sender = head.first().and_then(|line| line.split(' ').nth(1)).context("no path")?.to_owned();
        let is_all_clear = body["status"] == "resolved" || body["alerts"][0]["state"] == "resolved";
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(Received {
            sender,
            at: Instant::now(),
            is_all_clear,
        });
        Ok((&mut &*stream).write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")?)
    }

    /// The messages of each sender so far.
    fn counts(&self) -> [f64; 2] {
        let received = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        SENDERS.map(|sender| received.iter().filter(|message| message.sender == sender).count() as f64)
    }

    /// The seconds from `began` until each sender's first such message.
    fn wait_for(&self, is_all_clear: bool, began: Instant) -> anyhow::Result<[f64; 2]> {
        eventually(LONG, "both have sent their message", || {
            let received = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let fits = |message: &&Received| message.at > began && message.is_all_clear == is_all_clear;
            let first = |sender| received.iter().filter(fits).find(|message| message.sender == sender);
            match SENDERS.map(first) {
                [Some(ours), Some(theirs)] => Ok([ours, theirs].map(|message| (message.at - began).as_secs_f64())),
                [ours, _] => Err(format!("{} has not", if ours.is_some() { PEER } else { "JACO" })),
            }
        })
    }
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if !std::path::Path::new("/usr/bin/prometheus-alertmanager").exists() {
        report.skip(TITLE, "Prometheus and Alertmanager are not installed");
        return Ok(());
    }
    let Some(lab) = start_lab(TITLE, 3, report)? else { return Ok(()) };
    form(&lab)?;
    let listener = lab.host(1).inside(|| TcpListener::bind("0.0.0.0:9999"))??;
    listener.set_nonblocking(true)?;
    let (inbox, is_over) = (Inbox::default(), AtomicBool::new(false));
    let figures = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                match listener.accept() {
                    Ok((stream, _)) => drop(inbox.take(&stream)),
                    Err(_) => wait(Duration::from_millis(50)),
                }
            }
        });
        let figures = measure(settings, &lab, &inbox);
        is_over.store(true, Ordering::Relaxed);
        figures
    })?;
    figures.into_iter().for_each(|figure| report.add(Figure { part: 'w', ..figure }));
    Ok(())
}

fn start_peers(lab: &Lab, project: &Project) -> anyhow::Result<[Process; 2]> {
    let (first, folder) = (lab.host(1), project.folder().display());
    project.write("alertmanager.yml", ALERTMANAGER)?;
    let address = first.address();
    let setup = format!(
        "cd {folder}; cp {MONITORING}/* .; sed -i s/192.0.2.1/{address}/ prometheus.yml; \
         echo \"alerting: {{alertmanagers: [{{static_configs: [{{targets: ['127.0.0.1:9093']}}]}}]}}\" >>prometheus.yml; \
         echo 'global: {{evaluation_interval: 15s}}' >>prometheus.yml; \
         jaco token issue --name prometheus --role viewer -q >jaco.token; cp /var/lib/jaco/node/ca.crt jaco-ca.crt; \
         echo http://{address}:9999/jaco | jaco alert add webhook"
    );
    first.run(&["sh", "-ec", &setup])?.ok()?;
    let alertmanager =
        format!("--config.file {folder}/alertmanager.yml --storage.path {folder}/told --cluster.listen-address=");
    Ok([
        serve(first, &format!("prometheus --config.file {folder}/prometheus.yml --storage.tsdb.path {folder}/series"))?,
        serve(first, &format!("prometheus-alertmanager {alertmanager}"))?,
    ])
}

fn measure(settings: &Settings, lab: &Lab, inbox: &Inbox) -> anyhow::Result<[Figure; 4]> {
    let pinned = web_compose("pinned") + "    deploy: {placement: {constraints: ['node.hostname == host3']}}\n";
    let pinned = Project::new(&web_jaco("pinned", 30), &pinned.replace("interval: 1s", "interval: 10s"))?;
    let _peers = start_peers(lab, &pinned)?;
    let apply = |project: &Project| lab.host(1).jaco_within(LONG, &["apply", &project.jaco(), "--wait"])?.ok();
    apply(&pinned)?;
    for release in 0..=settings.rounds(20, 2) {
        apply(&Project::new(&web_jaco("rolled", 3), &web_compose(&format!("v{release}")))?)?;
    }
    let in_rollouts = inbox.counts();
    say(&format!("  messages in the rollouts: {in_rollouts:?}"));

    let killed_at = Instant::now();
    lab.host(3).kill()?;
    let told = inbox.wait_for(false, killed_at)?;
    say(&format!("  told after {told:.0?} s"));
    let booted_at = Instant::now();
    lab.host(3).boot()?;
    lab.host(3).start_jacod(&JacodOptions::default())?;
    let cleared = inbox.wait_for(true, booted_at)?;
    let ([ours, theirs], [ours_before, theirs_before]) = (inbox.counts(), in_rollouts);

    let count = |name: &str, [ours, theirs]: [f64; 2], most| Figure {
        part: 'w',
        name: name.to_owned(),
        unit: "messages",
        ours: Measure::of(ours),
        floor: Some((PEER.to_owned(), Measure::of(theirs))),
        ratio: None,
        bar: Some(Bar::AtMost(most)),
        note: String::new(),
    };
    let time =
        |name, [ours, theirs]: [f64; 2]| comparison(name, "s", &[ours], (PEER, &[theirs]), Some(Bar::RatioAtMost(1.0)));
    Ok([
        count("twenty good rollouts", in_rollouts, 0.0),
        count("a node with 30 replicas dies and comes back", [ours - ours_before, theirs - theirs_before], 2.0),
        time("from its death to the message", told),
        time("from its boot to the all-clear", cleared),
    ])
}
