//! Serves `Watch`: streams a snapshot of the cluster state, followed by every change.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::Stream;
use jaco_proto::v1;
use jaco_proto::v1::watch_server::Watch;
use jaco_state::{Cursor, Event, Record, View, WatchFrom, Watcher};
use jaco_types::{Entity, ErrorCode, Kind, UserError, Visibility};
use tonic::{Request, Status};

use crate::Api;
use crate::caller::operator;
use crate::limits::per_identity::IdentityPermit;
use crate::response_stream::{RpcResult, respond};

/// The maximum number of records in one resync message, and the maximum total size of their bodies.
const MAX_RESYNC_ENTITIES: usize = 256;
const MAX_RESYNC_BYTES: usize = 256 * 1024;

#[tonic::async_trait]
impl Watch for Api {
    type SubscribeStream = Pin<Box<dyn Stream<Item = Result<v1::SubscribeResponse, Status>> + Send>>;

    async fn subscribe(&self, request: Request<v1::SubscribeRequest>) -> RpcResult<Self::SubscribeStream> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            self.view()?;
            let filter = Filter::new(&request, caller.local)?;
            let resume_from = match request.since {
                Some(cursor) => WatchFrom::After(Cursor { incarnation: cursor.incarnation, index: cursor.index }),
                None => WatchFrom::Now,
            };
            let permit = self.call_limits().watches.take(&caller)?;
            let watcher = self.parts().store.watch_client(resume_from).map_err(|error| error.user_error())?;
            let subscription = Subscription { watcher, filter, resync: None, _permit: permit };
            let messages = futures_util::stream::unfold(subscription, |mut subscription| async move {
                subscription.next().await.map(|message| (Ok(message), subscription))
            });
            Ok(futures_util::StreamExt::boxed(messages))
        })
        .await
    }
}

/// Selects the records that a subscriber receives.
struct Filter {
    kinds: BTreeSet<u32>,
    deployment: Option<String>,
    /// Whether the subscriber is connected to the control socket.
    is_local: bool,
}

impl Filter {
    fn new(request: &v1::SubscribeRequest, is_local: bool) -> Result<Self, UserError> {
        let mut kinds = BTreeSet::new();
        for name in &request.kinds {
            let kind = Kind::ALL.iter().find(|kind| kind.as_str() == name).ok_or_else(|| {
                UserError::new(ErrorCode::ValidationFailed, format!("unknown entity kind {name}"))
                    .with("field", "kinds")
            })?;
            kinds.insert(*kind as u32);
        }
        let deployment = (!request.deployment.is_empty()).then(|| request.deployment.clone());
        Ok(Filter { kinds, deployment, is_local })
    }

    fn accepts(&self, kind: u32, record: &Record) -> bool {
        // A kind that was written by a newer version may contain secrets.
        let visibility = Kind::from_number(kind).map_or(Visibility::Hidden, |kind| kind.rules().visibility);
        let is_visible = match visibility {
            Visibility::Hidden => false,
            Visibility::ControlSocket => self.is_local,
            Visibility::Readable => true,
        };
        is_visible
            && (self.kinds.is_empty() || self.kinds.contains(&kind))
            && self.deployment.as_ref().is_none_or(|wanted| {
                record.entity.as_ref().and_then(Entity::deployment).is_some_and(|name| name.as_str() == wanted)
            })
    }
}

/// One client's watch.
struct Subscription {
    watcher: Watcher,
    filter: Filter,
    /// The part of a snapshot that has not been sent yet.
    resync: Option<Resync>,
    _permit: IdentityPermit,
}

impl Subscription {
    /// Returns the next message, which is built only when the client is ready for it.
    async fn next(&mut self) -> Option<v1::SubscribeResponse> {
        loop {
            if let Some(resync) = self.resync.take() {
                let (message, rest) = resync.message(&self.filter);
                self.resync = rest;
                return Some(message);
            }
            let event = self.watcher.next().await?;
            let cursor = self.watcher.cursor();
            let cursor = v1::Cursor { incarnation: cursor.incarnation, index: cursor.index };
            match event {
                Event::Snapshot(view) => self.resync = Some(Resync { view, cursor, resume_from: (0, Arc::from("")) }),
                Event::Batch(batch) => {
                    let changes: Vec<v1::Change> = batch
                        .changes
                        .iter()
                        .filter(|change| {
                            [&change.before, &change.after]
                                .into_iter()
                                .flatten()
                                .any(|record| self.filter.accepts(change.kind, record))
                        })
                        .map(|change| wire_change(change.kind, &change.key, batch.index, change.after.as_deref()))
                        .collect();
                    if !changes.is_empty() {
                        let event = Some(v1::subscribe_response::Event::Changes(v1::Changes { changes }));
                        return Some(v1::SubscribeResponse { cursor: Some(cursor), event });
                    }
                }
            }
        }
    }
}

/// The part of a snapshot that has not been sent yet. A view shares its records with the store, so a slow client costs
/// almost nothing.
struct Resync {
    view: View,
    cursor: v1::Cursor,
    /// The kind and key of the first unsent record.
    resume_from: (u32, Arc<str>),
}

impl Resync {
    /// Returns the next message, and the rest of the snapshot.
    fn message(self, filter: &Filter) -> (v1::SubscribeResponse, Option<Resync>) {
        let mut entities = Vec::new();
        let mut bytes = 0;
        let mut rest = None;
        for record in self.view.records_from(self.resume_from.0, &self.resume_from.1) {
            if !filter.accepts(record.kind, record) {
                continue;
            }
            let is_full = entities.len() >= MAX_RESYNC_ENTITIES || bytes + record.body.len() > MAX_RESYNC_BYTES;
            if is_full && !entities.is_empty() {
                rest = Some((record.kind, record.key.clone()));
                break;
            }
            bytes += record.body.len();
            entities.push(wire_change(record.kind, &record.key, record.version, Some(record)));
        }
        let resync = v1::Resync { entities, more: rest.is_some() };
        let event = Some(v1::subscribe_response::Event::Resync(resync));
        (
            v1::SubscribeResponse { cursor: Some(self.cursor), event },
            rest.map(|resume_from| Resync { resume_from, ..self }),
        )
    }
}

fn wire_change(kind: u32, key: &str, version: u64, after: Option<&Record>) -> v1::Change {
    let kind = Kind::from_number(kind).map_or_else(|| format!("kind {kind}"), |kind| kind.as_str().to_owned());
    v1::Change { kind, key: key.to_owned(), body: after.map(|record| record.body.clone()), version }
}
