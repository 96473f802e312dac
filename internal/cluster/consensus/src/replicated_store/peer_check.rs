//! Sends and serves self-check queries, in which a node requests its peers' records of it to detect that it is a clone
//! or was restored from a disk snapshot.

pub(super) mod rotation;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use jaco_state::Leadership;
use jaco_types::NodeId;
use openraft::async_runtime::WatchReceiver;

use super::Inner;
use crate::log::LogId;
use crate::raft::membership_from_raft;
use crate::runtime::{Runtime, blocking};
use crate::self_check::{SelfCheck, rules};
use crate::transport::{CheckReply, CheckRequest, MachineInfo, PeerCall, PeerReply, RaftTarget};
use rotation::PeerSelection;

/// A machine that does not respond at a node's known address within this time is considered gone.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1200);
/// The timeout for a query, during which the peer may probe this node's known address for another machine with the same
/// identity. An unresponsive node delays another node's startup by this timeout, so a lease must last longer.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The results of querying each node once.
#[derive(Default)]
pub(super) struct PeerCheckResults {
    pub replies: BTreeMap<NodeId, CheckReply>,
    /// The nodes that have applied an entry that this node should have but lacks.
    pub nodes_ahead: BTreeSet<NodeId>,
    /// The address of another machine that responds as this node.
    pub original_address: Option<String>,
}

impl<R: Runtime> Inner<R> {
    /// Returns this node's state, and its record of what the disk of node `subject` has contained (its evidence).
    pub(super) fn check_reply(&self, subject: NodeId) -> CheckReply {
        let view = self.machine.hub.view();
        let log = self.log.state();
        let membership = membership_from_raft(self.raft.metrics().borrow_watched().membership_config.membership());
        let is_subject_only_voter = view.index() > 0 && rules::is_only_voter(&membership, subject);
        CheckReply {
            applied: is_subject_only_voter.then(|| LogId { term: view.term(), index: view.index() }),
            machine: self.gate.machine_info(),
            evidence: self.gate.evidence(&view, subject),
            original: String::new(),
            leads: matches!(self.leadership(), Leadership::Leader { .. }),
            term: log.vote.map_or(0, |vote| vote.term),
            last: rules::log_end(&log, &view),
            membership,
        }
    }

    /// Responds to a query from the machine `requester`, which has the identity of `node`.
    pub(super) async fn handle_check(
        &self,
        node: NodeId,
        requester: Option<&MachineInfo>,
        request: CheckRequest,
    ) -> CheckReply {
        let original_address = match requester {
            Some(requester) if !request.is_probe && !requester.is_copy => self.find_original(node, requester).await,
            Some(_) | None => None,
        };
        CheckReply { original: original_address.unwrap_or_default(), ..self.check_reply(node) }
    }

    /// Returns a node's known address, if `requester` is at another address and is a clone of the machine there.
    async fn find_original(&self, node: NodeId, requester: &MachineInfo) -> Option<String> {
        let view = self.machine.hub.view();
        let address = rules::known_address(&view, node).filter(|address| *address != requester.address)?;
        self.is_clone_of(address, node, requester).await.then(|| address.to_owned())
    }

    /// Returns whether `requester` is a clone of a machine that responds as `node` at this address.
    pub(super) async fn is_clone_of(&self, address: &str, node: NodeId, requester: &MachineInfo) -> bool {
        let reply = self.query(node, address.to_owned(), CheckRequest { is_probe: true }).await;
        let known = rules::known_sequence_number(&self.machine.hub.view(), node);
        reply.is_some_and(|reply| rules::is_clone(requester, &reply.machine, known))
    }

    async fn query(&self, node_id: NodeId, address: String, request: CheckRequest) -> Option<CheckReply> {
        let timeout = if request.is_probe { PROBE_TIMEOUT } else { QUERY_TIMEOUT };
        match self.network.call(RaftTarget { node_id, address }, PeerCall::Check(request), timeout).await {
            Ok(PeerReply::Check(reply)) => Some(reply),
            Ok(_) | Err(_) => None,
        }
    }

    /// Returns the peers, each with every address that it may currently have. The previous round's results may contain
    /// addresses that are missing from this node's disk.
    fn peer_addresses(&self, previous: &PeerCheckResults) -> BTreeSet<(NodeId, String)> {
        let view = self.machine.hub.view();
        let local = self.check_reply(self.node_id);
        let newest = previous.replies.values().chain([&local]).max_by_key(|reply| rules::log_order(reply.last));
        let members = newest.into_iter().flat_map(|reply| &reply.membership.members);
        let members = members.map(|member| (NodeId(member.node_id), member.address.clone()));
        let records = view.managers().map(|node| (node.id, node.cluster_address.clone()));
        let all = members.chain(records).chain(self.gate.callers());
        let mut all: BTreeSet<_> = all.filter(|(node, address)| *node != self.node_id && !address.is_empty()).collect();
        // A clone also queries the machine that it was cloned from (the original), so that the original reports the
        // clone in its status like the other nodes do.
        if let SelfCheck::Cloned { original: original_address } = self.gate.check() {
            all.insert((self.node_id, original_address));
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
        found.is_ok_and(|found| found.first().is_some_and(|local| local.id != entry))
    }

    /// Concurrently queries the selected nodes and probes this node's known address. The request filter (`Gate`) checks
    /// each response for evidence of a restore.
    pub(super) async fn query_peers(&self, previous: &PeerCheckResults, selection: PeerSelection) -> PeerCheckResults {
        let local = self.gate.machine_info();
        let query =
            |(node, address)| self.query(node, address, CheckRequest::default()).map(move |reply| (node, reply));
        let mut queries: FuturesUnordered<_> =
            selection.choose(self.peer_addresses(previous)).into_iter().map(query).collect();
        let mut probe = std::pin::pin!(self.find_original(self.node_id, &local));
        let mut results = PeerCheckResults::default();
        let mut is_probing = !local.is_copy;
        while results.original_address.is_none() {
            tokio::select! {
                biased;
                original_address = &mut probe, if is_probing => (results.original_address, is_probing) = (original_address, false),
                Some((node, reply)) = queries.next() => {
                    let Some(reply) = reply.filter(|reply| !reply.machine.is_copy) else { continue };
                    if !self.gate.is_ahead(&self.machine.hub.view(), node) {
                        self.gate.check_evidence(reply.evidence, &self.log.state());
                        if self.lacks_entry(reply.applied).await {
                            self.gate.record_restored();
                            results.nodes_ahead.insert(node);
                        }
                    }
                    results.original_address = Some(reply.original.clone()).filter(|original_address| !original_address.is_empty());
                    let local = self.gate.machine_info();
                    // Stop after the leader's response, so that a restart does not wait for an offline node. A restored
                    // node needs all responses to compute its `Floor` (the minimum term and log position at which it
                    // may take part in Raft), and a clone must report to all nodes.
                    if reply.leads && !local.is_put_back && !local.is_copy {
                        queries.clear();
                    }
                    results.replies.insert(node, reply);
                }
                else => break,
            }
        }
        results
    }
}
