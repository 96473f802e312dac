//! Defines a deployment and its services: replicas, placement, dependencies, routes and published ports.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::sandbox::SandboxTemplate;
use super::serde_help::is_default;
use super::{
    Autoscale, ContainerSpec, JobSpec, NetworkAttachment, NetworkMode, NetworkSpec, NodeRules, OnSecretChange,
    PublishedPort, RestartLimits, RestartMode, RolloutPolicy, RouteSpec, SecretSpec, SpecHash, VolumeSpec,
};
use crate::name::{DeploymentName, Hostname, NetworkName, ServiceName, VolumeName};
use crate::scope::NetworkScope;
use crate::secret::SecretText;

/// The resolved form of one `jaco.yaml` and its compose files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentSpec {
    /// The deployment's name.
    pub name: DeploymentName,
    /// Every compose service.
    pub services: BTreeMap<ServiceName, ServiceSpec>,
    /// Every network that a service joins; the implicit `default` only if a service uses it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub networks: BTreeMap<NetworkName, NetworkSpec>,
    /// Every named volume a service mounts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub volumes: BTreeMap<VolumeName, VolumeSpec>,
    /// Routes in the order written.
    #[serde(default, skip_serializing_if = "is_default")]
    pub routes: Vec<RouteSpec>,
    /// The contact address for the ACME account that orders the deployment's certificates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub acme_email: Option<String>,
    /// The secrets and configs that services use, by keys such as `secrets.token` and `configs.site`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub secrets: BTreeMap<String, SecretSpec>,
    /// The host directories that are created on first use if they are missing. They are listed here, rather than
    /// flagged in each mount, so that spec hashes do not change.
    #[serde(default, skip_serializing_if = "is_default")]
    pub paths_to_make: std::collections::BTreeSet<String>,
    /// The rules for this deployment's previews, if `jaco.yaml` sets any. Since feature level 7.
    #[serde(default, skip_serializing_if = "is_default")]
    pub preview_rules: Option<Box<super::PreviewRules>>,
    /// Present if this deployment is itself a preview. Since feature level 7.
    #[serde(default, skip_serializing_if = "is_default")]
    pub preview: Option<super::PreviewMarker>,
    /// The `volumes` section of `jaco.yaml`, by compose key or project path. Only an apply acts on it, so a rollback
    /// does not change how a volume is stored. Since feature level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replication: BTreeMap<String, Replication>,
    /// Whether the deployment behaves as under `docker compose up` (`reading: compose-up`). Since feature level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_compose_up: bool,
}

impl DeploymentSpec {
    /// Returns the networks that a service joins, starting with the one that provides its default route. A service that
    /// lists none joins the default network.
    pub fn networks_of(&self, service: &ServiceSpec) -> Vec<JoinedNetwork> {
        if service.container.network_mode != NetworkMode::Networks {
            return Vec::new();
        }
        let mut attachments = service.container.networks.clone();
        if attachments.is_empty() {
            attachments.extend(NetworkName::new("default").map(|key| (key, NetworkAttachment::default())));
        }
        let join = |(key, attachment): (NetworkName, NetworkAttachment)| {
            let scope =
                attachment.external.as_ref().map_or_else(|| NetworkScope::of(&self.name, &key), NetworkScope::external);
            JoinedNetwork { key, scope, attachment }
        };
        let mut joined: Vec<JoinedNetwork> = attachments.into_iter().map(join).collect();
        joined.sort_by_key(|JoinedNetwork { key, attachment, .. }| {
            let is_internal = self.networks.get(key).is_some_and(|network| network.internal);
            (is_internal, std::cmp::Reverse((attachment.gw_priority, attachment.priority)))
        });
        joined
    }

