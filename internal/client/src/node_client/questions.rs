//! Calls other nodes with single questions about themselves or the cluster.

use std::time::Duration;

use jaco_proto::v1;
use jaco_types::NodeId;

use super::{NodeCallError, NodeClient, within};

impl NodeClient {
    /// The status of another node's daemon.
    pub async fn node_status(
        &self,
        node: NodeId,
        address: &str,
        deadline: Duration,
    ) -> Result<v1::NodeStatusResponse, NodeCallError> {
        let mut client = self.client(node, address)?;
        within(address, deadline, client.node_status(v1::NodeStatusRequest::default())).await
    }

    /// Changes the log level of another node's daemon.
    pub async fn set_log_level(
        &self,
        node: NodeId,
        address: &str,
        request: v1::NodeLogLevelRequest,
        deadline: Duration,
    ) -> Result<v1::SetLogLevelResponse, NodeCallError> {
        let mut client = self.client(node, address)?;
        within(address, deadline, client.set_log_level(request)).await
    }

    /// The latest health checks, attempts and pulls of another node's replicas.
    pub async fn replicas(
        &self,
        node: NodeId,
        address: &str,
        deadline: Duration,
    ) -> Result<v1::NodeReplicasResponse, NodeCallError> {
        let mut client = self.client(node, address)?;
        within(address, deadline, client.replicas(v1::NodeReplicasRequest {})).await
    }

    /// The resources that another node and its containers use now.
    pub async fn measure_usage(
        &self,
        node: NodeId,
        address: &str,
        deadline: Duration,
    ) -> Result<v1::MeasureUsageResponse, NodeCallError> {
        let mut client = self.client(node, address)?;
        within(address, deadline, client.measure_usage(v1::MeasureUsageRequest {})).await
    }

    /// Waits until the ingress of another node has nothing in flight to a container of this node.
    pub async fn withdraw(
        &self,
        node: NodeId,
        address: &str,
        container_id: String,
        limit: Duration,
    ) -> Result<v1::WithdrawResponse, NodeCallError> {
        let mut client = self.client(node, address)?;
        let limit_ms = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX);
        within(address, limit, client.withdraw(v1::WithdrawRequest { container_id, limit_ms })).await
    }

    /// Waits until the ingress of another node has applied this log index.
    pub async fn routes_applied(
        &self,
        node: NodeId,
        address: &str,
        index: u64,
        limit: Duration,
    ) -> Result<v1::RoutesAppliedResponse, NodeCallError> {
        let mut client = self.client(node, address)?;
        within(address, limit, client.routes_applied(v1::RoutesAppliedRequest { index })).await
    }

    /// Has another node try an address from one of its containers.
    pub async fn try_connection(
        &self,
        node: NodeId,
        address: &str,
        request: v1::TryConnectionRequest,
        deadline: Duration,
    ) -> Result<v1::TryConnectionResponse, NodeCallError> {
        let mut client = self.client(node, address)?;
        within(address, deadline, client.try_connection(request)).await
    }

    /// Files that help to find a fault of another node.
    pub async fn diagnose(
        &self,
        node: NodeId,
        address: &str,
        deadline: Duration,
    ) -> Result<v1::DiagnoseResponse, NodeCallError> {
        let mut client = self.client(node, address)?;
        within(address, deadline, client.diagnose(v1::DiagnoseRequest::default())).await
    }

    /// Asks another node to sign a new certificate for this node. `address` is its API port, which accepts expired certificates too.
    pub async fn sign(
        &self,
        node: NodeId,
        address: &str,
        request: v1::SignNodeCertRequest,
        deadline: Duration,
    ) -> Result<v1::SignNodeCertResponse, NodeCallError> {
        let mut client = self.client(node, address)?;
        within(address, deadline, client.sign_node_cert(request)).await
    }

    /// Asks the leader to admit a joining node.
    pub async fn admit(
        &self,
        leader: NodeId,
        address: &str,
        request: v1::JoinRequest,
        deadline: Duration,
    ) -> Result<v1::JoinResponse, NodeCallError> {
        let mut client = self.client(leader, address)?;
        within(address, deadline, client.admit(request)).await
    }

    /// Asks a node whether a third node belongs to the cluster.
    pub async fn confirm_node(
        &self,
        node: NodeId,
        address: &str,
        request: v1::ConfirmNodeRequest,
        deadline: Duration,
    ) -> Result<v1::ConfirmNodeResponse, NodeCallError> {
        let mut client = self.client(node, address)?;
        within(address, deadline, client.confirm_node(request)).await
    }
}
