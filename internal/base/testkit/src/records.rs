//! Builds valid records for tests.
//!
//! Names come from the tests themselves, so an invalid name is a bug in a test and panics.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::Arc;

use jaco_state::Transaction;
use jaco_types::{
    BackupSettings, Claim, ClaimKind, ClusterMeta, ContainerSpec, DataKey, Deployment, DeploymentName,
    DeploymentRevision, DeploymentSpec, DeploymentStatus, Domain, EncryptedValue, Hostname, IssuedCertificate,
    NetworkAttachment, NetworkName, NetworkSpec, Node, NodeId, NodeSchedulability, NodeState, NodeStatus, Placement,
    PullPolicy, ReplaceOrder, ReplicaDesired, ReplicaId, ReplicaIndex, ReplicaObserved, ReplicaRole, ReplicaState,
    Reschedule, RestartMode, RevisionCounter, RevisionKind, Route, RouteTls, ServiceName, ServiceSpec,
};

/// The cluster ID in [`cluster_meta`].
pub const CLUSTER_ID: &str = "5f0c1c9e-2f4d-4c53-9d0a-3f6a3c5b8e11";
/// The incarnation ID in [`cluster_meta`].
pub const INCARNATION: u64 = 0x1ace;

/// A deployment name.
pub fn deployment_name(text: &str) -> DeploymentName {
    DeploymentName::new(text).unwrap()
}

/// A service name.
pub fn service_name(text: &str) -> ServiceName {
    ServiceName::new(text).unwrap()
}

/// A hostname.
pub fn hostname(text: &str) -> Hostname {
    Hostname::new(text).unwrap()
}

/// Returns the record of an initialized cluster.
pub fn cluster_meta() -> ClusterMeta {
    ClusterMeta {
        cluster_id: CLUSTER_ID.to_owned(),
        name: "test".to_owned(),
        incarnation: INCARNATION,
        feature_level: 1,
        created_at_ms: 1_000,
        ipam_pool: "10.244.0.0/16".parse().unwrap(),
        extra_ipam_pools: Vec::new(),
        mesh_cidr: "10.245.0.0/16".parse().unwrap(),
        node_down_after_ms: 10_000,
        serves_ipv6: false,
    }
}

/// The records of a ready, schedulable node.
#[derive(Debug, Clone)]
pub struct ReadyNode {
    /// The node.
    pub node: Node,
    /// Its status: ready.
    pub status: NodeStatus,
    /// Its schedulability: schedulable.
    pub schedulability: NodeSchedulability,
}

impl ReadyNode {
    /// Puts the records into a transaction.
    pub fn put_into(&self, transaction: &mut Transaction) {
        transaction.put(self.node.clone()).put(self.status.clone()).put(self.schedulability.clone());
    }
}

/// Returns a ready node with this ID and name. Its addresses end with the last byte of the ID.
pub fn ready_node(id: u64, name: &str) -> ReadyNode {
    let id = NodeId(id);
    let address = format!("192.0.2.{}", id.0 & 0xff);
    ReadyNode {
        node: Node {
            id,
            hostname: hostname(name),
            grpc_address: format!("{address}:7000"),
            cluster_address: format!("{address}:7001"),
            address,
            version: "0.0.1".to_owned(),
            joined_at_ms: 1_000,
            public_keys: Vec::new(),
            seal_key: String::new(),
            labels: BTreeMap::new(),
            public_names: Vec::new(),
            allowed_binds: Default::default(),
            architecture: String::new(),
            public_addresses: Default::default(),
            cordoned: false,
            role: Default::default(),
            is_demoting: false,
            has_ingress: false,
            resources: Default::default(),
        },
        status: NodeStatus {
            id,
            state: NodeState::Ready,
            details: BTreeMap::new(),
            short_silences: Default::default(),
        },
        schedulability: NodeSchedulability { id, schedulable: true },
    }
}

