//! Defines the *subjects* (nodes, services, volumes and routes) that have a usage history, and their metrics.

/// The kinds of subjects, in response order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Node,
    Service,
    Volume,
    Route,
}

pub(crate) const ENGINE_DISK: &str = "engine_disk_bytes";
pub(crate) const REQUESTS: &str = "requests_per_second";
pub(crate) const LATENCY: &str = "latency_seconds";

impl Kind {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Kind::Node => "node",
            Kind::Service => "service",
            Kind::Volume => "volume",
            Kind::Route => "route",
        }
    }

    pub(crate) fn parse(text: &str) -> Option<Kind> {
        [Kind::Node, Kind::Service, Kind::Volume, Kind::Route].into_iter().find(|kind| kind.as_str() == text)
    }

    /// Returns the names of this kind's metrics, in the order in which each time step stores their values.
    ///
    /// `processors` is the CPU usage in cores. The received, sent, read and written rates are in bytes per second.
    pub(crate) fn quantities(self) -> &'static [&'static str] {
        match self {
            Kind::Node => {
                &["processors", "memory_bytes", "received_per_second", "sent_per_second", "disk_bytes", ENGINE_DISK]
            }
            Kind::Service => &[
                "processors",
                "memory_bytes",
                "received_per_second",
                "sent_per_second",
                "read_per_second",
                "written_per_second",
            ],
            Kind::Volume => &["disk_bytes"],
            Kind::Route => &[REQUESTS, "errors_per_second", LATENCY],
        }
    }
}

/// A node, service, volume or route that has a usage history.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject {
    pub(crate) kind: Kind,
    /// Empty for the node.
    pub(crate) deployment: String,
    /// Empty for the node and for a volume.
    pub(crate) service: String,
    /// The user-facing name. Empty for the node, which may be renamed.
    pub(crate) name: String,
}

impl Subject {
    pub(crate) const NODE: Subject =
        Subject { kind: Kind::Node, deployment: String::new(), service: String::new(), name: String::new() };

    /// Returns the text in the header of the subject's file.
    pub(crate) fn to_text(&self) -> String {
        format!("{} {} {} {}", self.kind.as_str(), self.deployment, self.service, self.name)
    }

    pub(crate) fn from_text(text: &str) -> Option<Subject> {
        let [kind, deployment, service, name] = Vec::from_iter(text.splitn(4, ' ')).try_into().ok()?;
        Some(Subject {
            kind: Kind::parse(kind)?,
            deployment: deployment.into(),
            service: service.into(),
            name: name.into(),
        })
    }
}
