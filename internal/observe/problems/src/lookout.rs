//! Collects health data from all nodes, and uses it to detect problems.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use jaco_proto::v1;
use jaco_state::{BoxFuture, Clock, View};
use jaco_types::{Hostname, Node, NodeId, NodeStatus, UserError};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::nodes::no_majority;
use crate::problem::Problem;
use crate::{Facts, Selection, find};

/// Other nodes are queried at most this often, regardless of the number of clients.
const FRESH: Duration = Duration::from_secs(5);
/// A node's last response is reused for this long, so that one late response does not clear its problems.
const KEPT: Duration = Duration::from_secs(60);

/// Provides the data that only the daemon has.
pub trait Sources: Send + Sync + 'static {
    /// Returns this node's health data.
    fn own_vitals(&self) -> v1::Vitals;

    /// Fetches another node's health data. It must finish quickly, because `jaco status` waits for it.
    fn vitals_of<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Result<v1::Vitals, UserError>>;

    /// Returns how long this node has had no quorum, or `None` if that is no longer than an election takes.
    fn cut_off_for(&self) -> Option<Duration>;
}

/// The problems at one point in time.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// All problems, including expected ones.
    pub problems: Vec<Problem>,
    /// The nodes whose own problems cannot currently be observed.
    pub unseen: BTreeSet<Hostname>,
}

impl Findings {
    /// Returns the problems that are shown to operators.
    pub fn shown(self) -> impl Iterator<Item = Problem> {
        self.problems.into_iter().filter(|problem| !problem.is_expected)
    }
}

/// Detects problems from one node's point of view. It queries other nodes only on demand.
pub struct Lookout {
    node: NodeId,
    hostname: Hostname,
    clock: Arc<dyn Clock>,
    sources: Arc<dyn Sources>,
    heard: Mutex<Heard>,
}

#[derive(Default)]
struct Heard {
    asked_at: Option<Instant>,
    answers: BTreeMap<NodeId, (Instant, v1::Vitals)>,
}

impl Lookout {
    /// Creates the detector for this node.
    pub fn new(node: NodeId, hostname: Hostname, clock: Arc<dyn Clock>, sources: Arc<dyn Sources>) -> Lookout {
        Lookout { node, hostname, clock, sources, heard: Mutex::default() }
    }

    /// Returns this node's health data, for responding to another node's query.
    pub fn own_vitals(&self) -> v1::Vitals {
        self.sources.own_vitals()
    }

    /// Returns the problem for this node if it has no quorum.
    pub fn cut_off(&self) -> Option<Problem> {
        let silence_ms = u64::try_from(self.sources.cut_off_for()?.as_millis()).unwrap_or(u64::MAX);
        Some(no_majority(&self.hostname, self.clock.now_ms().saturating_sub(silence_ms)))
    }

    /// Detects the problems in a view.
    pub async fn look(&self, view: &View, selection: Selection<'_>) -> Findings {
        let facts = Facts { vitals: self.vitals(view).await, now_ms: self.clock.now_ms() };
        let is_unseen = |node: &&Node| facts.vitals.get(&node.id).is_none_or(|vitals| vitals.disks.is_empty());
        Findings {
            unseen: view.list::<Node>().filter(is_unseen).map(|node| node.hostname.clone()).collect(),
            problems: self.cut_off().into_iter().chain(find(view, &facts, selection)).collect(),
        }
    }

    async fn vitals(&self, view: &View) -> BTreeMap<NodeId, v1::Vitals> {
        let is_heard =
            |node: NodeId| view.get::<NodeStatus>(&node.to_string()).is_some_and(|status| !status.is_silent());
        let mut heard = self.heard.lock().await;
        if heard.asked_at.is_none_or(|at| at.elapsed() >= FRESH) {
            let others = view.list::<Node>().filter(|node| node.id != self.node && is_heard(node.id));
            let answers = join_all(others.map(|node| async { (node.id, self.sources.vitals_of(node).await) })).await;
            let now = Instant::now();
            heard.answers.extend(answers.into_iter().filter_map(|(node, answer)| Some((node, (now, answer.ok()?)))));
            heard.asked_at = Some(now);
        }
        heard.answers.retain(|node, (at, _)| at.elapsed() < KEPT && is_heard(*node));
        let others = heard.answers.iter().map(|(node, (_, vitals))| (*node, vitals.clone()));
        others.chain([(self.node, self.own_vitals())]).collect()
    }
}
