//! Defines the resolved form of a deployment, after its manifests are parsed, merged and validated.
//!
//! The daemon stores this form with each revision, so later steps never parse YAML again. Serialization omits every
//! field that has its default value, so a new field changes neither the stored bytes nor any [`SpecHash`].

mod autoscale;
mod build;
mod container;
mod context;
mod deployment;
mod files;
mod hash;
mod host_path;
mod image;
mod ipv6;
mod job;
mod lifecycle;
mod mount;
mod needs;
mod network;
mod node_rules;
mod ports;
mod preview;
mod probe;
mod replace_order;
mod rollout;
mod route;
mod sandbox;
pub(crate) mod serde_help;
mod template;
mod texts;

pub use autoscale::Autoscale;
pub use build::{AdditionalContext, BuildContext, BuildNetwork, BuildSpec, Dockerfile};
pub use container::{
    ContainerSpec, DeviceMapping, DeviceRequest, HealthTest, Healthcheck, Logging, MAX_EXPOSED_PORTS,
    NetworkAttachment, NetworkMode, Resources, Ulimit,
};
pub use context::{
    ADDED_DOCKERFILE, ContextContent, ContextEntry, MAX_CONTEXT_BYTES, MAX_CONTEXT_ENTRIES, context_digest,
    files_digest,
};
pub use deployment::{
    Dependency, DependencyCondition, DeploymentSpec, ImageSource, JoinedNetwork, Placement, PullPolicy, Replication,
    Reschedule, ServiceSpec, StoppedService, Templates,
};
pub use files::{
    MAX_SECRET_BYTES, OnSecretChange, ProjectContent, ProjectMount, ProjectVolume, SECRETS_DIRECTORY, SecretMount,
    SecretSource, SecretSpec, SeedChoice,
};
pub use hash::SpecHash;
pub use host_path::{is_data_path, is_socket_path, paths_overlap};
pub use image::{
    INTERNAL_REGISTRY, ImageConfig, ImageInfo, compatible_architecture, local_architecture, repository_and_tag,
};
pub use ipv6::Ipv6Range;
pub use job::{Concurrency, JobSpec, Schedule, ScheduleError};
pub use lifecycle::{Hook, Hooks, RestartLimits, RestartMode};
pub use mount::{Mount, TmpfsMount, VolumesFrom};
pub use network::{FixedSubnet, NetworkSpec, VolumeSpec};
pub use node_rules::{Constraint, NodeRules};
pub use ports::{
    Forwarding, HTTP_PORT, HTTPS_PORT, PROXY_PROTOCOL_LABEL, PortBinding, Protocol, PublishedPort, is_ingress_port,
};
pub(crate) use preview::LABEL_SEPARATOR;
pub use preview::{PreviewMarker, PreviewRules, preview_name, split_preview_name};
pub use probe::{Check, Probe};
pub use rollout::{FailureAction, RolloutPolicy};
pub use route::{Encoding, ForwardAuth, HeaderChanges, RateLimit, Redirect, RouteOptions, RouteSpec, RouteTls};
pub use sandbox::{Egress, SandboxTemplate};
pub use template::Placeholder;
pub use texts::ContainerTexts;
