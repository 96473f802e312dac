//! Builds the deployment spec from the resolved compose tree and `jaco.yaml`.
//!
//! In a resolved tree, variables are interpolated, env files are inlined, and other compose files are merged. Any key
//! that these steps should have removed is rejected by name. Parsing continues after an error, so that all problems are
//! reported at once.

mod bindings;
mod check;
mod connect;
mod depends;
mod deploy;
mod devices;
mod draft;
mod health;
mod image_build;
mod ipam;
mod lifecycle;
mod limits;
mod managed;
mod models;
mod mounts;
mod node_rules;
mod ports;
mod replication;
mod sandboxes;
mod scheduling;
mod secrets;
mod service;
mod settings;
#[cfg(test)]
mod tests;
mod top_level;

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{
    DependencyCondition, DeploymentSpec, ErrorCode, NetworkAttachment, NetworkName, Placement, RestartMode,
    ServiceName, ServiceSpec,
};

pub use self::image_build::image_name;
use crate::jaco_yaml::JacoFile;
pub use crate::reading::MAX_PORTS;
use crate::reading::keys;
use crate::reading::report::{Field, FieldPosition, Report};
use crate::{Diagnostics, Node};
use draft::Draft;

/// Maximum number of services per deployment.
pub const MAX_SERVICES: usize = 1_000;
/// Maximum number of replicas per deployment. A global service counts as one.
pub const MAX_REPLICAS: usize = 10_000;
/// Maximum number of routes per deployment.
pub const MAX_ROUTES: usize = 1_000;
/// Maximum number of networks per deployment.
pub const MAX_NETWORKS: usize = 256;
/// Maximum number of named volumes per deployment.
pub const MAX_VOLUMES: usize = 1_000;

/// Cluster settings that affect validation but come from neither file.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Host ports that the daemon itself uses. Publishing one of them, other than 80 and 443, fails with
    /// `reserved_port`.
    pub daemon_ports: BTreeSet<u16>,
}

/// Builds the deployment spec, and reports problems and keys with no effect to `diagnostics`.
///
/// Returns `None` if `diagnostics` contains an error, from this call or an earlier one, or if `jaco` has no deployment
/// name.
pub fn build(
    jaco: &JacoFile,
    compose: &Node,
    options: &Options,
    diagnostics: &mut Diagnostics,
) -> Option<DeploymentSpec> {
    let mut report = Report::new(diagnostics);
    report.is_compose_up = jaco.is_compose_up;
    let root = Field::root(compose);
    let mut sections = Sections::read(&mut report, &root);
    sections.note_ignored_name(&mut report, jaco);
    sections.override_services(&mut report, jaco);
    sections.check_privileged(&mut report, jaco);
    sections.resolve_container_names(&mut report);
    let networks = sections.networks(&mut report);
    let volumes = sections.volumes(&mut report);
    let used = sections.drafts.values().flat_map(|service_entry| service_entry.draft.secrets.clone()).collect();
    let builds = sections.drafts.values().filter_map(|service_entry| service_entry.draft.build.as_ref());
    let build_secrets = builds.flat_map(|build| build.secrets.clone()).collect();
    let secrets = secrets::declared(&mut report, &sections.secrets, &used, &build_secrets);
    sections.allow_one_shot_services_to_exit(&mut report);
    if jaco.is_compose_up {
        bindings::complete(&mut report, &mut sections.drafts, options);
    }
    check::all(&mut report, &root, jaco, &sections.drafts, options);
    sections.allow_portless_services_to_complete(jaco);
    let paths_to_make =
        sections.drafts.values().flat_map(|service_entry| service_entry.draft.paths_to_create.clone()).collect();
    let mut services = sections
        .drafts
        .into_iter()
        .map(|(name, mut service_entry)| {
            let position = service_entry.position.clone();
            if !service_entry.draft.has_image
                && let Some(deployment) = &jaco.deployment
            {
                service_entry.draft.container.image = image_name(deployment, &name);
            }
            (name, (service_entry.into_spec(), position))
        })
        .collect();
    scheduling::complete(&mut report, jaco, &volumes, &mut services);
    sandboxes::complete(&mut report, jaco, &mut services);
    managed::mark(&mut report, &mut services);
    let replication = replication::check(&mut report, jaco, &volumes, &services);
    if report.has_errors() {
        return None;
    }
    let name = jaco.deployment.clone()?;
    let services = services.into_iter().map(|(name, (service, _))| (name, service)).collect();
    let routes = jaco.routes.iter().chain(&jaco.sandbox_route).map(|route| route.spec.clone()).collect();
    Some(DeploymentSpec {
        name,
        services,
        networks,
        volumes,
        routes,
        acme_email: jaco.acme_email.clone(),
        secrets,
        paths_to_make,
        preview_rules: jaco.previews.clone().map(Box::new),
        preview: None,
        replication,
        is_compose_up: jaco.is_compose_up,
    })
}

