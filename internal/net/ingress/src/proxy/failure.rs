//! Reports a failed request for its service's logs.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use http::{Method, StatusCode};

use super::routing::Routed;
use crate::failed_requests::{FailedRequest, truncate};

#[derive(Clone, Copy)]
pub(super) struct Failure<'a> {
    pub(super) method: &'a Method,
    /// The start time, in microseconds of the ingress clock.
    pub(super) started_at: u64,
    pub(super) status: StatusCode,
    /// Whether the ingress generated the response itself.
    pub(super) is_rejected: bool,
}

pub(super) fn report(routed: &Routed<'_>, failure: Failure<'_>) {
    let shared = &routed.client.worker.shared;
    let route = routed.route;
    let Some(sender) = &shared.failed_requests else { return };
    route.state.failures.try_report(shared.clock.now_ms(), |omitted| {
        let container = last_container(routed);
        let failed = FailedRequest {
            time: SystemTime::now(),
            duration: Duration::from_micros(shared.clock.now_micros().saturating_sub(failure.started_at)),
            route: route.state.name.clone(),
            deployment: route.deployment.clone(),
            service: route.service.clone(),
            method: truncate(failure.method.as_str()),
            path: truncate(routed.destination.target.as_sent().path()),
            status: failure.status.as_u16(),
            is_from_container: !failure.is_rejected && routed.last_upstream.load(Relaxed) != 0,
            container,
            omitted,
        };
        sender.try_send(failed).is_ok()
    });
}

/// Returns the last container that was tried. A request that waited or was retried may have gone to a container from a
/// later table.
fn last_container(routed: &Routed<'_>) -> Option<String> {
    let id = routed.last_upstream.load(Relaxed);
    routed.route.upstreams.container_of(id).or_else(|| routed.current_route().ok()?.upstreams.container_of(id))
}
