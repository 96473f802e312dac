//! Collects the settings of a service while its keys are parsed.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{ContainerSpec, Dependency, NetworkName, PullPolicy, ServiceName, VolumeName};

use super::limits::Limits;
use super::ports::{Exposed, Port};
use crate::reading::report::FieldPosition;

/// A service as defined by its own block, before it is validated against other services and `jaco.yaml`.
pub(crate) struct Draft {
    /// The container spec. Its resources are filled in from [`Draft::limits`] at the end.
    pub(crate) container: ContainerSpec,
    /// The position of the service name.
    pub(crate) position: FieldPosition,
    /// `deploy.replicas` or `scale`.
    pub(crate) replicas: Option<u32>,
    /// `deploy.mode: global`.
    pub(crate) global: bool,
    /// `restart` or `deploy.restart_policy`, if set.
    pub(crate) restart: Option<super::lifecycle::Restart>,
    /// The host directories of short-syntax bind mounts, which may be created if they are missing.
    pub(crate) paths_to_create: Vec<String>,
    /// `deploy.placement`.
    pub(crate) node_rules: jaco_types::NodeRules,
    /// `deploy.update_config`.
    pub(crate) update_config: jaco_types::RolloutPolicy,
    /// `deploy.rollback_config`.
    pub(crate) rollback_config: jaco_types::RolloutPolicy,
    /// The reserved `generic_resources`.
    pub(crate) generic_resources: jaco_types::Amounts,
    /// `deploy.labels`.
    pub(crate) deploy_labels: BTreeMap<String, String>,
    /// The keys of the secrets and configs that the service uses.
    pub(crate) secrets: Vec<(String, FieldPosition)>,
    /// When the image is pulled.
    pub(crate) pull_policy: PullPolicy,
    /// The service's dependencies, each with its position.
    pub(crate) depends_on: BTreeMap<ServiceName, (Dependency, FieldPosition)>,
    /// Environment variables that contain an interpolated value. Their values are redacted in output.
    pub(crate) redacted_variables: BTreeSet<String>,
    /// `ports`.
    pub(crate) ports: Vec<Port>,
    /// Whether `ports` or `expose` has an entry, even one that has no effect.
    pub(super) has_ports: bool,
    /// `expose`, plus the `ports` entries that publish nothing. They are added to the container spec at the end.
    pub(super) exposed: Exposed,
    /// The named volumes that the service mounts.
    pub(crate) volumes: Vec<(VolumeName, FieldPosition)>,
    /// The networks that the service joins.
    pub(crate) networks: Vec<(NetworkName, FieldPosition)>,
    /// The position of `network_mode`.
    pub(crate) network_mode: Option<FieldPosition>,
    /// The name in `network_mode: container:<name>`.
    pub(super) network_container: Option<String>,
    /// `use_api_socket`.
    pub(super) uses_api_socket: bool,
    /// The position of `container_name`.
    pub(crate) container_name: Option<FieldPosition>,
    /// `scale` and its position.
    pub(super) scale: Option<(u32, FieldPosition)>,
    /// Resource limits from both `deploy.resources` and the legacy keys.
    pub(super) limits: Limits,
    /// `build`.
    pub(super) build: Option<super::image_build::ParsedBuild>,
    /// Whether `image` is set, even to an invalid value.
    pub(super) has_image: bool,
}

impl Draft {
    /// Creates a service with default settings at the given position.
    pub(super) fn new(position: FieldPosition) -> Draft {
        Draft {
            container: ContainerSpec::default(),
            position,
            replicas: None,
            global: false,
            restart: None,
            paths_to_create: Vec::new(),
            node_rules: Default::default(),
            update_config: Default::default(),
            rollback_config: Default::default(),
            generic_resources: BTreeMap::new(),
            deploy_labels: BTreeMap::new(),
            secrets: Vec::new(),
            pull_policy: PullPolicy::default(),
            depends_on: BTreeMap::new(),
            redacted_variables: BTreeSet::new(),
            ports: Vec::new(),
            has_ports: false,
            exposed: Exposed::default(),
            volumes: Vec::new(),
            networks: Vec::new(),
            network_mode: None,
            network_container: None,
            uses_api_socket: false,
            container_name: None,
            scale: None,
            limits: Limits::default(),
            build: None,
            has_image: false,
        }
    }
}
