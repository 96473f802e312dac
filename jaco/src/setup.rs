//! Sets up, adds and upgrades servers over SSH.
//!
//! The commands call the same API as `cluster init` and `node join`, through a tunnel to each server's control socket.
//! Keys and tokens are therefore generated on this machine and are never an argument of a remote command.
//!
//! Invariants:
//! - Nothing is installed until every server has passed the checks.
//! - Every step finds out what is done already, so an interrupted command can be run again.
//! - The recovery key is on disk before the cluster exists, and is never overwritten. It also identifies the cluster of
//!   an interrupted run.
//! - A node of another cluster is not changed.

mod addresses;
mod install;
mod package;
mod profile;
mod server;
mod steps;
mod upgrade;

use std::time::Duration;

use futures_util::future::join_all;
use jaco_client::ssh::Destination;
use jaco_client::{Client, Deadline};
use jaco_proto::v1::{
    ClusterStatusRequest, ClusterStatusResponse, InitRequest, NodeJoinRequest, NodeRole, NodeState, Suffrage,
};
use jaco_types::{ErrorCode, UserError};

pub use self::package::PackageFlag;
use self::package::Packages;
use self::profile::Profile;
use self::server::Server;
use self::steps::Steps;
pub use self::upgrade::upgrade;
use crate::contexts::{self, ContextFile};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::join_token::Role;
use crate::progress::StepState;
use crate::timeouts::{BOOTSTRAP_TIMEOUT, NORMAL_TIMEOUT};
use crate::view::init::SetUp;
use crate::view::node_list::NodeList;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const JOIN_TOKEN_TTL_MS: u64 = 600_000;
/// Each server has an SSH connection, and the probes test every pair.
const MAX_SERVERS: usize = 32;

/// Creates a cluster of these servers, and saves its context. An empty `name` is replaced with the first hostname.
pub async fn init(
    destinations: &[Destination],
    name: &str,
    package: &PackageFlag,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    invocation.reject_remote_flags()?;
    if !name.is_empty() {
        contexts::check_name(name)?;
    }
    let servers = connect(destinations, invocation).await?;
    let setup = Setup::new(&servers, package, invocation).await?;
    let result = setup.create_cluster(name).await;
    clean_up(&servers).await;
    let (profile, status) = result?;
    invocation.printer().show(&SetUp {
        nodes: NodeList::try_from(jaco_proto::v1::NodeListResponse { nodes: status.nodes })?,
        cluster_id: status.cluster_id,
        cluster_name: status.cluster_name,
        recovery_key_file: profile.key_file(),
        context: profile.name,
    })
}

/// Adds servers to the cluster that the command line selects.
pub async fn add(
    destinations: &[Destination],
    package: &PackageFlag,
    role: Role,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let cluster = invocation.connect().await?;
    // This fails without the permission or a quorum, before anything is installed.
    join_token(&cluster, role).await?;
    let servers = connect(destinations, invocation).await?;
    let setup = Setup { role, ..Setup::new(&servers, package, invocation).await? };
    let result = setup.extend_cluster(&cluster).await;
    clean_up(&servers).await;
    let nodes = result?.nodes;
    invocation.learn_addresses(&cluster).await;
    if let Some(mut in_use) = invocation.context()?
        && let Some(context) = in_use.clusters.find_mut(&in_use.name).filter(|context| !context.ssh.is_empty())
    {
        context.add_ssh(destinations);
        in_use.clusters.write(&in_use.path)?;
    }
    invocation.printer().show(&NodeList::try_from(jaco_proto::v1::NodeListResponse { nodes })?)
}

/// Returns a new admin's context from the first of these nodes. `check_name` may reject it before it is issued.
pub async fn context_from_node(
    destinations: &[Destination],
    check_name: impl Fn(&str) -> Result<(), UserError>,
    invocation: &Invocation<'_>,
) -> Result<ContextFile, Failure> {
    let servers = connect(destinations.get(..1).unwrap_or_default(), invocation).await?;
    let Some(server) = servers.iter().find(|server| server.is_member) else {
        let text = "this server belongs to no cluster; create one with `jaco cluster init --ssh`";
        return Err(UserError::new(ErrorCode::ClusterUninitialized, text).into());
    };
    let client = server.client().await?;
    let status = status_of(&client).await?;
    check_name(contexts::default_name(&status.cluster_name, &status.cluster_id))?;
    Ok(profile::issue_context(&client, status, invocation).await?)
}

async fn connect(destinations: &[Destination], invocation: &Invocation<'_>) -> Result<Vec<Server>, Failure> {
    if destinations.len() > MAX_SERVERS {
        let text = format!("at most {MAX_SERVERS} servers can be set up at once; add the rest with `jaco node add`");
        return Err(UserError::new(ErrorCode::Usage, text).into());
    }
    Server::connect_all(destinations, invocation).await.map_err(Failure::Errors)
}

