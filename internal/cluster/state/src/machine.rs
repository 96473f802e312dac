//! Applies transactions to the state: evaluates the checks, executes the writes, and reports the changes.
//!
//! There is no policy and no clock here, so that every node reaches the same result.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::audit::AuditRecord;
use crate::command::Command;
use crate::propose::ProposeError;
use crate::record::{Batch, Change, Record};
use crate::request::{CommittedRequest, horizon};
use crate::stored::{CheckVariant, StoredWrite, WriteVariant};
use crate::transaction::{Commit, RequestId};
use crate::view::{Contents, View};

/// Index, term and time of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryMeta {
    /// The log index. Entries are applied in index order, and gaps are allowed (a restore leaves one).
    pub index: u64,
    /// Term of the leader that wrote it.
    pub term: u64,
    /// The leader's timestamp, in milliseconds since the Unix epoch.
    pub time_ms: u64,
}

/// The result of applying an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Applied.
    Committed {
        /// Index, time and reply.
        commit: Commit,
        /// What changed, or `None` if the transaction wrote nothing and recorded no audit event.
        batch: Option<Batch>,
    },
    /// A check failed, and nothing was written.
    CheckFailed {
        /// The position of the first failed check in the transaction.
        failed: usize,
    },
    /// The request was already committed, and nothing was written this time.
    Repeated(Commit),
    /// The request ID is older than the retention window, or its base index is in the future. Nothing was written.
    RequestTooOld,
}

impl Outcome {
    /// Converts the outcome into the proposer's result. `command` is the proposed command, and `index` is the log index
    /// of its entry.
    pub fn into_result(self, command: &Command, index: u64) -> Result<Commit, ProposeError> {
        match self {
            Outcome::Committed { commit, .. } | Outcome::Repeated(commit) => Ok(commit),
            Outcome::CheckFailed { failed } => Err(command.check_failed(failed, index)),
            Outcome::RequestTooOld => Err(ProposeError::RequestTooOld),
        }
    }
}

/// The replicated state and the one function that changes it.
#[derive(Debug, Clone, Default)]
pub struct StateMachine {
    view: View,
}

impl From<View> for StateMachine {
    fn from(view: View) -> Self {
        StateMachine { view }
    }
}

impl View {
    /// Returns the view that a transaction would produce. Nothing is committed.
    pub fn with(&self, transaction: crate::Transaction) -> Result<View, ProposeError> {
        let command = Command::new(transaction)?;
        let mut machine = StateMachine { view: self.clone() };
        let meta = EntryMeta { index: self.index() + 1, term: self.term(), time_ms: self.now_ms() };
        machine.apply(meta, &command).into_result(&command, meta.index).map(|_| machine.view)
    }
}

impl StateMachine {
    /// Creates a state machine that has applied nothing.
    pub fn new() -> Self {
        StateMachine::default()
    }

    pub(crate) fn from_contents(contents: Contents) -> Self {
        StateMachine { view: View(Arc::new(contents)) }
    }

    /// Returns the current state.
    pub fn view(&self) -> View {
        self.view.clone()
    }

    /// Advances past an entry without a command: a leader's first entry, or a membership change.
    pub fn advance(&mut self, index: u64, term: u64) {
        let contents = Arc::make_mut(&mut self.view.0);
        contents.index = index;
        contents.term = term;
        contents.requests.trim(index);
    }

    /// Applies one entry.
    ///
    /// This is a pure function of the state and its arguments, so every node reaches the same state and the same
    /// outcome. In order: an already committed request returns its original reply, a request that is too old is
    /// rejected, the checks are evaluated, and the writes are executed atomically.
    pub fn apply(&mut self, meta: EntryMeta, command: &Command) -> Outcome {
        self.advance(meta.index, meta.term);
        let contents = Arc::make_mut(&mut self.view.0);
        contents.now_ms = contents.now_ms.max(meta.time_ms);
        let request = command.request_id();
        if let Some(outcome) = request.and_then(|id| deduplicate_request(contents, id)) {
            return outcome;
        }
        if let Some(failed) = first_failed_check(contents, meta.term, command) {
            return Outcome::CheckFailed { failed };
        }
        let batch = Batch {
            index: meta.index,
            time_ms: contents.now_ms,
            changes: write_all(contents, &command.stored().writes),
            audit: record_audit(contents, command),
        };
        let reply = command.stored().reply.clone();
        if let Some(RequestId { token, .. }) = request {
            let committed_request =
                CommittedRequest { index: meta.index, time_ms: contents.now_ms, token, reply: copy_bytes(&reply) };
            contents.requests.insert(committed_request);
        }
        let commit = Commit { index: meta.index, time_ms: contents.now_ms, reply, repeated: false };
        let changed = !batch.changes.is_empty() || !batch.audit.is_empty();
        Outcome::Committed { commit, batch: changed.then_some(batch) }
    }
}

