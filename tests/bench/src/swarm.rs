//! (p) Measures starts, rollouts, scaling and the death of the leader beside Docker Swarm, on the same three hosts.
//!
//! Each side is asked through its own command line, until that reports the replicas as running.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_e2e::{Project, eventually, web_jaco};
use jaco_lab::{Host, JacodOptions, Lab};

use crate::hosts::{form, start_lab};
use crate::report::{Bar, Figure, Measure, Report};
use crate::stats::median;
use crate::{Settings, say};

/// The figures in the order of [`round`], each with its bar.
const FIGURES: [(&str, f64); 6] = [
    ("30 replicas on a network", 0.8),
    ("scale 3 to 30 to 3", 0.7),
    ("rollout of 6, start-first", 0.8),
    ("rollout of 6, stop-first", 0.4),
    ("leader killed, next write", 0.15),
    ("leader killed, all replicas run", 0.3),
];
const LONG: Duration = Duration::from_secs(180);
/// Time between two looks, so that the clients leave the processors to the engines.
const LOOK: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Side {
    Jaco,
    Swarm,
}

fn shell(host: &Host, script: &str) -> anyhow::Result<String> {
    host.run_within(LONG, &["sh", "-ec", script])?.ok().map(|text| text.trim().to_owned())
}

#[allow(clippy::disallowed_methods)] // Swarm has no event to wait for.
pub(crate) fn until(what: &str, holds: impl Fn() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    eventually(LONG, what, || match holds() {
        Ok(true) => Ok(()),
        other => {
            std::thread::sleep(LOOK);
            Err(format!("{other:?}"))
        }
    })
}

