//! Describes a deployment in resolved form: its manifests were read, merged and checked.
//!
//! The daemon stores this form with each revision, and later steps never read YAML again. Serialising leaves out every
//! field that has its default, so a new field changes neither stored bytes nor any [`SpecHash`].

mod container;
mod deployment;
mod hash;
mod network;
pub(crate) mod serde_help;
mod texts;

pub use container::{
    ContainerSpec, DeviceMapping, DeviceRequest, HealthTest, Healthcheck, Logging, MAX_EXPOSED_PORTS, Mount,
    NetworkAttachment, NetworkMode, Resources, TmpfsMount, Ulimit, VolumesFrom,
};
pub use deployment::{
    Dependency, DependencyCondition, DeploymentSpec, JoinedNetwork, Placement, Protocol, PublishedPort, PullPolicy,
    Reschedule, RestartMode, RouteSpec, RouteTls, ServiceSpec, StoppedService,
};
pub use hash::SpecHash;
pub use network::{FixedSubnet, NetworkSpec, VolumeSpec};
pub use texts::ContainerTexts;
