//! Stores build output in the logs of its service.

use futures_util::{StreamExt, stream};
use jaco_logs::Subject;
use jaco_proto::v1;
use jaco_proto::v1::build_event::Event;
use jaco_types::{DeploymentName, LogLine, LogStream, ServiceName, UserError};

use crate::Api;
use crate::daemon::Responses;

const MAX_BATCH_LINES: usize = 16;

impl Api {
    /// Passes the events through, and stores each line before it is forwarded.
    pub(super) fn store_output(
        &self,
        deployment: DeploymentName,
        service: ServiceName,
        events: Responses<v1::BuildEvent>,
    ) -> Responses<v1::BuildEvent> {
        let api = self.clone();
        let store = move |events: Vec<Result<v1::BuildEvent, UserError>>| {
            let subject =
                Subject { deployment: deployment.clone(), service: service.clone(), replica: None, revision: 0 };
            let logs = api.parts().logs.clone();
            let time_ns = api.now_ms().saturating_mul(1_000_000);
            let lines = events
                .iter()
                .filter_map(text_of)
                .map(|text| LogLine { time_ns, stream: LogStream::Build, text })
                .collect();
            async move {
                if let Err(error) = logs.record(subject, lines).await {
                    tracing::debug!(%error, "cannot store the build output");
                }
                stream::iter(events)
            }
        };
        events.ready_chunks(MAX_BATCH_LINES).then(store).flatten().boxed()
    }
}

fn text_of(event: &Result<v1::BuildEvent, UserError>) -> Option<String> {
    match event.as_ref().map(|event| event.event.as_ref()) {
        Ok(Some(Event::Output(line))) => Some(line.clone()),
        Ok(
            Some(
                Event::Waiting(_) | Event::Ready(_) | Event::AdditionalContext(_) | Event::Wanted(_) | Event::Built(_),
            )
            | None,
        ) => None,
        Err(error) => Some(format!("Error: {}", error.message)),
    }
}