async fn clean_up(servers: &[Server]) {
    join_all(servers.iter().map(|server| server.run(&["clean_up"], &[], ErrorCode::Internal))).await;
}

async fn status_of(client: &Client) -> Result<ClusterStatusResponse, UserError> {
    client.cluster_status(ClusterStatusRequest {}, Deadline::after(NORMAL_TIMEOUT)).await
}

/// Returns a join token, and the address of a node that accepts it.
async fn join_token(cluster: &Client, role: Role) -> Result<NodeJoinRequest, UserError> {
    let (ttl, deadline) = (std::time::Duration::from_millis(JOIN_TOKEN_TTL_MS), Deadline::after(NORMAL_TIMEOUT));
    let (token, issued) = crate::join_token::issue(cluster, role, ttl, deadline).await?;
    Ok(NodeJoinRequest { peer: issued.peer_addrs.into_iter().next().unwrap_or_default(), token, ..Default::default() })
}

/// One run of `cluster init --ssh` or `node add`.
struct Setup<'a> {
    servers: Vec<&'a Server>,
    /// The role of the servers that join.
    role: Role,
    /// The servers that are not nodes yet.
    new: Vec<&'a Server>,
    packages: Packages,
    steps: Steps,
    invocation: &'a Invocation<'a>,
}

impl<'a> Setup<'a> {
    async fn new(
        servers: &'a [Server],
        package: &PackageFlag,
        invocation: &'a Invocation<'a>,
    ) -> Result<Self, UserError> {
        let new = Vec::from_iter(servers.iter().filter(|server| !server.is_member));
        let packages = package.load(&new, invocation).await?;
        Ok(Setup {
            servers: servers.iter().collect(),
            role: Role::Manager,
            new,
            packages,
            steps: Steps::new(invocation),
            invocation,
        })
    }

    async fn create_cluster(&self, name: &str) -> Result<(Profile, ClusterStatusResponse), Failure> {
        let profile = |name: &str| Profile::open(name, self.invocation);
        let is_own = |status: &ClusterStatusResponse| {
            let has_name = name.is_empty() || name == status.cluster_name;
            has_name && profile(&status.cluster_name).is_ok_and(|profile| profile.has_key_of(status))
        };
        let (profile, cluster) = match self.find_member(is_own).await? {
            Some((cluster, status)) => {
                self.install(&self.check(&status).await?).await?;
                (profile(&status.cluster_name)?, cluster)
            }
            None => {
                let checked = self.check(&ClusterStatusResponse::default()).await?;
                let (Some(first), Some(own)) = (self.new.first(), checked.first()) else {
                    return Err(UserError::new(ErrorCode::Usage, "--ssh needs at least one server").into());
                };
                let profile = profile(if name.is_empty() { &own.offer.hostname } else { name })?;
                let recovery_public_key = profile.create_key()?;
                self.install(&checked).await?;
                let request = InitRequest { name: profile.name.clone(), recovery_public_key, ..Default::default() };
                let create = async |client: &Client| client.cluster_init(request, self.deadline()).await.map(drop);
                (profile, self.enroll(first, "", "creating the cluster", create).await?)
            }
        };
        let status = self.join_all(&cluster).await?;
        let destinations = Vec::from_iter(self.servers.iter().map(|server| server.destination().clone()));
        profile.save_context(&cluster, &status, &destinations, self.invocation).await?;
        Ok((profile, status))
    }

    async fn extend_cluster(&self, cluster: &Client) -> Result<ClusterStatusResponse, Failure> {
        let status = status_of(cluster).await?;
        self.find_member(|own| own.cluster_id == status.cluster_id).await?;
        self.install(&self.check(&status).await?).await?;
        self.join_all(cluster).await
    }

    /// Returns a client for a server that is a node already. Fails unless all such servers are in one accepted cluster.
    async fn find_member(
        &self,
        is_accepted: impl Fn(&ClusterStatusResponse) -> bool,
    ) -> Result<Option<(Client, ClusterStatusResponse)>, UserError> {
        let mut first: Option<(Client, ClusterStatusResponse)> = None;
        for server in self.servers.iter().filter(|server| server.is_member) {
            let client = server.client().await?;
            // The daemon may still be restarting after the join of an interrupted run.
            let failure = "it has the data of a node, but its daemon is in no cluster";
            let status = self.wait_until(server, &client, failure, |status| status.initialized).await?;
            let is_same = first.as_ref().is_none_or(|(_, first)| first.cluster_id == status.cluster_id);
            if !is_same || !is_accepted(&status) {
                let text = format!(
                    "it already belongs to cluster {}, so nothing was changed; to use that cluster, run `jaco context \
                     import --ssh {}`",
                    status.cluster_name,
                    server.destination()
                );
                return Err(server.error(ErrorCode::ClusterAlreadyInitialized, text));
            }
            first.get_or_insert((client, status));
        }
        Ok(first)
    }

