//! Builds in-memory clusters and network namespaces for this crate's tests.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use jaco_runtime::engine::fake::FakeEngine;
use jaco_state::{MemoryStore, Store, SystemClock, Transaction, View};
use jaco_testkit::{cluster_meta, deployed, deployment_name, ready_node, replica_desired, replica_observed};
use jaco_types::*;

use crate::Options;
use crate::addresses::Addresses;
use crate::bridges::replica_networks;
use crate::local::{LocalContainer, LocalState};
use crate::render::{DesiredNetwork, Zones, render};

/// A cluster that supports the mesh, with nodes numbered from 1.
pub(crate) struct TestCluster(pub(crate) Arc<MemoryStore>);

pub(crate) fn scope(text: &str) -> NetworkScope {
    let (deployment, network) = text.split_once('/').unwrap();
    NetworkScope::of(&deployment_name(deployment), &NetworkName::new(network).unwrap())
}

/// Returns a network with this static subnet.
pub(crate) fn fixed_network(subnet: &str) -> NetworkSpec {
    let subnet = subnet.parse().unwrap();
    let fixed = FixedSubnet { subnet, gateway: ranges::first_host(subnet), ip_range: subnet };
    NetworkSpec { fixed: Some(fixed), ..NetworkSpec::default() }
}

/// Returns the deployment `shop`, whose default network has the IPv6 range `fd00::/64`.
pub(crate) fn dual_stack_shop(web: ServiceSpec) -> DeploymentSpec {
    let mut spec = jaco_testkit::deployment_spec("shop", [("web", web)]);
    let ipv6 = Some(Ipv6Range("fd00::/64".parse().unwrap()));
    spec.networks.insert(scope("shop/default").network, NetworkSpec { ipv6, ..NetworkSpec::default() });
    spec
}

/// Returns a service whose container has the settings in this JSON.
pub(crate) fn service(replicas: u32, container: &str) -> ServiceSpec {
    ServiceSpec { container: serde_json::from_str(container).unwrap(), ..jaco_testkit::service("image", replicas) }
}

impl TestCluster {
    pub(crate) fn new(nodes: u64, pool: &str) -> Self {
        let cluster = TestCluster(Arc::new(MemoryStore::new(Arc::new(SystemClock::new()))));
        cluster.put(ClusterMeta {
            feature_level: ClusterMeta::MESH_LEVEL,
            ipam_pool: pool.parse().unwrap(),
            ..cluster_meta()
        });
        for number in 1..=nodes {
            cluster
                .put(Node { address: format!("192.0.2.{number}"), ..ready_node(number, &format!("n{number}")).node });
        }
        cluster
    }

    pub(crate) fn view(&self) -> View {
        self.0.view()
    }

    pub(crate) fn write(&self, fill: impl FnOnce(&mut Transaction) -> &mut Transaction) {
        let mut transaction = Transaction::new("test");
        fill(&mut transaction);
        self.0.commit(transaction).unwrap();
    }

    pub(crate) fn put(&self, record: impl Stored) {
        self.write(|transaction| transaction.put(record));
    }

