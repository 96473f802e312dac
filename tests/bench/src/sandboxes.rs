//! (y) Measures sandboxes through the E2B SDK over HTTPS on three lab hosts, compared with `docker run` and
//! `docker exec` on one of them.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use jaco_lab::{Host, NEWEST_BIN_DIR};

use crate::Settings;
use crate::hosts::{form, start_lab};
use crate::report::{Figure, Measure, Report, Threshold};
use crate::stats::{median, paired_ratio, quantile};

const TITLE: &str = "(y) sandboxes";
/// See `.ci/install`.
const PYTHON: &str = "/var/cache/jaco-lab/e2b/2.68.0/bin/python";
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/sandboxes.py");
const LIVE: usize = 200;

const SET_UP: &str = r#"
    echo nameserver 127.0.0.1 >/etc/resolv.conf
    dnsmasq --no-resolv --address=/boxes.test/127.0.0.1 --address=/#/
    jaco certificate authority --domains boxes.test >root.crt
    cat >jaco.yaml <<YAML
deployment: boxes
sandboxes:
  domain: boxes.test
  tls: internal
  templates:
    warm: {image: "python:3.11", pool: 1}
    cold: {image: "python:3.11", pool: 0, max_per_owner: 200}
YAML
    jaco apply --wait
    jaco token issue --name bench --role sandbox -q >token
    until curl --silent --noproxy '*' --cacert root.crt https://api.boxes.test/; do sleep 0.2; done
"#;

/// Prints the resident memory of each agent on a host, in KiB.
const AGENTS: &str = "ps -eo rss=,args= | awk '$2 == \"/.jaco-agent\" { print $1 }'";

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if !Path::new(PYTHON).exists() {
        report.skip(TITLE, "requires the E2B SDK, which .ci/install gets from PyPI");
        return Ok(());
    }
    measure(settings, report, false)?;
    if Path::new(NEWEST_BIN_DIR).exists() {
        measure(settings, report, true)?;
    }
    Ok(())
}

/// A cold start is mostly Docker's work, so it is measured with both the oldest and the newest Docker version.
fn measure(settings: &Settings, report: &mut Report, is_newest: bool) -> anyhow::Result<()> {
    let Some(lab) = start_lab(TITLE, 3, report)? else { return Ok(()) };
    if is_newest {
        lab.each(Host::upgrade_docker)?;
    }
    let engine = lab.host(1).docker(&["version", "--format", "{{.Server.Version}}"])?;
    lab.load_real_images()?;
    form(&lab)?;
    let shell =
        |host: usize, script: &str| lab.host(host).run_within(Duration::from_secs(900), &["bash", "-ec", script])?.ok();
    let scratch = tempfile::tempdir()?;
    let dir = scratch.path().display();
    shell(1, &format!("cd {dir}; {SET_UP}"))?;
    let env_vars = "no_proxy='*' E2B_DOMAIN=boxes.test E2B_API_KEY=$(cat token) SSL_CERT_FILE=$PWD/root.crt";
    let (rounds, live) = (settings.rounds(21, 4), if is_newest { 0 } else { settings.rounds(LIVE, 12) });
    let path = if is_newest { NEWEST_BIN_DIR } else { "/usr/bin" };
    let measured = shell(1, &format!("cd {dir}; PATH={path}:$PATH {env_vars} {PYTHON} {SCRIPT} {rounds} {live}"))?;
    let measured: BTreeMap<String, Vec<f64>> = serde_json::from_str(&measured)?;
    let of = |name: &str| measured.get(name).with_context(|| format!("{name} was not measured"));
    let with_spread = |values: &[f64]| Measure::of(median(values)).detail(format!("p90 {:.0}", quantile(values, 0.9)));
    for (name, ours, baseline, threshold) in [
        ("create to first output, from the pool", "warm", "docker run", 0.25),
        ("create to first output, cold", "cold", "docker run", 1.3),
        ("a command", "command", "docker exec", 0.5),
    ] {
        report.add(Figure {
            baseline: Some((baseline.to_owned(), with_spread(of(baseline)?))),
            ratio: Some(paired_ratio(of(ours)?, of(baseline)?)),
            ..Figure::with_threshold(
                'y',
                &format!("{name}, Docker {}", engine.trim()),
                "ms",
                with_spread(of(ours)?),
                Threshold::RatioAtMost(threshold),
            )
        });
    }
    let (cold, on_own_network) = (of("cold")?, of("docker run --network")?);
    report.add(Figure {
        baseline: Some(("docker run --network".to_owned(), with_spread(on_own_network))),
        ratio: Some(paired_ratio(cold, on_own_network)),
        threshold: None,
        note: "on any network except the default one, Docker sets up a resolver in the container".to_owned(),
        ..Figure::with_threshold('y', "the same cold start", "ms", with_spread(cold), Threshold::RatioAtMost(1.3))
    });
    if live == 0 {
        return Ok(());
    }
    let mut agents = Vec::new();
    for host in 1..=3 {
        agents.extend(shell(host, AGENTS)?.lines().filter_map(|line| line.parse::<f64>().ok()).map(|kib| kib / 1024.0));
    }
    anyhow::ensure!(agents.len() >= live, "only {} agents run", agents.len());
    let largest = Measure::of(quantile(&agents, 1.0)).detail(format!("median {:.2}", median(&agents)));
    report.add(Figure::with_threshold(
        'y',
        &format!("largest agent of {live} live sandboxes"),
        "MiB",
        largest,
        Threshold::AtMost(3.0),
    ));
    Ok(())
}