    /// Returns the service whose network namespace this service uses: itself, or the last one in its
    /// `network_mode: service:…` chain.
    pub fn network_owner<'a>(&'a self, service: &'a ServiceSpec) -> &'a ServiceSpec {
        let target = |service: &&'a ServiceSpec| match &service.container.network_mode {
            NetworkMode::Service(name) => self.services.get(name),
            NetworkMode::Networks | NetworkMode::None | NetworkMode::Host => None,
        };
        std::iter::successors(Some(service), target).take(self.services.len()).last().unwrap_or(service)
    }

    /// Whether another service starts only after this one has completed successfully, as with a migration.
    pub fn awaits_completion_of(&self, name: &ServiceName) -> bool {
        let mut dependencies = self.services.values().filter_map(|service| service.depends_on.get(name));
        dependencies.any(|dependency| dependency.required && dependency.condition == DependencyCondition::Completed)
    }

    /// Returns the name that Docker Compose would give one of the deployment's networks.
    pub fn compose_network_name(&self, key: &NetworkName) -> String {
        let network = self.networks.get(key);
        let explicit = network.and_then(|own| own.external.as_ref().map(ToString::to_string).or(own.name.clone()));
        explicit.unwrap_or_else(|| format!("{}_{key}", self.name))
    }

    /// Returns the key and the Compose name of each network that an external network of that name would replace. An
    /// external network cannot be internal or have static addresses.
    pub fn shareable_networks(&self) -> impl Iterator<Item = (&NetworkName, String)> {
        let is_shareable = |own: &NetworkSpec| own.external.is_none() && !own.internal && own.fixed.is_none();
        let shareable = self.networks.iter().filter(move |(_, own)| self.is_compose_up && is_shareable(own));
        shareable.map(|(key, _)| (key, self.compose_network_name(key)))
    }

    /// Returns the static subnets of the networks that a service joins.
    pub fn fixed_subnets_of<'a>(&'a self, service: &'a ServiceSpec) -> impl Iterator<Item = ipnet::Ipv4Net> {
        service.container.networks.keys().filter_map(|key| Some(self.networks.get(key)?.fixed?.subnet))
    }
}

/// How a volume is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    /// 2 for a replicated volume, or 1 to turn replication off.
    pub copies: u8,
    /// The size of a replicated volume in bytes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub size: u64,
    /// Whether every write is synchronous, even if the application does not call `fsync`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sync: bool,
}

/// A service's attachment to a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedNetwork {
    /// The network's key in the compose file.
    pub key: NetworkName,
    /// The network's cluster-wide identity.
    pub scope: NetworkScope,
    /// The service's settings for the network.
    pub attachment: NetworkAttachment,
}

/// One service of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSpec {
    /// The replica count. With 0, the service keeps its routes but runs no container. Ignored with
    /// [`Placement::Global`]. With `autoscale`, it is the maximum: see [`crate::Deployment::replicas_of`].
    pub replicas: u32,
    /// The placement strategy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub placement: Placement,
    /// Whether a replica must never run in two containers at once, even during a network partition.
    #[serde(default, skip_serializing_if = "is_default")]
    pub exclusive: bool,
    /// What happens to the replicas on a failed node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reschedule: Reschedule,
    /// Whether a container is restarted after it exits.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restart: RestartMode,
    /// How often and how soon a container is restarted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restart_limits: RestartLimits,
    /// `deploy.placement`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub node_rules: NodeRules,
    /// `deploy.update_config`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub update_config: RolloutPolicy,
    /// `deploy.rollback_config`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rollback_config: RolloutPolicy,
    /// The generic resources that each replica reserves.
    #[serde(default, skip_serializing_if = "is_default")]
    pub generic_resources: crate::Amounts,
    /// Present if the service is autoscaled.
    #[serde(default, skip_serializing_if = "is_default")]
    pub autoscale: Option<Autoscale>,
    /// Present for a job.
    #[serde(default, skip_serializing_if = "is_default")]
    pub job: Option<JobSpec>,
    /// Present for a sandbox template. Since feature level 7.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sandbox: Option<Box<SandboxTemplate>>,
    /// Present if the service's settings contain placeholders, such as `{{ .Replica.Index }}`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub templates: Option<Templates>,
    /// `deploy.labels`: service labels, which are not set on the containers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deploy_labels: BTreeMap<String, SecretText>,
    /// How containers pick up a changed secret.
    #[serde(default, skip_serializing_if = "is_default")]
    pub on_secret_change: OnSecretChange,
    /// When the service is updated if its tag has moved. Since feature level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub auto_update: Option<super::Schedule>,
    /// When the image is pulled.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pull_policy: PullPolicy,
    /// Where the image, which is pinned to a digest, comes from. Since feature level 7.
    #[serde(default, skip_serializing_if = "is_default")]
    pub image_source: ImageSource,
    /// The architectures that the pinned image supports; empty if unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub architectures: std::collections::BTreeSet<String>,
    /// Services that must be up before a replica of this one starts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub depends_on: BTreeMap<ServiceName, Dependency>,
    /// Host ports that every node opens for the service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ports: Vec<PublishedPort>,
    /// Whether a node with a local replica forwards published ports in the kernel, which preserves client addresses.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keep_client_address: bool,
    /// Whether the service manages others through the Docker socket, as Traefik does, or is managed that way. The
    /// scheduler needs this summary, because labels are encrypted. Since feature level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shares_engine: bool,
    /// The environment variables whose values are redacted in output, because they came from an env file.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hidden_environment: Vec<String>,
    /// The number of times `jaco restart` was run. Each restart requires new containers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restarts: u32,
    /// Present while the service is stopped (`jaco stop`): the settings that `jaco start` restores.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stopped: Option<StoppedService>,
    /// The hash of the container's settings while some of them are encrypted; see
    /// [`crate::DeploymentRevision::sealed`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub sealed_hash: Option<SpecHash>,
    /// How the image is built. `jaco apply` removes this, so a stored revision has only the image and `built_from`.
    #[serde(skip)]
    pub build: Option<Box<super::BuildSpec>>,
    /// The build [fingerprint](super::BuildSpec::fingerprint), if the cluster built the image.
    #[serde(default, skip_serializing_if = "is_default")]
    pub built_from: Option<String>,
    /// Settings of each replica's container.
    pub container: ContainerSpec,
}

