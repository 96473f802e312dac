//! Tracks the committed history that all nodes must share, and checks its invariants.
//!
//! Entries are read from the nodes' logs as soon as one node has applied them, and are applied to the model's own state
//! machine. Each node's state is therefore compared, at its index, with a state that never went through a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jaco_consensus::{LogEntry, LogStorage, Payload, Vote};
use jaco_state::{Batch, Check, Entry, EntryMeta, Outcome, StateMachine, View};
use jaco_types::{Deployment, DeploymentRevision, JoinToken, Kind, NodeId, Protocol, ReplicaDesired};

use crate::invariant::{Failure, Invariant};
use crate::world::Acknowledged;

/// The committed history.
pub(crate) struct Model {
    machine: StateMachine,
    entries: BTreeMap<u64, LogEntry>,
    views: BTreeMap<u64, View>,
    /// The index at which each request was committed.
    requests: BTreeMap<[u8; 16], u64>,
    /// Term of the last entry.
    term: u64,
    /// The leader of each term.
    leaders: BTreeMap<u64, u64>,
    /// The index up to which each node's log was compared.
    compared: BTreeMap<NodeId, u64>,
    acknowledged: Vec<Acknowledged>,
    /// Nodes that joined with each token.
    joined: BTreeMap<String, BTreeSet<NodeId>>,
    time_ms: u64,
}

impl Default for Model {
    fn default() -> Self {
        let machine = StateMachine::new();
        let views = BTreeMap::from([(0, machine.view())]);
        Model {
            machine,
            entries: BTreeMap::new(),
            views,
            requests: BTreeMap::new(),
            term: 0,
            leaders: BTreeMap::new(),
            compared: BTreeMap::new(),
            acknowledged: Vec::new(),
            joined: BTreeMap::new(),
            time_ms: 0,
        }
    }
}

impl Model {
    /// Returns the last index of the history.
    pub(crate) fn last_index(&self) -> u64 {
        self.machine.view().index()
    }

    /// Returns the state at the end of the history.
    pub(crate) fn view(&self) -> View {
        self.machine.view()
    }

    /// Returns the state at an index of the history.
    pub(crate) fn view_at(&self, index: u64) -> Option<&View> {
        self.views.get(&index)
    }

