//! Formats the output of `node list`, `join`, `issue-join-token`, `drain`, `uncordon` and `remove`.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_types::{NodeState, UserError};
use serde::Serialize;

use super::cluster::NodeView;
use super::{explain, pairs, upper};
use crate::printable::Printable;
use crate::screen::Screen;
use crate::table::Table;
use crate::text::{one_line, timestamp};

/// The nodes of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeList {
    pub nodes: Vec<NodeView>,
}

impl TryFrom<v1::NodeListResponse> for NodeList {
    type Error = UserError;

    fn try_from(wire: v1::NodeListResponse) -> Result<Self, UserError> {
        Ok(NodeList { nodes: super::cluster::nodes(wire.nodes)? })
    }
}

impl Printable for NodeList {
    fn table(&self) -> String {
        let row = |node: &NodeView| {
            let cells = [
                one_line(&node.hostname),
                one_line(&node.address),
                format!("NODE_STATUS_{}", upper(node.status.as_str())),
                node.role_column(),
                one_line(&node.version),
            ];
            cells.join("\t") + "\n"
        };
        self.nodes.iter().map(row).collect()
    }

    fn on_screen(&self, screen: &Screen) -> String {
        let mut table = Table::new(&["NODE", "STATUS", "ROLE", "ADDRESS", "VERSION"]);
        let mut nodes: Vec<&NodeView> = self.nodes.iter().collect();
        nodes.sort_by_key(|node| node.status == NodeState::Ready);
        for node in &nodes {
            let status = upper(node.status.as_str());
            let suffrage = node.role_column();
            table.row([node.hostname.clone(), status, suffrage, node.address.clone(), node.version.clone()]);
        }
        let nodes_with_details = nodes.iter().filter(|node| !node.status_details.is_empty());
        let details = nodes_with_details.map(|node| {
            let text = format!("{}: {}", node.hostname, pairs(&node.status_details));
            explain::status_paragraph(node.status != NodeState::Ready, &text, Some(screen))
        });
        std::iter::once(table.fit(screen)).chain(details).collect()
    }

    fn quiet(&self) -> String {
        self.nodes.iter().map(|node| format!("{}\n", one_line(&node.hostname))).collect()
    }
}

/// A new join token.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub struct JoinToken {
    pub token: String,
    pub expires_at: String,
    pub peer_addrs: Vec<String>,
    pub ca_fingerprint: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_cert: Option<String>,
    /// Whether the printed join command starts with `sudo`. False for root on a host without `sudo`.
    #[serde(skip)]
    pub needs_sudo: bool,
}

impl JoinToken {
    /// Creates the view from the response and the client-generated token.
    pub fn new(token: String, wire: v1::IssueJoinTokenResponse, show_ca: bool) -> Self {
        JoinToken {
            token,
            expires_at: timestamp(wire.expires_at_ms),
            peer_addrs: wire.peer_addrs,
            ca_fingerprint: wire.ca_fingerprint,
            ca_cert: show_ca.then_some(wire.ca_certificate),
            needs_sudo: true,
        }
    }
}

impl Printable for JoinToken {
    fn table(&self) -> String {
        let peer = self.peer_addrs.first().map_or("<host:port of a member>", String::as_str);
        let sudo = if self.needs_sudo { "sudo " } else { "" };
        let text = format!(
            "Run this as root on the joining machine. The token can be used once, until {}:\n  {sudo}jaco node join \
             --peer={peer} --token={}\n",
            self.expires_at, self.token
        );
        match &self.ca_cert {
            Some(pem) => format!("{text}\n{}\n", pem.trim_end()),
            None => text,
        }
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.token)
    }
}

/// A node that has joined.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Joined {
    pub cluster_id: String,
    pub hostname: String,
    pub status: NodeState,
    pub systemd_enabled: bool,
    /// Why the node cannot reach the other nodes over the WireGuard mesh.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mesh_problem: Option<String>,
    /// A sentence that reports the state of the daemon's systemd unit.
    #[serde(skip)]
    pub unit: String,
}