/// Returns the outcome of a request that must not be executed, or `None` if it should be executed.
fn deduplicate_request(contents: &Contents, id: RequestId) -> Option<Outcome> {
    if let Some(commit) = contents.requests.find(&id.token) {
        return Some(Outcome::Repeated(commit));
    }
    // A valid base index was applied before the request was sent, so it is lower than this entry's index. With a higher
    // base index, a retry would still be accepted after its first commit has expired from the table, and would run
    // twice.
    let is_in_window = id.base_index >= horizon(contents.index) && id.base_index < contents.index;
    (!is_in_window).then_some(Outcome::RequestTooOld)
}

fn first_failed_check(contents: &Contents, term: u64, command: &Command) -> Option<usize> {
    let version = |kind: u32, key: &str| Some(contents.kinds.get(&kind)?.get(key)?.version);
    command.stored().checks.iter().position(|check| match &check.variant {
        Some(CheckVariant::Absent(target)) => version(target.kind, &target.key).is_some(),
        Some(CheckVariant::Version(target)) => version(target.kind, &target.key) != Some(target.version),
        Some(CheckVariant::Term(expected)) => *expected != term,
        // An unknown check always fails. Decoding rejects such a command anyway.
        None => true,
    })
}

/// Executes the writes and returns one change per key, ordered by kind number and key.
fn write_all(contents: &mut Contents, writes: &[StoredWrite]) -> Vec<Change> {
    // Most transactions have one write, and need no table of the written keys.
    if let [write] = writes {
        let written = write_one(contents, write);
        return written.and_then(|(kind, key, before)| change(contents, kind, key, before)).into_iter().collect();
    }
    let mut previous: BTreeMap<(u32, Arc<str>), Option<Arc<Record>>> = BTreeMap::new();
    for write in writes {
        if let Some((kind, key, before)) = write_one(contents, write) {
            previous.entry((kind, key)).or_insert(before);
        }
    }
    previous.into_iter().filter_map(|((kind, key), before)| change(contents, kind, key, before)).collect()
}

/// Executes one write. Returns its kind and key, and the previous record.
fn write_one(contents: &mut Contents, write: &StoredWrite) -> Option<(u32, Arc<str>, Option<Arc<Record>>)> {
    match write.variant.as_ref()? {
        WriteVariant::Put(put) => {
            let key: Arc<str> = Arc::from(put.key.as_str());
            let record = Record::new(put.kind, key.clone(), contents.index, copy_bytes(&put.body));
            Some((put.kind, key, contents.insert(record)))
        }
        WriteVariant::Delete(target) => {
            Some((target.kind, Arc::from(target.key.as_str()), contents.remove(target.kind, &target.key)))
        }
    }
}

/// Returns the net change to one key across all writes, or `None` if the record existed neither before nor after.
fn change(contents: &Contents, kind: u32, key: Arc<str>, before: Option<Arc<Record>>) -> Option<Change> {
    let after = contents.kinds.get(&kind).and_then(|records| records.get(&key)).cloned();
    (before.is_some() || after.is_some()).then_some(Change { kind, key, before, after })
}

fn record_audit(contents: &mut Contents, command: &Command) -> Vec<Arc<AuditRecord>> {
    let stored = command.stored();
    let records = (0u32..).zip(&stored.audit).map(|(sequence, event)| {
        Arc::new(AuditRecord {
            time_ms: contents.now_ms,
            raft_index: contents.index,
            sequence,
            identity: stored.actor.clone(),
            event: event.event.clone(),
            payload: event.payload.clone(),
        })
    });
    let records: Vec<_> = records.collect();
    for record in &records {
        contents.audit.push(record.clone());
    }
    records
}

/// Copies bytes that are kept in the state. A slice would keep the whole entry, or the log's whole read buffer, in
/// memory.
fn copy_bytes(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

#[cfg(test)]
mod tests;
