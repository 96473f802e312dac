//! Builds the container create request from a replica's spec. Pure: the same input produces the same request on every
//! node.
//!
//! Every field of [`ContainerSpec`] is mapped here or in [`host`]. A field that the Docker API version does not support
//! is omitted and listed in [`CreateRequest::omitted`], so no field is dropped silently. The API versions differ as
//! follows, according to Docker's API version history:
//!
//! | API below | difference |
//! |---|---|
//! | 1.43 | `annotations` are unsupported |
//! | 1.44 | `healthcheck.start_interval` is unsupported; a container is created in one network and connected to the others before it starts |
//! | 1.45 | the volume option `subpath` is unsupported |

mod host;
mod proxy_labels;
pub(crate) mod sandbox;
pub(crate) mod selinux;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use jaco_types::{
    ContainerSpec, DeploymentSpec, Healthcheck, Ipv6Range, MAX_EXPOSED_PORTS, NetworkAttachment, NetworkMode,
    ReplicaDesired, ServiceName, ServiceSpec, label,
};

use crate::engine::{ApiVersion, Endpoint, HealthCheck, NewContainer};
use crate::network::Addressing;
use crate::probe::ProbeLabel;

/// The stop grace period if the spec sets none. Matches Docker's default.
pub const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The first API version with container annotations.
const ANNOTATIONS_API: ApiVersion = ApiVersion(1, 43);
/// The first API version that supports a health check start interval, and multiple networks at creation.
const START_INTERVAL_API: ApiVersion = ApiVersion(1, 44);
const MULTIPLE_NETWORKS_API: ApiVersion = ApiVersion(1, 44);
/// The first API version that supports volume subpaths.
const SUBPATH_API: ApiVersion = ApiVersion(1, 45);
/// The environment variable that passes the epoch (fencing token) to an exclusive container.
const EPOCH_VARIABLE: &str = "JACO_EPOCH";

/// The inputs of a create request.
#[derive(Debug, Clone, Copy)]
pub struct CreateInput<'a> {
    /// The cluster ID.
    pub cluster_id: &'a str,
    /// The replica.
    pub desired: &'a ReplicaDesired,
    /// The Raft log index of the replica's desired record.
    pub raft_index: u64,
    /// The deployment spec at the replica's revision.
    pub deployment: &'a DeploymentSpec,
    /// The replica's service in that spec.
    pub service: &'a ServiceSpec,
    /// The epoch (fencing token) of an exclusive replica.
    pub epoch: Option<u64>,
    /// IDs of the containers on this node that `service:<name>` references resolve to.
    pub peers: &'a BTreeMap<ServiceName, String>,
    /// The container's IP addresses and DNS resolver.
    pub addressing: &'a Addressing,
    /// The API version in use.
    pub api: ApiVersion,
}

/// A container create request, and the networks to connect afterward.
#[derive(Debug, Clone, PartialEq)]
pub struct CreateRequest {
    /// Container name.
    pub name: String,
    /// The platform, if the spec sets one.
    pub platform: Option<String>,
    /// Body of the request.
    pub body: NewContainer,
    /// Networks to connect between creation and start, as Docker network name and endpoint settings.
    pub connect: Vec<(String, Endpoint)>,
    /// The fields that were omitted because this Docker API version does not support them.
    pub omitted: Vec<&'static str>,
}

/// Why a create request cannot be built from a spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CreateError {
    /// A service whose namespace or volumes are shared has no container on this node yet.
    #[error("waiting for a container of service \"{service}\" on this node, to share its namespace or volumes")]
    PeerMissing {
        /// The service.
        service: ServiceName,
    },
    /// Docker does not support a value in the spec.
    #[error("{field} value {value:?} is not supported by Docker")]
    UnsupportedValue {
        /// The key in the spec.
        field: &'static str,
        /// The unsupported value.
        value: String,
    },
    /// Docker is too old for a field that cannot be omitted, because the container would see different data.
    #[error("{field} requires Docker API {needed}, but this node has API {found}; upgrade Docker")]
    EngineTooOld {
        /// The key in the spec.
        field: &'static str,
        /// The first version that supports the field.
        needed: ApiVersion,
        /// Version in use.
        found: ApiVersion,
    },
}

/// Returns the name of a replica's container.
pub fn container_name(desired: &ReplicaDesired, service: &ServiceSpec) -> String {
    // Only the current replica uses the fixed `container_name`; a container that is being replaced does not, nor does a
    // standby replica (a temporary stand-in for one on an unresponsive node).
    match &service.container.container_name {
        Some(fixed) if desired.role == jaco_types::ReplicaRole::Current => fixed.clone(),
        Some(_) | None => desired.id.to_string(),
    }
}

