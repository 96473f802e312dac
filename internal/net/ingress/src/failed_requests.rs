//! Reports requests with a response status of 500 or higher to the daemon.
//!
//! Any client can provoke such responses, so each route reports only a few per second and counts the rest.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use jaco_types::{DeploymentName, ServiceName};
use serde::{Deserialize, Serialize};

const MAX_REPORTS_PER_SECOND: u32 = 10;

/// A routed request with a response status of 500 or higher.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedRequest {
    /// When the response started.
    pub time: SystemTime,
    /// How long the request waited for the response.
    pub duration: Duration,
    /// Domain and path of the route.
    pub route: String,
    /// The deployment of the route.
    pub deployment: DeploymentName,
    /// The service of the route.
    pub service: ServiceName,
    /// The Docker ID of the last container that was tried, if any.
    pub container: Option<String>,
    /// The method. Like the path, it is truncated to 256 bytes.
    pub method: String,
    /// The path without the query string, which often contains tokens.
    pub path: String,
    /// The response status.
    pub status: u16,
    /// Whether the response came from the container rather than from the ingress itself.
    pub is_from_container: bool,
    /// The number of failed requests on this route that were omitted since the last report.
    pub omitted: u64,
}

/// Truncates a client-controlled string.
pub(crate) fn truncate(text: &str) -> String {
    text[..text.floor_char_boundary(256)].to_owned()
}

/// Selects which failed requests of a route are reported.
#[derive(Default)]
pub(crate) struct Throttle(Mutex<Window>);

#[derive(Default)]
struct Window {
    second: u64,
    reported: u32,
    omitted: u64,
}

impl Throttle {
    /// Calls `report` with the number of omitted requests, unless this request is omitted too. `report` returns whether
    /// it succeeded.
    pub(crate) fn try_report(&self, now_ms: u64, report: impl FnOnce(u64) -> bool) {
        let mut window = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if window.second != now_ms / 1000 {
            (window.second, window.reported) = (now_ms / 1000, 0);
        }
        if window.reported < MAX_REPORTS_PER_SECOND && report(window.omitted) {
            (window.reported, window.omitted) = (window.reported + 1, 0);
        } else {
            window.omitted += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_counted_and_reported_with_the_next_request() {
        let (throttle, mut reported) = (Throttle::default(), Vec::new());
        for now_ms in [5000; 25].into_iter().chain([6000, 6001]) {
            throttle.try_report(now_ms, |omitted| {
                reported.push(omitted);
                true
            });
        }
        assert_eq!(reported, [vec![0; 10], vec![15, 0]].concat());
    }
}