    pub(crate) fn plan<T>(&self, node: u64, plan: impl FnOnce(Addresses<'_>) -> T) -> T {
        let view = self.view();
        plan(Addresses::new(&view, view.cluster().unwrap(), NodeId(node), &[]))
    }

    pub(crate) fn allocate(&self, node: u64, scope: &NetworkScope, spec: &NetworkSpec) -> Result<Subnet, UserError> {
        if let Some(transaction) = self.plan(node, |addresses| addresses.allocate(scope, spec, &[]))? {
            self.0.commit(transaction).unwrap();
        }
        Ok(self.view().get::<Subnet>(&Subnet::key_of(scope, NodeId(node))).unwrap().clone())
    }

    pub(crate) fn join_mesh(&self, node: u64, key: [u8; 32], routes: &[&str]) {
        let routes = routes.iter().map(|route| route.parse().unwrap()).collect();
        let joined =
            self.plan(node, |addresses| addresses.join_mesh(crate::mesh::key::encode(&key), 51820, routes, false));
        self.0.commit(joined.unwrap().unwrap()).unwrap();
    }

    pub(crate) fn set_state(&self, node: u64, state: NodeState) {
        self.put(NodeStatus { state, ..ready_node(node, "n").status });
    }

    /// Records the desired replicas of a deployment. Replica `i` of each service is on node `i + 1`.
    pub(crate) fn want(&self, spec: DeploymentSpec) -> Vec<ReplicaDesired> {
        let deployed = deployed(spec);
        let services = deployed.revision.spec.services.iter();
        let indexes = services.flat_map(|(name, service)| (0..service.replicas).map(move |index| (name, index)));
        let desired = |(name, index): (&ServiceName, u32)| {
            replica_desired(&deployed.revision, name.as_str(), index, &ready_node(u64::from(index) + 1, "n").node)
        };
        let replicas: Vec<_> = indexes.map(desired).collect();
        self.write(|transaction| {
            deployed.put_into(transaction);
            replicas.iter().fold(transaction, |transaction, replica| transaction.put(replica.clone()))
        });
        replicas
    }

    /// Like `want`, but also allocates subnets and reports the replicas as running.
    pub(crate) fn run(&self, spec: DeploymentSpec) {
        for replica in self.want(spec) {
            let view = self.view();
            let endpoints = replica_networks(&view, &replica).unwrap().into_iter().map(|(scope, settings)| {
                let subnet = self.allocate(replica.node.0, &scope, &settings).unwrap();
                Endpoint {
                    network: scope.network,
                    address: subnet.cidr.hosts().nth(1 + view.count::<ReplicaObserved>()).unwrap().into(),
                }
            });
            self.put(ReplicaObserved {
                endpoints: endpoints.collect(),
                ..replica_observed(&replica, ReplicaState::Running)
            });
        }
    }

    pub(crate) fn address(&self, replica: &str) -> Ipv4Addr {
        crate::local::ipv4(self.view().get::<ReplicaObserved>(replica).unwrap().endpoints[0].address).unwrap()
    }

    /// Returns a replica's container, without addresses.
    pub(crate) fn container(&self, replica: &str) -> LocalContainer {
        let view = self.view();
        let desired = view.get::<ReplicaDesired>(replica).unwrap();
        LocalContainer {
            id: format!("{replica}-container"),
            replica: replica.to_owned(),
            deployment: desired.deployment.to_string(),
            service: desired.service.to_string(),
            spec_hash: desired.spec_hash.to_string(),
            ..LocalContainer::default()
        }
    }

    /// Renders the desired network configuration of node 1.
    pub(crate) fn world(&self, local: &LocalState) -> DesiredNetwork {
        let view = self.view();
        render(&view, view.cluster().unwrap(), NodeId(1), 653, local, &mut Zones::default())
    }

    pub(crate) fn options(&self, node: u64, dir: &Path) -> Options {
        Options {
            allocator: None,
            engine: FakeEngine::new(Arc::new(SystemClock::new())),
            store: self.0.clone(),
            node: NodeId(node),
            data_dir: dir.join(node.to_string()),
            helper_socket: dir.join("none"),
            mesh_port: 51820,
            mesh_offload: true,
            serves_ipv6: None,
            dns_port: 653,
            bind_dns: Box::new(|| Ok(())),
            resolver: Default::default(),
            unavailable_ports: tokio::sync::watch::Sender::default().subscribe(),
            pings: Default::default(),
        }
    }
}

/// A network namespace, which is destroyed when this value is dropped.
pub(crate) struct Namespace(std::fs::File);

impl Namespace {
    /// Prints the reason and returns `None` if a namespace cannot be created.
    pub(crate) fn new(test: &str) -> Option<Self> {
        let created = std::thread::spawn(|| {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET)
                .map(|()| std::fs::File::open("/proc/thread-self/ns/net").unwrap())
        });
        let namespace = Namespace(
            created
                .join()
                .unwrap()
                .inspect_err(|error| println!("SKIPPED {test}: no network namespace: {error}"))
                .ok()?,
        );
        if !jaco_testkit::has_executables(&["ip", "nft"]) {
            return None;
        }
        namespace.shell("ip link set lo up");
        Some(namespace)
    }

    /// Returns the path by which `ip` can refer to the namespace.
    pub(crate) fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), std::os::fd::AsRawFd::as_raw_fd(&self.0))
    }

    pub(crate) fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let enter = || nix::sched::setns(&self.0, nix::sched::CloneFlags::CLONE_NEWNET).map(|()| work());
        std::thread::scope(|scope| scope.spawn(enter).join().unwrap().unwrap())
    }

    pub(crate) fn shell(&self, script: &str) -> String {
        let output = self.inside(|| Command::new("sh").args(["-ec", script]).output().unwrap());
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }
}