/// A service with its overrides from `jaco.yaml`.
pub(crate) struct ServiceWithOverrides {
    draft: Draft,
    placement: Placement,
    replicas: u32,
    exclusive: bool,
    autoscale: Option<jaco_types::Autoscale>,
    keep_client_address: Option<bool>,
    reschedule: jaco_types::Reschedule,
    on_secret_change: jaco_types::OnSecretChange,
    auto_update: Option<jaco_types::Schedule>,
    /// Where the replica count and placement are defined.
    position: FieldPosition,
}

impl ServiceWithOverrides {
    fn new(draft: Draft) -> Self {
        let placement = if draft.global { Placement::Global } else { Placement::Spread };
        let replicas = draft.replicas.unwrap_or(1);
        let position = draft.position.clone();
        ServiceWithOverrides {
            draft,
            placement,
            replicas,
            exclusive: false,
            autoscale: None,
            keep_client_address: None,
            reschedule: jaco_types::Reschedule::Auto,
            on_secret_change: Default::default(),
            auto_update: None,
            position,
        }
    }

    fn into_spec(self) -> ServiceSpec {
        let mut hidden_environment = self.draft.redacted_variables;
        hidden_environment.retain(|variable| self.draft.container.environment.contains_key(variable));
        let published = |p: &ports::Port| jaco_types::PublishedPort {
            protocol: p.protocol,
            host_port: p.host,
            target: p.target,
            binding: p.binding.clone(),
        };
        let mut ports: Vec<_> = self.draft.ports.iter().map(published).collect();
        ports.sort();
        let (restart, restart_limits) = self.draft.restart.unwrap_or_default();
        let replicas = if self.placement == Placement::Global { 1 } else { self.replicas };
        ServiceSpec {
            replicas,
            placement: self.placement,
            exclusive: self.exclusive,
            reschedule: self.reschedule,
            restart,
            restart_limits,
            node_rules: self.draft.node_rules,
            update_config: self.draft.update_config,
            rollback_config: self.draft.rollback_config,
            generic_resources: self.draft.generic_resources,
            autoscale: self.autoscale,
            job: None,
            templates: None,
            deploy_labels: self.draft.deploy_labels.into_iter().map(|(name, value)| (name, value.into())).collect(),
            on_secret_change: self.on_secret_change,
            auto_update: self.auto_update,
            pull_policy: self.draft.pull_policy,
            depends_on: self.draft.depends_on.into_iter().map(|(name, (dependency, _))| (name, dependency)).collect(),
            ports,
            keep_client_address: self.keep_client_address == Some(true),
            shares_engine: false,
            hidden_environment: hidden_environment.into_iter().collect(),
            restarts: 0,
            stopped: None,
            sealed_hash: None,
            build: self.draft.build.map(|build| Box::new(build.spec)),
            built_from: None,
            sandbox: None,
            architectures: Default::default(),
            image_source: Default::default(),
            container: self.draft.container,
        }
    }
}

/// The top-level blocks of the compose file.
struct Sections<'a> {
    name: Option<Field<'a>>,
    drafts: BTreeMap<ServiceName, ServiceWithOverrides>,
    networks: Option<Field<'a>>,
    volumes: Option<Field<'a>>,
    /// The `secrets` and `configs` blocks, each with its key.
    secrets: Vec<(&'static str, Field<'a>)>,
}

impl<'a> Sections<'a> {
    fn read(report: &mut Report<'_>, root: &Field<'a>) -> Self {
        let mut sections =
            Sections { name: None, drafts: BTreeMap::new(), networks: None, volumes: None, secrets: Vec::new() };
        let mut has_services = false;
        for (key, value) in report.supported_fields(root, &keys::TOP) {
            match key {
                "services" => {
                    has_services = !value.is_unset();
                    sections.drafts = services(report, &value, root.node);
                }
                "name" => sections.name = Some(value),
                // Read together with the services.
                "models" => {}
                "networks" => sections.networks = Some(value),
                "volumes" => sections.volumes = Some(value),
                _ => sections.secrets.push((key, value)),
            }
        }
        if !has_services {
            report.invalid(root, "the compose file defines no services");
        }
        sections
    }

