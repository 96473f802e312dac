//! Lists the settings of a deployment that grant host access. Does no I/O.
//!
//! Docker runs as root, so a setting such as a bind mount of `/` gives the manifest's author root on the node. This
//! module only lists such settings; authorization happens elsewhere.
//!
//! Invariant: every spec struct is destructured without `..`, so a new field does not compile until it is handled here.

mod rules;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::name::ServiceName;
use crate::naming::label;
use crate::spec::{
    ContainerSpec, Dependency, DeploymentSpec, Mount, NetworkAttachment, NetworkMode, NetworkSpec, PublishedPort,
    Resources, RouteSpec, ServiceSpec, TmpfsMount, Ulimit, VolumeSpec, VolumesFrom,
};

pub use rules::{is_time_zone_path, node_path};

/// Lower ports are reserved for the host's own services, such as SSH on port 22.
pub const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

/// Maximum number of paths that a node may allow every deployment to mount.
pub const MAX_ALLOWED_BINDS: usize = 64;

/// The values that grant host access, by compose key.
pub type SettingsByKey = BTreeMap<&'static str, Vec<String>>;

/// The settings that give a service more access to its node than an ordinary container has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostAccess {
    /// Settings that grant host access.
    pub host: SettingsByKey,
    /// Settings that remove the isolation between a container and its host: `privileged`, and every `security_opt` except
    /// `no-new-privileges`.
    pub privileged: SettingsByKey,
}

impl HostAccess {
    /// Lists the settings of one service in this deployment. `allowed_binds` are the host paths, normalized by
    /// [`node_path`], that its nodes allow every deployment to mount.
    pub fn of(service: &ServiceSpec, deployment: &DeploymentSpec, allowed_binds: &BTreeSet<String>) -> HostAccess {
        let mut access = HostAccess::default();
        access.service(service);
        access.container(&service.container);
        access.mounts(&service.container.mounts, deployment, allowed_binds);
        access
    }

    /// Whether the service has no setting that grants host access.
    pub fn is_empty(&self) -> bool {
        self.host.is_empty() && self.privileged.is_empty()
    }

