//! Runs the product's agent and driver inside a machine, with a cgroup in place of Docker.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, bail};
use jaco_replication::{Agent, Containers, Drbd, HangDetector, Resource, Storage, Workload, helper};
use jaco_state::{
    BoxFuture, Check, Commit, MemoryStore, ProposeError, Store, SystemClock, Transaction, View, Write, read_snapshot,
};
use jaco_testkit::{AsStore, StoreWrapper};
use jaco_types::{Entity, NodeId, ReplicatedVolume};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixListener};
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::wire::{ARBITER, Request, VOLUME};

const CGROUP: &str = "/sys/fs/cgroup/database";
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) async fn run(node: NodeId, database: &str) -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).with_target(false).with_max_level(tracing::Level::DEBUG).init();
    fs::create_dir_all(CGROUP)?;
    let local = MemoryStore::new(Arc::new(SystemClock::default()));
    let store = Arc::new(AsStore(RemoteStore { node, local, hangs: HangDetector::default() }));
    let view = store.linearizable_view().await?;
    let resource = Resource::new(&view, view.get::<ReplicatedVolume>(VOLUME).context("there is no volume")?, node);
    // The helper runs in this process, so that one signal stops or kills both.
    let socket = PathBuf::from(format!("/run/replication-{}.sock", std::process::id()));
    let helper = helper::serve(UnixListener::bind(&socket)?, Arc::new(Drbd::new(Path::new("/disk"))), Duration::MAX);
    let driver = Arc::new(helper::Client { socket });
    let containers = Arc::new(Cgroup {
        database: database.to_owned(),
        directory: resource.data_directory(),
        order: Mutex::new(Order::Stop),
    });
    let (key, health) = (VOLUME.to_owned(), Default::default());
    let agent =
        Agent { node, key, store: store.clone(), driver: driver.clone(), containers: containers.clone(), health };
    let maintain = async {
        loop {
            sleep(Duration::from_secs(2)).await;
            let view = store.view();
            let Some(record) = view.get::<ReplicatedVolume>(VOLUME) else { continue };
            if let Err(error) = driver.maintain(&Resource::new(&view, record, node)).await {
                tracing::warn!(%error, "cannot maintain the copy");
            }
        }
    };
    let send_heartbeats = async {
        loop {
            let _response =
                tokio::join!(timeout(2 * HEARTBEAT_INTERVAL, store.linearizable_view()), sleep(HEARTBEAT_INTERVAL));
        }
    };
    tokio::select! {
        () = agent.run() => bail!("the volume was deleted"),
        result = containers.supervise() => result,
        result = helper => Ok(result?),
        never = send_heartbeats => never,
        never = maintain => never,
    }
}

/// Sends linearizable reads and proposals to the real store, and keeps the latest response as the local view.
struct RemoteStore {
    node: NodeId,
    local: MemoryStore,
    hangs: HangDetector,
}

impl RemoteStore {
    async fn call(&self, transaction: &Transaction) -> anyhow::Result<bool> {
        let mut request =
            Request { node: self.node, is_disk_hung: self.hangs.is_disk_hung(), checks: Vec::new(), puts: Vec::new() };
        for check in &transaction.checks {
            let Check::Version { key, version, .. } = check else { bail!("cannot forward {check}") };
            request.checks.push((key.clone(), *version));
        }
        for write in &transaction.writes {
            let Write::Put(Entity::ReplicatedVolume(record)) = write else { bail!("cannot forward {write:?}") };
            request.puts.push(record.clone());
        }
        let mut stream = TcpStream::connect(ARBITER).await?;
        stream.write_all(format!("{}\n", serde_json::to_string(&request)?).as_bytes()).await?;
        let (is_committed, mut snapshot) = (stream.read_u8().await? == 1, Vec::new());
        stream.read_to_end(&mut snapshot).await?;
        let (machine, _header) = read_snapshot(&snapshot[..])?;
        if machine.view().index() > self.local.view().index() {
            self.local.install(machine);
        }
        Ok(is_committed)
    }
}

impl StoreWrapper for RemoteStore {
    fn inner(&self) -> &dyn Store {
        &self.local
    }

    fn propose(&self, transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>> {
        Box::pin(async move {
            let is_committed = self.call(&transaction).await.map_err(|_| ProposeError::OutcomeUnknown)?;
            let index = self.local.view().index();
            match transaction.checks.into_iter().next().filter(|_| !is_committed) {
                Some(failed) => Err(ProposeError::CheckFailed { failed, index }),
                None => Ok(Commit { index, time_ms: 0, reply: Default::default(), repeated: false }),
            }
        })
    }

    fn linearizable_view(&self) -> BoxFuture<'_, Result<View, ProposeError>> {
        Box::pin(async {
            self.call(&Transaction::new("read")).await.map_err(|_| ProposeError::QuorumLost)?;
            Ok(self.local.view())
        })
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Order {
    Run,
    Stop,
    Killed,
}

/// The database's processes. Like containers, they outlive the agent.
struct Cgroup {
    database: String,
    directory: PathBuf,
    order: Mutex<Order>,
}

impl Cgroup {
    fn order(&self) -> std::sync::MutexGuard<'_, Order> {
        self.order.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn processes(&self) -> Vec<Pid> {
        let list = fs::read_to_string(format!("{CGROUP}/cgroup.procs")).unwrap_or_default();
        list.lines().filter_map(|line| Pid::from_raw(line.parse().ok()?)).collect()
    }

    async fn supervise(&self) -> anyhow::Result<()> {
        loop {
            sleep(Duration::from_millis(100)).await;
            if *self.order() == Order::Run && self.processes().is_empty() {
                // The script forks nothing before it has read the line, so no process escapes the cgroup.
                let mut command = Command::new("sh");
                command.args(["-c", r#"read -r _ && exec unshare --mount /test/database "$0" serve "$1""#]);
                let mut child =
                    command.arg(&self.database).arg(&self.directory).stdin(std::process::Stdio::piped()).spawn()?;
                fs::write(format!("{CGROUP}/cgroup.procs"), child.id().context("no process")?.to_string())?;
                child.stdin.take().context("no pipe")?.write_all(b"\n").await?;
            }
        }
    }
}

impl Containers for Cgroup {
    fn workload(&self) -> Workload {
        match *self.order() {
            Order::Run => Workload::Allowed,
            Order::Stop if !self.processes().is_empty() => Workload::Lingering,
            Order::Stop | Order::Killed => Workload::Gone,
        }
    }

    fn start(&self) {
        *self.order() = Order::Run;
    }

    fn stop(&self) {
        *self.order() = Order::Stop;
        for process in self.processes() {
            let _has_exited = kill_process(process, Signal::TERM);
        }
    }

    fn kill(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async {
            fs::write(format!("{CGROUP}/cgroup.kill"), "1")?;
            *self.order() = Order::Killed;
            Ok(())
        })
    }
}
