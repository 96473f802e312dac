//! (s) Measures pulls and builds of a 1 GB image, compared with docker compose, buildx and `docker-registry`.
//!
//! Three hosts form a cluster. The fourth is the developer's machine, and runs the registry. All run the newest Docker
//! version.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use anyhow::ensure;
use jaco_lab::{Host, Lab, LabOptions, NEWEST_BIN_DIR, Project, WEB_IMAGE};

use crate::Settings;
use crate::hosts::{form, start_lab_with};
use crate::network::{serve, when_ready};
use crate::process::{memory, peak_memory, reset_peak_memory};
use crate::report::{Figure, Measure, Report, Threshold};
use crate::rounds::comparison;
use crate::stats::quantile;

const TITLE: &str = "(s) images and builds";
const LONG_TIMEOUT: Duration = Duration::from_secs(900);
/// Number of layers of random bytes that make up the gigabyte. One more layer contains the file that changes.
const LAYERS: usize = 4;
/// Compose has no health verification, so JACO's is kept as short as possible. Compose also stops the old container
/// first.
const SERVICE: &str = "stop_signal: SIGKILL, deploy: {update_config: {monitor: 10ms, order: stop-first}}";

/// The hosts, and a project with the compose files for both JACO and Compose.
struct Fixture<'a> {
    lab: &'a Lab,
    project: Project,
    /// The image in the registry.
    image: String,
    /// Shell commands that set the working directory, `PATH` and the cluster credentials.
    prelude: String,
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if !Path::new(NEWEST_BIN_DIR).join("docker-compose").exists() {
        report.skip(TITLE, "requires Docker and Compose from Debian sid");
        return Ok(());
    }
    let docker_args = vec!["--insecure-registry=0.0.0.0/0".to_owned()];
    let options = LabOptions { hosts: 4, docker_args, ..LabOptions::default() };
    let Some(lab) = start_lab_with(TITLE, options, report)? else { return Ok(()) };
    lab.each(Host::upgrade_docker)?;
    form(&lab)?;
    let fixture = Fixture::new(&lab, settings.rounds(250, 25))?;
    let _registry =
        serve(fixture.client(), &format!("docker-registry serve {}", fixture.project.path("registry.yml").display()))?;
    when_ready(|| fixture.shell(fixture.client(), "curl --fail --silent localhost:5000/v2/"))?;
    fixture.shell(fixture.client(), "docker compose -f peer.yml build --push")?;
    let figures = fixture.pulls()?.into_iter().chain(fixture.builds(settings)?);
    figures.for_each(|figure| report.add(Figure { part: 's', ..figure }));
    Ok(())
}

