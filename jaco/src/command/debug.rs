//! Implements `debug`, which collects cluster and node diagnostics into one archive that contains no secrets.
//!
//! Manifests and environment variables are not requested. Each daemon decides what is safe to send.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::Args;
use jaco_client::{Client, Deadline, Endpoint};
use jaco_proto::v1::{
    AuditQueryRequest, ClusterStatusRequest, ClusterStatusResponse, DiagnoseRequest, DiagnoseResponse,
    GetReplicasRequest, NodeStatusRequest, StatusRequest,
};
use jaco_types::{ErrorCode, UserError};
use serde::Serialize;
use serde_json::json;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::version::VERSION;
use crate::bundle::Bundle;
use crate::doctor::{DEFAULT_PATH, Paths, Report, evaluate, gather};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::private_file;
use crate::view::audit::Event;
use crate::view::cluster::Cluster;
use crate::view::debug::{Debug, Node};
use crate::view::node::Node as NodeView;
use crate::view::replica_detail;
use crate::view::status::Status;

/// Default timeout for the whole command.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the requests to one node.
const NODE_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for each cluster request and each local host check.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// How many of the newest journal lines the bundle includes.
const JOURNAL_LINES: &str = "5000";
/// How many of the newest audit events the bundle includes.
const MAX_EVENTS: usize = 2_000;

/// Arguments of `debug`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Output file [default: ./jaco-debug-<name>-<time>.tar.gz].
    #[arg(long, value_name = "PATH")]
    file: Option<PathBuf>,
    /// Only collect from this node (repeatable) [default: all that respond].
    #[arg(long = "node", value_name = "HOSTNAME")]
    nodes: Vec<String>,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let deadline = invocation.deadline(TOTAL_TIMEOUT);
    let (client, cluster) = match connect(invocation, deadline).await {
        Err(Failure::Errors(errors)) if invocation.is_local() => match errors.first() {
            Some(error) if error.code == ErrorCode::Unreachable => {
                return collect_without_daemon(arguments, invocation, error).await;
            }
            Some(_) | None => return Err(Failure::Errors(errors)),
        },
        connected => connected?,
    };
    let target = OutputFile::choose(arguments, &cluster.cluster_name)?;
    let targets = targets(&cluster, &arguments.nodes)?;
    let mut bundle = Bundle::new(&target.name, target.seconds);
    let nodes = collect_nodes(&client, targets, deadline, &mut bundle).await?;
    if cluster.initialized {
        collect_cluster(&client, cluster, deadline, &mut bundle).await?;
    }
    if matches!(client.endpoint(), Endpoint::Socket(_)) {
        collect_host(invocation, &mut bundle).await?;
    }
    target.write(bundle, &client.endpoint().to_string(), nodes, invocation)
}

async fn connect(invocation: &Invocation<'_>, deadline: Deadline) -> Result<(Client, ClusterStatusResponse), Failure> {
    let client = invocation.connect().await?;
    let cluster = client.cluster_status(ClusterStatusRequest {}, step_deadline(deadline, STEP_TIMEOUT)).await?;
    Ok((client, cluster))
}

/// Collects local host diagnostics without the daemon. A bundle is needed most when the daemon does not start.
async fn collect_without_daemon(
    arguments: &Arguments,
    invocation: &Invocation<'_>,
    error: &UserError,
) -> Result<(), Failure> {
    let target = OutputFile::choose(arguments, "")?;
    let mut bundle = Bundle::new(&target.name, target.seconds);
    collect_host(invocation, &mut bundle).await?;
    let node = Node { hostname: "this node".to_owned(), collected: false, error: Some(error.message.clone()) };
    target.write(bundle, "none: the daemon is not responding", vec![node], invocation)
}

/// The file that the bundle is written to.
struct OutputFile {
    path: PathBuf,
    /// Name of the top-level directory in the bundle.
    name: String,
    /// Seconds since the Unix epoch.
    seconds: u64,
}

impl OutputFile {
    /// Chooses the output file. Fails with `usage` if it already exists.
    fn choose(arguments: &Arguments, cluster: &str) -> Result<OutputFile, UserError> {
        let seconds = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        let name = file_name(cluster, seconds);
        let path = arguments.file.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.tar.gz")));
        if path.exists() {
            let text = format!("--file {}: the file already exists", path.display());
            return Err(UserError::new(ErrorCode::Usage, text).with("path", path.display()));
        }
        Ok(OutputFile { path, name, seconds })
    }

