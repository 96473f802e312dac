//! Describes a deployment in resolved form: its manifests were read, merged and checked.
//!
//! The daemon stores this form with each revision, and later steps never read YAML again. Serialising leaves out every
//! field that has its default, so a new field changes neither stored bytes nor any [`SpecHash`].

mod container;
mod deployment;
mod hash;
mod network;
mod route;
pub(crate) mod serde_help;
mod texts;

pub use container::{
    ContainerSpec, DeviceMapping, DeviceRequest, HealthTest, Healthcheck, Logging, MAX_EXPOSED_PORTS, Mount,
    NetworkAttachment, NetworkMode, Resources, TmpfsMount, Ulimit, VolumesFrom,
};
pub use deployment::{
    Dependency, DependencyCondition, DeploymentSpec, HTTP_PORT, HTTPS_PORT, JoinedNetwork, Placement, Protocol,
    PublishedPort, PullPolicy, Reschedule, RestartMode, ServiceSpec, StoppedService, is_ingress_port,
};
pub use hash::SpecHash;
pub use network::{FixedSubnet, NetworkSpec, VolumeSpec};
pub use route::{Encoding, ForwardAuth, HeaderChanges, RateLimit, Redirect, RouteOptions, RouteSpec, RouteTls};
pub use texts::ContainerTexts;