    /// Adds a note that the compose file's `name` has no effect if it differs from the deployment name. Without a
    /// `jaco.yaml`, the client uses `name` as the deployment name, so the two are equal.
    fn note_ignored_name(&self, report: &mut Report<'_>, jaco: &JacoFile) {
        let deployment = jaco.deployment.as_ref().map(jaco_types::DeploymentName::as_str);
        if let Some(name) = &self.name
            && deployment.is_some()
            && name.node.as_str() != deployment
        {
            report.note("top.name", name, "`name` has no effect, because jaco.yaml sets the deployment name");
        }
    }

    /// Applies the service overrides from `jaco.yaml`.
    fn override_services(&mut self, report: &mut Report<'_>, jaco: &JacoFile) {
        for overrides in &jaco.services {
            let Some(service) = self.drafts.get_mut(&overrides.name) else {
                let hint = report.hint(overrides.name.as_str(), self.drafts.keys().map(ServiceName::as_str));
                let message = format!("service `{}` is not defined in the compose file{hint}", overrides.name);
                report.error(ErrorCode::UnknownService, &overrides.position, message);
                continue;
            };
            report.set_service(Some(overrides.name.as_str()));
            service.position = overrides.position.clone();
            service.autoscale = overrides.autoscale;
            service.replicas = overrides.autoscale.map_or(service.replicas, |limits| limits.max);
            service.exclusive = overrides.exclusive;
            service.reschedule = overrides.reschedule;
            service.on_secret_change = overrides.on_secret_change.clone();
            service.auto_update = overrides.auto_update.clone();
            service.draft.container.hooks.pre_backup.extend(overrides.pre_backup.clone());
            service.draft.container.probe = overrides.probe.clone().map(Box::new);
            if let Some(placement) = &overrides.placement {
                service.placement = placement.clone();
                if *placement == Placement::Global && service.draft.replicas.is_some() {
                    report.note(
                        "replicas.global",
                        &service.draft.position,
                        "the replica count in the compose file has no effect, because `placement: global` runs one \
                         replica on each node",
                    );
                }
            }
            service.keep_client_address = overrides.keep_client_address;
            if service.keep_client_address == Some(true) && service.draft.ports.is_empty() {
                let text = "`keep_client_address` has no effect without `ports`; routes pass the client IP address \
                            in X-Forwarded-For";
                report.note("keep_client_address.no_ports", &overrides.position, text);
            }
            if let Some(replicas) = overrides.replicas {
                service.replicas = replicas;
                if service.placement == Placement::Global && overrides.placement.is_none() {
                    report.invalid(&overrides.position, "the service is global in the compose file; remove `replicas`");
                }
            }
            if let Some(networks) = &overrides.networks {
                service.draft.networks.clone_from(networks);
                let old = std::mem::take(&mut service.draft.container.networks);
                let keep = |name: &NetworkName| (name.clone(), old.get(name).cloned().unwrap_or_default());
                service.draft.container.networks = networks.iter().map(|(name, _)| keep(name)).collect();
            }
            report.set_service(None);
        }
    }

    /// Requires the user's consent to privileged services. The spec records it as a label.
    fn check_privileged(&mut self, report: &mut Report<'_>, jaco: &JacoFile) {
        let label = jaco_types::label::ALLOW_PRIVILEGED;
        for (name, service) in self.drafts.iter_mut().filter(|(_, own)| own.draft.container.lacks_privileged_label()) {
            if jaco.allows_privileged {
                service.draft.container.labels.insert(label.to_owned(), "true".to_owned());
                continue;
            }
            let text = format!(
                "`privileged` and `security_opt` can give the service control of its node; to allow that, set \
                 `allow_privileged: true` in jaco.yaml, or the label `{label}` with the value \"true\""
            );
            report.set_service(Some(name.as_str()));
            report.reject("privileged.label", &service.draft.position, text);
        }
        report.set_service(None);
    }

    /// Resolves each `network_mode: container:<name>` to the service with that `container_name`.
    fn resolve_container_names(&mut self, report: &mut Report<'_>) {
        let named = self
            .drafts
            .iter()
            .filter_map(|(name, own)| Some((own.draft.container.container_name.clone()?, name.clone())));
        let services = BTreeMap::from_iter(named);
        for (name, service) in &mut self.drafts {
            report.set_service(Some(name.as_str()));
            connect::join_container(report, &mut service.draft, &services);
        }
        report.set_service(None);
    }

