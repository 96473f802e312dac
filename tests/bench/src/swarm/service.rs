//! Describes the one service that JACO, Swarm and the floor run.

use std::time::Duration;

use jaco_lab::WEB_IMAGE;
use serde_json::{Value, json};

use crate::idle::wait;

/// The `monitor` of its rollouts. A replica without a health check also counts as running only after this time.
pub(super) const MONITOR: Duration = Duration::from_secs(1);

/// Whether a new container starts before the old one stops.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Order {
    StartFirst,
    StopFirst,
}

impl Order {
    /// Its word in a compose file.
    pub(super) fn word(self) -> &'static str {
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
    pub(crate) order: Order,
    /// The text of its page. Another one needs other containers.
    pub(crate) version: u32,
}

/// A replica or a task that runs.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Running {
    pub(super) host: String,
    /// The time that its node has noted.
    pub(super) since: f64,
}

impl Service {
    /// Its first version.
    pub(crate) fn first(replicas: u32, order: Order) -> Service {
        Service { replicas, order, version: 1 }
    }

    /// Its next version.
    pub(super) fn changed(self) -> Service {
        Service { version: self.version + 1, ..self }
    }

    /// The page is a plain file, so that a client can ask for it often at little cost.
    fn common(self) -> Value {
        let command = format!("echo {} >/www/index.html; exec /bin/start", self.version);
        let update = json!({ "monitor": format!("{}s", MONITOR.as_secs()), "order": self.order.word() });
        let deploy = json!({ "replicas": self.replicas, "update_config": update });
        json!({ "image": WEB_IMAGE, "command": ["sh", "-c", command], "deploy": deploy })
    }

    /// The compose file for JACO and the floor.
    pub(super) fn compose(self) -> String {
        let mut web = self.common();
        web["pull_policy"] = "never".into();
        format!("{:#}\n", json!({ "services": { "web": web } }))
    }

    /// The compose file for Swarm. Its virtual addresses would need IPVS, which not every kernel has.
    pub(super) fn stack(self) -> String {
        let mut web = self.common();
        web["deploy"]["endpoint_mode"] = "dnsrr".into();
        format!("{:#}\n", json!({ "version": "3.8", "services": { "web": web } }))
    }
}

/// Waits between a start and a stop, outside of the measured time. Process 1 ignores a stop signal that comes before it has set its
/// handler, and the stop then takes the whole grace period.
pub(super) fn let_handlers_be_set() {
    wait(Duration::from_millis(300));
}

#[cfg(test)]
mod tests {
    use jaco_testkit::service_name;

    use super::*;
    use crate::floor::revision;

    #[test]
    fn only_a_new_version_needs_new_containers() {
        let hash = |service: Service| revision(&service.compose()).unwrap().spec.services[&service_name("web")].hash();
        let few = Service::first(3, Order::StopFirst);
        assert_eq!(hash(few), hash(Service { replicas: 30, ..few }));
        assert_ne!(hash(few), hash(few.changed()));
    }
}
