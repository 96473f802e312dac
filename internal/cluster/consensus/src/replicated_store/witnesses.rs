//! Queries the other nodes for what they know about this node, and responds to the same query from them.

pub(super) mod rota;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use jaco_state::Leadership;
use jaco_types::{Node, NodeId};
use openraft::async_runtime::WatchReceiver;

use super::Inner;
use crate::log::LogId;
use crate::marks::{SelfCheck, rules};
use crate::raft::membership_from_raft;
use crate::runtime::{Runtime, blocking};
use crate::transport::{CheckAnswer, CheckRequest, Machine, PeerAnswer, PeerCall, RaftTarget};
use rota::Circle;

/// A machine that does not respond at a node's known address within this time is considered gone.
const PROBE: Duration = Duration::from_millis(1200);
/// The timeout for a query, which may include a probe. An unresponsive node delays another node's startup by this much,
/// so a lease must last longer.
const QUESTION: Duration = Duration::from_secs(2);

/// The results of querying each node once.
#[derive(Default)]
pub(super) struct Testimony {
    pub answers: BTreeMap<NodeId, CheckAnswer>,
    /// The nodes that have applied an entry that this node should have but lacks.
    pub knowing_more: BTreeSet<NodeId>,
    /// The address of another machine that responds as this node.
    pub original: Option<String>,
}

impl<R: Runtime> Inner<R> {
    /// Returns this node's state, and what it knows about the node `of`.
    pub(super) fn testify(&self, of: NodeId) -> CheckAnswer {
        let view = self.machine.hub.view();
        let log = self.log.state();
        let membership = membership_from_raft(self.raft.metrics().borrow_watched().membership_config.membership());
        let is_of_use = view.index() > 0 && rules::is_only_voter(&membership, of);
        CheckAnswer {
            applied: is_of_use.then(|| LogId { term: view.term(), index: view.index() }),
            machine: self.gate.machine(),
            evidence: self.gate.evidence(&view, of),
            original: String::new(),
            leads: matches!(self.leadership(), Leadership::Leader { .. }),
            term: log.vote.map_or(0, |vote| vote.term),
            last: rules::log_end(&log, &view),
            membership,
        }
    }

    /// Responds to a query from the machine `asking`, which has the identity of `node`.
    pub(super) async fn answer_check(
        &self,
        node: NodeId,
        asking: Option<&Machine>,
        request: CheckRequest,
    ) -> CheckAnswer {
        let original = match asking {
            Some(asking) if !request.is_probe && !asking.is_copy => self.find_original(node, asking).await,
            Some(_) | None => None,
        };
        CheckAnswer { original: original.unwrap_or_default(), ..self.testify(node) }
    }

    /// Returns a node's known address, if `asking` is at another address and is a clone of the machine there.
    async fn find_original(&self, node: NodeId, asking: &Machine) -> Option<String> {
        let view = self.machine.hub.view();
        let address = rules::known_address(&view, node).filter(|address| *address != asking.address)?;
        self.is_copy_of(address, node, asking).await.then(|| address.to_owned())
    }

    /// Returns whether `asking` is a clone of a machine that responds as `node` at this address.
    pub(super) async fn is_copy_of(&self, address: &str, node: NodeId, asking: &Machine) -> bool {
        let answer = self.ask(node, address.to_owned(), CheckRequest { is_probe: true }).await;
        let known = rules::known_mark(&self.machine.hub.view(), node);
        answer.is_some_and(|answer| rules::is_copy(asking, &answer.machine, known))
    }

    async fn ask(&self, node_id: NodeId, address: String, request: CheckRequest) -> Option<CheckAnswer> {
        let deadline = if request.is_probe { PROBE } else { QUESTION };
        match self.network.call(RaftTarget { node_id, address }, PeerCall::Check(request), deadline).await {
            Ok(PeerAnswer::Check(answer)) => Some(answer),
            Ok(_) | Err(_) => None,
        }
    }

    /// Returns the other nodes, each with every address that it may currently have. `earlier` may contain some that
    /// this disk does not know.
    fn witnesses(&self, earlier: &Testimony) -> BTreeSet<(NodeId, String)> {
        let view = self.machine.hub.view();
        let own = self.testify(self.node_id);
        let newest = earlier.answers.values().chain([&own]).max_by_key(|answer| rules::rank(answer.last));
        let members = newest.into_iter().flat_map(|answer| &answer.membership.members);
        let members = members.map(|member| (NodeId(member.node_id), member.address.clone()));
        let records = view.list::<Node>().map(|node| (node.id, node.cluster_address.clone()));
        let all = members.chain(records).chain(self.gate.callers());
        let mut all: BTreeSet<_> = all.filter(|(node, address)| *node != self.node_id && !address.is_empty()).collect();
        // Include the original, so that it shows its clone in the status like the other nodes do.
        if let SelfCheck::Copy { original } = self.gate.check() {
            all.insert((self.node_id, original));
        }
        all
    }

    /// Returns whether the log ends before this entry, or has a different entry at its index. A compacted or unreadable
    /// entry proves nothing.
    async fn lacks_entry(&self, entry: Option<LogId>) -> bool {
        let Some(entry) = entry else { return false };
        let end = self.log.state().last.map_or(0, |last| last.index).max(self.machine.hub.view().index());
        if entry.index > end {
            return true;
        }
        let log = self.log.clone();
        let found = blocking(log.blocks(), move || log.read(entry.index..entry.index.saturating_add(1), 0)).await;
        found.is_ok_and(|found| found.first().is_some_and(|own| own.id != entry))
    }

    /// Concurrently queries the selected nodes and probes this node's known address. The gate examines each response.
    pub(super) async fn ask_witnesses(&self, earlier: &Testimony, circle: Circle) -> Testimony {
        let own = self.gate.machine();
        let ask = |(node, address)| self.ask(node, address, CheckRequest::default()).map(move |answer| (node, answer));
        let mut questions: FuturesUnordered<_> = circle.choose(self.witnesses(earlier)).into_iter().map(ask).collect();
        let mut probe = std::pin::pin!(self.find_original(self.node_id, &own));
        let mut testimony = Testimony::default();
        let mut is_probing = !own.is_copy;
        while testimony.original.is_none() {
            tokio::select! {
                biased;
                original = &mut probe, if is_probing => (testimony.original, is_probing) = (original, false),
                Some((node, answer)) = questions.next() => {
                    let Some(answer) = answer.filter(|answer| !answer.machine.is_copy) else { continue };
                    if !self.gate.is_ahead(&self.machine.hub.view(), node) {
                        self.gate.examine(answer.evidence, &self.log.state());
                        if self.lacks_entry(answer.applied).await {
                            self.gate.note_put_back();
                            testimony.knowing_more.insert(node);
                        }
                    }
                    testimony.original = Some(answer.original.clone()).filter(|original| !original.is_empty());
                    let own = self.gate.machine();
                    // A restart must not wait for an offline node. However, a floor needs all responses, and all nodes
                    // should learn of a clone.
                    if answer.leads && !own.is_put_back && !own.is_copy {
                        questions.clear();
                    }
                    testimony.answers.insert(node, answer);
                }
                else => break,
            }
        }
        testimony
    }
}
