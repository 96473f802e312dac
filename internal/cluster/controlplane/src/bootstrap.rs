//! Initializes a new cluster on this machine (`jaco cluster init`), or joins an existing one (`jaco node join`).
//!
//! Keys and certificates are written to disk before the first transaction is committed, so running an interrupted init
//! again completes it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jaco_client::{Deadline, Server};
use jaco_consensus::{InitializeError, Phase, ReplicatedStore};
use jaco_identity::{
    Authority, Certificate, CertificateRequest, EncryptionPublicKey, JoinRecord, JoinToken, JoinedNode, NodeDirectory,
    RequestNames, TokenHash,
};
use jaco_proto::v1;
use jaco_scheduler::intent::{self, InitialCredentials, NewToken};
use jaco_state::{Clock, Store, Transaction};
use jaco_types::{ClusterMeta, Node, NodeId, OperatorName, RecoveryRecipient, Role, UserError};

use crate::encryption::first_data_key;
use crate::error::{ClusterError, InternalError, Step};
use crate::signing::{sign_node, sign_operator};

/// Name of the first operator.
const BOOTSTRAP_OPERATOR: &str = "bootstrap";
/// Join timeout. It allows for a leader election in the cluster.
const JOIN_TIMEOUT: Duration = Duration::from_secs(45);

/// A machine that can become a node.
#[derive(Clone)]
pub struct JoiningMachine {
    /// The machine's store, which does not belong to a cluster yet.
    pub store: ReplicatedStore,
    /// Where keys and certificates are stored.
    pub data_dir: PathBuf,
    /// The machine's node record, without keys. The join time is set during init or join.
    pub node: Node,
    /// Settings for a new cluster. Its IDs and timestamps are set during init.
    pub cluster: ClusterMeta,
    /// ACME settings for a new cluster.
    pub acme: jaco_types::AcmeSettings,
    /// The IP ranges that the machine routes to other networks.
    pub host_routes: Vec<ipnet::Ipv4Net>,
    /// Validity period of the node certificate.
    pub certificate_validity: Duration,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
}

fn invalid(field: &'static str, reason: impl std::fmt::Display) -> ClusterError {
    ClusterError::InvalidField { field, reason: reason.to_string() }
}

/// The cluster that this machine has joined.
struct JoinedCluster {
    cluster_id: String,
    incarnation: u64,
    /// The nodes that joined earlier.
    nodes: Vec<JoinedNode>,
    serves_ipv6: bool,
    is_worker: bool,
}

/// A cluster's first transaction, and the response to return once it is committed.
struct Prepared {
    meta: ClusterMeta,
    transaction: Transaction,
    response: v1::InitResponse,
}

impl JoiningMachine {
    /// Initializes a cluster with this machine as its first node. The daemon must recreate its components afterward.
    ///
    /// # Errors
    /// `cluster_already_initialized`; `validation_failed` for an invalid request; `internal` for disk errors.
    pub async fn init_cluster(&self, request: v1::InitRequest, actor: &str) -> Result<v1::InitResponse, UserError> {
        let (this, owned_actor) = (self.clone(), actor.to_owned());
        // Writes and syncs files.
        let prepared = tokio::task::spawn_blocking(move || this.prepare(&request, &owned_actor)).await;
        let prepared = prepared.map_err(|error| Step::Init.failed(error))??;
        let committed = self.store.initialize(prepared.meta, prepared.transaction).await;
        committed.map_err(|error: InitializeError| error.user_error())?;
        Ok(prepared.response)
    }

    /// Joins the cluster that issued the token. The daemon must recreate its components afterward.
    ///
    /// # Errors
    /// Any error that the cluster returns; `cluster_already_initialized` if the machine is already a node; `internal`
    /// for disk errors.
    pub async fn join(&self, request: v1::NodeJoinRequest) -> Result<v1::NodeJoinResponse, UserError> {
        let token = JoinToken::parse(&request.token).map_err(|error| error.user_error())?;
        let name = Some(request.server_name.as_str()).filter(|name| !name.is_empty());
        let peer = Server::new(&request.peer, name)?;
        let this = self.clone();
        let join = tokio::task::spawn_blocking(move || this.join_request()).await;
        let join = join.map_err(|error| Step::Join.failed(error))??;
        let (response, authority) = jaco_client::join(&peer, &token, join, Deadline::after(JOIN_TIMEOUT)).await?;
        let (cluster_id, is_worker) = (response.cluster_id.clone(), response.is_worker);
        let this = self.clone();
        let accepted = tokio::task::spawn_blocking(move || this.store_join_response(response, &authority)).await;
        accepted.map_err(|error| Step::Join.failed(error))??;
        Ok(v1::NodeJoinResponse {
            cluster_id,
            hostname: self.node.hostname.to_string(),
            address_note: String::new(),
            is_worker,
        })
    }

