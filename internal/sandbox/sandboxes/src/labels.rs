//! Builds the labels of a sandbox container, and recognizes the sandbox from them. Does no I/O.
//!
//! A container inherits its image's labels, so labels that a replica's image could have set are not trusted on their
//! own.

use std::collections::BTreeMap;
use std::net::IpAddr;

use jaco_types::{LoggedContainer, label};

use crate::machine::{SandboxInfo, SandboxSpec};

/// Returns the labels for a new container. `keeps_log` indicates whether its output is stored.
pub fn labels_of(
    spec: &SandboxSpec,
    cluster_id: &str,
    greeting: &str,
    keeps_log: bool,
) -> BTreeMap<&'static str, String> {
    BTreeMap::from([
        (label::CLUSTER_ID, cluster_id.to_owned()),
        (label::SANDBOX_CLUSTER_ID, cluster_id.to_owned()),
        (label::DEPLOYMENT, spec.template.deployment.to_string()),
        (label::SERVICE, spec.template.name.to_string()),
        (label::SANDBOX, spec.id.to_string()),
        (label::SANDBOX_HANDSHAKE, greeting.to_owned()),
        (label::SANDBOX_USER, spec.user.to_string()),
        (label::SANDBOX_LOG, keeps_log.to_string()),
    ])
}

/// A container as Docker reports it.
#[derive(Debug, Clone, Copy)]
pub struct InspectedContainer<'a> {
    /// The Docker container ID.
    pub id: &'a str,
    /// The container's labels, including those of its image.
    pub labels: &'a BTreeMap<String, String>,
    /// When the container last started, in milliseconds since the Unix epoch. `None` if it never started.
    pub started_at_ms: Option<u64>,
    /// Whether the container's process exists.
    pub is_up: bool,
    /// The container's address. An exited container may still have one.
    pub address: Option<IpAddr>,
}

impl InspectedContainer<'_> {
    fn label(&self, key: &str) -> &str {
        self.labels.get(key).map_or("", String::as_str)
    }

    /// Returns the container as a sandbox of this cluster, or `None` for any other container, which the manager must
    /// not remove.
    pub fn sandbox_of(&self, cluster_id: &str) -> Option<SandboxInfo> {
        // A replica's image can forge the sandbox labels, but cannot remove the replica ID label.
        let is_replica = !self.label(label::REPLICA_ID).is_empty();
        if is_replica || self.label(label::CLUSTER_ID) != cluster_id {
            return None;
        }
        let keeps_log = self.label(label::SANDBOX_LOG) == "true";
        Some(SandboxInfo {
            id: self.label(label::SANDBOX).parse().ok()?,
            container: self.id.to_owned(),
            greeting: self.label(label::SANDBOX_HANDSHAKE).to_owned(),
            user: self.label(label::SANDBOX_USER).parse().ok()?,
            address: if self.is_up { self.address } else { None },
            log: if keeps_log { self.logged() } else { None },
        })
    }

    fn logged(&self) -> Option<LoggedContainer> {
        Some(LoggedContainer {
            id: self.id.to_owned(),
            deployment: self.label(label::DEPLOYMENT).parse().ok()?,
            service: self.label(label::SERVICE).parse().ok()?,
            replica: self.label(label::SANDBOX).parse().ok()?,
            revision: None,
            started_at_ms: self.started_at_ms?,
            is_up: self.is_up,
            has_log: true,
        })
    }
}

#[cfg(test)]
mod tests {
    use jaco_testkit::{deployment_name, service, service_name};

    use super::*;
    use crate::template::Template;

    const ID: &str = "abcdefghijkmnpqrstuv";

    fn labels(keeps_log: bool) -> BTreeMap<String, String> {
        let template = Template {
            deployment: deployment_name("shop"),
            name: service_name("python"),
            revision: 1,
            hash: service("python:3", 1).hash(),
            settings: Default::default(),
        };
        let spec = SandboxSpec { id: ID.parse().unwrap(), user: 7, template };
        labels_of(&spec, "c1", "hello", keeps_log).into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }

    fn running(labels: &BTreeMap<String, String>) -> InspectedContainer<'_> {
        InspectedContainer {
            id: "e1",
            labels,
            started_at_ms: Some(5),
            is_up: true,
            address: Some(IpAddr::from([10, 0, 0, 2])),
        }
    }

    #[test]
    fn a_sandbox_is_found_again_by_its_labels() {
        let log = LoggedContainer {
            id: "e1".to_owned(),
            deployment: deployment_name("shop"),
            service: service_name("python"),
            replica: ID.parse().unwrap(),
            revision: None,
            started_at_ms: 5,
            is_up: true,
            has_log: true,
        };
        let info = SandboxInfo {
            id: ID.parse().unwrap(),
            container: "e1".to_owned(),
            greeting: "hello".to_owned(),
            user: 7,
            address: Some(IpAddr::from([10, 0, 0, 2])),
            log: Some(log),
        };
        let with_log = labels(true);
        assert_eq!(running(&with_log).sandbox_of("c1").as_ref(), Some(&info));
        let without_log = SandboxInfo { log: None, ..info };
        assert_eq!(running(&labels(false)).sandbox_of("c1").as_ref(), Some(&without_log));
        let never_started = InspectedContainer { started_at_ms: None, is_up: false, ..running(&with_log) };
        assert_eq!(never_started.sandbox_of("c1"), Some(SandboxInfo { address: None, ..without_log }));
    }

    #[test]
    fn replicas_foreign_containers_and_invalid_labels_are_not_sandboxes() {
        for (key, value) in [
            (label::REPLICA_ID, "shop-web-0"),
            (label::CLUSTER_ID, "c2"),
            (label::SANDBOX, "short"),
            (label::SANDBOX_USER, "root"),
        ] {
            let mut changed = labels(true);
            changed.insert(key.to_owned(), value.to_owned());
            assert_eq!(running(&changed).sandbox_of("c1"), None, "{key}");
        }
    }
}
