//! Sends the fake engine's events to subscribers.

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};
use tokio::sync::broadcast;

use super::{FakeEngine, ready, unreachable_error};
use crate::engine::{Call, ContainerEvent, EngineError, EngineEvents, EngineHistory};

impl EngineEvents for FakeEngine {
    fn events<'a>(
        &'a self,
        label: &'a str,
        value: &'a str,
        _since: u64,
    ) -> BoxStream<'a, Result<ContainerEvent, EngineError>> {
        let matches_label = move |event: &ContainerEvent| {
            // A removed container has no labels, so every subscriber receives its events.
            self.state().containers.get(&event.container).is_none_or(|container| container.label(label) == value)
        };
        stream::unfold((self.events.subscribe(), false), move |(mut receiver, ended)| async move {
            loop {
                match (ended, receiver.recv().await) {
                    (true, _) | (_, Err(broadcast::error::RecvError::Closed)) => return None,
                    (false, Ok(Some(event))) if matches_label(&event) => return Some((Ok(event), (receiver, false))),
                    (false, Ok(Some(_)) | Err(broadcast::error::RecvError::Lagged(_))) => {}
                    (false, Ok(None)) => return Some((Err(unreachable_error()), (receiver, true))),
                }
            }
        })
        .boxed()
    }

    fn history<'a>(&'a self, _label: &'a str, _value: &'a str) -> Call<'a, EngineHistory> {
        ready(self.respond(|state, _| Ok(state.history.clone())))
    }
}