    fn write(
        self,
        mut bundle: Bundle,
        queried: &str,
        nodes: Vec<Node>,
        invocation: &Invocation<'_>,
    ) -> Result<(), Failure> {
        let about = json!({
            "made_at": crate::text::timestamp(self.seconds * 1000),
            "jaco": { "version": VERSION, "commit": env!("JACO_COMMIT"), "built_at": env!("JACO_BUILT_AT") },
            "asked": queried,
            "nodes": nodes,
        });
        bundle.add_json("about.json", &about)?;
        let bytes = bundle.finish()?;
        private_file::write(&self.path, &bytes)?;
        for node in &nodes {
            if let Some(error) = &node.error {
                invocation.warn(&format!("the bundle contains no data from {}: {error}", node.hostname));
            }
        }
        invocation.printer().show(&Debug { path: self.path.display().to_string(), bytes: bytes.len(), nodes })?;
        invocation.note(
            "Note: the bundle excludes manifests, environment variables and secrets, but contains hostnames, image \
             names and domains. Review it before you share it.",
        );
        Ok(())
    }
}

/// Returns a deadline `timeout` from now, but no later than the command's deadline.
fn step_deadline(deadline: Deadline, timeout: Duration) -> Deadline {
    Deadline::after(deadline.remaining().map_or(timeout, |left| left.min(timeout)))
}

fn file_name(cluster: &str, seconds: u64) -> String {
    let name = if cluster.is_empty() { "node" } else { cluster };
    let name: String = name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).take(40).collect();
    let time: String = crate::text::timestamp(seconds * 1000).chars().filter(char::is_ascii_alphanumeric).collect();
    format!("jaco-debug-{name}-{time}")
}

/// Returns the hostnames of the nodes to query. An empty name means the node that this client is connected to.
fn targets(cluster: &ClusterStatusResponse, requested: &[String]) -> Result<BTreeSet<String>, UserError> {
    let known: BTreeSet<&str> = cluster.nodes.iter().map(|node| node.hostname.as_str()).collect();
    if let Some(unknown) = requested.iter().find(|name| !known.contains(name.as_str())) {
        let text = format!("node {unknown} not found; run `jaco node list` to list nodes");
        return Err(UserError::new(ErrorCode::NodeNotFound, text).with("hostname", unknown));
    }
    Ok(match (requested, known.is_empty()) {
        ([], true) => [String::new()].into(),
        ([], false) => known.into_iter().map(str::to_owned).collect(),
        (requested, _) => requested.iter().cloned().collect(),
    })
}

/// The responses from one node.
struct NodeResponses {
    target: String,
    diagnosis: Result<DiagnoseResponse, UserError>,
    status: Result<NodeView, UserError>,
}

async fn query_node(client: Client, target: String, deadline: Deadline) -> NodeResponses {
    let diagnosis = client.diagnose(DiagnoseRequest { hostname: target.clone() }, deadline).await;
    let status = match &diagnosis {
        Ok(_) => client.node_status(NodeStatusRequest { hostname: target.clone() }, deadline).await,
        Err(error) => Err(error.clone()),
    };
    NodeResponses { target, diagnosis, status: status.and_then(NodeView::try_from) }
}

/// Queries all nodes concurrently.
///
/// Fails with an authorization error such as `permission_denied` if one occurred and no node sent its diagnostics.
async fn collect_nodes(
    client: &Client,
    targets: BTreeSet<String>,
    deadline: Deadline,
    bundle: &mut Bundle,
) -> Result<Vec<Node>, UserError> {
    let mut queries = JoinSet::new();
    for target in targets {
        queries.spawn(query_node(client.clone(), target, step_deadline(deadline, NODE_TIMEOUT)));
    }
    let mut nodes = Vec::new();
    let mut auth_error = None;
    while let Some(responses) = queries.join_next().await {
        let NodeResponses { target, diagnosis, status } =
            responses.map_err(|error| UserError::internal("cannot query a node", error))?;
        match diagnosis {
            Ok(diagnosis) => {
                let host = diagnosis.hostname;
                for file in diagnosis.files {
                    bundle.add(&format!("nodes/{host}/{}", file.name), &file.data)?;
                }
                add_result(bundle, &format!("nodes/{host}/status"), status)?;
                nodes.push(Node { hostname: host, collected: true, error: None });
            }
            Err(error) => {
                let hostname = if target.is_empty() { "the connected node".to_owned() } else { target };
                nodes.push(Node { hostname, collected: false, error: Some(error.message.clone()) });
                let is_auth_error = error.code.exit_code() == ErrorCode::PermissionDenied.exit_code();
                if is_auth_error {
                    auth_error = Some(error);
                }
            }
        }
    }
    nodes.sort_by(|a, b| a.hostname.cmp(&b.hostname));
    match auth_error {
        Some(error) if nodes.iter().all(|node| !node.collected) => Err(error),
        Some(_) | None => Ok(nodes),
    }
}