impl Printable for Joined {
    fn table(&self) -> String {
        format!("Joined cluster.\n{}\n", self.unit)
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.cluster_id)
    }
}

/// A rescheduled replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Migrated {
    pub replica_id: String,
    pub from: String,
    pub to: String,
}

impl From<v1::MigratedReplica> for Migrated {
    fn from(wire: v1::MigratedReplica) -> Self {
        Migrated { replica_id: wire.replica_id, from: wire.from, to: wire.to }
    }
}

fn migration_lines(migrated: &[Migrated], dropped: &[String]) -> String {
    let migrated_line = |row: &Migrated| one_line(&format!("  {} -> {}", row.replica_id, row.to)) + "\n";
    let dropped_line = |id: &String| one_line(&format!("  {id} dropped")) + "\n";
    migrated.iter().map(migrated_line).chain(dropped.iter().map(dropped_line)).collect()
}

/// The result of `node remove`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Removed {
    pub hostname: String,
    /// Whether the node has already left the cluster.
    pub removed: bool,
    pub forced: bool,
    pub migrated: Vec<Migrated>,
    pub dropped: Vec<String>,
}

impl Removed {
    /// Creates the view from the last progress report, which is `None` if the command did not wait.
    pub fn new(hostname: String, forced: bool, progress: Option<v1::NodeProgressResponse>) -> Self {
        let removed = progress.is_some();
        let progress = progress.unwrap_or_default();
        let migrated = progress.migrated.into_iter().map(Migrated::from).collect();
        Removed { hostname, removed, forced, migrated, dropped: progress.dropped }
    }
}

impl Printable for Removed {
    fn table(&self) -> String {
        let verb = if self.removed { "Removed" } else { "Removing" };
        format!("{verb} node {}\n{}", self.hostname, migration_lines(&self.migrated, &self.dropped))
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.hostname)
    }
}

/// The result of `node drain`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Drained {
    pub hostname: String,
    /// Whether no replica is left on the node.
    pub drained: bool,
    /// The replicas that cannot be rescheduled, with the reason.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub staying: BTreeMap<String, String>,
    /// After `--force`: the volumes that remain on the node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept_volumes: Vec<String>,
    pub migrated: Vec<Migrated>,
    pub dropped: Vec<String>,
}

impl Drained {
    /// Creates the view from the last progress report, which is `None` if the command did not wait.
    pub fn new(hostname: String, progress: Option<v1::NodeProgressResponse>) -> Self {
        let drained = progress.as_ref().is_some_and(|progress| progress.staying.is_empty());
        let progress = progress.unwrap_or_default();
        let migrated = progress.migrated.into_iter().map(Migrated::from).collect();
        Drained {
            hostname,
            drained,
            staying: progress.staying,
            kept_volumes: Vec::new(),
            migrated,
            dropped: progress.dropped,
        }
    }
}

impl Printable for Drained {
    fn table(&self) -> String {
        let verb = if self.drained {
            "Drained"
        } else if self.staying.is_empty() {
            "Draining"
        } else {
            "Partially drained"
        };
        let staying = self.staying.iter().map(|(id, reason)| format!("  {id} stays: {reason}\n"));
        let remaining: String = staying
            .chain(
                self.kept_volumes.iter().map(|volume| format!("  volume {volume} stays on the node, with its data\n")),
            )
            .collect();
        format!("{verb} node {}\n{}{remaining}", self.hostname, migration_lines(&self.migrated, &self.dropped))
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.hostname)
    }
}

/// The result of `node uncordon`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Uncordoned {
    pub hostname: String,
    pub schedulable: bool,
}

impl Printable for Uncordoned {
    fn table(&self) -> String {
        format!("Node {} accepts new replicas again\n", self.hostname)
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.hostname)
    }
}