    /// Generates the keys and records of a new cluster, and writes this node's files.
    fn prepare(&self, request: &v1::InitRequest, actor: &str) -> Result<Prepared, UserError> {
        self.check_not_in_cluster()?;
        jaco_types::ranges::check_host_routes(&self.cluster, &self.host_routes)?;
        let recovery: EncryptionPublicKey =
            request.recovery_public_key.parse().map_err(|error| invalid("recovery_public_key", error))?;
        let now_ms = self.clock.now_ms();
        let directory = self.directory()?;
        let encryption_key = directory.encryption_key().map_err(|error| Step::EncryptionKey.failed(error))?;
        let key = directory.pending_key().map_err(|error| Step::NodeKey.failed(error))?;
        let meta = self.cluster_record(&request.name, now_ms);
        let authority = Authority::generate(&meta.cluster_id, now_ms).map_err(|error| Step::CreateCa.failed(error))?;
        let node = Node {
            public_keys: vec![key.public_key().to_string()],
            seal_key: encryption_key.public().to_string(),
            ..self.local_node_record(now_ms)
        };
        let csr = CertificateRequest::new(&key, &RequestNames::default())
            .map_err(|error| Step::CertificateRequest.failed(error))?;
        let certificate = sign_node(&authority, &csr, &node, meta.incarnation, (now_ms, self.certificate_validity))?;
        let (data_key, authority_key) =
            first_data_key(&meta, &authority, node.id, &encryption_key.public(), &recovery)?;
        let (operator, operator_certificate) = first_operator(request, &authority, now_ms)?;
        let mut transaction = intent::init(&self.store.view(), meta.clone(), node, actor)?;
        let credentials = InitialCredentials {
            ca_certificate: authority.certificate().to_pem(),
            ca_key: authority_key,
            data_key,
            recovery: RecoveryRecipient::new(recovery),
            operator,
        };
        intent::add_initial_credentials(&mut transaction, credentials, now_ms);
        if meta.has_https() {
            transaction.put(self.acme.clone());
        }
        let cluster = JoinedCluster {
            cluster_id: meta.cluster_id.clone(),
            incarnation: meta.incarnation,
            nodes: Vec::new(),
            serves_ipv6: meta.serves_ipv6,
            is_worker: false,
        };
        self.install(&directory, &certificate, authority.certificate(), cluster)?;
        let response = v1::InitResponse {
            cluster_id: meta.cluster_id.clone(),
            cluster_name: meta.name.clone(),
            ca_fingerprint: authority.fingerprint().to_string(),
            ca_certificate: authority.certificate().to_pem(),
            operator_certificate,
            grpc_address: self.node.grpc_address.clone(),
            address_note: String::new(),
        };
        Ok(Prepared { meta, transaction, response })
    }

    /// Builds the join request. The token's secret is added only after the peer has been verified.
    fn join_request(&self) -> Result<v1::JoinRequest, UserError> {
        self.check_not_in_cluster()?;
        let directory = self.directory()?;
        let encryption_key = directory.encryption_key().map_err(|error| Step::EncryptionKey.failed(error))?;
        let key = directory.pending_key().map_err(|error| Step::NodeKey.failed(error))?;
        let csr = CertificateRequest::new(&key, &RequestNames::default())
            .map_err(|error| Step::CertificateRequest.failed(error))?;
        let local_node = self.local_node_record(self.clock.now_ms());
        Ok(v1::JoinRequest {
            secret: String::new(),
            certificate_request: csr.der().to_vec(),
            hostname: local_node.hostname.to_string(),
            node_id: local_node.id.0,
            address: local_node.address,
            grpc_address: local_node.grpc_address,
            cluster_address: local_node.cluster_address,
            version: local_node.version,
            feature_level: self.cluster.feature_level,
            seal_key: encryption_key.public().to_string(),
            public_names: local_node.public_names.into_iter().map(String::from).collect(),
            host_routes: self.host_routes.iter().map(ToString::to_string).collect(),
        })
    }