/// Adds a result as JSON, or its error as text.
fn add_result<T: Serialize>(bundle: &mut Bundle, path: &str, value: Result<T, UserError>) -> Result<(), UserError> {
    match value {
        Ok(value) => bundle.add_json(&format!("{path}.json"), &value),
        Err(error) => bundle.add(&format!("{path}.error.txt"), format!("{error}\n").as_bytes()),
    }
}

async fn collect_cluster(
    client: &Client,
    cluster: ClusterStatusResponse,
    deadline: Deadline,
    bundle: &mut Bundle,
) -> Result<(), UserError> {
    add_result(bundle, "cluster/cluster", Cluster::try_from(cluster))?;
    let status = client.status(StatusRequest::default(), step_deadline(deadline, STEP_TIMEOUT)).await;
    add_result(bundle, "cluster/status", status.and_then(Status::try_from))?;
    let replicas = client.get_replicas(GetReplicasRequest::default(), step_deadline(deadline, STEP_TIMEOUT)).await;
    add_result(bundle, "cluster/replicas", replicas.and_then(replica_detail::List::try_from))?;
    add_result(bundle, "cluster/audit", events(client, step_deadline(deadline, STEP_TIMEOUT)).await)
}

/// Returns the newest audit events.
async fn events(client: &Client, deadline: Deadline) -> Result<Vec<Event>, UserError> {
    let mut stream = client.audit(AuditQueryRequest::default(), deadline).await?;
    let mut events = Vec::new();
    let timed_out = || UserError::new(ErrorCode::Unreachable, "timed out waiting for the audit log");
    while let Some(message) = deadline.limit(stream.next()).await.ok_or_else(timed_out)?? {
        events.extend(message.events.into_iter().map(Event::from));
    }
    Ok(events.split_off(events.len().saturating_sub(MAX_EVENTS)))
}

/// Adds the `doctor` checks for this host, and the daemon's journal, which also covers its earlier runs.
async fn collect_host(invocation: &Invocation<'_>, bundle: &mut Bundle) -> Result<(), UserError> {
    let config = invocation.daemon_config().unwrap_or_else(|| DEFAULT_PATH.into());
    let paths = Paths { config, data_dir: None, docker_socket: None };
    let timed_out = || UserError::new(ErrorCode::Unreachable, "the local host checks timed out");
    let report = Deadline::after(STEP_TIMEOUT).limit(gather(&paths)).await.ok_or_else(timed_out);
    add_result(bundle, "machine/doctor", report.map(|facts| Report::new(evaluate(&facts))))?;
    let mut journal = Command::new("journalctl");
    journal.args(["-u", "jaco", "-n", JOURNAL_LINES, "--no-pager", "-o", "short-iso-precise"]).kill_on_drop(true);
    // Without a journal, the bundle has only the log of the daemon's current run, which the daemon sends itself.
    match Deadline::after(STEP_TIMEOUT).limit(journal.output()).await {
        Some(Ok(output)) if output.status.success() => bundle.add("machine/journal.txt", &output.stdout),
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use jaco_proto::v1::NodeInfo;

    use super::*;

    fn cluster(names: &[&str]) -> ClusterStatusResponse {
        let nodes = names.iter().map(|name| NodeInfo { hostname: (*name).into(), ..NodeInfo::default() }).collect();
        ClusterStatusResponse { cluster_name: "my prod/1".into(), nodes, ..ClusterStatusResponse::default() }
    }

    #[test]
    fn all_nodes_are_queried_unless_some_are_named() {
        let chosen = |names: &[&str], requested: &[&str]| {
            let requested: Vec<String> = requested.iter().map(|name| (*name).to_owned()).collect();
            targets(&cluster(names), &requested).map(|found| found.into_iter().collect::<Vec<_>>().join(","))
        };
        assert_eq!(chosen(&["n1", "n2"], &[]).unwrap(), "n1,n2");
        assert_eq!(chosen(&["n1", "n2"], &["n2", "n2"]).unwrap(), "n2");
        assert_eq!(chosen(&[], &[]).unwrap(), "", "the one that answers");
        assert_eq!(chosen(&["n1"], &["n3"]).unwrap_err().code, ErrorCode::NodeNotFound);
    }

    #[test]
    fn the_file_is_named_after_cluster_and_time() {
        assert_eq!(file_name("my prod/1", 1_700_000_000), "jaco-debug-my-prod-1-20231114T221320Z");
        assert_eq!(file_name("", 0), "jaco-debug-node-19700101T000000Z");
    }
}
