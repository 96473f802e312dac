//! Streams Docker's container events, and reads the events from before `jacod` connected.

use std::time::{SystemTime, UNIX_EPOCH};

use bollard::query_parameters::{EventsOptionsBuilder, InspectNetworkOptions};
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};

use super::{DockerEngine, SHORT_TIMEOUT, by_label, convert, optional};
use crate::engine::{Call, ContainerEvent, EngineError, EngineEvents, EngineHistory};

/// The events that the reconciler needs. `exec_*` events are excluded, because they would wake it on every health
/// check.
const EVENTS: &[&str] = &[
    "create",
    "start",
    "restart",
    "die",
    "oom",
    "destroy",
    "rename",
    "health_status",
    "pause",
    "unpause",
    "kill",
    "stop",
];

impl EngineEvents for DockerEngine {
    fn events<'a>(
        &'a self,
        label: &'a str,
        value: &'a str,
        since: u64,
    ) -> BoxStream<'a, Result<ContainerEvent, EngineError>> {
        let connected = async move {
            let docker = match self.client().await {
                Ok(docker) => docker,
                Err(error) => return stream::iter([Err(error)]).boxed(),
            };
            let mut filters = by_label(label, value);
            filters.insert("type".to_owned(), vec!["container".to_owned()]);
            filters.insert("event".to_owned(), EVENTS.iter().map(|&event| event.to_owned()).collect());
            let options = EventsOptionsBuilder::new().since(&since.to_string()).filters(&filters).build();
            let socket = self.socket.clone();
            docker
                .events(Some(options))
                .map(move |event| match event {
                    Ok(event) => convert::event(event),
                    Err(error) => Err(convert::error(&socket, "events", &error)),
                })
                .boxed()
        };
        stream::once(connected).flatten().boxed()
    }

    fn history<'a>(&'a self, label: &'a str, value: &'a str) -> Call<'a, EngineHistory> {
        async move {
            Ok(EngineHistory {
                started_at_ms: self.start_time().await?,
                signals: self.past_signals(label, value).await?,
            })
        }
        .boxed()
    }
}

impl DockerEngine {
    /// Returns when the Docker daemon started. The API does not report this, but Docker recreates its default network
    /// at startup, unless live restore kept containers running. Returns `None` if that network is disabled.
    async fn start_time(&self) -> Result<Option<u64>, EngineError> {
        let docker = self.client().await?;
        let call = docker.inspect_network("bridge", None::<InspectNetworkOptions>);
        let created = optional(self.with_timeout("inspect network", SHORT_TIMEOUT, call).await)?
            .and_then(|network| network.created);
        // Unlike container timestamps, this one is in the host's time zone.
        let time = created.and_then(|text| chrono::DateTime::parse_from_rfc3339(&text).ok());
        Ok(time.and_then(|time| u64::try_from(time.timestamp_millis()).ok()))
    }

    async fn past_signals(&self, label: &str, value: &str) -> Result<Vec<ContainerEvent>, EngineError> {
        let docker = self.client().await?;
        let mut filters = by_label(label, value);
        filters.insert("type".to_owned(), vec!["container".to_owned()]);
        filters.insert("event".to_owned(), vec!["kill".to_owned()]);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let until = format!("{}.{:09}", now.as_secs(), now.subsec_nanos());
        let options = EventsOptionsBuilder::new().since("1").until(&until).filters(&filters).build();
        let events = self
            .with_timeout("past events", SHORT_TIMEOUT, docker.events(Some(options)).try_collect::<Vec<_>>())
            .await?;
        events.into_iter().map(convert::event).collect()
    }
}