impl<'a> Fixture<'a> {
    fn new(lab: &'a Lab, layer_mb: usize) -> anyhow::Result<Self> {
        let image = format!("{}:5000/app", lab.host(4).address());
        let project = Project::new(
            "{deployment: built, services: [{name: web, placement: hosts, hosts: [host3]}]}",
            &format!("services: {{web: {{build: app, {SERVICE}}}}}"),
        )?;
        let dir = project.dir().display();
        let registry = format!(
            "{{version: 0.1, storage: {{filesystem: {{rootdirectory: {dir}/registry}}}}, http: {{addr: ':5000'}}}}"
        );
        project.write("registry.yml", &registry)?;
        project.write(
            "peer.yml",
            &format!("{{name: peer, services: {{web: {{image: '{image}', build: app, {SERVICE}}}}}}}"),
        )?;
        project.write("config.json", &format!(r#"{{"cliPluginsExtraDirs": ["{NEWEST_BIN_DIR}"]}}"#))?;
        let copies = String::from_iter((1..=LAYERS).map(|layer| format!("COPY large{layer} /\n")));
        std::fs::create_dir(project.path("app"))?;
        project.write("app/Dockerfile", &format!("FROM {WEB_IMAGE}\n{copies}COPY small /\n"))?;
        let first = lab.host(1);
        let token = first.jaco(&["token", "issue", "--name", "bench", "-q"])?.ok()?;
        project.write("token", token.trim())?;
        std::fs::copy(first.path("/var/lib/jaco/node/ca.crt")?, project.path("ca.crt"))?;
        let prelude = format!(
            "cd {dir}; export PATH={NEWEST_BIN_DIR}:$PATH DOCKER_CONFIG=$PWD XDG_CACHE_HOME=$PWD/cache \
             JACO_SERVER={}:7000 JACO_CA_CERT=$PWD/ca.crt JACO_TOKEN=$(cat token)",
            first.address()
        );
        let fixture = Fixture { lab, project, image, prelude };
        let fill = format!("for n in $(seq {LAYERS}); do head -c {layer_mb}MB /dev/urandom >app/large$n; done");
        fixture.shell(fixture.client(), &fill)?;
        fixture.change().map(|()| fixture)
    }

    fn client(&self) -> &Host {
        self.lab.host(4)
    }

    fn nodes(&self) -> &[Host] {
        &self.lab.hosts()[..3]
    }

    fn shell(&self, host: &Host, script: &str) -> anyhow::Result<String> {
        host.run_within(LONG_TIMEOUT, &["sh", "-ec", &format!("{}; {script}", self.prelude)])?.ok()
    }

    /// Rewrites the 1 MB file. Also syncs, so that pending writes of the previous step do not slow the next one.
    fn change(&self) -> anyhow::Result<()> {
        self.shell(self.client(), "head -c 1MB /dev/urandom >app/small; sync").map(drop)
    }

    /// Returns the duration of `work` in seconds, and the MB that the fourth host sent meanwhile.
    fn measure(&self, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<(f64, f64)> {
        let sent = || -> anyhow::Result<f64> {
            Ok(self.shell(self.client(), "awk '$1 == \"eth0:\" { print $10 }' /proc/net/dev")?.trim().parse()?)
        };
        let (before, begun) = (sent()?, Instant::now());
        work()?;
        Ok((begun.elapsed().as_secs_f64(), (sent()? - before) / 1e6))
    }

    /// Runs `script` on the three nodes concurrently.
    fn on_nodes(&self, script: &str) -> anyhow::Result<()> {
        self.lab.each(|host| if host.number() == 4 { Ok(()) } else { self.shell(host, script).map(drop) })
    }

    fn pulls(&self) -> anyhow::Result<[Figure; 3]> {
        let (client, image) = (self.client(), &self.image);
        self.shell(client, "tc qdisc add dev eth0 root tbf rate 200mbit burst 256k latency 50ms; sync")?;
        let (direct, three_copies) = self.measure(|| self.on_nodes(&format!("docker pull {image}")))?;
        self.on_nodes(&format!("docker rmi {image}; sync"))?;
        let pulled = Project::new(
            "{deployment: pulled, services: [{name: web, placement: global}]}",
            &format!("services: {{web: {{image: '{image}', {SERVICE}}}}}"),
        )?;
        let daemons = self.nodes().iter().map(|host| host.jacod().pid()).collect::<anyhow::Result<Vec<_>>>()?;
        let mut before = Vec::new();
        for pid in &daemons {
            reset_peak_memory(*pid)?;
            before.push(memory(*pid)?.resident);
        }
        let apply = format!("jaco apply {} --wait --timeout 10m", pulled.jaco());
        let (took, sent) = self.measure(|| self.shell(client, &apply).map(drop))?;
        let growths = daemons.iter().zip(before).map(|(pid, before)| Ok(peak_memory(*pid)? - before));
        let growths = growths.collect::<anyhow::Result<Vec<f64>>>()?;
        self.shell(client, "tc qdisc delete dev eth0 root; jaco delete pulled --wait")?;
        Ok([
            comparison(
                "1 GB to three nodes",
                "s",
                &[took],
                ("three direct pulls", &[direct]),
                Some(Threshold::RatioAtMost(0.5)),
            ),
            comparison(
                "sent by the registry",
                "MB",
                &[sent],
                ("one direct pull", &[three_copies / 3.0]),
                Some(Threshold::RatioAtMost(1.05)),
            ),
            largest("jacod memory growth meanwhile", "MiB", &growths, 30.0),
        ])
    }

    /// Both JACO and Compose build on one host, and run the image on another.
    fn builds(&self, settings: &Settings) -> anyhow::Result<[Figure; 4]> {
        let (client, server) = (self.client(), self.lab.host(1));
        let apply = || self.shell(client, "jaco apply --wait --timeout 10m").map(drop);
        let compose = || {
            self.shell(client, "docker compose -f peer.yml build --push")?;
            self.shell(server, "docker compose -f peer.yml up --detach --no-build --pull always").map(drop)
        };
        self.shell(client, "jaco node label host2 builder=true")?;
        apply().and_then(|()| compose())?;
        let [mut ours, mut theirs, mut our_total, mut their_total]: [Vec<f64>; 4] = Default::default();
        let [mut sent, mut unchanged, mut cached]: [Vec<f64>; 3] = Default::default();
        for _ in 0..settings.rounds(5, 2) {
            self.change()?;
            let (begun, (took, megabytes)) = (SystemTime::now(), self.measure(apply)?);
            self.check_change("jaco exec built busybox md5sum /small", client)?;
            ours.push(self.started_after(begun, self.lab.host(3))?);
            our_total.push(took);
            sent.push(megabytes);
            unchanged.push(self.measure(apply)?.0);
            self.change()?;
            let (begun, (took, _)) = (SystemTime::now(), self.measure(compose)?);
            self.check_change("docker exec peer-web-1 busybox md5sum /small", server)?;
            theirs.push(self.started_after(begun, server)?);
            their_total.push(took);
            cached.push(self.measure(|| self.shell(client, "docker compose -f peer.yml build").map(drop))?.0);
        }
        Ok([
            comparison(
                "1 MB change, until it runs",
                "s",
                &ours,
                ("build, push, pull, up", &theirs),
                Some(Threshold::RatioAtMost(1.0)),
            ),
            // JACO monitors a new container for one second before it counts as running. Compose exits as soon as the
            // container starts.
            comparison("until command exit", "s", &our_total, ("build, push, pull, up", &their_total), None),
            largest("uploaded by the client", "MB", &sent, 2.0),
            comparison(
                "an unchanged apply",
                "s",
                &unchanged,
                ("compose build", &cached),
                Some(Threshold::RatioAtMost(1.2)),
            ),
        ])
    }

    /// Returns the seconds from `begun` until the host's only container started, according to Docker.
    fn started_after(&self, begun: SystemTime, host: &Host) -> anyhow::Result<f64> {
        let script = r#"date -d "$(docker inspect -f '{{.State.StartedAt}}' $(docker ps -q))" +%s.%N"#;
        let started = SystemTime::UNIX_EPOCH + Duration::from_secs_f64(self.shell(host, script)?.trim().parse()?);
        Ok(started.duration_since(begun)?.as_secs_f64())
    }

    /// Checks that the container for which `command` prints a checksum has the latest file.
    fn check_change(&self, command: &str, host: &Host) -> anyhow::Result<()> {
        let (running, latest) = (self.shell(host, command)?, self.shell(host, "md5sum <app/small | cut -c -32")?);
        ensure!(running.starts_with(latest.trim()), "the container has {running}, and not {latest}");
        Ok(())
    }
}

fn largest(name: &str, unit: &'static str, values: &[f64], max: f64) -> Figure {
    let ours = Measure::of(quantile(values, 1.0)).detail(format!("max of {values:.1?}"));
    let threshold = Some(Threshold::AtMost(max));
    Figure { part: 's', name: name.to_owned(), unit, ours, baseline: None, ratio: None, threshold, note: String::new() }
}
