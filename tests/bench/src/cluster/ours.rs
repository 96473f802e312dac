//! Starts the members of a JACO cluster, sends them control requests, and writes through them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail};
use jaco_client::NodeClient;
use jaco_consensus::{PeerRequest, PeerResponse};
use jaco_identity::Connector;
use jaco_lab::{Host, Lab, eventually};
use jaco_state::{Command as StoreCommand, Transaction};
use jaco_testkit::INCARNATION;
use jaco_types::{NodeId, NodeState, NodeStatus};

use super::member::{ControlRequest, MemberStatus};
use super::trust::{ClusterCa, Identity};
use super::{Cluster, MEMBERS, START_TIMEOUT, WRITE_TIMEOUT};
use crate::node::free_addresses;
use crate::process::Process;

/// Timeout for a control request. The slowest one fills a store with 100 MiB.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(150);
/// Node ID of the client, which is a cluster node without a vote or a store.
const CLIENT: u64 = 100;
/// The port of a member on a lab host.
const LAB_PORT: u16 = 7900;

/// One member, with its process and addresses.
struct Member {
    number: u64,
    address: SocketAddr,
    dir: PathBuf,
    /// Path of the `jaco-bench` binary.
    binary: PathBuf,
    process: Option<Process>,
}

impl Member {
    fn start(trust: &ClusterCa, identity: &Identity, address: SocketAddr, parent: &Path) -> anyhow::Result<Member> {
        Member::start_with(&std::env::current_exe()?, trust, identity, address, parent)
    }

    fn start_with(
        binary: &Path,
        trust: &ClusterCa,
        identity: &Identity,
        address: SocketAddr,
        parent: &Path,
    ) -> anyhow::Result<Member> {
        let number = identity.node.id.0;
        let dir = parent.join(format!("m{number}"));
        std::fs::create_dir(&dir)?;
        trust.write(identity, &dir)?;
        std::fs::write(dir.join("node.json"), serde_json::to_string(&identity.node)?)?;
        let mut member = Member { number, address, dir, binary: binary.to_owned(), process: None };
        member.run()?;
        Ok(member)
    }

    fn run(&mut self) -> anyhow::Result<()> {
        let mut command = Command::new(&self.binary);
        command.arg("member").arg(&self.dir);
        self.process = Some(Process::start(command, &self.dir.join("log"))?);
        eventually(START_TIMEOUT, "the JACO member responds", || {
            self.request(&ControlRequest::Report).map_err(|error| format!("{error:#}; {}", self.log()))
        })?;
        Ok(())
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    fn request(&self, request: &ControlRequest) -> anyhow::Result<MemberStatus> {
        let mut stream = UnixStream::connect(self.dir.join("control.sock"))?;
        stream.set_read_timeout(Some(CONTROL_TIMEOUT))?;
        writeln!(stream, "{}", serde_json::to_string(request)?)?;
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line)?;
        let response: Result<MemberStatus, String> =
            serde_json::from_str(&line).context("the member did not respond")?;
        response.map_err(|reason| anyhow::anyhow!("member {}: {reason}", self.number))
    }

    fn add(&self, learner: &Member) -> anyhow::Result<()> {
        let request = ControlRequest::AddLearner { node: learner.number, address: learner.address.to_string() };
        self.request(&request).map(|_| ())
    }
}

/// A three-member JACO cluster.
pub(crate) struct Ours {
    members: Vec<Member>,
    client: NodeId,
    connector: Connector,
    // Must be the last field, so that the processes exit before their directory is removed.
    _dir: tempfile::TempDir,
}

impl Ours {
    /// Starts the members, and forms a cluster with three voters.
    pub(crate) fn start() -> anyhow::Result<Ours> {
        Ours::start_with(&std::env::current_exe()?)
    }

    /// Like [`Ours::start`], but runs the members from another `jaco-bench` binary.
    pub(crate) fn start_with(binary: &Path) -> anyhow::Result<Ours> {
        Ours::start_at(binary, free_addresses()?.map(|address| (None, address)))
    }

