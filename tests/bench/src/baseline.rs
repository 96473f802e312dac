//! Starts and stops containers directly through the Docker API, as the baseline for starts and rollouts.
//!
//! The requests are the same as those that the daemon builds for a replica, except that Docker chooses the address and
//! the resolver.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Context;
use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_manifest::model::Options;
use jaco_manifest::{SourceNames, resolve};
use jaco_runtime::container::{CreateInput, CreateRequest, DEFAULT_GRACE_PERIOD, config};
use jaco_runtime::engine::{ApiVersion, EngineContainers, EngineNetworks, NewNetwork};
use jaco_runtime::{DockerEngine, Engine};
use jaco_testkit::{ready_node, replica_desired, revision_of, service_name};
use jaco_types::{DeploymentRevision, NetworkName, NetworkScope, Node, label};

/// Number of containers created concurrently, as in the daemon's runtime.
const CONCURRENCY: usize = 8;
/// No daemon has this cluster ID, so no daemon touches the containers.
const CLUSTER_ID: &str = "bench-floor";
/// If the bridge were named like a JACO bridge, a daemon on the same host would filter its packets and remove it while
/// it is empty.
const BRIDGE: &str = "bench-floor";

/// One Docker daemon, and the service whose containers are started on it.
pub(crate) struct Baseline {
    engine: DockerEngine,
    api: ApiVersion,
    revision: DeploymentRevision,
    node: Node,
    network: String,
    /// Gives each container a unique name.
    next_index: Cell<u32>,
}

impl Baseline {
    /// Connects to a Docker daemon. The compose file must define the service `web`.
    pub(crate) async fn connect(socket: &Path, compose_yaml: &str) -> anyhow::Result<Baseline> {
        let engine = DockerEngine::new(socket.display().to_string());
        let api = engine.version().await?.api;
        let revision = revision(compose_yaml)?;
        let network = NetworkScope::of(&revision.deployment, &NetworkName::new("default")?).engine_name();
        Ok(Baseline {
            engine,
            api,
            revision,
            node: ready_node(1, "bench-node").node,
            network,
            next_index: Cell::new(0),
        })
    }

    /// Creates the bridge network for the containers.
    pub(crate) async fn create_network(&self) -> anyhow::Result<()> {
        let options = [("com.docker.network.bridge.name".to_owned(), BRIDGE.to_owned())].into();
        let (subnet, gateway) = ("10.197.0.0/24".parse()?, "10.197.0.1".parse()?);
        let network =
            NewNetwork { name: self.network.clone(), labels: BTreeMap::new(), options, subnet, gateway, ipv6: None };
        Ok(self.engine.create_network(network).await?)
    }

    /// Creates and starts containers, eight at a time. Returns their IDs.
    pub(crate) async fn start(&self, count: u32) -> anyhow::Result<Vec<String>> {
        stream::iter(0..count).map(|_| self.start_one()).buffer_unordered(CONCURRENCY).try_collect().await
    }

    /// Creates and starts one container. Returns its ID.
    pub(crate) async fn start_one(&self) -> anyhow::Result<String> {
        let request = self.next_request()?;
        let id = self.engine.create_container(&request.name, request.platform.as_deref(), request.body).await?;
        for (network, endpoint) in request.connect {
            self.engine.connect(&network, &id, endpoint).await?;
        }
        self.engine.start(&id).await?;
        Ok(id)
    }

    /// Stops a container with its stop signal.
    pub(crate) async fn stop(&self, id: &str) -> anyhow::Result<()> {
        Ok(self.engine.stop(id, DEFAULT_GRACE_PERIOD).await?)
    }

    /// Stops a container and removes it.
    pub(crate) async fn stop_and_remove(&self, id: &str) -> anyhow::Result<()> {
        self.stop(id).await?;
        self.remove(id).await
    }

    /// Removes all containers and the network, including leftovers of a failed round.
    pub(crate) async fn clear(&self) -> anyhow::Result<()> {
        let containers = self.engine.list(label::CLUSTER_ID, CLUSTER_ID).await?;
        stream::iter(&containers).map(|id| self.remove(id)).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
        Ok(self.engine.remove_network(&self.network).await?)
    }

    async fn remove(&self, id: &str) -> anyhow::Result<()> {
        Ok(self.engine.remove(id, &BTreeSet::new()).await?)
    }

    fn next_request(&self) -> anyhow::Result<CreateRequest> {
        let index = self.next_index.replace(self.next_index.get() + 1);
        let service = self.revision.spec.services.get(&service_name("web")).context("the baseline has no service")?;
        let input = CreateInput {
            cluster_id: CLUSTER_ID,
            desired: &replica_desired(&self.revision, "web", index, &self.node),
            raft_index: 1,
            deployment: &self.revision.spec,
            service,
            peers: &BTreeMap::new(),
            addressing: &Default::default(),
            epoch: None,
            api: self.api,
        };
        Ok(config(input)?)
    }
}

/// Returns a revision of the baseline deployment with this compose file.
pub(crate) fn revision(compose_yaml: &str) -> anyhow::Result<DeploymentRevision> {
    let resolved = resolve("deployment: floor\n", compose_yaml, &SourceNames::default(), &Options::default());
    Ok(revision_of(resolved.spec.context("the baseline manifests are invalid")?, 1))
}