impl ServiceSpec {
    /// Whether a replica keeps data on its node, in a writable volume, bind mount or anonymous volume.
    pub fn is_stateful(&self) -> bool {
        self.local_mounts().any(super::Mount::is_writable_state)
    }

    /// Whether the service writes to a named volume or a bind mount, which another service could also mount.
    pub fn has_named_data(&self) -> bool {
        self.local_mounts().any(|mount| mount.is_writable_state() && !matches!(mount, super::Mount::Anonymous { .. }))
    }

    /// Returns the mounts that may tie a replica to its node. A proxy must fail over with its backends, even if it mounts
    /// the Docker socket without `ro`.
    pub fn local_mounts(&self) -> impl Iterator<Item = &super::Mount> {
        self.container.mounts.iter().filter(|mount| !(self.shares_engine && mount.is_engine_socket()))
    }

    /// Returns the hash of everything that requires a new container when it changes: the container's settings and the
    /// restart count. Encryption does not change it.
    pub fn hash(&self) -> SpecHash {
        let hash = self.container_hash().with_restarts(self.restarts).with_generic_resources(&self.generic_resources);
        match self.templates {
            None => hash,
            Some(Templates::Identity) => hash.with_templates(0),
            Some(Templates::Peers) => hash.with_templates(self.replicas),
        }
    }

    /// Returns the `autoscale` settings, unless the service is stopped.
    pub fn autoscaling(&self) -> Option<Autoscale> {
        if self.stopped.is_some() { None } else { self.autoscale }
    }

    /// Returns the hash of the container's settings alone.
    pub fn container_hash(&self) -> SpecHash {
        self.sealed_hash.clone().unwrap_or_else(|| SpecHash::of(&self.container))
    }
}

/// Where a service's image comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImageSource {
    /// The registry in the image name.
    #[default]
    Registry,
    /// The image exists only in the nodes' image stores.
    Cluster,
}

/// The kind of placeholders that a service uses. The scheduler needs this summary, because the values themselves are
/// encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Templates {
    /// Only placeholders that describe the replica itself.
    Identity,
    /// Also `.Replica.Peers`, the names of the other replicas, which change with the replica count.
    Peers,
}

impl Templates {
    /// Maximum replica count of a service that uses `.Replica.Peers`.
    pub const MAX_PEERS: u32 = 100;
    /// Maximum number of placeholders in a service, which bounds the size of the expanded values.
    pub const MAX_PLACEHOLDERS: usize = 128;
}

/// The replica count and placement of a stopped service, saved for its next start. While stopped, the service itself
/// has no replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoppedService {
    /// Number of replicas.
    pub replicas: u32,
    /// Where the replicas ran.
    #[serde(default, skip_serializing_if = "is_default")]
    pub placement: Placement,
}