    /// Returns the keys of all settings, sorted and deduplicated.
    pub fn fields(&self) -> BTreeSet<&'static str> {
        self.host.keys().chain(self.privileged.keys()).copied().collect()
    }

    fn add(&mut self, field: &'static str, value: impl Into<String>) {
        self.host.entry(field).or_default().push(value.into());
    }

    /// Adds the values that are not harmless.
    fn add_unless<'a>(
        &mut self,
        field: &'static str,
        values: impl IntoIterator<Item = &'a String>,
        is_harmless: impl Fn(&str) -> bool,
    ) {
        for value in values.into_iter().filter(|value| !is_harmless(value)) {
            self.add(field, value);
        }
    }

    fn service(&mut self, service: &ServiceSpec) {
        let ServiceSpec {
            replicas: _,
            placement: _,
            exclusive: _,
            reschedule: _,
            restart: _,
            restart_limits: _,
            node_rules: _,
            update_config: _,
            rollback_config: _,
            generic_resources: _,
            autoscale: _,
            job: _,
            sandbox: _,
            templates: _,
            deploy_labels: _,
            on_secret_change: _,
            auto_update: _,
            pull_policy: _,
            architectures: _,
            image_source: _,
            depends_on,
            ports,
            // Harmless: it affects only ports that jacod itself has opened.
            keep_client_address: _,
            shares_engine: _,
            hidden_environment: _,
            restarts: _,
            stopped: _,
            sealed_hash: _,
            // The node that runs the build checks whether the caller may use `build.network`.
            build: _,
            built_from: _,
            // Handled by `container` and `mounts`.
            container: _,
        } = service;
        depends_on.values().for_each(|Dependency { condition: _, required: _, restart: _ }| ());
        for PublishedPort { protocol: _, host_port, target: _, binding } in ports {
            // Nothing detects a process on the host that listens inside a wide range, and it loses its traffic.
            if *host_port < FIRST_UNPRIVILEGED_PORT || binding.last_port.is_some() {
                self.add("ports", format!("{host_port}{}", binding.range_suffix()));
            }
        }
    }

    fn container(&mut self, container: &ContainerSpec) {
        let ContainerSpec {
            // Harmless: these affect only the process in the container and its own environment.
            image: _,
            digest: _,
            container_name: _,
            command: _,
            entrypoint: _,
            environment: _,
            user: _,
            working_dir: _,
            hostname: _,
            domainname: _,
            labels: _,
            healthcheck,
            group_add: _,
            init: _,
            read_only: _,
            shm_size: _,
            stop_signal: _,
            stop_grace_period: _,
            tty: _,
            stdin_open: _,
            platform: _,
            seeds: _,
            seed_choices: _,
            secrets: _,
            hooks: _,
            // A probe connects only to the container's own address.
            probe: _,
            // Networks, DNS names and addresses. These grant nothing, because the process could write the same names
            // and addresses into its own files.
            networks,
            links: _,
            expose: _,
            dns: _,
            dns_search: _,
            dns_options: _,
            extra_hosts: _,
            // Handled by `mounts`.
            mounts: _,
            // Mounts of another service in the same deployment, whose own settings are listed too. jacod never lets a
            // container inherit mounts from one with an older spec.
            volumes_from,
            cap_drop: _,
            annotations,
            tmpfs,
            network_mode,
            cap_add,
            devices,
            device_cgroup_rules,
            device_requests,
            ipc,
            pid,
            uts,
            userns_mode,
            cgroup,
            cgroup_parent,
            privileged,
            security_opt,
            runtime,
            sysctls,
            ulimits,
            logging,
            resources,
        } = container;
        healthcheck.iter().for_each(rules::review_healthcheck);
        volumes_from.iter().for_each(|VolumesFrom { service: _, read_only: _ }| ());
        let review_attachment = |NetworkAttachment {
                                     ipv6: _,
                                     aliases: _,
                                     ipv4_address: _,
                                     ipv6_address: _,
                                     priority: _,
                                     gw_priority: _,
                                     external: _,
                                 }: &_| ();
        networks.values().for_each(review_attachment);

        // Annotations control the OCI runtime: devices, systemd unit properties, and output files.
        self.add_unless("annotations", annotations.keys(), |_| false);
        let tmpfs = tmpfs.iter().filter(|(_, options)| !rules::are_safe_tmpfs_options(options));
        tmpfs.for_each(|(target, options)| self.add("tmpfs", format!("{target}:{options}")));
        match network_mode {
            NetworkMode::Host => self.add("network_mode", "host"),
            NetworkMode::Networks | NetworkMode::None | NetworkMode::Service(_) => {}
        }
        self.add_unless("cap_add", cap_add, rules::is_default_capability);
        devices.iter().for_each(|device| self.add("devices", rules::device(device)));
        self.add_unless("device_cgroup_rules", device_cgroup_rules, |_| false);
        let other_devices = device_requests.iter().filter_map(rules::non_gpu_device);
        other_devices.for_each(|device| self.add("gpus", device));
        let is_container_namespace =
            |mode: &str| ["private", "shareable", "none"].contains(&mode) || mode.starts_with("service:");
        self.add_unless("ipc", ipc, is_container_namespace);
        self.add_unless("pid", pid, |mode| mode.starts_with("service:"));
        self.add_unless("uts", uts, |_| false);
        self.add_unless("userns_mode", userns_mode, |_| false);
        self.add_unless("cgroup", cgroup, |mode| mode == "private");
        self.add_unless("cgroup_parent", cgroup_parent, |_| false);
        // The node's default OCI runtime may sandbox containers, and another runtime would bypass that. A manifest that
        // wants the default does not need to name it.
        self.add_unless("runtime", runtime, |_| false);
        self.add_unless("sysctls", sysctls.keys(), rules::is_namespaced_sysctl);
        for (name, Ulimit { soft: _, hard: _ }) in ulimits {
            if rules::is_priority_limit(name) {
                self.add("ulimits", name);
            }
        }
        logging.iter().flat_map(rules::unsafe_log_settings).for_each(|setting| self.add("logging", setting));
        self.resources(resources);
        if *privileged {
            self.privileged.entry("privileged").or_default().push("true".to_owned());
        }
        for option in security_opt.iter().filter(|option| !rules::is_no_new_privileges(option)) {
            self.privileged.entry("security_opt").or_default().push(option.clone());
        }
    }

    fn resources(&mut self, resources: &Resources) {
        let Resources {
            nano_cpus: _,
            reserved_nano_cpus: _,
            memory: _,
            memory_reservation: _,
            memory_swap: _,
            memory_swappiness: _,
            pids: _,
            cpu_shares: _,
            cpuset: _,
            cpu_period: _,
            cpu_quota: _,
            oom_score_adj,
        } = resources;
        // With a negative score, the kernel would kill the host's own processes before this container.
        if let Some(score) = oom_score_adj.filter(|score| *score < 0) {
            self.add("oom_score_adj", score.to_string());
        }
    }

    fn mounts(&mut self, mounts: &[Mount], deployment: &DeploymentSpec, allowed_binds: &BTreeSet<String>) {
        for mount in mounts {
            match mount {
                Mount::Volume { source, target: _, read_only: _, nocopy: _, subpath } => {
                    // A literal volume name gives no access to another deployment's volume, because jacod checks the
                    // volume's owner.
                    let VolumeSpec { literal_name: _, external, labels: _, driver_opts, bound_path, project: _ } =
                        deployment.volumes.get(source).cloned().unwrap_or_default();
                    // A preview can mount only the external volumes that its original deployment shares with it, and
                    // sharing them already requires host access.
                    if external && deployment.preview.is_none() {
                        self.add("volumes", format!("{source} (external)"));
                    }
                    if !driver_opts.is_empty() || bound_path.is_some() {
                        self.add("volumes", format!("{source} (driver_opts)"));
                    }
                    if subpath.as_deref().is_some_and(rules::escapes_volume) {
                        self.add("volumes", format!("{source} (subpath)"));
                    }
                }
                Mount::Bind { source, target: _, read_only, create_host_path, propagation } => {
                    let is_time_zone = *read_only && !create_host_path && is_time_zone_path(source);
                    let is_allowed = node_path(source)
                        .is_some_and(|path| !rules::is_engine_socket(&path) && allowed_binds.contains(&path));
                    if !(is_time_zone || is_allowed) {
                        self.add("volumes", source);
                    }
                    if let Some(mode_name) =
                        propagation.as_ref().filter(|mode_name| rules::is_shared_propagation(mode_name))
                    {
                        self.add("volumes", format!("{source} ({mode_name})"));
                    }
                }
                // The source is a path on the client. The node mounts a directory that the daemon manages.
                Mount::Project(crate::ProjectMount { source: _, target: _, read_only: _, content: _ }) => {}
                Mount::Anonymous { target: _, read_only: _ } => {}
                Mount::Tmpfs(TmpfsMount { target: _, size: _, mode: _, read_only: _ }) => {}
            }
        }
    }
}

