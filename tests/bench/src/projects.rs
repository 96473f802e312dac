//! (n) Measures an apply of many small files, compared with `tar` over ssh, and a service's downtime while its volume
//! is moved.

use std::time::{Duration, Instant};

use anyhow::Context;
use jaco_lab::{Host, Lab, Project};

use crate::Settings;
use crate::hosts::{form, start_lab};
use crate::network::{serve, shell, when_ready};
use crate::report::{Figure, Report, Threshold};
use crate::rounds::comparison;

const FILES: usize = 1_000;
const LONG_TIMEOUT: Duration = Duration::from_secs(600);
/// Uses 32 files of 64 MiB. One of them changes 20 times per second, and a log records the time of each change.
const WRITER: &str = r"
services:
  db:
    image: jaco.test/web:1
    pull_policy: never
    init: true
    volumes: [data:/data]
    command: sh -c 'while sleep 0.05; do cat /proc/uptime | tee -a /data/log | dd of=/data/1 seek=$$RANDOM conv=notrunc 2>/dev/null; done'
volumes: {data: }
";

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if !settings.wants("projects") {
        return Ok(());
    }
    let Some(lab) = start_lab("(n) projects", 3, report)? else { return Ok(()) };
    form(&lab)?;
    applies(settings, &lab)?.into_iter().for_each(|figure| report.add(Figure { part: 'n', ..figure }));
    report.add(Figure { part: 'n', ..moves(settings, lab.host(1))? });
    Ok(())
}

/// Returns the duration of a script in milliseconds, excluding the time to enter the host.
fn timed(host: &Host, script: &str) -> anyhow::Result<f64> {
    Ok(shell(host, &format!("begin=$(date +%s%N); ({script}) >&2; echo $(($(date +%s%N) - begin))"))?
        .trim()
        .parse::<f64>()?
        / 1e6)
}

fn applies(settings: &Settings, lab: &Lab) -> anyhow::Result<[Figure; 2]> {
    let project =
        Project::new("deployment: files", "services: {web: {image: x, volumes: [./site:/site:ro], scale: 0}}")?;
    let (client, dir) = (lab.host(1), project.dir().display());
    shell(lab.host(2), &format!("mkdir -p /run/sshd; cd {dir}; mkdir site copy; ssh-keygen -qt ed25519 -N '' -f key"))?;
    let _server = serve(
        lab.host(2),
        &format!("/usr/sbin/sshd -De -f /dev/null -h {dir}/key -o AuthorizedKeysFile={dir}/key.pub -o StrictModes=no"),
    )?;
    let ssh = format!(
        "ssh -F /dev/null -i {dir}/key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null {}",
        lab.host(2).address()
    );
    when_ready(|| shell(client, &format!("{ssh} true")))?;
    let (mut changed, mut unchanged, mut copied) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..settings.rounds(7, 2) {
        (0..FILES)
            .try_for_each(|file| project.write(&format!("site/{file}"), &format!("{round} {file:04}\n").repeat(300)))?;
        changed.push(timed(client, &format!("jaco apply {dir}"))?);
        unchanged.push(timed(client, &format!("jaco apply {dir}"))?);
        copied.push(timed(client, &format!("tar -C {dir} -c site | {ssh} tar -C {dir}/copy -x"))?);
    }
    Ok([
        comparison(
            "apply of 1,000 new files",
            "ms",
            &changed,
            ("tar over ssh", &copied),
            Some(Threshold::RatioAtMost(1.5)),
        ),
        comparison(
            "apply without a change",
            "ms",
            &unchanged,
            ("tar over ssh", &copied),
            Some(Threshold::AtMost(300.0)),
        ),
    ])
}

fn moves(settings: &Settings, host: &Host) -> anyhow::Result<Figure> {
    let inside = |script: &str| host.jaco_within(LONG_TIMEOUT, &["exec", "data", "sh", "-c", script])?.ok();
    host.jaco_json(&["apply", &Project::new("deployment: data", WRITER)?.jaco(), "--wait"])?;
    inside("for file in $(seq 32); do dd if=/dev/urandom of=/data/$file bs=1M count=64 conv=fsync; done")?;
    let (mut downtimes, mut copies) = (Vec::new(), Vec::new());
    for _ in 0..settings.rounds(3, 1) {
        let from = host.jaco_json(&["volume", "inspect", "data/data"])?["host"].as_str().context("no host")?.to_owned();
        inside("rm /data/log")?;
        let (begun, to) = (Instant::now(), if from == "host2" { "host3" } else { "host2" });
        host.jaco_within(LONG_TIMEOUT, &["volume", "move", "data/data", to])?.ok()?;
        copies.push(begun.elapsed().as_secs_f64());
        let longest_gap =
            "sleep 1; awk 'last && $1 - last > gap { gap = $1 - last } { last = $1 } END { print gap }' /data/log";
        downtimes.push(when_ready(|| inside(longest_gap))?.trim().parse()?);
        host.jaco_json(&["volume", "remove", "data/data", "--node", &from])?;
    }
    Ok(comparison(
        "downtime of a 2 GB move",
        "s",
        &downtimes,
        ("the full copy", &copies),
        Some(Threshold::RatioAtMost(0.1)),
    ))
}
