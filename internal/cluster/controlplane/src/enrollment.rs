//! Manages a cluster's nodes and operators: joins, drains, removals, tokens and certificates.
//!
//! Each change is one transaction, computed by the scheduler's pure [`intent`] functions. This module adds the
//! certificates. Any manager can sign them, because each has a copy of the data key that encrypts the CA key.

use std::sync::Arc;
use std::time::Duration;

use jaco_identity::{Certificate, CertificateRequest, EncryptionPublicKey, JoinedNode};
use jaco_scheduler::intent::{self, Admission, JoiningNode, NewToken, NodeUpdate};
use jaco_state::{Clock, Leadership, ProposeError, RequestId, Retry, Store, Transaction, View, update};
use jaco_types::{Hostname, JoinToken, Node, NodeId, NodeOperationKind, NodeRole, Requester, UserError};
use tokio::time::Instant;

use crate::encryption::Encryption;
use crate::error::{ClusterError, decrypt_error};
use crate::feature_level::PUBLIC_NAMES_LEVEL;
use crate::known_nodes::nodes_for_joiner;
use crate::signing::{NODE_CERTIFICATE_VALIDITY, ca_certificate_pem, sign_node, sign_operator};

/// How long a request waits for a manager to leave the Raft group: less than the client's timeout.
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(20);

/// Manages nodes and operators through this node's store. Cheap to clone.
#[derive(Clone)]
pub struct Enrollment {
    pub(crate) store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    pub(crate) encryption: Encryption,
    /// Validity period of node certificates.
    validity: Duration,
    /// Held during a join. Any two joins conflict, so most of a large batch would otherwise run out of attempts.
    joining: Arc<tokio::sync::Mutex<()>>,
}

/// A machine's request to join the cluster.
#[derive(Debug, Clone)]
pub struct JoinRequest {
    /// SHA-256 of the token's secret, in lowercase hex.
    pub token_hash: String,
    /// The machine's CSR.
    pub csr: CertificateRequest,
    /// The node record. Its public keys are replaced by those in `csr` and `encryption_key`.
    pub node: Node,
    /// Highest feature level that the machine supports.
    pub feature_level: u32,
    /// The public key with which the machine's data key copies are encrypted.
    pub encryption_key: EncryptionPublicKey,
    /// The IP ranges that the machine already routes to other networks.
    pub host_routes: Vec<ipnet::Ipv4Net>,
}

/// The response to a successful join.
#[derive(Debug, Clone)]
pub struct Joined {
    /// UUID of the cluster.
    pub cluster_id: String,
    /// The cluster's incarnation ID, which changes with each restore or recovery.
    pub incarnation: u64,
    /// The PEM-encoded node certificate.
    pub certificate: String,
    /// The PEM-encoded CA certificate.
    pub ca_certificate: String,
    /// The other nodes.
    pub nodes: Vec<JoinedNode>,
    /// See [`jaco_types::ClusterMeta::serves_ipv6`].
    pub serves_ipv6: bool,
    /// Whether the node is a worker.
    pub is_worker: bool,
}

impl Enrollment {
    /// Creates an instance that signs with the CA key, which it decrypts from the cluster state.
    pub fn new(store: Arc<dyn Store>, clock: Arc<dyn Clock>, encryption: Encryption) -> Self {
        Enrollment { store, clock, encryption, validity: NODE_CERTIFICATE_VALIDITY, joining: Arc::default() }
    }

    /// Overrides [`NODE_CERTIFICATE_VALIDITY`], so that a test can observe many renewals.
    #[must_use]
    pub fn with_certificate_validity(self, validity: Duration) -> Self {
        Enrollment { validity, ..self }
    }

    /// Returns the validity period of node certificates.
    pub fn certificate_validity(&self) -> Duration {
        self.validity
    }