impl ContainerSpec {
    /// Whether the container is privileged but lacks the required opt-in label, `jaco.io/allow-privileged`.
    pub fn lacks_privileged_label(&self) -> bool {
        let is_privileged =
            self.privileged || self.security_opt.iter().any(|option| !rules::is_no_new_privileges(option));
        is_privileged && self.labels.get(label::ALLOW_PRIVILEGED).is_none_or(|text| text != "true")
    }
}

/// Lists the services of a deployment whose settings grant host access. `allowed_binds` returns the host paths that a
/// service's nodes allow every deployment to mount.
pub fn host_access(
    deployment: &DeploymentSpec,
    allowed_binds: impl Fn(&ServiceSpec) -> BTreeSet<String>,
) -> BTreeMap<&ServiceName, HostAccess> {
    let DeploymentSpec {
        name: _,
        services,
        networks,
        volumes: _,
        routes,
        acme_email: _,
        secrets: _,
        paths_to_make: _,
        preview_rules: _,
        replication: _,
        is_compose_up: _,
        preview: _,
    } = deployment;
    // Each network is an isolated bridge, and routes go through the ingress. Only a static subnet changes the hosts'
    // routing tables.
    networks.values().for_each(|NetworkSpec { internal: _, external: _, name: _, fixed: _, ipv6: _, labels: _ }| ());
    routes
        .iter()
        .for_each(|RouteSpec { domain: _, path: _, service: _, port: _, tls: _, strip_path: _, options: _ }| ());
    let access_of = |service: &ServiceSpec| {
        let mut access = HostAccess::of(service, deployment, &allowed_binds(service));
        deployment.fixed_subnets_of(service).for_each(|subnet| access.add("ipam", subnet.to_string()));
        access
    };
    let by_service = services.iter().map(|(name, service)| (name, access_of(service)));
    by_service.filter(|(_, access)| !access.is_empty()).collect()
}
