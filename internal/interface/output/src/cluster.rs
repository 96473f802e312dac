//! Formats the output of `cluster status`.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_types::{NodeRole, NodeState, StoreUsage, UserError};
use serde::Serialize;

use super::{node_state, out_of_range, pairs, upper};
use crate::printable::Printable;
use crate::text::{natural, timestamp};

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeView {
    pub hostname: String,
    pub address: String,
    pub grpc_address: String,
    pub status: NodeState,
    pub suffrage: &'static str,
    pub role: NodeRole,
    pub ingress: bool,
    pub version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_seen_at: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub status_details: BTreeMap<String, String>,
}

impl NodeView {
    /// Returns a manager's suffrage, or that the node is a worker.
    pub(crate) fn role_column(&self) -> String {
        match (self.role, self.ingress) {
            (NodeRole::Manager, _) => upper(self.suffrage),
            (NodeRole::Worker, false) => "WORKER".to_owned(),
            (NodeRole::Worker, true) => "WORKER+INGRESS".to_owned(),
        }
    }
}

impl TryFrom<v1::NodeInfo> for NodeView {
    type Error = UserError;

    fn try_from(wire: v1::NodeInfo) -> Result<Self, UserError> {
        // An older daemon has only managers.
        let role = NodeRole::try_from(wire.role()).unwrap_or_default();
        Ok(NodeView {
            role,
            ingress: wire.serves_ingress || role == NodeRole::Manager,
            status: node_state(wire.status)?,
            suffrage: suffrage(wire.suffrage)?,
            hostname: wire.hostname,
            address: wire.address,
            grpc_address: wire.grpc_address,
            version: wire.version,
            last_seen_at: wire.last_seen_at_ms.map(timestamp),
            status_details: wire.status_details,
        })
    }
}

/// Converts the nodes and sorts them in natural order: `n2` before `n10`.
pub fn nodes(wire: Vec<v1::NodeInfo>) -> Result<Vec<NodeView>, UserError> {
    let mut nodes = wire.into_iter().map(NodeView::try_from).collect::<Result<Vec<_>, _>>()?;
    nodes.sort_by(|a, b| natural(&a.hostname, &b.hostname));
    Ok(nodes)
}

/// The cluster status. `initialized` is false if the node is not in a cluster yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Cluster {
    pub initialized: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_addr: Option<String>,
    pub raft_index: u64,
    pub quorum: bool,
    pub nodes: Vec<NodeView>,
    /// 0 in a response from an older daemon.
    #[serde(skip_serializing_if = "is_zero")]
    pub feature_level: u32,
    /// Whether a CA rotation is in progress.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub authority_changing: bool,
    /// The unreachable nodes that the rotation is waiting for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub authority_waits_for: Vec<String>,
    /// 0 in a response from an older daemon, like `store_quota_bytes`.
    #[serde(skip_serializing_if = "is_zero")]
    pub store_bytes: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub store_quota_bytes: u64,
}

fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Cluster {
    /// Returns the progress of a CA rotation; empty if there is none.
    fn ca_rotation_status(&self) -> String {
        match (self.authority_changing, self.authority_waits_for.as_slice()) {
            (false, _) => String::new(),
            (true, []) => "Certificate authority: rotation in progress\n".to_owned(),
            (true, nodes) => format!(
                "Certificate authority: rotation is waiting for {}\n  to continue without these nodes, which must \
                 then join again:\n  jaco cluster rotate-ca --drop-old --yes\n",
                nodes.join(", ")
            ),
        }
    }
}

impl TryFrom<v1::ClusterStatusResponse> for Cluster {
    type Error = UserError;

    fn try_from(wire: v1::ClusterStatusResponse) -> Result<Self, UserError> {
        Ok(Cluster {
            initialized: wire.initialized,
            cluster_id: wire.cluster_id,
            cluster_name: wire.cluster_name,
            leader: wire.leader,
            leader_addr: wire.leader_addr,
            raft_index: wire.raft_index,
            quorum: wire.quorum,
            nodes: nodes(wire.nodes)?,
            feature_level: wire.feature_level,
            authority_changing: wire.authority_changing,
            authority_waits_for: wire.authority_waits_for,
            store_bytes: wire.store_bytes,
            store_quota_bytes: wire.store_quota_bytes,
        })
    }
}

fn suffrage(value: i32) -> Result<&'static str, UserError> {
    match v1::Suffrage::try_from(value) {
        Ok(v1::Suffrage::Voter) => Ok("voter"),
        Ok(v1::Suffrage::Nonvoter) => Ok("nonvoter"),
        Ok(v1::Suffrage::Unknown) => Ok("unknown"),
        Ok(v1::Suffrage::Unspecified) | Err(_) => Err(out_of_range("suffrage", value)),
    }
}

impl Printable for Cluster {
    fn table(&self) -> String {
        if !self.initialized {
            return "Status:    uninitialized\n\nThis node is not in a cluster yet. To create one:\n  sudo jaco \
                    cluster init\nTo join one, run the command that `jaco node issue-join-token` prints on a \
                    member.\n"
                .to_owned();
        }
        let leader = match (&self.leader, &self.leader_addr) {
            (Some(leader), Some(address)) => format!("{leader} ({address})"),
            (Some(leader), None) => leader.clone(),
            (None, _) => "none".to_owned(),
        };
        let level = match self.feature_level {
            0 => String::new(),
            level => format!("Feature level: {level}\n"),
        };
        let store = StoreUsage { bytes: self.store_bytes, quota: self.store_quota_bytes };
        let warning = if store.is_nearly_full() {
            format!(
                "Warning:   the cluster state is near its quota: {store}. At 100 %, applies are rejected; delete \
                 unused deployments, or raise store_quota in jacod.yaml\n"
            )
        } else {
            String::new()
        };
        let mut text = format!(
            "Status:    {}\nCluster:   {} ({})\nLeader:    {leader}\nRaft index: {}\n{level}{warning}Nodes ({}):\n",
            if self.quorum { "initialized" } else { "initialized, no quorum" },
            self.cluster_name,
            self.cluster_id,
            self.raft_index,
            self.nodes.len(),
        );
        for node in &self.nodes {
            text += &format!(
                "  - {} @ {} [{}, {}]",
                node.hostname,
                node.address,
                upper(node.status.as_str()),
                node.role_column()
            );
            if !node.status_details.is_empty() {
                text += &format!(" {}", crate::text::one_line(&pairs(&node.status_details)));
            }
            text.push('\n');
        }
        text + &self.ca_rotation_status()
    }

    fn quiet(&self) -> String {
        if self.initialized { format!("{}\n", self.cluster_id) } else { "uninitialized\n".to_owned() }
    }
}
