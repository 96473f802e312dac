//! Serves the workers on a manager: streams their assignments, and commits their transactions.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use jaco_consensus::{ReplicatedStore, Runtime, TokioRuntime};
use jaco_controlplane::{Encryption, WorkerKeys};
use jaco_proto::v1;
use jaco_proto::v1::proposal_outcome::Outcome;
use jaco_state::{Clock, Entry, Leadership, ProposeError, Store, Transaction, View, WatchFrom, commit};
use jaco_types::{Actor, ErrorCode, NodeId, Stored, UserError, VolumeTransfer};
use tokio::sync::Semaphore;

use crate::assignment::{Assignment, Difference};
use crate::projection::project;
use crate::subscriptions::{Subscription, Subscriptions};

/// An update is split into messages of about this size. A single record may be as large again.
const MESSAGE_BYTES: usize = 1 << 20;
/// A [`VolumeTransfer`] is deleted at this age, and a worker can no longer commit its move.
const MAX_TRANSFER_AGE_MS: u64 = 7 * 24 * 3_600_000;
const CLEANUP_INTERVAL: Duration = Duration::from_secs(3600);

/// The managers' side of the workers' protocol. Cheap to clone.
pub struct Dispatcher<R: Runtime = TokioRuntime> {
    store: ReplicatedStore<R>,
    encryption: Encryption,
    subscriptions: Subscriptions,
    /// Assignments are computed one at a time, so that they leave CPU time for Raft and the heartbeats. Changes that
    /// arrive while a worker waits for its turn become one update.
    computing: Arc<Semaphore>,
}

impl<R: Runtime> Clone for Dispatcher<R> {
    fn clone(&self) -> Self {
        Dispatcher {
            store: self.store.clone(),
            encryption: self.encryption.clone(),
            subscriptions: self.subscriptions.clone(),
            computing: Arc::clone(&self.computing),
        }
    }
}

impl<R: Runtime> Dispatcher<R> {
    /// Creates a dispatcher. Its streams send changes only while [`Dispatcher::run`] is running.
    pub fn new(store: ReplicatedStore<R>, encryption: Encryption) -> Self {
        Dispatcher {
            store,
            encryption,
            subscriptions: Subscriptions::default(),
            computing: Arc::new(Semaphore::new(1)),
        }
    }

    /// Wakes the streams that each change concerns, and deletes old transfers. Returns when the store stops.
    pub async fn run(&self, clock: &dyn Clock) {
        let clean_up = async {
            loop {
                tokio::time::sleep(CLEANUP_INTERVAL).await;
                if let Leadership::Leader { term } = self.store.leadership()
                    && let Some(transaction) = expire_transfers(&self.store.view(), term, clock.now_ms())
                    && let Err(error) = commit(&self.store, transaction).await
                {
                    tracing::debug!(%error, "cannot delete the records of old volume transfers");
                }
            }
        };
        tokio::select! {
            () = self.wake_streams() => {}
            () = clean_up => {}
        }
    }

    async fn wake_streams(&self) {
        let mut watcher = self.store.watch(WatchFrom::Now);
        while watcher.next().await.is_some() {
            self.subscriptions.notify(&self.store);
        }
    }

    /// Streams a worker's assignment, until `requests` ends or the node is no longer a worker.
    pub fn assignment(
        &self,
        node: NodeId,
        requests: BoxStream<'static, v1::AssignmentRequest>,
    ) -> BoxStream<'static, Result<v1::AssignmentUpdate, UserError>> {
        let subscription = self.subscriptions.open(node);
        let sender = Sender { dispatcher: self.clone(), node, requests, subscription, sent: None, index: 0, wanted: 0 };
        let updates = stream::try_unfold(sender, async |mut sender| {
            let messages = sender.next_update().await?;
            Ok::<_, UserError>(messages.map(|messages| (stream::iter(messages).map(Ok), sender)))
        });
        updates.try_flatten().boxed()
    }

    /// Returns a log index that covers every acknowledged change.
    pub async fn read_index(&self) -> Result<v1::ReadIndexResponse, UserError> {
        let view = self.store.linearizable_view().await.map_err(|error| error.user_error())?;
        Ok(v1::ReadIndexResponse { index: view.index() })
    }

    /// Commits a worker's transaction, if this node is the leader and the worker may make the change.
    pub async fn propose(&self, node: NodeId, proposal: v1::WorkerProposal) -> Result<v1::ProposalOutcome, UserError> {
        let malformed = |error| UserError::new(ErrorCode::ValidationFailed, format!("invalid transaction: {error}"));
        let command = Entry::decode(proposal.entry).map_err(malformed)?.command;
        let (index, outcome) = match self.store.propose_for(node, &command).await {
            Ok(commit) => (commit.index, Outcome::CommittedAtMs(commit.time_ms)),
            Err(ProposeError::CheckFailed { failed, index }) => {
                (index, Outcome::FailedCheck(command.checks().take_while(|check| *check != failed).count() as u64))
            }
            Err(ProposeError::NotPermitted { reason }) => (0, Outcome::NotPermitted(reason)),
            Err(error) => return Err(error.user_error()),
        };
        Ok(v1::ProposalOutcome { index, outcome: Some(outcome) })
    }
}

