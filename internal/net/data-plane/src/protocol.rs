//! Defines the messages between the daemon and a data plane process.
//!
//! A new process sends its PID on its standard input, receives [`Setup`] messages there, and responds with a
//! `Result<(), String>`. After that, the daemon opens one connection for each [`Request`], and the response is a
//! `Result<T, String>`. Closing the connection cancels the request.
//!
//! After an upgrade or a rollback, the two sides are different releases. Never rename or remove a message or a field,
//! and give each new field a default. A process rejects an unknown request, and the daemon ignores an unknown event.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use jaco_ingress::{FailedRequest, Table, TableSecrets};
use jaco_network::{DnsUpdate, ResolvedAddresses};
use jaco_types::{NodeId, Protocol};
use serde::{Deserialize, Serialize};

use crate::log::LogRecord;
use crate::sockets::SocketName;

/// The settings that a data plane process keeps for its lifetime. A change starts a new generation.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Settings {
    /// The address that published ports listen on.
    pub port_address: IpAddr,
    /// The addresses whose PROXY headers and `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<IpNet>,
    /// Whether the access log includes query strings.
    pub logs_query: bool,
    /// The size of the access log at which lines are dropped.
    pub max_log_bytes: Option<u64>,
    /// The port of the DNS sockets.
    pub dns_port: u16,
    /// The upstream DNS servers; empty to use the host's.
    pub dns_forwarders: Vec<SocketAddr>,
    /// The timeout for each upstream DNS server.
    pub dns_forwarder_timeout: Duration,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Setup {
    /// Carries the sockets with this name.
    Sockets(SocketName),
    /// The last message. Carries the listener for requests, and then the access log if that is enabled.
    Start { identity: String, settings: Settings, routes: Option<Box<Routes>> },
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Cancels the requests of the previous daemon. The response is a stream of [`Event`]s.
    Attach,
    /// The response is the events up to [`Event::Attached`]. Unlike `Attach`, this consumes no queued event.
    Describe,
    /// The response is the ingress statistics.
    Stats,
    /// Activates a routing table from the cluster state.
    Routes(Box<Routes>),
    /// Carries the UDP and the TCP socket. The response is the [`ResolvedAddresses`].
    Dns(DnsUpdate),
    /// Confirms that the tables are current. The response is the ingress statistics.
    Heartbeat { log_level: String },
    /// Carries the file that replaces the access log.
    AccessLog,
    /// Withdraws a container from routing. The response is the number of requests that are still in flight to it.
    Withdraw { container: String, timeout: Duration },
    /// Closes HTTP connections after their current request, until this request is canceled. There is no response.
    SuspendKeepAlive,
    /// Stops accepting, because a successor is serving. The process exits when its connections have closed.
    Drain,
    /// Exits within a few seconds. There is no response: the connection closes at the exit.
    Stop,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Event {
    /// Carries the sockets with this name, or none if they were closed.
    Sockets(SocketName),
    /// Follows the sockets that the process has when the daemon attaches.
    Attached(Status),
    UnavailablePorts(Vec<((Protocol, u16), String)>),
    Resolved(ResolvedAddresses),
    Failed(Box<FailedRequest>),
    /// Carries a connection with one HTTP request from this client.
    Dashboard(IpAddr),
    /// A request is waiting for a service that is scaled to zero.
    Waiting,
    Log(LogRecord),
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Status {
    /// Identifies the build, the settings and the listeners that the process was started with.
    pub(crate) identity: String,
    pub(crate) is_draining: bool,
    pub(crate) serves_dns: bool,
    /// Whether a daemon is attached, even a hung one.
    pub(crate) has_daemon: bool,
}

/// A routing table, including the fields that its serialized form omits because they must not be cached.
#[derive(Serialize, Deserialize)]
pub(crate) struct Routes {
    table: Arc<Table>,
    abandoned: BTreeMap<NodeId, BTreeSet<String>>,
    is_partitioned: bool,
    secrets: TableSecrets,
}

impl Routes {
    pub(crate) fn of(table: &Arc<Table>) -> Box<Routes> {
        Box::new(Routes {
            table: Arc::clone(table),
            abandoned: table.abandoned.clone(),
            is_partitioned: table.is_cut_off,
            secrets: table.secrets.clone(),
        })
    }

    pub(crate) fn into_table(self) -> Table {
        let Routes { table, abandoned, is_partitioned, secrets } = self;
        Table { abandoned, is_cut_off: is_partitioned, secrets, ..Arc::unwrap_or_clone(table) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These messages replace or stop a process of another release, so their encoding must never change.
    #[test]
    fn the_messages_of_a_handover_keep_their_encoding() {
        let withdraw = Request::Withdraw { container: "c".to_owned(), timeout: Duration::from_secs(2) };
        let heartbeat = Request::Heartbeat { log_level: "info".to_owned() };
        assert_eq!(
            serde_json::json!([Request::Attach, heartbeat, withdraw, Request::Drain, Request::Stop]),
            serde_json::json!([
                "Attach",
                { "Heartbeat": { "log_level": "info" } },
                { "Withdraw": { "container": "c", "timeout": { "secs": 2, "nanos": 0 } } },
                "Drain",
                "Stop",
            ])
        );
        assert_eq!(
            serde_json::json!([Event::Sockets(SocketName::Http), Event::Attached(Status::default())]),
            serde_json::json!([
                { "Sockets": "ingress-http" },
                { "Attached": { "identity": "", "is_draining": false, "serves_dns": false, "has_daemon": false } },
            ])
        );
    }

    #[test]
    fn a_table_arrives_with_the_fields_that_the_cache_omits() {
        let table = Arc::new(Table {
            abandoned: [(NodeId(7), ["c".to_owned()].into())].into(),
            is_cut_off: true,
            secrets: TableSecrets {
                route_options: [("a".to_owned(), Default::default())].into(),
                ..Default::default()
            },
            dashboard: Some("ui.example".to_owned()),
            ..Table::default()
        });
        let json = serde_json::to_string(&Routes::of(&table)).unwrap();
        assert_eq!(serde_json::from_str::<Routes>(&json).unwrap().into_table(), *table);
    }
}