    async fn check(&self, cluster: &ClusterStatusResponse) -> Result<Vec<install::Checked>, Failure> {
        let stage = async |_, server: &Server| install::stage(server, &self.packages, &[]).await;
        self.steps.each(&self.new, "checking the package", stage).await?;
        install::check(&self.new, &cluster.nodes, &self.steps).await
    }

    async fn install(&self, checked: &[install::Checked]) -> Result<(), Failure> {
        let install = async |index: usize, server: &Server| {
            install::install(server, &checked[index], &self.packages, self.invocation).await
        };
        self.steps.each(&self.new, "installing JACO and Docker", install).await.map(drop)
    }

    /// Joins the servers that are no nodes yet, and waits until all are ready and reach each other.
    async fn join_all(&self, cluster: &Client) -> Result<ClusterStatusResponse, Failure> {
        let cluster_id = status_of(cluster).await?.cluster_id;
        for server in &self.new {
            let join = async |client: &Client| {
                client.node_join(join_token(cluster, self.role).await?, self.deadline()).await.map(drop)
            };
            self.enroll(server, &cluster_id, "joining the cluster", join).await?;
        }
        let wait = async |_, server: &Server| {
            let client = server.client().await?;
            let name = client.node_status(Default::default(), self.deadline()).await?.hostname;
            let is_ready = |status: &ClusterStatusResponse| {
                status.nodes.iter().any(|node| node.hostname == name && node.status() == NodeState::Ready)
            };
            let status = self.wait_until(server, &client, "the node did not become ready", is_ready).await?;
            let peers = status.nodes.iter().filter(|node| node.hostname != name && node.status() == NodeState::Ready);
            let peers = Vec::from_iter(peers.map(|node| node.hostname.as_str()));
            if let Some(problem) = crate::wait::mesh::problem(&client, &peers, self.invocation).await {
                return Err(
                    server.error(ErrorCode::Unreachable, format!("it has joined, but the mesh fails: {problem}"))
                );
            }
            self.steps.show(server, "ready", StepState::Done);
            Ok(())
        };
        self.steps.each(&self.servers, "testing the mesh", wait).await?;
        // The cluster survives the loss of a node only once the leader has promoted three voters.
        let has_voters = |status: &ClusterStatusResponse| {
            let count =
                |test: fn(&jaco_proto::v1::NodeInfo) -> bool| status.nodes.iter().filter(|own| test(own)).count();
            count(|node| node.status() == NodeState::Ready && node.role() != NodeRole::Worker) < 3
                || count(|node| node.suffrage() == Suffrage::Voter) >= 3
        };
        let Some(first) = self.servers.first() else { return Ok(status_of(cluster).await?) };
        Ok(self.wait_until(first, cluster, "the cluster did not get three voters", has_voters).await?)
    }

    /// Makes a server a node with `call`, unless it is in this cluster already, and waits for its daemon to restart.
    async fn enroll(
        &self,
        server: &Server,
        cluster_id: &str,
        activity: &str,
        call: impl AsyncFnOnce(&Client) -> Result<(), UserError>,
    ) -> Result<Client, UserError> {
        let client = server.client().await?;
        match status_of(&client).await? {
            status if !status.initialized => {}
            status if status.cluster_id == cluster_id => return Ok(client),
            status => {
                let text = format!("it already belongs to cluster {}", status.cluster_name);
                return Err(server.error(ErrorCode::ClusterAlreadyInitialized, text));
            }
        }
        self.steps.show(server, activity, StepState::Working);
        if let Err(error) = call(&client).await
            && error.code != ErrorCode::OutcomeUnknown
        {
            self.steps.show(server, "failed", StepState::Failed);
            return Err(server.error(error.code, error.message));
        }
        self.wait_until(server, &client, "the daemon did not restart as a node", |status| status.initialized).await?;
        Ok(client)
    }

    async fn wait_until(
        &self,
        server: &Server,
        client: &Client,
        failure: &str,
        is_done: impl Fn(&ClusterStatusResponse) -> bool,
    ) -> Result<ClusterStatusResponse, UserError> {
        let poll = async {
            loop {
                if let Some(status) = status_of(client).await.ok().filter(&is_done) {
                    return status;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let text = format!("{failure}; check `journalctl -u jaco` there, and run this command again");
        self.deadline().limit(poll).await.ok_or_else(|| server.error(ErrorCode::WaitTimeout, text))
    }

    fn deadline(&self) -> Deadline {
        self.invocation.deadline(BOOTSTRAP_TIMEOUT)
    }
}
