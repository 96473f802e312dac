//! Collects health data from all nodes, and uses it to detect problems.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use jaco_proto::v1;
use jaco_state::{BoxFuture, Clock, View};
use jaco_types::{Hostname, Node, NodeId, NodeStatus, UserError};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::nodes::no_quorum;
use crate::problem::Problem;
use crate::{DetectionInputs, Selection, find};

/// Other nodes are queried at most this often, regardless of the number of clients.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A node's last response is reused for this long, so that one late response does not clear its problems.
const RESPONSE_TTL: Duration = Duration::from_secs(60);
const MAX_CONCURRENT_QUERIES: usize = 64;

/// Provides the data that only the daemon has.
pub trait Sources: Send + Sync + 'static {
    /// Returns this node's health data.
    fn local_health(&self) -> v1::Vitals;

    /// Fetches another node's health data. It must finish quickly, because `jaco status` waits for it.
    fn fetch_health<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Result<v1::Vitals, UserError>>;

    /// Returns how long this node has had no quorum. Returns `None` if it has a quorum, or if the outage is still
    /// within the duration of a normal election.
    fn no_quorum_for(&self) -> Option<Duration>;
}

/// The problems at one point in time.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// All problems, including expected ones.
    pub problems: Vec<Problem>,
    /// The nodes without current health data, whose local problems therefore cannot be detected.
    pub unobserved_nodes: BTreeSet<Hostname>,
}

impl Findings {
    /// Returns the problems that are shown to operators.
    pub fn into_visible(self) -> impl Iterator<Item = Problem> {
        self.problems.into_iter().filter(|problem| !problem.is_expected)
    }
}

/// Detects problems from one node's point of view. It queries other nodes only on demand.
pub struct ProblemDetector {
    node: NodeId,
    hostname: Hostname,
    clock: Arc<dyn Clock>,
    sources: Arc<dyn Sources>,
    cache: Mutex<HealthCache>,
}

#[derive(Default)]
struct HealthCache {
    queried_at: BTreeMap<NodeId, Instant>,
    responses: BTreeMap<NodeId, (Instant, v1::Vitals)>,
}

impl ProblemDetector {
    /// Creates the detector for this node.
    pub fn new(node: NodeId, hostname: Hostname, clock: Arc<dyn Clock>, sources: Arc<dyn Sources>) -> ProblemDetector {
        ProblemDetector { node, hostname, clock, sources, cache: Mutex::default() }
    }

    /// Returns this node's health data, for responding to another node's query.
    pub fn local_health(&self) -> v1::Vitals {
        self.sources.local_health()
    }

    /// Returns the problem for this node if it has no quorum.
    pub fn no_quorum_problem(&self) -> Option<Problem> {
        let outage_ms = u64::try_from(self.sources.no_quorum_for()?.as_millis()).unwrap_or(u64::MAX);
        Some(no_quorum(&self.hostname, self.clock.now_ms().saturating_sub(outage_ms)))
    }

    /// Detects the problems in a view.
    pub async fn detect(&self, view: &View, selection: Selection<'_>) -> Findings {
        let inputs =
            DetectionInputs { vitals: self.vitals(view, selection.deployment).await, now_ms: self.clock.now_ms() };
        let is_unobserved = |node: &&Node| inputs.vitals.get(&node.id).is_none_or(|vitals| vitals.disks.is_empty());
        Findings {
            unobserved_nodes: view.list::<Node>().filter(is_unobserved).map(|node| node.hostname.clone()).collect(),
            problems: self.no_quorum_problem().into_iter().chain(find(view, &inputs, selection)).collect(),
        }
    }

    /// Returns the replicated volumes in a view.
    pub async fn replicated_volumes(&self, view: &View) -> Vec<v1::ReplicatedVolume> {
        if view.count::<jaco_types::ReplicatedVolume>() == 0 {
            return Vec::new();
        }
        crate::replication::replicated_volumes(view, &self.vitals(view, None).await)
    }

    /// For one deployment, only the nodes that concern it are queried.
    async fn vitals(&self, view: &View, deployment: Option<&str>) -> BTreeMap<NodeId, v1::Vitals> {
        let is_responsive =
            |node: NodeId| view.get::<NodeStatus>(&node.to_string()).is_some_and(|status| !status.is_unresponsive());
        let mut cache = self.cache.lock().await;
        let concerned = deployment.and_then(|name| name.parse().ok()).map(|name| view.nodes_concerning(&name));
        cache.queried_at.retain(|_, at| at.elapsed() < POLL_INTERVAL);
        let is_due = |node: &&Node| {
            concerned.as_ref().is_none_or(|concerned| concerned.contains(&node.id))
                && !cache.queried_at.contains_key(&node.id)
        };
        let peers = view.list::<Node>().filter(is_due).filter(|node| node.id != self.node && is_responsive(node.id));
        let requests = Vec::from_iter(peers.map(|node| async { (node.id, self.sources.fetch_health(node).await) }));
        let responses: Vec<_> = stream::iter(requests).buffer_unordered(MAX_CONCURRENT_QUERIES).collect().await;
        let now = Instant::now();
        for (node, response) in responses {
            cache.queried_at.insert(node, now);
            cache.responses.extend(response.ok().map(|vitals| (node, (now, vitals))));
        }
        cache.responses.retain(|node, (at, _)| at.elapsed() < RESPONSE_TTL && is_responsive(*node));
        let peers = cache.responses.iter().map(|(node, (_, vitals))| (*node, vitals.clone()));
        peers.chain([(self.node, self.local_health())]).collect()
    }
}