/// Returns a service with `replicas` containers of this image, on the `default` network.
pub fn service(image: &str, replicas: u32) -> ServiceSpec {
    let networks = BTreeMap::from([(NetworkName::new("default").unwrap(), NetworkAttachment::default())]);
    ServiceSpec {
        replicas,
        placement: Placement::Spread,
        exclusive: false,
        reschedule: Reschedule::Auto,
        restart: RestartMode::Always,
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
        container: ContainerSpec { image: image.to_owned(), networks, ..ContainerSpec::default() },
        deploy_labels: Default::default(),
        node_rules: Default::default(),
        on_secret_change: Default::default(),
        auto_update: None,
        restart_limits: Default::default(),
    }
}

/// Returns a deployment of these services, with the `default` network and no routes.
pub fn deployment_spec<'a>(name: &str, services: impl IntoIterator<Item = (&'a str, ServiceSpec)>) -> DeploymentSpec {
    DeploymentSpec {
        name: deployment_name(name),
        services: services.into_iter().map(|(service, spec)| (service_name(service), spec)).collect(),
        networks: BTreeMap::from([(NetworkName::new("default").unwrap(), NetworkSpec::default())]),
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

/// Returns a revision of a spec, applied through the control socket.
pub fn revision_of(spec: DeploymentSpec, revision: u64) -> DeploymentRevision {
    DeploymentRevision {
        deployment: spec.name.clone(),
        revision,
        spec: Arc::new(spec),
        jaco_yaml: String::new(),
        compose_yaml: String::new(),
        identity: "local".to_owned(),
        applied_at_ms: 1_000,
        kind: RevisionKind::Apply,
        limited_binds: false,
        sealed: None,
    }
}

/// The records after the first apply of a deployment.
#[derive(Debug, Clone)]
pub struct Deployed {
    /// The deployment: revision 1 active, pending.
    pub deployment: Deployment,
    /// Revision 1.
    pub revision: DeploymentRevision,
    /// The revision counter, at 1.
    pub counter: RevisionCounter,
}

impl Deployed {
    /// Puts the records into a transaction.
    pub fn put_into(&self, transaction: &mut Transaction) {
        transaction.put(self.deployment.clone()).put(self.revision.clone()).put(self.counter.clone());
    }
}

/// Returns the records after the first apply of this spec.
pub fn deployed(spec: DeploymentSpec) -> Deployed {
    let name = spec.name.clone();
    Deployed {
        deployment: Deployment {
            name: name.clone(),
            active_revision: 1,
            previous_revision: None,
            attempt: 1,
            status: DeploymentStatus::Pending,
            status_details: BTreeMap::new(),
            autoscaled: Default::default(),
            outcomes: Default::default(),
        },
        revision: revision_of(spec, 1),
        counter: RevisionCounter { deployment: name, highest: 1, deleted_at_ms: None, data_nodes: Default::default() },
    }
}

/// Returns replica `index` of a service of this revision on this node, at generation 1. The service must be in the
/// spec.
pub fn replica_desired(revision: &DeploymentRevision, service: &str, index: u32, node: &Node) -> ReplicaDesired {
    let service = service_name(service);
    let spec = revision.spec.services.get(&service).unwrap();
    ReplicaDesired {
        id: ReplicaId::indexed(&revision.deployment, &service, index).unwrap(),
        deployment: revision.deployment.clone(),
        service,
        index: ReplicaIndex::Index(index),
        role: ReplicaRole::Current,
        node: node.id,
        hostname: node.hostname.clone(),
        revision: revision.revision,
        spec_hash: spec.hash(),
        generation: 1,
        attempt: 1,
        order: if spec.is_stateful() { ReplaceOrder::StopFirst } else { ReplaceOrder::StartFirst },
        waiting_on: Vec::new(),
        trial: None,
        outgoing_revision: None,
    }
}

/// Returns what a node reports for a replica in this state, with no endpoints and no container.
pub fn replica_observed(desired: &ReplicaDesired, state: ReplicaState) -> ReplicaObserved {
    ReplicaObserved {
        id: desired.id.clone(),
        deployment: desired.deployment.clone(),
        service: desired.service.clone(),
        node: desired.node,
        generation: desired.generation,
        attempt: desired.attempt,
        state,
        code: None,
        message: None,
        details: BTreeMap::new(),
        container_id: None,
        image: String::new(),
        endpoints: Vec::new(),
        outgoing: None,
        started_at_ms: None,
        restart_count: 0,
        failures: 0,
        has_anonymous_volumes: false,
        history: Vec::new(),
        starting_endpoints: Default::default(),
        mishaps: Default::default(),
        trial: None,
    }
}

/// Returns the cluster's first data key, with an encrypted copy for each of these nodes.
pub fn data_key(nodes: impl IntoIterator<Item = NodeId>) -> DataKey {
    let copies = nodes.into_iter().map(|node| (node.to_string(), format!("for {node}"))).collect();
    DataKey { epoch: 1, copies, recovery: "recovery".to_owned() }
}

/// Returns a plain HTTP catch-all route for a domain.
pub fn route(domain: &str, deployment: &str, service: &str, port: u16) -> Route {
    Route {
        domain: Domain::new(domain).unwrap(),
        path: String::new(),
        deployment: deployment_name(deployment),
        service: service_name(service),
        port,
        tls: RouteTls::Off,
        strip_path: false,
        options: Default::default(),
    }
}

/// Returns a claim (a cluster-wide reservation of a name or port) that a deployment owns.
pub fn claim(kind: ClaimKind, key: &str, owner: &str) -> Claim {
    Claim { kind, key: key.to_owned(), owner: deployment_name(owner), detail: String::new() }
}

/// Returns the backup settings for a repository without credentials, a node or a restore test.
pub fn backup_settings(repository: &str) -> BackupSettings {
    BackupSettings {
        repository: repository.to_owned(),
        node: None,
        secrets: EncryptedValue { epoch: 1, bytes: String::new() },
        since_ms: 0,
        is_paused: false,
        is_restored: false,
        cluster: Default::default(),
        deployments: Default::default(),
        left_out: Default::default(),
        drill: None,
    }
}

/// Returns a running sandbox of the template `web` in revision 1. No key can decrypt its token.
pub fn sandbox(id: &str, deployment: &str) -> jaco_types::Sandbox {
    jaco_types::Sandbox {
        id: id.parse().unwrap(),
        deployment: deployment.parse().unwrap(),
        template: "web".parse().unwrap(),
        revision: 1,
        owner: "ann".into(),
        slot: 0,
        creator: "ann".into(),
        node: NodeId(1),
        created_at_ms: 1,
        expires_at_ms: 9_000_000,
        token: jaco_types::EncryptedValue { epoch: 1, bytes: String::new() },
        is_private: false,
        metadata: Default::default(),
        stopped: None,
        request_hash: None,
    }
}

/// Returns a certificate without a chain or a key, which expired at 1 ms.
pub fn blank_certificate() -> IssuedCertificate {
    IssuedCertificate {
        chain: String::new(),
        key: EncryptedValue { epoch: 1, bytes: String::new() },
        issuer: String::new(),
        serial: String::new(),
        not_before_ms: 0,
        not_after_ms: 1,
        stored_at_ms: 0,
    }
}

/// Returns the source of a deployment that follows `main`. Its secrets cannot be decrypted.
pub fn git_source(name: &str) -> jaco_types::GitSource {
    jaco_types::GitSource {
        name: deployment_name(name),
        overrides_name: false,
        url: format!("https://git.example.org/{name}"),
        branch: "main".to_owned(),
        directory: String::new(),
        files: Vec::new(),
        profiles: Vec::new(),
        previews: Vec::new(),
        allows_privileged: false,
        is_paused: false,
        deploy_key: String::new(),
        known_hosts: String::new(),
        secret_files: Default::default(),
        secrets: jaco_types::EncryptedValue { epoch: 1, bytes: String::new() },
        added_at_ms: 0,
        failure: None,
    }
}

/// Returns the run that applied the first revision of a deployment.
pub fn git_run(name: &str, subject: &str) -> jaco_types::GitRun {
    jaco_types::GitRun {
        source: deployment_name(name),
        deployment: deployment_name(name),
        number: 1,
        branch: "main".to_owned(),
        commit: "c0ffee12".repeat(5),
        subject: subject.to_owned(),
        state: jaco_types::GitRunState::Applied(1),
        attempts: 1,
        is_sync_requested: false,
        started_at_ms: 0,
        log: None,
    }
}