    /// Like [`Ours::start`], but runs each member in the network namespace of a lab host. These members accept control
    /// requests, but support neither writes nor restarts.
    pub(crate) fn start_in(lab: &Lab) -> anyhow::Result<Ours> {
        let hosts = std::array::from_fn(|position| lab.host(position + 1));
        Ours::start_at(&std::env::current_exe()?, hosts.map(|host| (Some(host), (host.address(), LAB_PORT).into())))
    }

    /// Makes every member maintain a session with the leader, and waits for each member's next lease.
    pub(crate) fn lease(&self) -> anyhow::Result<()> {
        self.members.iter().try_for_each(|member| member.request(&ControlRequest::Lease).map(drop))
    }

    fn start_at(binary: &Path, endpoints: [(Option<&Host>, SocketAddr); MEMBERS]) -> anyhow::Result<Ours> {
        let dir = tempfile::Builder::new().prefix("ours-").tempdir()?;
        let trust = ClusterCa::new()?;
        let (mut members, mut nodes) = (Vec::new(), Vec::new());
        for (number, (host, address)) in (1..).zip(endpoints) {
            let identity = trust.node(number, address)?;
            let start = || Member::start_with(binary, &trust, &identity, address, dir.path());
            members.push(match host {
                Some(host) => host.inside(start)??,
                None => start()?,
            });
            nodes.push(identity.node);
        }
        let [first, others @ ..] = members.as_slice() else { bail!("no members") };
        let client = trust.node(CLIENT, first.address)?;
        nodes.push(client.node.clone());
        first.request(&ControlRequest::Initialise { nodes })?;
        for other in others {
            first.add(other)?;
        }
        let voters: BTreeSet<u64> = members.iter().map(|member| member.number).collect();
        first.request(&ControlRequest::ChangeVoters { voters })?;
        let connector = trust.connector(&client)?;
        let ours = Ours { members, client: client.node.id, connector, _dir: dir };
        eventually(START_TIMEOUT, "all JACO members are voters", || {
            let voting = ours
                .members
                .iter()
                .all(|member| member.request(&ControlRequest::Report).is_ok_and(|status| status.voters == MEMBERS));
            if voting { Ok(()) } else { Err("not all members have applied it".to_owned()) }
        })?;
        Ok(ours)
    }

    fn member(&self, which: usize) -> anyhow::Result<&Member> {
        self.members.get(which).context("no such member")
    }

    fn statuses(&self) -> impl Iterator<Item = (usize, MemberStatus)> {
        let running = self.members.iter().enumerate().filter(|(_, member)| member.process.is_some());
        running.filter_map(|(which, member)| Some((which, member.request(&ControlRequest::Report).ok()?)))
    }
}

impl Cluster for Ours {
    fn name(&self) -> &'static str {
        "ours"
    }

    fn leader(&self) -> anyhow::Result<usize> {
        let mut leads = self.statuses().filter(|(_, status)| status.leads);
        leads.next().map(|(which, _)| which).context("JACO has no leader")
    }

    fn last_index(&self) -> anyhow::Result<u64> {
        self.statuses().map(|(_, status)| status.last).max().context("no JACO member responds")
    }

    fn kill(&mut self, which: usize) -> anyhow::Result<()> {
        let member = self.members.get_mut(which).context("no such member")?;
        member.process.take().map_or(Ok(()), |mut process| process.kill())
    }

    fn restart(&mut self, which: usize) -> anyhow::Result<()> {
        self.members.get_mut(which).context("no such member")?.run()?;
        let last = self.last_index()?;
        self.member(which)?.request(&ControlRequest::Reach { index: last }).map(|_| ())
    }

    fn writer(&self, which: usize) -> anyhow::Result<super::Writer> {
        let member = self.member(which)?;
        Ok(super::Writer::Ours(Box::new(Writer {
            members: NodeClient::new(self.connector.clone()),
            from: self.client,
            to: NodeId(member.number),
            address: member.address.to_string(),
        })))
    }

    fn processes(&self) -> Vec<&Process> {
        self.members.iter().filter_map(|member| member.process.as_ref()).collect()
    }
}