/// Returns the services whose containers must exist on this node before this container can be created.
pub fn peer_services(spec: &ContainerSpec) -> Vec<ServiceName> {
    let mut peers: Vec<ServiceName> = spec.volumes_from.iter().map(|from| from.service.clone()).collect();
    if let NetworkMode::Service(service) = &spec.network_mode {
        peers.push(service.clone());
    }
    for mode in [&spec.pid, &spec.ipc] {
        let name = mode.as_deref().and_then(|mode| mode.strip_prefix("service:"));
        peers.extend(name.and_then(|name| ServiceName::new(name).ok()));
    }
    peers.sort();
    peers.dedup();
    peers
}

/// Builds the create request for a replica's container.
pub fn config(input: CreateInput<'_>) -> Result<CreateRequest, CreateError> {
    let spec = &input.service.container;
    let mut omitted = Vec::new();
    if !spec.annotations.is_empty() && input.api < ANNOTATIONS_API {
        omitted.push("annotations");
    }
    let (first, connect) = endpoints(input);
    let mut host = host::config(input, &mut omitted)?;
    host.network.mode = Some(network_mode(input, first.as_ref().map(|(name, _)| name.as_str()))?);
    let mut initial_networks = BTreeMap::from_iter(first);
    let connect = if input.api >= MULTIPLE_NETWORKS_API {
        initial_networks.extend(connect);
        Vec::new()
    } else {
        connect
    };
    // Tools that inspect Docker, such as Traefik, read a container's port from its exposed ports.
    let published = input.service.ports.iter().map(|port| format!("{}/{}", port.target, port.protocol.as_str()));
    let body = NewContainer {
        hostname: spec.hostname.clone(),
        domainname: spec.domainname.clone(),
        user: spec.user.clone(),
        exposed_ports: exposed_ports(&spec.expose.iter().cloned().chain(published).collect::<Vec<_>>())
            .unwrap_or_default(),
        tty: Some(spec.tty),
        open_stdin: Some(spec.stdin_open),
        environment: Some(environment(input)),
        command: spec.command.clone(),
        entrypoint: spec.entrypoint.as_ref().map(|entrypoint| cleared_entrypoint(entrypoint)),
        healthcheck: spec.healthcheck.as_ref().map(|check| health(check, input.api, &mut omitted)),
        image: spec.engine_image(),
        working_dir: spec.working_dir.clone(),
        labels: labels(input),
        stop_signal: spec.stop_signal.clone(),
        stop_grace: spec.stop_grace_period,
        host,
        networks: Some(initial_networks),
        ..Default::default()
    };
    omitted.sort_unstable();
    let name = container_name(input.desired, input.service);
    Ok(CreateRequest { name, platform: spec.platform.clone(), body, connect, omitted })
}

/// Converts an entrypoint to Docker's encoding, where an empty list means the image's entrypoint and a single empty
/// string means none.
pub(crate) fn cleared_entrypoint(entrypoint: &[String]) -> Vec<String> {
    if entrypoint.is_empty() { vec![String::new()] } else { entrypoint.to_vec() }
}

/// Returns the spec's environment variables. An exclusive replica also receives its epoch, so that its storage can
/// reject writes from an older epoch.
fn environment(input: CreateInput<'_>) -> Vec<String> {
    let spec = input.service.container.environment.iter();
    let spec = spec.filter(|(key, _)| input.epoch.is_none() || key.as_str() != EPOCH_VARIABLE);
    let epoch = input.epoch.map(|epoch| format!("{EPOCH_VARIABLE}={epoch}"));
    spec.map(|(key, value)| format!("{key}={value}")).chain(epoch).collect()
}

