//! (u) Measures backups of a 2 GB Postgres database under load, and its restore after a server failure, compared with
//! plain restic on the same S3 server.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Host, JacodOptions, Lab, Project, eventually};
use serde_json::Value;

use crate::hosts::{form_with, start_lab};
use crate::network::serve;
use crate::report::{Figure, Report, Threshold};
use crate::rounds::comparison;
use crate::{Settings, progress};

const TITLE: &str = "(u) backups";
const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const S3_SERVER: &str = "/var/cache/jaco-lab/conda/bin/weed";
const LONG_TIMEOUT: Duration = Duration::from_secs(900);
/// The pgbench scale factor. Each unit creates 100,000 rows of 150 bytes, including the index.
const SCALE: u32 = 130;
/// Each request inserts a row.
const COMPOSE: &str = r#"
services:
  db:
    image: postgres:15
    command: [postgres, -c, max_wal_size=128MB]
    environment: {POSTGRES_PASSWORD: sesame}
    volumes: [data:/var/lib/postgresql/data]
    stop_grace_period: 1m
  web:
    image: python:3.11
    init: true
    ports: ["8000:8000"]
    command:
      - python
      - -c
      - |
        import flask, psycopg2
        app = flask.Flask("web")
        @app.get("/")
        def write():
            with psycopg2.connect(host="db", user="postgres", password="sesame", connect_timeout=30) as connection:
                connection.cursor().execute("INSERT INTO pgbench_history (tid) VALUES (1)")
            connection.close()
            return "written"
        app.run("0.0.0.0", 8000)
volumes: {data: }
"#;
const JACO_YAML: &str = "deployment: shop\nservices:\n  - {name: db, placement: hosts, hosts: [host2, host3], replicas: 1}\n  \
                         - {name: web, placement: hosts, hosts: [host1]}\n";
const REQUEST: &str = "curl --silent --fail --max-time 120 --output /dev/null 127.0.0.1:8000";

struct Bench<'a> {
    lab: &'a Lab,
    dir: String,
    /// The database host, and the host that the database will be restored to.
    hosts: [&'a Host; 2],
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if !Path::new(S3_SERVER).exists() {
        report.skip(TITLE, "no S3 server; .ci/install installs seaweedfs if micromamba is installed");
        return Ok(());
    }
    let Some(lab) = start_lab(TITLE, 4, report)? else { return Ok(()) };
    let _s3 = serve(lab.host(4), &format!("{TESTS}/backups/serve-s3 {} /var/lib/s3", lab.host(4).address()))?;
    lab.load_real_images()?;
    let project = Project::new(JACO_YAML, COMPOSE)?;
    project.write("recovery.key", &form_with(&lab, &JacodOptions::default())?)?;
    lab.host(1).jaco_json(&["apply", &project.jaco(), "--wait"])?;
    let is_on_2 = lab.host(1).jaco_json(&["volume", "inspect", "shop/data"])?["host"] == "host2";
    let hosts = if is_on_2 { [2, 3] } else { [3, 2] }.map(|number| lab.host(number));
    let bench = Bench { lab: &lab, dir: project.dir().display().to_string(), hosts };
    bench.fill(settings.rounds(SCALE as usize, 5))?;
    for figure in bench.backups(settings)?.into_iter().chain([bench.restore_after_failure()?]) {
        report.add(Figure { part: 'u', ..figure });
    }
    Ok(())
}

