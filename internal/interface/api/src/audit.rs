//! Serves `Audit`: reads events from the audit log, and follows new ones.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::Stream;
use jaco_proto::v1;
use jaco_proto::v1::audit_server::Audit;
use jaco_state::{AuditRecord, Clock, Event, Store, SystemClock, View, WatchFrom, Watcher};
use jaco_types::{DeploymentLimit, ErrorCode, UserError, audit_type};
use tonic::{Request, Status};

use crate::Api;
use crate::caller::operator;
use crate::limits::per_identity::IdentityPermit;
use crate::response_stream::{RpcResult, respond};

/// The maximum number of events per message, which keeps messages well below the size limit.
const MAX_EVENTS_PER_MESSAGE: usize = 64;

#[tonic::async_trait]
impl Audit for Api {
    type QueryStream = Pin<Box<dyn Stream<Item = Result<v1::AuditQueryResponse, Status>> + Send>>;

    async fn query(&self, request: Request<v1::AuditQueryRequest>) -> RpcResult<Self::QueryStream> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            let view = self.view()?;
            let mut selection = Selection::new(&request, &caller.deployments, SystemClock::default().now_ms())?;
            if let Some(last) = request.last {
                selection.skip_all_but(last as usize, &view);
            }
            // A watcher starts with a snapshot, so no separate view is needed.
            let (view, watcher) = if request.follow {
                let permit = self.call_limits().watches.take(&caller)?;
                let watcher = self.parts().store.watch_client(WatchFrom::Now);
                (None, Some((watcher.map_err(|error| error.user_error())?, permit)))
            } else {
                (Some(view), None)
            };
            let reader = Reader { store: self.parts().store.clone(), selection, view, watcher };
            let messages = futures_util::stream::unfold(reader, |mut reader| async move {
                reader.next().await.map(|message| (Ok(message), reader))
            });
            Ok(futures_util::StreamExt::boxed(messages))
        })
        .await
    }
}

/// Filters the requested events, and tracks the read position in the log.
struct Selection {
    types: BTreeSet<&'static str>,
    /// For a scoped token, only events about these deployments are selected.
    deployments: DeploymentLimit,
    since_ms: u64,
    reached: Option<(u64, u32)>,
}

impl Selection {
    fn new(request: &v1::AuditQueryRequest, deployments: &DeploymentLimit, now_ms: u64) -> Result<Self, UserError> {
        let mut types = BTreeSet::new();
        for name in &request.types {
            types.insert(audit_type(name).ok_or_else(|| {
                UserError::new(ErrorCode::Usage, format!("unknown audit event type {name:?}")).with("type", name)
            })?);
        }
        Ok(Selection {
            types,
            deployments: deployments.clone(),
            since_ms: request.since_ms.map_or(0, |since| now_ms.saturating_sub(since)),
            reached: request.after.map(|position| (position.raft_index, position.sequence)),
        })
    }

    fn matches(&self, event: &AuditRecord) -> bool {
        let type_matches = self.types.is_empty() || self.types.contains(event.event.as_str());
        let is_in_scope = self.deployments.allows(event.payload.get("deployment").map_or("", String::as_str));
        type_matches && is_in_scope && event.time_ms >= self.since_ms
    }

    fn skip_all_but(&mut self, last: usize, view: &View) {
        let newest_skipped = view.audit().rev().filter(|event| self.matches(event)).nth(last);
        self.reached = self.reached.max(newest_skipped.map(|event| (event.raft_index, event.sequence)));
    }

    /// Returns the log index to resume after. The last transaction is read again, because it may have more events.
    fn first_index(&self) -> u64 {
        self.reached.map_or(0, |(index, _)| index.saturating_sub(1))
    }

    /// Returns the next message from a view's events, and whether more events remain.
    fn page(&mut self, view: &View) -> (v1::AuditQueryResponse, bool) {
        self.take(view.audit_after(self.first_index()))
    }

    /// Returns one message with the matching events, and whether more events remain.
    fn take<'a>(&mut self, events: impl Iterator<Item = &'a AuditRecord>) -> (v1::AuditQueryResponse, bool) {
        let mut matching = Vec::new();
        let mut has_more = false;
        for event in events {
            let position = (event.raft_index, event.sequence);
            if self.reached.is_some_and(|reached| position <= reached) {
                continue;
            }
            if matching.len() >= MAX_EVENTS_PER_MESSAGE {
                has_more = true;
                break;
            }
            self.reached = Some(position);
            if self.matches(event) {
                matching.push(wire_event(event));
            }
        }
        let reached = self.reached.map(|(raft_index, sequence)| v1::AuditPosition { raft_index, sequence });
        (v1::AuditQueryResponse { events: matching, reached }, has_more)
    }
}

fn wire_event(event: &AuditRecord) -> v1::AuditEvent {
    v1::AuditEvent {
        r#type: event.event.clone(),
        identity: event.identity.clone(),
        ts_ms: event.time_ms,
        raft_index: event.raft_index,
        sequence: event.sequence,
        payload: event.payload.clone(),
    }
}

/// Reads the events of one stream.
struct Reader {
    store: Arc<dyn Store>,
    selection: Selection,
    /// A view that still has unsent events.
    view: Option<View>,
    /// Delivers new events. `None` unless the client follows the log.
    watcher: Option<(Watcher, IdentityPermit)>,
}

impl Reader {
    /// Returns the next message. A watcher that has fallen behind delivers a full snapshot, in which reading resumes
    /// after the last event. Only one message is held in memory.
    async fn next(&mut self) -> Option<v1::AuditQueryResponse> {
        loop {
            if let Some(view) = self.view.take() {
                let (message, has_more) = self.selection.page(&view);
                if has_more {
                    self.view = Some(view);
                } else {
                    // The `since` filter does not apply to new events.
                    self.selection.since_ms = 0;
                }
                return Some(message);
            }
            match self.watcher.as_mut()?.0.next().await? {
                Event::Snapshot(view) => self.view = Some(view),
                Event::Batch(batch) if batch.audit.is_empty() => {}
                Event::Batch(batch) => {
                    let (message, has_more) = self.selection.take(batch.audit.iter().map(AsRef::as_ref));
                    if has_more {
                        // One transaction had more events than fit in a message, so read the rest from the log.
                        self.view = Some(self.store.view());
                    }
                    if !message.events.is_empty() {
                        return Some(message);
                    }
                }
            }
        }
    }
}
