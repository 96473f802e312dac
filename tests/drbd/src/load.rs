//! Writes rows to the database on both machines, and records the acknowledged ones.
//!
//! The clients of a deposed primary stay connected, so a row that it wrongly acknowledges is found missing later.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_types::NodeId;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

use crate::machine::run;

const RECONNECT_DELAY: Duration = Duration::from_millis(500);

pub(crate) struct Load {
    pub(crate) database: &'static str,
    /// The root file system that has the clients.
    root: PathBuf,
    rows: Mutex<Rows>,
}

#[derive(Default)]
struct Rows {
    next_id: u64,
    acknowledged: Vec<Row>,
}

#[derive(Clone, Copy)]
pub(crate) struct Row {
    id: u64,
    pub(crate) node: NodeId,
    pub(crate) sent: Instant,
    pub(crate) acknowledged: Instant,
}

impl Load {
    pub(crate) fn new(directory: &Path, database: &'static str) -> Arc<Load> {
        Arc::new(Load { database, root: directory.join("root"), rows: Mutex::default() })
    }

    fn rows(&self) -> MutexGuard<'_, Rows> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn command(&self, verb: &str, address: &str) -> Command {
        let mut command = Command::new("chroot");
        command.arg(&self.root).args(["/test/database", self.database, verb, address]).kill_on_drop(true);
        command
    }

    /// Never returns.
    pub(crate) async fn write_to(self: Arc<Self>, node: NodeId, address: String) {
        loop {
            let _error = self.write_until_error(node, &address).await;
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }

    async fn write_until_error(&self, node: NodeId, address: &str) -> anyhow::Result<()> {
        let mut command = self.command("client", address);
        let mut client = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let (mut input, output) = client.stdin.take().zip(client.stdout.take()).context("no pipes")?;
        let mut output = BufReader::new(output).lines();
        loop {
            let id = {
                let mut rows = self.rows();
                rows.next_id += 1;
                rows.next_id
            };
            let sent = Instant::now();
            input.write_all(format!("insert into t values ({id}, '{id:0200}'); select {id};\n").as_bytes()).await?;
            ensure!(output.next_line().await? == Some(id.to_string()));
            self.rows().acknowledged.push(Row { id, node, sent, acknowledged: Instant::now() });
            // The emulators need the CPU, and the volume must not fill up.
            tokio::time::sleep_until((sent + Duration::from_millis(40)).into()).await;
        }
    }

    /// Returns the rows that were acknowledged since then, in order.
    pub(crate) fn acknowledged_since(&self, since: Instant) -> Vec<Row> {
        let rows = &self.rows().acknowledged;
        rows.iter().skip(rows.partition_point(|row| row.acknowledged < since)).copied().collect()
    }

    /// Checks that the database has every acknowledged row and is not corrupt. Returns the number of those rows.
    pub(crate) async fn check(&self, address: &str) -> anyhow::Result<usize> {
        let acknowledged = Vec::from_iter(self.rows().acknowledged.iter().map(|row| row.id));
        let mut client = self.command("client", address).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        client.stdin.take().context("no pipe")?.write_all(b"select id from t;\n").await?;
        let output = String::from_utf8(client.wait_with_output().await?.stdout)?;
        let found = output.lines().map(str::parse).collect::<Result<BTreeSet<u64>, _>>()?;
        let lost = Vec::from_iter(acknowledged.iter().filter(|id| !found.contains(id)));
        ensure!(
            lost.is_empty(),
            "{} of {} rows are lost, the first being {:?}",
            lost.len(),
            acknowledged.len(),
            lost.first()
        );
        run(&mut self.command("check", address)).await?;
        Ok(acknowledged.len())
    }
}