fn labels(input: CreateInput<'_>) -> BTreeMap<String, String> {
    let mut labels = input.service.container.labels.clone();
    if input.deployment.is_compose_up {
        proxy_labels::name_service(input.desired, &mut labels);
        proxy_labels::translate(input.deployment, input.service, &mut labels);
    }
    // A container with this label counts as exclusive, so a spec may not set it.
    labels.remove(label::EPOCH);
    labels.extend(input.epoch.map(|epoch| (label::EPOCH.to_owned(), epoch.to_string())));
    // Always set this label, so that an image cannot inject commands through it.
    let hooks = &input.service.container.hooks.pre_stop;
    let pre_stop = if hooks.is_empty() { String::new() } else { serde_json::to_string(hooks).unwrap_or_default() };
    labels.insert(label::PRE_STOP.to_owned(), pre_stop);
    // Always set this label too, or the node would send any probe request that an image defines in it.
    let network = input.deployment.networks_of(input.service).first().map(|network| network.scope.engine_name());
    let probe = input.service.container.probe.as_deref().cloned().zip(network);
    let probe = probe.and_then(|(probe, network)| serde_json::to_string(&ProbeLabel { network, probe }).ok());
    labels.insert(label::PROBE.to_owned(), probe.unwrap_or_default());
    let desired = input.desired;
    labels.extend([
        (label::CLUSTER_ID.to_owned(), input.cluster_id.to_owned()),
        (label::DEPLOYMENT.to_owned(), desired.deployment.to_string()),
        (label::SERVICE.to_owned(), desired.service.to_string()),
        (label::REPLICA_ID.to_owned(), desired.id.to_string()),
        (label::REPLICA_INDEX.to_owned(), desired.index.to_string()),
        (label::RAFT_INDEX.to_owned(), input.raft_index.to_string()),
        (label::SPEC_HASH.to_owned(), desired.spec_hash.to_string()),
        // `jacod` mounts and deletes the volumes in this label. Always set it, so that neither the spec nor the image
        // can list any.
        (label::LEFTOVER_VOLUMES.to_owned(), String::new()),
    ]);
    labels
}

fn health(check: &Healthcheck, api: ApiVersion, omitted: &mut Vec<&'static str>) -> HealthCheck {
    let mut start_interval = check.start_interval;
    if start_interval.is_some() && api < START_INTERVAL_API {
        omitted.push("healthcheck.start_interval");
        start_interval = None;
    }
    HealthCheck {
        test: check.test.clone(),
        interval: check.interval,
        timeout: check.timeout,
        retries: check.retries,
        start_period: check.start_period,
        start_interval,
    }
}

/// Expands each `port[-port][/protocol]` to Docker's `port/protocol`, without duplicates. Returns `None` for more than
/// [`MAX_EXPOSED_PORTS`]: nothing on the node needs them, and a few lines of a stored spec can expand to millions.
fn exposed_ports(expose: &[String]) -> Option<Vec<String>> {
    let mut ports: BTreeSet<(u16, &str)> = BTreeSet::new();
    for text in expose {
        let (range, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (Ok(first), Ok(last)) = (first.parse::<u16>(), last.parse::<u16>()) else { continue };
        // One port more than the limit is enough to exceed it.
        ports.extend((first..=last).take(MAX_EXPOSED_PORTS + 1).map(|port| (port, protocol)));
        if ports.len() > MAX_EXPOSED_PORTS {
            return None;
        }
    }
    (!ports.is_empty()).then(|| ports.into_iter().map(|(port, protocol)| format!("{port}/{protocol}")).collect())
}

fn network_mode(input: CreateInput<'_>, first: Option<&str>) -> Result<String, CreateError> {
    match &input.service.container.network_mode {
        NetworkMode::Networks => Ok(first.unwrap_or("none").to_owned()),
        NetworkMode::None => Ok("none".to_owned()),
        NetworkMode::Host => Ok("host".to_owned()),
        NetworkMode::Service(service) => peer_container(input, service).map(|id| format!("container:{id}")),
    }
}

fn peer_container<'a>(input: CreateInput<'a>, service: &ServiceName) -> Result<&'a str, CreateError> {
    let found = input.peers.get(service).map(String::as_str);
    found.ok_or_else(|| CreateError::PeerMissing { service: service.clone() })
}

type NamedEndpoint = (String, Endpoint);

/// Returns the networks in connection order. The first is returned separately, because the container is created in it.
fn endpoints(input: CreateInput<'_>) -> (Option<NamedEndpoint>, Vec<NamedEndpoint>) {
    let mut named = input.deployment.networks_of(input.service).into_iter().map(|network| {
        let address = network.attachment.ipv4_address.or(input.addressing.addresses.get(&network.key).copied());
        let ipv6 = input.addressing.ipv6.get(&network.key).copied();
        (network.scope.engine_name(), endpoint(input.desired.service.as_str(), &network.attachment, address, ipv6))
    });
    let first = named.next();
    (first, named.collect())
}

/// Returns a container's settings for one network. The aliases are for processes that query Docker's embedded DNS at
/// 127.0.0.11, which only resolves containers on this node.
pub fn endpoint(
    service: &str,
    attachment: &NetworkAttachment,
    address: Option<Ipv4Addr>,
    ipv6: Option<Ipv6Range>,
) -> Endpoint {
    let aliases: BTreeSet<String> = attachment.aliases.iter().cloned().chain([service.to_owned()]).collect();
    let ipv6_address = ipv6.zip(address).map(|(range, ipv4)| range.container_address(attachment.ipv6_address, ipv4));
    Endpoint { aliases: aliases.into_iter().collect(), address, ipv6_address }
}