    /// Admits a node: consumes the token and writes the node's records in one transaction. Retrying with the same token
    /// and key returns the same response.
    ///
    /// # Errors
    /// `version_incompatible` if the node does not support the cluster's feature level, those of [`intent::admit`],
    /// `csr_invalid`, and write errors. Only the leader commits a join: a follower runs the same checks, and then
    /// returns `no_leader`.
    pub async fn join(&self, mut join: JoinRequest) -> Result<Joined, UserError> {
        let public_key = join.csr.public_key().to_string();
        join.node.public_keys = vec![public_key];
        join.node.seal_key = join.encryption_key.to_string();
        join.node.joined_at_ms = self.clock.now_ms();
        // Drop the node's `public_names` below the feature level that stores them. Once the cluster reaches that level,
        // the leader adds them from the node's heartbeat session.
        if self.store.view().cluster().is_none_or(|cluster| cluster.feature_level < PUBLIC_NAMES_LEVEL) {
            join.node.public_names.clear();
        }
        let (mut certificate, join_token) = (String::new(), join.token_hash.clone());
        let plan = |view: &View| {
            join.node.role = view.get::<JoinToken>(&join.token_hash).map(|token| token.role).unwrap_or_default();
            let joining = JoiningNode { token_hash: join.token_hash.clone(), node: join.node.clone() };
            check_feature_level(view, &join)?;
            match intent::admit(view, &joining, self.clock.now_ms())? {
                Admission::AlreadyJoined(joiner) => {
                    certificate = joiner.certificate;
                    Ok(None)
                }
                Admission::New => {
                    if let Some(cluster) = view.cluster() {
                        jaco_types::ranges::check_host_routes(cluster, &join.host_routes)?;
                    }
                    let Leadership::Leader { term } = self.store.leadership() else {
                        return Err(ProposeError::NoLeader.user_error());
                    };
                    certificate = self.sign_certificate(view, &join.csr, &join.node)?.to_pem();
                    let copies = match join.node.role {
                        NodeRole::Manager => self.encryption.copies_for(view, join.node.id, &join.encryption_key)?,
                        NodeRole::Worker => view.list().cloned().collect(),
                    };
                    let mut transaction = intent::join(view, &joining, certificate.clone(), copies);
                    transaction.check_term(term);
                    Ok(Some(transaction))
                }
            }
        };
        // A caller without a token must not delay the others.
        let has_token = self.store.view().get::<JoinToken>(&join_token).is_some();
        let _one_at_a_time = if has_token { Some(self.joining.lock().await) } else { None };
        update(&*self.store, Retry::default(), plan)
            .await
            .map_err(jaco_state::UpdateError::<UserError>::into_user_error)?;
        let view = self.store.view();
        Ok(Joined {
            cluster_id: view.cluster().map(|cluster| cluster.cluster_id.clone()).unwrap_or_default(),
            incarnation: view.incarnation(),
            certificate,
            ca_certificate: ca_certificate_pem(&view)?,
            nodes: nodes_for_joiner(&view, join.node.id),
            serves_ipv6: view.cluster().is_some_and(|cluster| cluster.serves_ipv6),
            is_worker: view.worker(join.node.id).is_some(),
        })
    }

    /// Signs a new PEM certificate for a node's current key. Requires no leader or other node, and writes nothing: the
    /// key is unchanged, so the node record stays valid.
    ///
    /// # Errors
    /// `node_unknown` if the node has no record; `csr_invalid` if the key is not the node's own.
    pub fn renew(&self, node: NodeId, csr: &CertificateRequest) -> Result<String, UserError> {
        let view = self.store.view();
        let record = view.get::<Node>(&node.to_string()).ok_or(ClusterError::UnknownNode(node))?;
        if !record.public_keys.contains(&csr.public_key().to_string()) {
            return Err(ClusterError::RenewalWithOtherKey(record.hostname.clone()).into());
        }
        Ok(self.sign_certificate(&view, csr, record)?.to_pem())
    }

    /// Issues a join token whose secret has this hash.
    ///
    /// # Errors
    /// Those of [`intent::issue_join_token`], and write errors.
    pub async fn issue_join_token(
        &self,
        hash: &str,
        (validity, role): (Duration, NodeRole),
        actor: &str,
        request_id: Option<RequestId>,
    ) -> Result<JoinToken, UserError> {
        let mut issued = None;
        let plan = |view: &View| {
            let (transaction, token) =
                intent::issue_join_token(view, hash.to_owned(), (validity, role), self.clock.now_ms(), actor)?;
            issued = Some(token);
            Ok(Some(transaction))
        };
        self.commit(request_id, plan).await?;
        // For a retried request, the store holds the token from the first attempt.
        let stored = self.store.view().get::<JoinToken>(hash).cloned();
        stored.or(issued).ok_or_else(|| ClusterError::TokenNotStored.into())
    }

    /// Issues an operator token, and a client certificate if `csr` is given. Returns the issue time and the PEM
    /// certificate, which is empty if none was requested.
    ///
    /// # Errors
    /// Those of [`intent::issue_token`], `csr_invalid`, and write errors.
    pub async fn issue_token(
        &self,
        mut token: NewToken,
        csr: Option<&CertificateRequest>,
        requester: &Requester,
        request_id: Option<RequestId>,
    ) -> Result<(u64, String), UserError> {
        token.certificate_keys = csr.iter().map(|csr| csr.public_key().to_string()).collect();
        let now_ms = self.clock.now_ms();
        let plan = |view: &View| intent::issue_token(view, token.clone(), now_ms, requester).map(Some);
        self.commit(request_id, plan).await?;
        let view = self.store.view();
        let issued_at_ms = view.get::<jaco_types::Token>(token.identity.as_str()).map_or(now_ms, |t| t.issued_at_ms);
        let Some(csr) = csr else { return Ok((issued_at_ms, String::new())) };
        let certificate = sign_operator(&self.encryption.authority(&view)?, csr, &token, now_ms)?;
        Ok((issued_at_ms, certificate.to_pem()))
    }