/// Sends one worker's updates.
struct Sender<R: Runtime> {
    dispatcher: Dispatcher<R>,
    node: NodeId,
    requests: BoxStream<'static, v1::AssignmentRequest>,
    subscription: Subscription,
    /// What the worker has, after the first update.
    sent: Option<Assignment>,
    /// The log index of the last update, and the one that the worker is waiting for.
    index: u64,
    wanted: u64,
}

impl<R: Runtime> Sender<R> {
    /// Returns the messages of the next update, or `None` if the stream has ended.
    async fn next_update(&mut self) -> Result<Option<Vec<v1::AssignmentUpdate>>, UserError> {
        let is_first = self.sent.is_none();
        if is_first {
            // The worker may have seen a newer state on another manager.
            self.dispatcher.read_index().await?;
        }
        while is_first || self.wait().await {
            let Some((view, records)) = self.compute().await? else { break };
            let is_awaited = self.index < self.wanted && self.wanted <= view.index();
            if is_first || is_awaited || !records.is_empty() {
                self.index = view.index();
                return Ok(Some(messages(&view, records)));
            }
        }
        Ok(None)
    }

    /// Waits until an update may be due. Returns `false` if the stream has ended.
    async fn wait(&mut self) -> bool {
        loop {
            tokio::select! {
                () = self.subscription.replaced.cancelled() => return false,
                () = self.subscription.changed.notified() => return true,
                reached = self.dispatcher.store.reached(self.wanted), if self.wanted > self.index => return reached.is_ok(),
                request = self.requests.next() => match request {
                    Some(request) => self.wanted = request.index,
                    None => return false,
                },
            }
        }
    }

    /// Computes the assignment, and returns what has changed. Returns `None` if the node is no longer a worker.
    async fn compute(&mut self) -> Result<Option<(View, Vec<v1::AssignedRecord>)>, UserError> {
        let Dispatcher { store, encryption, computing, .. } = &self.dispatcher;
        let permit = Arc::clone(computing).acquire_owned().await;
        let changes = self.subscription.take_changes(store);
        let (view, mut assignment) = (changes.view.clone(), self.sent.take().unwrap_or_default());
        let (node, encryption) = (self.node, encryption.clone());
        let computed = tokio::task::spawn_blocking(move || {
            let (_permit, view) = (permit, &changes.view);
            let worker = view.worker(node)?;
            let difference = assignment.update(view, worker, changes.candidates(), &changes.topics);
            let records = encode(&difference, node, &encryption.for_worker(view, worker));
            Some((assignment, difference, records))
        });
        let computed = computed.await.map_err(|error| UserError::internal("cannot compute the assignment", error))?;
        let Some((assignment, difference, records)) = computed else { return Ok(None) };
        self.subscription.follow(&view, difference);
        self.sent = Some(assignment);
        Ok(Some((view, records?)))
    }
}

fn encode(difference: &Difference, node: NodeId, keys: &WorkerKeys<'_>) -> Result<Vec<v1::AssignedRecord>, UserError> {
    let removal =
        |(kind, key): &(u32, Arc<str>)| v1::AssignedRecord { kind: *kind, key: key.to_string(), ..Default::default() };
    let mut records = Vec::from_iter(difference.removed.iter().map(removal));
    for assigned in difference.changed.values() {
        let (record, body) = (&assigned.record, Some(project(assigned, node, keys)?));
        records.push(v1::AssignedRecord {
            kind: record.kind,
            key: record.key.to_string(),
            version: record.version,
            body,
        });
    }
    Ok(records)
}

fn messages(view: &View, records: Vec<v1::AssignedRecord>) -> Vec<v1::AssignmentUpdate> {
    let empty =
        v1::AssignmentUpdate { index: view.index(), term: view.term(), time_ms: view.now_ms(), ..Default::default() };
    let (mut messages, mut last, mut bytes) = (Vec::new(), empty.clone(), 0);
    for record in records {
        if bytes >= MESSAGE_BYTES {
            messages.push(v1::AssignmentUpdate { has_more: true, ..std::mem::replace(&mut last, empty.clone()) });
            bytes = 0;
        }
        bytes += prost::Message::encoded_len(&record);
        last.records.push(record);
    }
    messages.push(last);
    messages
}

pub(crate) fn expire_transfers(view: &View, term: u64, now_ms: u64) -> Option<Transaction> {
    let mut transaction = Transaction::new(Actor::System);
    for transfer in view.list::<VolumeTransfer>() {
        if now_ms.saturating_sub(transfer.started_at_ms) >= MAX_TRANSFER_AGE_MS {
            let key = transfer.key();
            transaction.check_unchanged::<VolumeTransfer>(&key, view.version::<VolumeTransfer>(&key));
            transaction.delete::<VolumeTransfer>(key);
        }
    }
    transaction.check_term(term);
    (!transaction.writes.is_empty()).then_some(transaction)
}