impl Bench<'_> {
    /// Runs a script, and returns its output and duration in seconds. Plain `restic` in the script uses a separate
    /// repository.
    fn timed(&self, host: &Host, script: &str) -> anyhow::Result<(String, f64)> {
        let script = format!(
            "cd {}; set -a; . {TESTS}/backups/s3.env; S3=s3:http://{}:8333; RESTIC_REPOSITORY=$S3/plain; \
             RESTIC_PASSWORD_FILE=recovery.key; RESTIC_CACHE_DIR=/var/lib/restic; {script}",
            self.dir,
            self.lab.host(4).address()
        );
        let began = Instant::now();
        let output = host.run_within(LONG_TIMEOUT, &["sh", "-ec", &script])?.ok()?;
        Ok((output, began.elapsed().as_secs_f64()))
    }

    fn on_first(&self, script: &str) -> anyhow::Result<(String, f64)> {
        self.timed(self.lab.host(1), script)
    }

    /// Runs a plain restic backup. Returns its duration in seconds and the bytes that it added.
    fn plain_backup(&self) -> anyhow::Result<(f64, f64)> {
        let (summary, seconds) =
            self.timed(self.hosts[0], "restic backup --json --quiet /var/lib/docker/volumes/jaco_shop_data/_data")?;
        let summary: Value = serde_json::from_str(&summary)?;
        Ok((seconds, summary.get("data_added_packed").unwrap_or(&summary["data_added"]).as_f64().context("no bytes")?))
    }

    fn fill(&self, scale: usize) -> anyhow::Result<()> {
        self.on_first("until jaco exec shop/db pg_isready --host localhost; do sleep 1; done")?;
        self.on_first(&format!(
            "jaco exec shop/db pgbench --username postgres --initialize --quiet --scale {scale} postgres"
        ))?;
        self.on_first(&format!(
            "jaco backup init $S3/jaco --login-file {TESTS}/backups/s3.env --recovery-key-file recovery.key; \
             jaco backup set --off; \
             restic init --from-repo $S3/jaco --from-password-file recovery.key --copy-chunker-params"
        ))?;
        let (first, plain) = (self.on_first("jaco backup now")?, self.plain_backup()?.0);
        progress(&format!("  first backup: {:.1} s, restic {plain:.1} s. {}", first.1, first.0));
        Ok(())
    }

    /// Runs `work` under a load of 10 requests per second. Also returns the longest gap between two responses, and the
    /// number of failed requests.
    fn under_load<T>(&self, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<(T, f64, usize)> {
        let request_loop =
            format!("while sleep 0.1; do {REQUEST} && cat /proc/uptime || echo failed; done >{}/answers", self.dir);
        let client = self.lab.host(1).spawn(&["sh", "-c", &request_loop])?;
        let one_more = "lines=$(grep -c '^[0-9]' answers || true); until test $(grep -c '^[0-9]' answers) -gt $((lines + 2)); do sleep 0.1; done";
        self.on_first(one_more)?;
        let result = work()?;
        self.on_first(one_more)?;
        drop(client);
        let responses = std::fs::read_to_string(format!("{}/answers", self.dir))?;
        let times = Vec::from_iter(responses.lines().filter_map(|line| line.split(' ').next()?.parse::<f64>().ok()));
        let longest = times.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max);
        Ok((result, longest, responses.matches("failed").count()))
    }

    fn backups(&self, settings: &Settings) -> anyhow::Result<[Figure; 3]> {
        let [mut waits, mut outages, mut times, mut plain_times, mut bytes, mut plain_bytes] =
            [const { Vec::new() }; 6];
        let outage = self.under_load(|| self.on_first("jaco volume backup shop/data old.tar.gz; rm old.tar.gz"))?.1;
        // Stopping the database modified files. Back them up first, so that they count in neither measurement.
        self.on_first("jaco backup now")?;
        self.plain_backup()?;
        for round in 0..settings.rounds(3, 1) {
            let rows = "(SELECT max(aid) / 100 FROM pgbench_accounts)";
            let change = format!(
                "UPDATE pgbench_accounts SET abalance = 1 WHERE aid > {round} * 10 * {rows} AND aid <= ({round} * 10 + 1) * {rows}"
            );
            self.on_first(&format!(
                "jaco exec shop/db psql --username postgres --command '{change}' --command CHECKPOINT"
            ))?;
            let ((output, seconds), wait, failed) = self.under_load(|| self.on_first("jaco backup now"))?;
            ensure!(failed == 0, "{failed} requests failed during a backup");
            let status = self.lab.host(1).jaco_json(&["backup", "status"])?;
            let added: f64 =
                status["tasks"].as_array().into_iter().flatten().filter_map(|task| task["added_bytes"].as_f64()).sum();
            let (plain_seconds, plain_added) = self.under_load(|| self.plain_backup())?.0;
            progress(&format!("  {seconds:.1} s, restic {plain_seconds:.1} s. {output}"));
            waits.push(wait);
            outages.push(outage);
            times.push(seconds);
            plain_times.push(plain_seconds);
            bytes.push(added / 1e6);
            plain_bytes.push(plain_added / 1e6);
        }
        Ok([
            comparison(
                "longest stall during a backup",
                "s",
                &waits,
                ("an offline backup", &outages),
                Some(Threshold::RatioAtMost(0.25)),
            ),
            comparison(
                "backup after a 1 % change",
                "s",
                &times,
                ("restic", &plain_times),
                Some(Threshold::RatioAtMost(2.5)),
            ),
            comparison("bytes added", "MB", &bytes, ("restic", &plain_bytes), Some(Threshold::RatioAtMost(1.2))),
        ])
    }

    fn restore_after_failure(&self) -> anyhow::Result<Figure> {
        let [dead, target] = self.hosts;
        let plain = self.timed(target, "restic restore latest --quiet --target /var/lib/docker/plain")?.1;
        self.timed(target, "rm -r /var/lib/docker/plain; sync")?;
        dead.kill()?;
        eventually(LONG_TIMEOUT, "the node is down", || match self.on_first("jaco node list") {
            Ok((nodes, _)) if nodes.contains("DOWN") => Ok(()),
            other => Err(format!("{other:?}")),
        })?;
        let restore = format!(
            "jaco backup restore --node {} --yes; until {REQUEST} --max-time 1; do sleep 0.1; done",
            dead.name()
        );
        let seconds = self.on_first(&restore)?.1;
        let threshold = Some(Threshold::AtMost((12.0 * plain).floor() / 10.0 + 15.0));
        Ok(comparison(
            "failed server: restore command to first response",
            "s",
            &[seconds],
            ("restic restore", &[plain]),
            threshold,
        ))
    }
}
