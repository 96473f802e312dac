//! Records the metrics and the access log line of a request when its response ends.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crate::access_log::Line;
use crate::client::ClientConnection;
use crate::routes::live_route::LiveRoute;

/// Records a request when dropped.
pub(crate) struct RequestRecorder {
    client: Arc<ClientConnection>,
    /// The start time, in microseconds of the ingress clock.
    pub(super) started_at: u64,
    line: Option<Box<Line>>,
    route: Option<Arc<LiveRoute>>,
    pub(crate) status: u16,
    /// Response body bytes.
    pub(crate) sent_bytes: u64,
}

impl RequestRecorder {
    pub(crate) fn begin(client: &Arc<ClientConnection>, line: Option<Box<Line>>) -> Self {
        let started_at = client.activity.record_request_start();
        // 499 is the conventional status for a client that disconnected before the response.
        RequestRecorder { client: Arc::clone(client), started_at, line, route: None, status: 499, sent_bytes: 0 }
    }

    /// Also counts the request for this route. A connection is counted for the route of its first request.
    pub(crate) fn set_route(&mut self, route: Arc<LiveRoute>) -> &LiveRoute {
        if let Some(counters) = route.state.counters.get(self.client.worker.index) {
            counters.in_flight.fetch_add(1, Relaxed);
            self.client.first_route.get_or_init(|| {
                counters.connections.fetch_add(1, Relaxed);
                Arc::clone(&route.state)
            });
        }
        self.route.insert(route)
    }
}

impl Drop for RequestRecorder {
    fn drop(&mut self) {
        let worker = &self.client.worker;
        let now = worker.shared.clock.now_micros();
        let micros = now.saturating_sub(self.started_at);
        self.client.activity.record_request_end(now);
        if let Some(stats) = worker.stats() {
            stats.finished.count(self.status, micros);
        }
        if let Some(counters) = self.route.as_ref().and_then(|route| route.state.counters.get(worker.index)) {
            counters.finished.count(self.status, micros);
            counters.sent_bytes.fetch_add(self.sent_bytes, Relaxed);
            counters.in_flight.fetch_sub(1, Relaxed);
        }
        if let (Some(mut line), Some(log)) = (self.line.take(), &worker.shared.access_log) {
            line.route = self.route.as_ref().map(|route| route.state.name.clone());
            (line.status, line.bytes, line.duration_ms) = (self.status, self.sent_bytes, micros as f64 / 1000.0);
            log.write(line);
        }
    }
}