/// A client of one JACO member.
#[derive(Clone)]
pub(crate) struct Writer {
    members: NodeClient,
    from: NodeId,
    to: NodeId,
    address: String,
}

impl Writer {
    /// Writes a record as an operator would through a member's socket. Any member accepts the write, and a follower
    /// forwards it to the leader.
    pub(super) async fn write(&self, value: String) -> anyhow::Result<()> {
        let mut transaction = Transaction::new("local");
        let details = BTreeMap::from([("bench".to_owned(), value)]);
        transaction.put(NodeStatus {
            id: self.from,
            state: NodeState::Ready,
            details,
            short_silences: Default::default(),
        });
        let command = StoreCommand::new(transaction)?;
        let request = PeerRequest::propose(INCARNATION, self.from, self.to, &command).encode();
        let response = self.members.call(self.to, &self.address, request, WRITE_TIMEOUT).await?;
        let response = PeerResponse::decode(response)?;
        if response.committed().is_none() {
            bail!("write rejected: {:?}", response.rejection());
        }
        Ok(())
    }
}

/// A single-member cluster to which a learner is added later.
pub(crate) struct Single {
    trust: ClusterCa,
    first: Member,
    dir: tempfile::TempDir,
}

/// The result of installing a snapshot on a learner.
pub(crate) struct Installed {
    /// Time from adding the learner until it has applied everything.
    pub(crate) took: Duration,
    /// CPU time that the leader and the learner used during the transfer, in seconds.
    pub(crate) cpu: (f64, f64),
    /// The snapshot file on the leader's disk.
    pub(crate) snapshot: PathBuf,
}

impl Single {
    /// Starts the cluster.
    pub(crate) fn start() -> anyhow::Result<Single> {
        let dir = tempfile::Builder::new().prefix("single-").tempdir()?;
        let trust = ClusterCa::new()?;
        let [address] = free_addresses::<1>()?;
        let identity = trust.node(1, address)?;
        let first = Member::start(&trust, &identity, address, dir.path())?;
        first.request(&ControlRequest::Initialise { nodes: vec![identity.node] })?;
        Ok(Single { trust, first, dir })
    }

    /// Fills the store, takes a snapshot, and discards the log entries that it covers.
    pub(crate) fn fill(&self, bytes: u64) -> anyhow::Result<()> {
        self.first.request(&ControlRequest::Fill { bytes })?;
        self.first.request(&ControlRequest::Compact).map(|_| ())
    }

    /// Sends the state to a new learner, and stops the learner before returning.
    pub(crate) fn install(&self, number: u64) -> anyhow::Result<Installed> {
        let [address] = free_addresses::<1>()?;
        let identity = self.trust.node(number, address)?;
        let learner = Member::start(&self.trust, &identity, address, self.dir.path())?;
        let index = self.first.request(&ControlRequest::Report)?.applied;
        let cpu = |member: &Member| -> anyhow::Result<f64> {
            crate::process::cpu_seconds(member.process.as_ref().context("it exited")?.id())
        };
        let before = (cpu(&self.first)?, cpu(&learner)?);
        let begun = std::time::Instant::now();
        self.first.add(&learner)?;
        let status = learner.request(&ControlRequest::Reach { index })?;
        let took = begun.elapsed();
        if status.snapshot == 0 {
            bail!("the learner caught up from log entries, not from a snapshot");
        }
        let cpu = (cpu(&self.first)? - before.0, cpu(&learner)? - before.1);
        Ok(Installed { took, cpu, snapshot: newest_snapshot(&self.first.dir.join("data/raft/snapshots"))? })
    }
}

fn newest_snapshot(dir: &Path) -> anyhow::Result<PathBuf> {
    let files = std::fs::read_dir(dir)?.filter_map(|entry| Some(entry.ok()?.path()));
    // All file names contain the index with the same number of digits, so the newest one sorts last.
    files.filter(|path| path.extension().is_some_and(|end| end == "snap")).max().context("no snapshot on the disk")
}