/// The placement strategy for a service's replicas.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Placement {
    /// Spread evenly across the eligible nodes.
    #[default]
    Spread,
    /// Fill one node before using the next.
    Pack,
    /// One replica on each of these hosts, by index.
    Hosts(Vec<Hostname>),
    /// One replica on each ready node.
    Global,
}

impl Placement {
    /// Whether the manifest leaves the choice of nodes to the scheduler.
    pub fn is_automatic(&self) -> bool {
        match self {
            Placement::Spread | Placement::Pack => true,
            Placement::Hosts(_) | Placement::Global => false,
        }
    }

    /// Returns the name used in manifests and output.
    pub fn as_str(&self) -> &'static str {
        match self {
            Placement::Spread => "spread",
            Placement::Pack => "pack",
            Placement::Hosts(_) => "hosts",
            Placement::Global => "global",
        }
    }
}

/// What happens to the replicas on a failed node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reschedule {
    /// Stateless replicas are rescheduled; stateful ones wait for their node.
    #[default]
    Auto,
    /// All replicas are rescheduled.
    Always,
    /// No replica is rescheduled.
    Never,
}

/// When an image is pulled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PullPolicy {
    /// Pull; fall back to a local copy when the registry cannot be reached. The default.
    #[default]
    PreferRemote,
    /// The pull must succeed.
    Always,
    /// Pull only when absent.
    Missing,
    /// Never pull.
    Never,
}

/// A service's dependency on another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependency {
    /// State the other service must reach.
    pub condition: DependencyCondition,
    /// If `false`, replicas stop waiting once the dependency has failed. Without [`DeploymentSpec::is_compose_up`], they
    /// do not wait at all.
    pub required: bool,
    /// Whether replicas are recreated after an update has replaced the other service's containers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restart: bool,
}

impl Dependency {
    /// Creates a required dependency without `restart`.
    pub fn on(condition: DependencyCondition) -> Self {
        Dependency { condition, required: true, restart: false }
    }
}

/// State that at least one replica of the dependency must reach. The replica may run on any node, and must be of the current revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DependencyCondition {
    /// `running`, `degraded`, `completed`, or started and waiting for its health check.
    Started,
    /// `running`.
    Healthy,
    /// `completed`, for all of its replicas.
    Completed,
}

impl DependencyCondition {
    /// Whether a replica that [awaits its health check](crate::ReplicaObserved::awaits_health) meets the condition.
    pub fn is_met_before_health(self) -> bool {
        self == DependencyCondition::Started
    }

    /// Whether a replica in this state meets the condition.
    pub fn is_met_by(self, state: crate::ReplicaState) -> bool {
        use crate::ReplicaState::{Completed, Degraded, Running};
        match self {
            DependencyCondition::Started => matches!(state, Running | Degraded | Completed),
            DependencyCondition::Healthy => state == Running,
            DependencyCondition::Completed => state == Completed,
        }
    }

    /// Returns the name from the Compose specification.
    pub fn as_str(self) -> &'static str {
        match self {
            DependencyCondition::Started => "service_started",
            DependencyCondition::Healthy => "service_healthy",
            DependencyCondition::Completed => "service_completed_successfully",
        }
    }
}

impl DeploymentSpec {
    /// Returns the sandbox templates, each with its service.
    pub fn sandbox_templates(&self) -> impl Iterator<Item = (&ServiceName, &ServiceSpec, &SandboxTemplate)> {
        self.services.iter().filter_map(|(name, service)| Some((name, service, service.sandbox.as_deref()?)))
    }

    /// Whether this service is a sandbox template.
    pub fn is_sandbox_template(&self, service: &ServiceName) -> bool {
        self.services.get(service).is_some_and(|service| service.sandbox.is_some())
    }

    /// Returns the wildcard route for sandboxes. Its `service` names one template, but it serves the sandboxes of all
    /// templates.
    pub fn sandbox_route(&self) -> Option<&RouteSpec> {
        self.routes.iter().find(|route| self.is_sandbox_template(&route.service))
    }

    /// Removes the sandbox templates and their route, for a copy of the deployment. Returns whether there were any.
    pub fn remove_sandbox_templates(&mut self) -> bool {
        let templates = Vec::from_iter(self.services.extract_if(.., |_, service| service.sandbox.is_some()));
        self.routes.retain(|route| templates.iter().all(|(name, _)| *name != route.service));
        !templates.is_empty()
    }
}
