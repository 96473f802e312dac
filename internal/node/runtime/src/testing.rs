//! Builds records and an in-memory store for this crate's tests.

pub(crate) mod full_specs;
pub(crate) mod lab;
mod networks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jaco_state::{Clock, MemoryStore, Store, Transaction};
use jaco_types::{
    ClusterMeta, ContainerSpec, DeploymentName, DeploymentRevision, DeploymentSpec, Hostname, NodeId, PullPolicy,
    ReplaceOrder, ReplicaDesired, ReplicaId, ReplicaIndex, ReplicaObserved, ReplicaRole, RevisionKind, ServiceName,
    ServiceSpec,
};

pub(crate) const NODE: NodeId = NodeId(7);

/// A clock that follows tokio's time, which tests can pause.
pub(crate) struct TokioClock(pub(crate) tokio::time::Instant);

impl TokioClock {
    pub(crate) fn start() -> Arc<Self> {
        Arc::new(TokioClock(tokio::time::Instant::now()))
    }
}

impl Clock for TokioClock {
    fn now_ms(&self) -> u64 {
        1_800_000_000_000 + u64::try_from(self.0.elapsed().as_millis()).unwrap()
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

pub(crate) fn service(image: &str) -> ServiceSpec {
    ServiceSpec {
        replicas: 1,
        placement: Default::default(),
        exclusive: false,
        reschedule: Default::default(),
        restart: Default::default(),
        pull_policy: PullPolicy::Missing,
        depends_on: BTreeMap::new(),
        ports: Vec::new(),
        keep_client_address: false,
        shares_engine: false,
        hidden_environment: Vec::new(),
        restarts: 0,
        stopped: None,
        sealed_hash: None,
        build: None,
        built_from: None,
        sandbox: None,
        architectures: Default::default(),
        image_source: Default::default(),
        update_config: Default::default(),
        rollback_config: Default::default(),
        generic_resources: Default::default(),
        autoscale: None,
        job: None,
        templates: None,
        container: ContainerSpec { image: image.to_owned(), ..Default::default() },
        deploy_labels: Default::default(),
        node_rules: Default::default(),
        on_secret_change: Default::default(),
        auto_update: None,
        restart_limits: Default::default(),
    }
}

pub(crate) fn deployment<const N: usize>(name: &str, services: [(&str, ServiceSpec); N]) -> DeploymentSpec {
    DeploymentSpec {
        name: DeploymentName::new(name).unwrap(),
        services: services.into_iter().map(|(name, spec)| (ServiceName::new(name).unwrap(), spec)).collect(),
        networks: BTreeMap::new(),
        volumes: BTreeMap::new(),
        routes: Vec::new(),
        acme_email: None,
        secrets: Default::default(),
        paths_to_make: Default::default(),
        preview_rules: None,
        replication: Default::default(),
        is_compose_up: false,
        preview: None,
    }
}

pub(crate) fn desired(deployment: &str, name: &str, service: &ServiceSpec) -> ReplicaDesired {
    ReplicaDesired {
        id: ReplicaId::new(format!("{deployment}-{name}-0")).unwrap(),
        deployment: DeploymentName::new(deployment).unwrap(),
        service: ServiceName::new(name).unwrap(),
        index: ReplicaIndex::Index(0),
        role: ReplicaRole::Current,
        node: NODE,
        hostname: Hostname::new("n1").unwrap(),
        revision: 1,
        spec_hash: service.hash(),
        generation: 1,
        attempt: 1,
        order: ReplaceOrder::StartFirst,
        waiting_on: Vec::new(),
        trial: None,
        outgoing_revision: None,
    }
}

pub(crate) fn cluster(id: &str, pool: &str) -> ClusterMeta {
    ClusterMeta {
        cluster_id: id.to_owned(),
        name: id.to_owned(),
        incarnation: 1,
        feature_level: 1,
        created_at_ms: 0,
        ipam_pool: pool.parse().unwrap(),
        extra_ipam_pools: Vec::new(),
        mesh_cidr: "10.243.0.0/16".parse().unwrap(),
        node_down_after_ms: 10_000,
        serves_ipv6: false,
    }
}

/// A store with a cluster, which tests populate as the scheduler would.
pub(crate) struct Bench {
    pub(crate) store: Arc<MemoryStore>,
}

impl Bench {
    pub(crate) fn new(clock: Arc<dyn Clock>, cluster_id: &str, pool: &str) -> Self {
        let store = Arc::new(MemoryStore::new(clock));
        let mut transaction = Transaction::new("test");
        transaction.put(cluster(cluster_id, pool));
        store.commit(transaction).unwrap();
        Bench { store }
    }

    /// Stores a revision, and schedules its replicas on this node. Replaces earlier replicas with the same IDs.
    pub(crate) fn want(&self, spec: DeploymentSpec, revision: u64, replicas: Vec<ReplicaDesired>) {
        let mut transaction = Transaction::new("test");
        transaction.put(DeploymentRevision {
            deployment: spec.name.clone(),
            revision,
            spec: Arc::new(spec),
            jaco_yaml: String::new(),
            compose_yaml: String::new(),
            identity: "test".to_owned(),
            applied_at_ms: 0,
            kind: RevisionKind::Apply,
            limited_binds: false,
            sealed: None,
        });
        for replica in replicas {
            transaction.put(ReplicaDesired { revision, ..replica });
        }
        self.store.commit(transaction).unwrap();
    }

    pub(crate) fn drop_replica(&self, id: &str) {
        let mut transaction = Transaction::new("test");
        transaction.delete::<ReplicaDesired>(id);
        self.store.commit(transaction).unwrap();
    }

    pub(crate) fn observed(&self, id: &str) -> Option<ReplicaObserved> {
        self.store.view().get::<ReplicaObserved>(id).cloned()
    }

    /// Waits until the replica's observation meets the condition.
    pub(crate) async fn until(&self, id: &str, limit: Duration, condition: impl Fn(Option<&ReplicaObserved>) -> bool) {
        let end = tokio::time::Instant::now() + limit;
        loop {
            let now = self.observed(id);
            if condition(now.as_ref()) {
                return;
            }
            assert!(tokio::time::Instant::now() < end, "{id} is not as expected after {limit:?}: {now:#?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}