fn timed(work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<f64> {
    let begun = Instant::now();
    work().map(|()| begun.elapsed().as_secs_f64())
}

impl Side {
    fn ask(self, host: &Host, jaco: &str, swarm: &str) -> anyhow::Result<String> {
        shell(host, if self == Side::Jaco { jaco } else { swarm })
    }

    /// Deploys the same compose file on either side. Another `order` also changes the container.
    pub(crate) fn deploy(self, host: &Host, replicas: u32, order: &str) -> anyhow::Result<()> {
        let own = if self == Side::Jaco { "pull_policy: never, deploy: {" } else { "deploy: {endpoint_mode: dnsrr," };
        let compose = format!(
            "{{version: \"3.8\", services: {{web: {{image: \"jaco.test/web:1\", environment: {{ORDER: {order}}}, \
             {own} replicas: {replicas}, update_config: {{monitor: 1s, order: {order}}}}}}}}}}}"
        );
        let project = Project::new(&web_jaco("bench", replicas), &compose)?;
        self.ask(
            host,
            &format!("jaco apply {} --wait", project.jaco()),
            &format!("echo '{compose}' | docker stack deploy --resolve-image never -c - bench"),
        )?;
        until("the replicas run", || Ok(self == Side::Jaco || self.running(host)?.len() == replicas as usize))
    }

    fn roll(self, host: &Host, order: &str) -> anyhow::Result<()> {
        self.deploy(host, 6, order)?;
        until("the rollout is over", || {
            Ok(self.ask(host, "echo completed", "docker service inspect bench_web -f '{{.UpdateStatus.State}}'")?
                == "completed")
        })
    }

    /// The host of each running replica.
    pub(crate) fn running(self, host: &Host) -> anyhow::Result<Vec<String>> {
        let jaco = "jaco status bench | awk '$2 == \"RUNNING\" {print $3}'";
        let swarm = "timeout 3 docker service ps bench_web --format '{{.Node}} {{.CurrentState}}' | awk '$2 == \"Running\" {print $1}'";
        Ok(self.ask(host, jaco, swarm)?.lines().map(str::to_owned).collect())
    }

    /// The leader, and another host.
    pub(crate) fn roles(self, lab: &Lab) -> anyhow::Result<(&Host, &Host)> {
        let swarm = "docker node ls --format '{{.Hostname}} {{.ManagerStatus}}' | awk '$2 == \"Leader\" {print $1}'";
        let leader = lab.host_named(&self.ask(lab.host(1), "jaco cluster status -o json | jq -r .leader", swarm)?)?;
        Ok((leader, lab.host(leader.number() % 3 + 1)))
    }

    /// Boots a killed host, and removes the deployment.
    pub(crate) fn recover(self, lab: &Lab, killed: &Host) -> anyhow::Result<()> {
        killed.boot()?;
        if self == Side::Jaco {
            killed.start_jacod(&JacodOptions::default())?;
        }
        let ready = || {
            self.ask(
                killed,
                "jaco node list | grep -c READY",
                "docker node ls | grep -c 'Ready.*\\(Leader\\|Reachable\\)'",
            )
        };
        until("all nodes are ready", || Ok(ready()? == "3"))?;
        self.ask(killed, "jaco delete bench --wait", "docker service rm bench_web")?;
        lab.each(|host| until("the containers are gone", || Ok(host.docker(&["ps", "-q"])?.is_empty())))
    }
}

fn round(lab: &Lab, side: Side) -> anyhow::Result<[f64; 6]> {
    let host = lab.host(1);
    let scale = |replicas| side.deploy(host, replicas, "stop-first");
    let start = timed(|| scale(30))?;
    scale(3)?;
    let up_and_down = timed(|| scale(30).and_then(|()| scale(3)))?;
    scale(6)?;
    let (start_first, stop_first) =
        (timed(|| side.roll(host, "start-first"))?, timed(|| side.roll(host, "stop-first"))?);
    side.roll(host, "start-first")?;
    let (leader, witness) = side.roles(lab)?;
    ensure!(side.running(witness)?.iter().any(|name| name == leader.name()), "the leader runs no replica");
    let begun = Instant::now();
    leader.kill()?;
    let label =
        || side.ask(witness, "jaco node label host1 pid=$$", "timeout 2 docker node update --label-add pid=$$ host1");
    until("a write is accepted", || label().map(|_| true))?;
    let write = begun.elapsed().as_secs_f64();
    until("the replicas run elsewhere", || {
        Ok(side.running(witness)?.iter().filter(|name| *name != leader.name()).count() >= 6)
    })?;
    let figures = [start, up_and_down, start_first, stop_first, write, begun.elapsed().as_secs_f64()];
    say(&format!("  {side:?}: {figures:.2?}"));
    side.recover(lab, leader).map(|()| figures)
}

fn form_swarm(lab: &Lab) -> anyhow::Result<()> {
    let first = lab.host(1).address();
    let token = shell(
        lab.host(1),
        &format!("docker swarm init --advertise-addr {first} >&2; docker swarm join-token -q manager"),
    )?;
    lab.hosts()[1..].iter().try_for_each(|host| {
        shell(host, &format!("docker swarm join --token {token} --advertise-addr {} {first}", host.address())).map(drop)
    })
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let mut sides = Vec::new();
    for side in [Side::Jaco, Side::Swarm] {
        let Some(lab) = start_lab("(p) beside Docker Swarm", 3, report)? else { return Ok(()) };
        if side == Side::Jaco { form(&lab).map(drop) } else { form_swarm(&lab) }?;
        sides.push(
            (0..settings.rounds(3, 1))
                .map(|_| round(&lab, side))
                .collect::<Result<Vec<_>, _>>()
                .with_context(|| format!("{side:?}"))?,
        );
    }
    for (at, (name, bar)) in FIGURES.into_iter().enumerate() {
        let [ours, theirs] =
            [0, 1].map(|side: usize| median(&sides[side].iter().map(|round| round[at]).collect::<Vec<_>>()));
        let (floor, bar) = (Some(("Swarm".to_owned(), Measure::of(theirs))), Some(Bar::RatioAtMost(bar)));
        report.add(Figure {
            part: 'p',
            name: name.to_owned(),
            unit: "s",
            ours: Measure::of(ours),
            floor,
            ratio: Some(ours / theirs),
            bar,
            note: String::new(),
        });
    }
    Ok(())
}
