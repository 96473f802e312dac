//! Describes the service that JACO, Swarm and the baseline run.

use std::time::Duration;

use jaco_lab::WEB_IMAGE;
use serde_json::{Value, json};

use crate::idle::wait;

/// The `monitor` period of the service's rollouts. A replica without a health check also counts as running only after
/// this time.
pub(super) const MONITOR_PERIOD: Duration = Duration::from_secs(1);

/// Whether a new container starts before the old one stops.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Order {
    StartFirst,
    StopFirst,
}

impl Order {
    /// Returns the value used in a compose file.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Order::StartFirst => "start-first",
            Order::StopFirst => "stop-first",
        }
    }
}

/// The settings of the service `web`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Service {
    pub(crate) replicas: u32,
    /// `None` leaves the choice to the orchestrator.
    pub(crate) order: Option<Order>,
    /// Whether the service has a health check and the default `monitor`, instead of [`MONITOR_PERIOD`].
    pub(crate) has_health_check: bool,
    /// The content of the service's web page. Changing it requires new containers.
    pub(crate) version: u32,
}

/// A running replica or Swarm task.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Running {
    pub(super) host: String,
    /// The start time that its node recorded.
    pub(super) since: f64,
}

impl Service {
    /// Returns the first version of the service.
    pub(crate) fn first(replicas: u32, order: Order) -> Service {
        Service { replicas, order: Some(order), has_health_check: false, version: 1 }
    }

    /// Returns the next version of the service.
    pub(super) fn changed(self) -> Service {
        Service { version: self.version + 1, ..self }
    }

    /// The page is a static file, so that a client can poll it cheaply.
    fn common(self) -> Value {
        let command = format!("echo {} >/www/index.html; exec /bin/start", self.version);
        let mut web =
            json!({ "image": WEB_IMAGE, "command": ["sh", "-c", command], "deploy": { "replicas": self.replicas } });
        if let Some(order) = self.order {
            web["deploy"]["update_config"]["order"] = order.as_str().into();
        }
        if self.has_health_check {
            let test = ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:8080/"];
            web["healthcheck"] = json!({ "test": test, "interval": "5s" });
        } else {
            web["deploy"]["update_config"]["monitor"] = format!("{}s", MONITOR_PERIOD.as_secs()).into();
        }
        web
    }

    /// Returns the compose file for JACO and the baseline.
    pub(super) fn compose(self) -> String {
        let mut web = self.common();
        web["pull_policy"] = "never".into();
        format!("{:#}\n", json!({ "services": { "web": web } }))
    }

    /// Returns the compose file for Swarm. It avoids virtual IPs, which require IPVS, because not every kernel has
    /// that.
    pub(super) fn stack(self) -> String {
        let mut web = self.common();
        web["deploy"]["endpoint_mode"] = "dnsrr".into();
        format!("{:#}\n", json!({ "version": "3.8", "services": { "web": web } }))
    }
}

/// Waits between a start and a stop, outside the measured time. PID 1 ignores a stop signal that arrives before it has
/// installed its handler, and the stop then takes the whole grace period.
pub(super) fn wait_for_signal_handlers() {
    wait(Duration::from_millis(300));
}

#[cfg(test)]
mod tests {
    use jaco_testkit::service_name;

    use super::*;
    use crate::baseline::revision;

    #[test]
    fn only_a_new_version_needs_new_containers() {
        let hash = |service: Service| revision(&service.compose()).unwrap().spec.services[&service_name("web")].hash();
        let few = Service::first(3, Order::StopFirst);
        assert_eq!(hash(few), hash(Service { replicas: 30, ..few }));
        assert_ne!(hash(few), hash(few.changed()));
    }
}
