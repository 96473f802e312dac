//! Implements `node promote`, `node demote` and `node ingress`.

use clap::ValueEnum;
use jaco_proto::v1::node_update_request::Change;
use jaco_proto::v1::{NodeListRequest, NodeRole, NodeUpdateRequest};

use crate::command::NORMAL_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::facts::NamedNode;
use crate::view::simple::Sentence;

/// The argument of `node ingress`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Switch {
    /// Serve the routes and all published ports.
    On,
    /// Serve only the published ports of the node's own replicas.
    Off,
}

pub(super) async fn promote(hostname: &str, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let text = format!("Node {hostname} is a manager. It receives the cluster state and all keys.");
    update(hostname, Change::Role(NodeRole::Manager.into()), text, invocation).await
}

pub(super) async fn demote(hostname: &str, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let listing =
        invocation.connect().await?.node_list(NodeListRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?;
    if listing.nodes.iter().any(|node| node.hostname == hostname && node.role() == NodeRole::Worker) {
        let text = format!("Node {hostname} is already a worker.");
        return update(hostname, Change::Role(NodeRole::Worker.into()), text, invocation).await;
    }
    // A node that demotes itself responds before it has left the Raft group.
    let text = format!(
        "Node {hostname} is demoted once `jaco node list` shows it as a worker, and the data key is then replaced. It \
         serves routes only with `jaco node ingress {hostname} on`. It has had every key of the cluster. Before you \
         treat the node as untrusted, also:\n  \
         - replace the cluster CA with `jaco cluster rotate-ca`\n  \
         - change all secrets, registry passwords and TLS keys\n  \
         - change the credentials for DNS, alerts, Git and single sign-on\n  \
         - run `jaco cluster rotate-recovery-key`, then `jaco backup init` with a new repository and new credentials"
    );
    update(hostname, Change::Role(NodeRole::Worker.into()), text, invocation).await
}

pub(super) async fn set_ingress(hostname: &str, setting: Switch, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let text = match setting {
        Switch::On => {
            format!("Node {hostname} serves the ingress. It receives the TLS keys, and can reach every container.")
        }
        Switch::Off => {
            format!("As a worker, {hostname} does not serve the ingress. Replace the TLS keys that it has had.")
        }
    };
    update(hostname, Change::Ingress(setting == Switch::On), text, invocation).await
}

async fn update(hostname: &str, change: Change, text: String, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let request = NodeUpdateRequest { hostname: hostname.to_owned(), request_id: None, change: Some(change) };
    let response = invocation.connect().await?.node_update(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    invocation.printer().show(&Sentence::new(text, hostname, &NamedNode { hostname: response.hostname }))
}