    /// Resets how far a node's log was compared, because the node is restarting.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.compared.remove(&node);
    }

    /// Records that a node was elected.
    ///
    /// # Errors
    /// Another node was elected in the same term.
    pub(crate) fn elected(&mut self, vote: Vote) -> Result<(), Failure> {
        match *self.leaders.entry(vote.term).or_insert(vote.node_id) {
            first if first == vote.node_id => Ok(()),
            first => Err(Invariant::OneLeaderPerTerm
                .violated(format!("term {} has two leaders, node {first} and node {}", vote.term, vote.node_id))),
        }
    }

    /// Returns the number of elections that were won.
    pub(crate) fn elections(&self) -> u64 {
        self.leaders.len() as u64
    }

    /// Compares the entries that a node has applied with the history, and adds new ones.
    ///
    /// # Errors
    /// The node differs from the history, or a new entry violates an invariant.
    pub(crate) fn follow(&mut self, node: NodeId, log: &dyn LogStorage, view: &View) -> Result<(), Failure> {
        let from = self.compared.get(&node).copied().unwrap_or(0) + 1;
        if view.index() < from {
            return Ok(());
        }
        let entries = log.read(from..view.index() + 1, u64::MAX).map_err(Failure::unexpected)?;
        for entry in entries {
            let index = entry.id.index;
            match self.entries.get(&index) {
                Some(known) if *known == entry => {}
                Some(known) => {
                    return Err(Invariant::OneHistory.violated(format!(
                        "index {index} was committed as {known:?}, and node {node} applied {entry:?}"
                    )));
                }
                // This node has already compacted the preceding entries. Another node will supply them.
                None if index != self.last_index() + 1 => break,
                None => self.commit(entry)?,
            }
        }
        if let Some(expected) = self.views.get(&view.index()) {
            if let Some(change) = view.changes_since(expected).first() {
                return Err(Invariant::OneHistory
                    .violated(format!("node {node} at index {} has a different state: {change:?}", view.index())));
            }
            self.compared.insert(node, view.index());
        }
        Ok(())
    }

    fn commit(&mut self, entry: LogEntry) -> Result<(), Failure> {
        let id = entry.id;
        let before = std::mem::replace(&mut self.term, id.term);
        if id.term < before {
            return Err(Invariant::OneHistory
                .violated(format!("index {} of term {} follows one of term {before}", id.index, id.term)));
        }
        // The very first entry belongs to no leader.
        if id.index > 0 && !self.leaders.contains_key(&id.term) {
            return Err(Invariant::OneLeaderPerTerm
                .violated(format!("index {} is from term {}, which has no elected leader", id.index, id.term)));
        }
        match &entry.payload {
            Some(Payload::Command(bytes)) => {
                let read = Entry::decode(bytes.clone())
                    .map_err(|error| Failure::unexpected(format!("index {}: {error}", id.index)))?;
                let time_ms = read.stamp.time_ms;
                let meta = EntryMeta { index: id.index, term: id.term, time_ms };
                let outcome = self.machine.apply(meta, &read.command);
                if let Outcome::Committed { commit, batch } = outcome {
                    if let Some(batch) = &batch {
                        check_leader_term(&read, id.term, batch)?;
                    }
                    self.committed(&read, commit.index)?;
                    if commit.time_ms < self.time_ms {
                        return Err(Invariant::TimeAndVersionsGrow
                            .violated(format!("cluster time goes back at index {}", id.index)));
                    }
                    self.time_ms = commit.time_ms;
                    batch.map_or(Ok(()), |batch| self.changed(&batch))?;
                }
            }
            Some(Payload::Blank(_) | Payload::Membership(_)) | None => self.machine.advance(id.index, id.term),
        }
        self.views.insert(id.index, self.machine.view());
        self.entries.insert(id.index, entry);
        Ok(())
    }

    fn committed(&mut self, entry: &Entry, index: u64) -> Result<(), Failure> {
        let Some(request) = entry.command.request_id() else { return Ok(()) };
        match self.requests.insert(request.token, index) {
            None => Ok(()),
            Some(first) => Err(Invariant::CommittedOnce
                .violated(format!("one request was committed at index {first} and again at index {index}"))),
        }
    }

    fn changed(&mut self, batch: &Batch) -> Result<(), Failure> {
        for change in &batch.changes {
            let versions = (change.before.as_ref(), change.after.as_ref());
            let is_later = match versions {
                (Some(before), Some(after)) => before.version < after.version && after.version == batch.index,
                (None, Some(after)) => after.version == batch.index,
                (_, None) => true,
            };
            if !is_later {
                return Err(Invariant::TimeAndVersionsGrow
                    .violated(format!("the version of {} does not grow: {versions:?}", change.key)));
            }
            if let Some(token) = change.after::<JoinToken>()
                && let Some(joiner) = &token.used_by
            {
                let joined = self.joined.entry(token.hash.clone()).or_default();
                joined.insert(joiner.node);
                if joined.len() > 1 {
                    return Err(
                        Invariant::OneOwner.violated(format!("join token {} was used twice: {joined:?}", token.hash))
                    );
                }
            }
        }
        if batch.touches(Kind::Deployment) || batch.touches(Kind::DeploymentRevision) {
            check_claims(&self.machine.view())?;
            crate::versions::check_stable_revision(&self.machine.view())?;
        }
        Ok(())
    }

    /// Compares the acknowledged transactions with the history.
    ///
    /// # Errors
    /// A transaction is not at the index that was acknowledged.
    pub(crate) fn acknowledged(&mut self, new: Vec<Acknowledged>) -> Result<(), Failure> {
        self.acknowledged.extend(new);
        let last_index = self.last_index();
        let (due, waiting) =
            std::mem::take(&mut self.acknowledged).into_iter().partition(|ack| ack.index <= last_index);
        self.acknowledged = waiting;
        let due: Vec<Acknowledged> = due;
        match due.iter().find(|ack| self.requests.get(&ack.token) != Some(&ack.index)) {
            None => Ok(()),
            Some(ack) => Err(Invariant::CommittedOnce.violated(format!(
                "a transaction was acknowledged at index {}, and the history has it at {:?}",
                ack.index,
                self.requests.get(&ack.token)
            ))),
        }
    }

    /// Checks at the end that no acknowledged transaction is missing.
    ///
    /// # Errors
    /// A transaction is missing.
    pub(crate) fn complete(&self) -> Result<(), Failure> {
        match self.acknowledged.first() {
            None => Ok(()),
            Some(ack) => Err(Invariant::CommittedOnce.violated(format!(
                "a transaction was acknowledged at index {}, and the history ends at {}",
                ack.index,
                self.last_index()
            ))),
        }
    }
}

/// Checks that a leader's decisions carry the term in which they were made, and are committed in that term.
fn check_leader_term(entry: &Entry, term: u64, batch: &Batch) -> Result<(), Failure> {
    let checked_terms = entry.command.checks().filter_map(|check| match check {
        Check::Term(term) => Some(term),
        Check::Absent { .. } | Check::Version { .. } => None,
    });
    let checked_terms: Vec<u64> = checked_terms.collect();
    // Clients may also delete such a record, so a deletion is not a leader decision.
    let is_decision = batch.changes.iter().any(|change| change.after::<ReplicaDesired>().is_some());
    if checked_terms.iter().any(|checked| *checked != term) || (is_decision && checked_terms.is_empty()) {
        return Err(Invariant::DecidedInTerm.violated(format!(
            "index {} of term {term} holds a decision of the leader of term {checked_terms:?}",
            batch.index
        )));
    }
    Ok(())
}

/// Checks that no two active revisions have the same port or route.
fn check_claims(view: &View) -> Result<(), Failure> {
    let mut ports: BTreeMap<(Protocol, u16), Arc<str>> = BTreeMap::new();
    let mut routes: BTreeMap<String, Arc<str>> = BTreeMap::new();
    for deployment in view.list::<Deployment>() {
        let name: Arc<str> = deployment.name.as_str().into();
        let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
        let Some(revision) = view.get::<DeploymentRevision>(&key) else {
            return Err(Failure::unexpected(format!("the active revision of {name} is missing")));
        };
        for port in revision.spec.services.values().flat_map(|service| &service.ports) {
            if let Some(other) = ports.insert((port.protocol, port.host_port), name.clone())
                && other != name
            {
                return Err(
                    Invariant::OneOwner.violated(format!("port {} belongs to {other} and {name}", port.host_port))
                );
            }
        }
        for route in &revision.spec.routes {
            let path = format!("{}{}", route.domain, route.path);
            if let Some(other) = routes.insert(path.clone(), name.clone())
                && other != name
            {
                return Err(Invariant::OneOwner.violated(format!("route {path} belongs to {other} and {name}")));
            }
        }
    }
    Ok(())
}
