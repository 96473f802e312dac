//! Initializes and joins clusters on behalf of the API, and reports the consensus status.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jaco_api::{Consensus, ConsensusStatus, has_quorum};
use jaco_consensus::{ReplicatedStore, SelfCheck};
use jaco_controlplane::{JoiningMachine, SessionTable};
use jaco_proto::v1;
use jaco_state::{BoxFuture, Clock, Leadership};
use jaco_types::{ClusterMeta, ErrorCode, UserError};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::node_address;
use crate::node_record::local_node_record;
use crate::node_store::NodeStore;

/// This node's participation in its cluster's consensus.
pub(crate) struct ClusterConsensus {
    pub(crate) node: jaco_types::NodeId,
    pub(crate) node_store: NodeStore,
    pub(crate) config: Config,
    pub(crate) clock: Arc<dyn Clock>,
    /// The sessions (heartbeat connections) of all nodes, while this node is the leader.
    pub(crate) sessions: SessionTable,
    /// Canceled when all daemon components must be rebuilt.
    pub(crate) rebuild: CancellationToken,
    /// Canceled when this host must leave its cluster and discard its state.
    pub(crate) removed: CancellationToken,
    /// The inits and joins in progress.
    pub(crate) bootstraps: Mutex<JoinSet<()>>,
}

fn as_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Describes this host for creating or joining a cluster.
pub(crate) fn joining_machine(config: &Config, store: &ReplicatedStore, clock: Arc<dyn Clock>) -> JoiningMachine {
    let cluster = ClusterMeta {
        cluster_id: String::new(),
        name: String::new(),
        incarnation: 0,
        feature_level: config.feature_level,
        created_at_ms: 0,
        ipam_pool: config.ipam_pool,
        extra_ipam_pools: Vec::new(),
        mesh_cidr: config.mesh_cidr,
        node_down_after_ms: as_millis(config.node_down_after),
        serves_ipv6: config.feature_level >= ClusterMeta::IPV6_LEVEL,
    };
    JoiningMachine {
        store: store.clone(),
        data_dir: config.data_dir.clone(),
        node: local_node_record(config, store.node_id(), 0),
        // A failure to read the routes is reported once the node is in its cluster.
        host_routes: jaco_network::host_routes(&cluster).unwrap_or_default(),
        cluster,
        acme: config.acme.clone(),
        certificate_validity: config.certificate_validity,
        clock,
    }
}

impl ClusterConsensus {
    /// Runs an init or a join, and then restarts the components. This continues if the client disconnects, because the
    /// host would otherwise have the files of a node without running as one.
    async fn bootstrap<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, UserError>> + Send + 'static,
    ) -> Result<T, UserError> {
        let (config, rebuild, (sender, receiver)) = (self.config.clone(), self.rebuild.clone(), oneshot::channel());
        {
            let mut tasks = self.bootstraps.lock().unwrap_or_else(PoisonError::into_inner);
            while tasks.try_join_next().is_some() {}
            tasks.spawn(async move {
                let result = work.await;
                if result.is_ok() {
                    node_address::save(&config);
                    rebuild.cancel();
                }
                sender.send(result).ok();
            });
        }
        receiver.await.map_err(|error| UserError::internal("the init or join was aborted", error))?
    }

    fn joining_machine(&self) -> Result<JoiningMachine, UserError> {
        let store = self.node_store.raft().ok_or_else(|| {
            UserError::new(
                ErrorCode::ClusterAlreadyInitialized,
                "this node is already a worker of a cluster; nothing was changed",
            )
        })?;
        Ok(joining_machine(&self.config, store, Arc::clone(&self.clock)))
    }
}

impl Consensus for ClusterConsensus {
    fn initialize<'a>(
        &'a self,
        request: v1::InitRequest,
        actor: &'a str,
    ) -> BoxFuture<'a, Result<v1::InitResponse, UserError>> {
        Box::pin(async move {
            let (machine, actor) = (self.joining_machine()?, actor.to_owned());
            let response = self.bootstrap(async move { machine.init_cluster(request, &actor).await }).await?;
            Ok(v1::InitResponse { address_note: node_address::selection_note(&self.config), ..response })
        })
    }

    fn join(&self, request: v1::NodeJoinRequest) -> BoxFuture<'_, Result<v1::NodeJoinResponse, UserError>> {
        Box::pin(async move {
            let machine = self.joining_machine()?;
            let response = self.bootstrap(async move { machine.join(request).await }).await?;
            Ok(v1::NodeJoinResponse { address_note: node_address::selection_note(&self.config), ..response })
        })
    }

    fn local_address(&self) -> String {
        self.config.advertised(self.config.cluster_addr).to_string()
    }

    fn since_quorum_contact(&self) -> Duration {
        self.node_store.since_quorum_contact()
    }

    fn cloned_from(&self) -> Option<String> {
        let SelfCheck::Cloned { original } = self.node_store.self_check().borrow().clone() else { return None };
        Some(original)
    }

    fn reset(&self) {
        self.removed.cancel();
    }

    fn is_worker(&self) -> bool {
        self.node_store.worker().is_some()
    }

    fn status(&self) -> ConsensusStatus {
        let leadership = self.node_store.shared().leadership();
        let quorum = has_quorum(leadership, self.since_quorum_contact());
        let local_finding = self.node_store.self_check().borrow().finding().map(|finding| (self.node, finding));
        let Some(raft) = self.node_store.raft() else {
            let (index, findings) = (self.node_store.view().index(), Vec::from_iter(local_finding));
            let leader =
                if let Leadership::Follower { leader } = leadership { leader.filter(|_| quorum) } else { None };
            return ConsensusStatus { leader, index, quorum, findings, ..Default::default() };
        };
        let status = raft.status();
        let now = self.sessions.now();
        let now_ms = self.clock.now_ms();
        let last_seen = |seen_at: Duration| now_ms.saturating_sub(as_millis(now.saturating_sub(seen_at)));
        let mut findings = raft.self_check_findings();
        findings.extend(local_finding);
        ConsensusStatus {
            // Report no leader without a quorum, even if Raft still has one.
            leader: if quorum { status.leader } else { None },
            index: status.applied_index,
            quorum,
            voters: status.voters,
            learners: status.learners,
            store: status.store,
            findings,
            last_seen_ms: self
                .sessions
                .reports()
                .iter()
                // A node whose disk has hung since before this term has no time.
                .filter(|(_, report)| !report.last_seen.is_zero())
                .map(|(id, report)| (*id, last_seen(report.last_seen)))
                .collect(),
        }
    }
}
