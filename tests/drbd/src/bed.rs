//! Combines the two machines, the store and the clients, and checks the state of the whole.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_types::{NodeId, PairState};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::arbiter::{Arbiter, NODES};
use crate::load::Load;
use crate::machine::Machine;

/// The emulator is about ten times slower than its host.
const TIMEOUT: Duration = Duration::from_secs(300);
const CLIENTS: usize = 2;
/// Shows that both disks are up to date, and that no resync or comparison is running.
const IS_HEALTHY: &str = "grep -q 'cs:Connected.*UpToDate/UpToDate C r' /proc/drbd";
const COMPARE: &str = "
    fsfreeze --freeze /run/jaco-volumes/mounts/*
    dmesg --clear
    drbdsetup verify 100000 --start=0
    until dmesg | grep -q 'Online verify .*done'; do sleep 1; done
    fsfreeze --unfreeze /run/jaco-volumes/mounts/*
    cat /proc/drbd
    grep -q oos:0 /proc/drbd
";

pub(crate) struct Bed {
    pub(crate) arbiter: Arc<Arbiter>,
    pub(crate) load: Arc<Load>,
    pub(crate) machines: [Machine; 2],
    clients: BTreeMap<NodeId, JoinSet<()>>,
    server: JoinSet<anyhow::Result<()>>,
    store_directory: PathBuf,
}

/// Polls until `check` succeeds, and otherwise returns its last error.
pub(crate) async fn eventually(what: &str, mut check: impl AsyncFnMut() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match check().await {
            Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(100)).await,
            result => return result.with_context(|| format!("timed out waiting until {what}")),
        }
    }
}

impl Bed {
    pub(crate) async fn new(directory: &Path, database: &'static str) -> anyhow::Result<Bed> {
        let store_directory = directory.join("store");
        std::fs::create_dir(&store_directory)?;
        // By default, SQLite commits by deleting its journal, and does not sync the deletion. Without `sync`, it loses its
        // last commit in a power failure, even on a plain disk.
        let arbiter = Arbiter::open(&store_directory, database == "sqlite").await?;
        let server = JoinSet::from_iter([Arc::clone(&arbiter).serve()]);
        let machines = [Machine::new(directory, NODES[0]).await?, Machine::new(directory, NODES[1]).await?];
        Ok(Bed {
            arbiter,
            load: Load::new(directory, database),
            machines,
            clients: BTreeMap::new(),
            server,
            store_directory,
        })
    }

    pub(crate) async fn start(&mut self) -> anyhow::Result<()> {
        let started = Instant::now();
        NODES.into_iter().try_for_each(|node| self.power_on(node))?;
        self.check_recovered().await?;
        self.check_writes_are_durable().await?;
        println!("  {} writes to two copies after {} s", self.load.database, started.elapsed().as_secs());
        Ok(())
    }

    /// Killing the emulator does not lose the disk's write cache, so no fault would reveal a missing flush.
    async fn check_writes_are_durable(&mut self) -> anyhow::Result<()> {
        const WRITES: u64 = 1000;
        let flushes = async |machine: &Machine| -> anyhow::Result<u64> {
            Ok(machine.shell("awk '{ print $16 }' /sys/block/vdb/stat").await?.trim().parse()?)
        };
        let before = [flushes(&self.machines[0]).await?, flushes(&self.machines[1]).await?];
        // These writes are sequential and not synced, and far outnumber those of the clients.
        let write =
            format!("cd /run/jaco-volumes/mounts/*; dd if=/dev/zero of=probe bs=4k count={WRITES} oflag=direct");
        self.machine(self.arbiter.pair()?.primary.node).shell(&write).await?;
        for (machine, before) in self.machines.iter().zip(before) {
            let count = flushes(machine).await? - before;
            ensure!(count >= WRITES, "{WRITES} writes caused only {count} flushes on machine {}", machine.node.0);
        }
        Ok(())
    }

    pub(crate) async fn stop(mut self) -> anyhow::Result<()> {
        for machine in &mut self.machines {
            machine.power_off().await?;
        }
        self.server.shutdown().await;
        Ok(std::fs::remove_dir_all(self.store_directory)?)
    }

    pub(crate) fn machine(&mut self, node: NodeId) -> &mut Machine {
        let [first, second] = &mut self.machines;
        if first.node == node { first } else { second }
    }

    /// Replaces the machine's clients, which would wait forever for its previous boot.
    pub(crate) fn power_on(&mut self, node: NodeId) -> anyhow::Result<()> {
        let (load, address) = (Arc::clone(&self.load), self.machine(node).address());
        self.clients.insert(node, (0..CLIENTS).map(|_| Arc::clone(&load).write_to(node, address.clone())).collect());
        self.machine(node).power_on(load.database)
    }

    pub(crate) fn stop_clients(&mut self) {
        self.clients.clear();
    }

    pub(crate) async fn set_partitioned(&self, is_partitioned: bool) -> anyhow::Result<()> {
        for machine in &self.machines {
            machine.set_isolated(is_partitioned).await?;
        }
        Ok(())
    }

    /// Waits until the node acknowledges rows that are sent from now on.
    pub(crate) async fn wait_for_writes(&self, node: NodeId) -> anyhow::Result<()> {
        let now = Instant::now();
        eventually(&format!("machine {} acknowledges rows", node.0), async || {
            let rows = self.load.acknowledged_since(now);
            ensure!(
                rows.iter().filter(|row| row.node == node && row.sent > now).count() >= 10,
                "{:?}",
                self.arbiter.pair()
            );
            Ok(())
        })
        .await
    }

    /// Waits until the record is in sync, and both kernels agree.
    pub(crate) async fn wait_until_in_sync(&self) -> anyhow::Result<()> {
        eventually("the copies are in sync", async || {
            let pair = self.arbiter.pair()?;
            ensure!(matches!(pair.state, PairState::InSync(_)), "{pair:?}");
            for machine in &self.machines {
                machine.shell(IS_HEALTHY).await?;
            }
            ensure!(self.arbiter.pair()? == pair);
            Ok(())
        })
        .await
    }

    /// Waits for two copies and for writes, and checks the database. Returns the number of acknowledged rows.
    pub(crate) async fn check_recovered(&mut self) -> anyhow::Result<usize> {
        self.wait_until_in_sync().await?;
        let primary = self.arbiter.pair()?.primary.node;
        self.wait_for_writes(primary).await?;
        let address = self.machine(primary).address();
        timeout(TIMEOUT, self.load.check(&address)).await.context("the database does not respond")?
    }

    /// Compares every block of the two copies. The file system is frozen, because a block that is being written may differ.
    pub(crate) async fn compare_copies(&mut self) -> anyhow::Result<()> {
        self.wait_until_in_sync().await?;
        let primary = self.arbiter.pair()?.primary.node;
        self.machine(primary).shell(&format!("{COMPARE}{IS_HEALTHY}")).await.context("the copies differ").map(drop)
    }

    pub(crate) async fn print_diagnostics(&self) {
        println!("{:?}", self.arbiter.pair());
        for machine in &self.machines {
            let console = machine.console();
            let lines = Vec::from_iter(console.lines());
            println!("== machine {}\n{}", machine.node.0, lines.split_at(lines.len().saturating_sub(60)).1.join("\n"));
            let kernel = timeout(Duration::from_secs(20), machine.shell("cat /proc/drbd; dmesg | tail -n 60")).await;
            println!("{}", kernel.ok().and_then(Result::ok).unwrap_or_default());
        }
    }
}