    /// Attaches services without networks to the implicit `default` network, and parses the networks that services use.
    fn networks(&mut self, report: &mut Report<'_>) -> BTreeMap<NetworkName, jaco_types::NetworkSpec> {
        let mut used: BTreeMap<NetworkName, Vec<FieldPosition>> = BTreeMap::new();
        for (name, service) in &mut self.drafts {
            let draft = &mut service.draft;
            if draft.networks.is_empty() && draft.network_mode.is_none() {
                if let Ok(default) = NetworkName::new("default") {
                    draft.container.networks.insert(default.clone(), NetworkAttachment::default());
                    used.entry(default).or_default();
                }
            } else if let (Some(position), false) = (&draft.network_mode, draft.networks.is_empty()) {
                report.set_service(Some(name.as_str()));
                report.invalid(position, "`network_mode` and `networks` are mutually exclusive; remove one of them");
                report.set_service(None);
            }
            for (network, position) in &draft.networks {
                used.entry(network.clone()).or_default().push(position.clone());
            }
        }
        let networks = top_level::networks(report, self.networks.as_ref(), &used);
        let mut addresses = BTreeSet::new();
        for (name, service) in &mut self.drafts {
            report.set_service(Some(name.as_str()));
            connect::check_network_mode(report, &mut service.draft);
            ipam::check_addresses(report, &mut service.draft, &networks, &mut addresses);
            for (key, attachment) in &mut service.draft.container.networks {
                attachment.external = networks.get(key).and_then(|network| network.external.clone());
                attachment.ipv6 = networks.get(key).and_then(|network| network.ipv6);
            }
        }
        report.set_service(None);
        networks
    }

    /// Allows a service to exit if another service depends on it with `service_completed_successfully`. By default,
    /// services are kept running.
    fn allow_one_shot_services_to_exit(&mut self, report: &mut Report<'_>) {
        let dependencies = self.drafts.values().flat_map(|service| service.draft.depends_on.clone());
        let awaited: Vec<_> = dependencies
            .filter(|(_, (dependency, _))| dependency.condition == DependencyCondition::Completed)
            .collect();
        for (name, (_, position)) in awaited {
            let Some(service) = self.drafts.get_mut(&name) else { continue };
            let (mode, _) = service.draft.restart.get_or_insert((RestartMode::No, Default::default()));
            if *mode == RestartMode::Always {
                *mode = RestartMode::OnFailure;
                report.note(
                    "restart.awaited",
                    &position,
                    format!("`{name}` is restarted only on failure, because this service waits for it to complete"),
                );
            }
        }
    }

    /// Lets a service without `restart` complete, as under Docker Compose. One that has a route or a port is a server,
    /// which must stay up.
    fn allow_portless_services_to_complete(&mut self, jaco: &JacoFile) {
        for (name, service) in self.drafts.iter_mut().filter(|_| jaco.is_compose_up) {
            let is_routed = jaco.routes.iter().any(|route| {
                let auth_service = route.spec.options.forward_auth.as_ref().map(|auth| &auth.service);
                route.spec.service == *name || auth_service == Some(name)
            });
            let is_template = jaco.templates.iter().any(|template| template.name == *name);
            if !is_routed && !is_template && !service.draft.has_ports {
                service.draft.restart.get_or_insert((RestartMode::UnlessCompleted, Default::default()));
            }
        }
    }

    /// Parses the volumes that services mount.
    fn volumes(&mut self, report: &mut Report<'_>) -> BTreeMap<jaco_types::VolumeName, jaco_types::VolumeSpec> {
        if let Some(volumes) = &self.volumes {
            self.drafts
                .values_mut()
                .for_each(|service| mounts::inline_relative_devices(volumes.node, &mut service.draft));
        }
        let mut used: BTreeMap<_, Vec<FieldPosition>> = BTreeMap::new();
        for service in self.drafts.values() {
            for (volume, position) in &service.draft.volumes {
                used.entry(volume.clone()).or_default().push(position.clone());
            }
        }
        top_level::volumes(report, self.volumes.as_ref(), &used)
    }
}

fn services(report: &mut Report<'_>, field: &Field<'_>, root: &Node) -> BTreeMap<ServiceName, ServiceWithOverrides> {
    let mut drafts = BTreeMap::new();
    let entries = report.entries(field);
    if entries.len() > MAX_SERVICES {
        report.deployment_too_large(field, "services", MAX_SERVICES);
        return drafts;
    }
    for entry in entries {
        let child = field.child(entry);
        match ServiceName::new(entry.key.as_str()) {
            Ok(name) => {
                report.set_service(Some(&entry.key));
                let mut draft = service::read(report, &child, root.get("secrets"));
                models::read(report, &child, root.get("models"), &mut draft.container);
                drafts.insert(name, ServiceWithOverrides::new(draft));
                report.set_service(None);
            }
            Err(problem) => report.invalid(&child, problem.to_string()),
        }
    }
    drafts
}