    /// Revokes an operator's token and certificates. Returns the time of the first revocation.
    ///
    /// # Errors
    /// `identity_not_found`, and write errors.
    pub async fn revoke_token(
        &self,
        identity: &str,
        actor: &str,
        request_id: Option<RequestId>,
    ) -> Result<u64, UserError> {
        let mut revocation_time_ms = 0;
        let plan = |view: &View| {
            let (transaction, revoked_at_ms) = intent::revoke_token(view, identity, self.clock.now_ms(), actor)?;
            revocation_time_ms = revoked_at_ms;
            Ok((!transaction.is_empty()).then_some(transaction))
        };
        self.commit(request_id, plan).await?;
        let view = self.store.view();
        Ok(view.get::<jaco_types::Token>(identity).and_then(|token| token.revoked_at_ms).unwrap_or(revocation_time_ms))
    }

    /// Requests that a node be drained or removed. The leader performs the operation; the caller watches the node's
    /// records.
    ///
    /// # Errors
    /// Those of [`intent::operate`], and write errors.
    pub async fn request_operation(
        &self,
        hostname: &Hostname,
        kind: NodeOperationKind,
        force: bool,
        actor: &str,
        request_id: Option<RequestId>,
    ) -> Result<(), UserError> {
        let plan = |view: &View| {
            intent::request_node_operation(view, hostname, kind, force, self.clock.now_ms(), actor).map(Some)
        };
        self.commit(request_id, plan).await
    }

    /// Makes a node schedulable again.
    ///
    /// # Errors
    /// Those of [`intent::uncordon`], and write errors.
    pub async fn uncordon(
        &self,
        hostname: &Hostname,
        actor: &str,
        request_id: Option<RequestId>,
    ) -> Result<(), UserError> {
        let plan = |view: &View| {
            let transaction = intent::uncordon(view, hostname, actor)?;
            Ok((!transaction.is_empty()).then_some(transaction))
        };
        self.commit(request_id, plan).await
    }

    /// Changes a node's role, or whether it serves the ingress as a worker. Returns once the node's record has the role,
    /// unless this node is demoting itself.
    ///
    /// # Errors
    /// Those of [`NodeUpdate::plan`], and write errors; `outcome_unknown` if a demotion does not finish in time.
    pub async fn update_node(
        &self,
        hostname: &Hostname,
        change: NodeUpdate,
        actor: &str,
        request_id: Option<RequestId>,
    ) -> Result<(), UserError> {
        let plan = |view: &View| {
            let copies =
                |node: &Node| self.encryption.copies_for(view, node.id, &node.seal_key.parse().map_err(decrypt_error)?);
            change.plan(view, hostname, actor, copies)
        };
        self.commit(request_id, plan).await?;
        let (mut view, deadline) = (self.store.view(), Instant::now() + DEMOTION_TIMEOUT);
        // A node that has left the Raft group never sees the end of its own demotion.
        let waits = change == NodeUpdate::Role(NodeRole::Worker)
            && intent::find_node(&view, hostname)?.id != self.encryption.node;
        while waits && intent::find_node(&view, hostname)?.is_demoting {
            let next = tokio::time::timeout_at(deadline, self.store.reached(view.index() + 1)).await;
            let unfinished = |_elapsed| ClusterError::DemotionUnfinished(hostname.clone());
            view = next.map_err(unfinished)?.map_err(|error| error.user_error())?;
        }
        Ok(())
    }

    /// Allows the replicas of a node restored from a snapshot to start with the node's current data.
    ///
    /// # Errors
    /// Those of [`intent::accept_data`], and write errors.
    pub async fn accept_data(
        &self,
        hostname: &Hostname,
        actor: &str,
        request_id: Option<RequestId>,
    ) -> Result<(), UserError> {
        self.commit(request_id, |view| intent::accept_data(view, hostname, actor)).await
    }

    /// Commits the transaction that `plan` computes. Idempotent: an already committed request is not planned again,
    /// because planning could fail on the state that the first attempt produced.
    pub(crate) async fn commit(
        &self,
        request_id: Option<RequestId>,
        mut plan: impl FnMut(&View) -> Result<Option<Transaction>, UserError>,
    ) -> Result<(), UserError> {
        let plan = |view: &View| {
            if request_id.as_ref().is_some_and(|id| view.commit_of(id).is_some()) {
                return Ok(None);
            }
            let mut transaction = plan(view)?;
            if let (Some(transaction), Some(id)) = (&mut transaction, request_id) {
                transaction.request_id(id);
            }
            Ok(transaction)
        };
        update(&*self.store, Retry::default(), plan)
            .await
            .map(|_| ())
            .map_err(jaco_state::UpdateError::<UserError>::into_user_error)
    }

    fn sign_certificate(&self, view: &View, csr: &CertificateRequest, node: &Node) -> Result<Certificate, UserError> {
        sign_node(
            &self.encryption.authority(view)?,
            csr,
            node,
            view.incarnation(),
            (self.clock.now_ms(), self.validity),
        )
    }
}

/// Rejects a node that could not read the records that other nodes write.
fn check_feature_level(view: &View, join: &JoinRequest) -> Result<(), ClusterError> {
    let level = view.cluster().map(|cluster| cluster.feature_level).unwrap_or_default();
    if join.feature_level >= level {
        return Ok(());
    }
    Err(ClusterError::JoinerTooOld { version: join.node.version.clone(), supported: join.feature_level, needed: level })
}

#[cfg(test)]
mod tests;