    /// Stores the certificate and the node list from the join response.
    fn store_join_response(&self, response: v1::JoinResponse, authority: &Certificate) -> Result<(), UserError> {
        let certificate =
            Certificate::from_pem(&response.certificate).map_err(|error| Step::JoinResponse.failed(error))?;
        let nodes = response.nodes.into_iter().map(|node| JoinedNode {
            node_id: NodeId(node.node_id),
            public_keys: node.public_keys,
            address: node.cluster_address,
        });
        let nodes = nodes.collect();
        let cluster = JoinedCluster {
            cluster_id: response.cluster_id,
            incarnation: response.incarnation,
            nodes,
            serves_ipv6: response.serves_ipv6,
            is_worker: response.is_worker,
        };
        Ok(self.install(&self.directory()?, &certificate, authority, cluster)?)
    }

    fn install(
        &self,
        directory: &NodeDirectory,
        certificate: &Certificate,
        authority: &Certificate,
        cluster: JoinedCluster,
    ) -> Result<(), InternalError> {
        let failed = |error| Step::StoreCertificate.failed(error);
        directory.install(certificate, authority).map_err(failed)?;
        let record = JoinRecord {
            cluster_id: cluster.cluster_id,
            node_id: self.store.node_id(),
            hostname: self.node.hostname.clone(),
            incarnation: cluster.incarnation,
            ca_fingerprint: authority.fingerprint().to_string(),
            peers: cluster.nodes.iter().map(|node| node.address.clone()).collect(),
            nodes: cluster.nodes,
            serves_ipv6: cluster.serves_ipv6,
            is_worker: cluster.is_worker,
        };
        directory.write_join(&record).map_err(failed)
    }

    fn check_not_in_cluster(&self) -> Result<(), UserError> {
        let join_record = self.directory()?.read_join().map_err(|error| Step::JoinRecord.failed(error))?;
        let has_joined = join_record.is_some_and(|record| !record.peers.is_empty());
        if has_joined || self.store.phase() == Phase::InCluster {
            return Err(ClusterError::AlreadyInCluster.into());
        }
        Ok(())
    }

    fn directory(&self) -> Result<NodeDirectory, InternalError> {
        NodeDirectory::open(&self.data_dir).map_err(|error| Step::NodeDirectory.failed(error))
    }

    fn cluster_record(&self, name: &str, now_ms: u64) -> ClusterMeta {
        let cluster_id = uuid::Uuid::new_v4().to_string();
        ClusterMeta {
            name: if name.is_empty() { cluster_id.clone() } else { name.to_owned() },
            cluster_id,
            incarnation: self.store.incarnation(),
            created_at_ms: now_ms,
            ..self.cluster.clone()
        }
    }

    fn local_node_record(&self, now_ms: u64) -> Node {
        Node { id: self.store.node_id(), joined_at_ms: now_ms, ..self.node.clone() }
    }
}

/// Returns the first operator's token and certificate, each only if requested.
fn first_operator(
    request: &v1::InitRequest,
    authority: &Authority,
    now_ms: u64,
) -> Result<(Option<NewToken>, String), UserError> {
    if request.operator_token_hash.is_empty() {
        return Ok((None, String::new()));
    }
    let hash: TokenHash = request.operator_token_hash.parse().map_err(|error| invalid("operator_token_hash", error))?;
    let identity = OperatorName::new(BOOTSTRAP_OPERATOR).map_err(|error| Step::FirstOperator.failed(error))?;
    let mut operator = NewToken {
        identity,
        hash: hash.to_string(),
        role: Role::Admin,
        allows_privileged: false,
        deployments: Default::default(),
        certificate_keys: Default::default(),
    };
    if request.operator_certificate_request.is_empty() {
        return Ok((Some(operator), String::new()));
    }
    let csr =
        CertificateRequest::from_der(&request.operator_certificate_request).map_err(|error| error.user_error())?;
    operator.certificate_keys.insert(csr.public_key().to_string());
    let certificate = sign_operator(authority, &csr, &operator, now_ms)?;
    Ok((Some(operator), certificate.to_pem()))
}
