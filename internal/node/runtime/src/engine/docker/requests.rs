//! Converts new containers, networks and volumes to Docker API request bodies. Does no I/O.
//!
//! Each struct is destructured without `..`, so a new field does not compile until it is sent.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bollard::models::{
    self, ContainerCreateBody, EndpointIpamConfig, EndpointSettings, HealthConfig, HostConfig,
    HostConfigCgroupnsModeEnum, HostConfigLogConfig, Ipam, IpamConfig, MountBindOptions,
    MountBindOptionsPropagationEnum, MountTmpfsOptions, MountType, MountVolumeOptions, NetworkCreateRequest,
    NetworkingConfig, ResourcesUlimits, RestartPolicy, RestartPolicyNameEnum, VolumeCreateRequest,
};
use jaco_types::{DeviceMapping, DeviceRequest, HealthTest, Resources, Ulimit, label};

use crate::engine::{
    CgroupNamespace, Endpoint, FileSystems, HealthCheck, HostSettings, LogSettings, MountSource, Namespaces,
    NetworkSettings, NewContainer, NewMount, NewNetwork, NewVolume, Privileges, Propagation,
};

pub(super) fn container(container: NewContainer) -> ContainerCreateBody {
    let NewContainer {
        image,
        hostname,
        domainname,
        user,
        working_dir,
        environment,
        entrypoint,
        command,
        labels,
        exposed_ports,
        tty,
        open_stdin,
        stdin_once,
        healthcheck,
        stop_signal,
        stop_grace,
        network_disabled,
        networks,
        host,
    } = container;
    ContainerCreateBody {
        image: Some(image),
        hostname,
        domainname,
        user,
        working_dir,
        env: environment,
        entrypoint,
        cmd: command,
        labels: map(labels),
        exposed_ports: list(exposed_ports),
        tty,
        open_stdin,
        stdin_once: stdin_once.then_some(true),
        healthcheck: healthcheck.map(health_check),
        stop_signal,
        stop_timeout: stop_grace.map(|grace| signed(grace.as_nanos().div_ceil(1_000_000_000))),
        network_disabled,
        networking_config: networks.map(networking),
        host_config: Some(host_config(host)),
        ..Default::default()
    }
}

fn health_check(check: HealthCheck) -> HealthConfig {
    let HealthCheck { test, interval, timeout, retries, start_period, start_interval } = check;
    let nanos = |time: Duration| signed(time.as_nanos());
    let test = match test {
        HealthTest::Image => Vec::new(),
        HealthTest::None => vec!["NONE".to_owned()],
        HealthTest::Command(command) => std::iter::once("CMD".to_owned()).chain(command).collect(),
        HealthTest::Shell(line) => vec!["CMD-SHELL".to_owned(), line],
    };
    HealthConfig {
        test: Some(test),
        interval: interval.map(nanos),
        timeout: timeout.map(nanos),
        retries: retries.map(i64::from),
        start_period: start_period.map(nanos),
        start_interval: start_interval.map(nanos),
    }
}

fn networking(networks: BTreeMap<String, Endpoint>) -> NetworkingConfig {
    let endpoints = networks.into_iter().map(|(network, settings)| (network, endpoint(settings)));
    NetworkingConfig { endpoints_config: Some(endpoints.collect()) }
}

pub(super) fn endpoint(Endpoint { aliases, address, ipv6_address }: Endpoint) -> EndpointSettings {
    let static_ipam = address.map(|address| EndpointIpamConfig {
        ipv4_address: Some(address.to_string()),
        ipv6_address: ipv6_address.map(|address| address.to_string()),
        ..Default::default()
    });
    EndpointSettings { ipam_config: static_ipam, aliases: list(aliases), ..Default::default() }
}

fn host_config(host: HostSettings) -> HostConfig {
    let HostSettings {
        file_systems,
        network,
        namespaces,
        privileges,
        resources,
        ulimits,
        runtime,
        annotations,
        init,
        log,
        forbids_restart,
        auto_remove,
    } = host;
    let config = limits(resources);
    let config = with_file_systems(config, file_systems);
    let config = with_network(config, network);
    let config = with_namespaces(config, namespaces);
    let config = with_privileges(config, privileges);
    let no_restart = RestartPolicy { name: Some(RestartPolicyNameEnum::NO), maximum_retry_count: Some(0) };
    HostConfig {
        ulimits: list(ulimits.into_iter().map(ulimit).collect()),
        runtime,
        annotations: map(annotations),
        init,
        log_config: log.map(log_config),
        restart_policy: forbids_restart.then_some(no_restart),
        auto_remove: auto_remove.then_some(true),
        ..config
    }
}

fn with_file_systems(config: HostConfig, file_systems: FileSystems) -> HostConfig {
    let FileSystems { mounts, binds, tmpfs, volumes_from, read_only, shm_size } = file_systems;
    HostConfig {
        mounts: mounts.map(|mounts| mounts.into_iter().map(mount).collect()),
        binds,
        tmpfs: map(tmpfs),
        volumes_from: list(volumes_from),
        readonly_rootfs: read_only,
        shm_size: shm_size.map(signed),
        ..config
    }
}

fn with_network(config: HostConfig, network: NetworkSettings) -> HostConfig {
    let NetworkSettings { mode, dns, dns_search, dns_options, extra_hosts } = network;
    HostConfig {
        network_mode: mode,
        dns: list(dns),
        dns_search: list(dns_search),
        dns_options: list(dns_options),
        extra_hosts: list(extra_hosts),
        ..config
    }
}

fn with_namespaces(config: HostConfig, namespaces: Namespaces) -> HostConfig {
    let Namespaces { ipc_mode, pid_mode, uts_mode, userns_mode, cgroup_namespace, cgroup_parent, sysctls } = namespaces;
    HostConfig {
        ipc_mode,
        pid_mode,
        uts_mode,
        userns_mode,
        cgroupns_mode: cgroup_namespace.map(cgroup_mode),
        cgroup_parent,
        sysctls: map(sysctls),
        ..config
    }
}

fn with_privileges(config: HostConfig, privileges: Privileges) -> HostConfig {
    let Privileges {
        privileged,
        cap_add,
        cap_drop,
        group_add,
        security_opt,
        unmasks_system_paths,
        devices,
        device_cgroup_rules,
        device_requests,
    } = privileges;
    HostConfig {
        privileged,
        cap_add: list(cap_add),
        cap_drop: list(cap_drop),
        group_add: list(group_add),
        security_opt: list(security_opt),
        // Docker masks its default paths unless the request provides other lists.
        masked_paths: unmasks_system_paths.then(Vec::new),
        readonly_paths: unmasks_system_paths.then(Vec::new),
        devices: list(devices.into_iter().map(device).collect()),
        device_cgroup_rules: list(device_cgroup_rules),
        device_requests: list(device_requests.into_iter().map(device_request).collect()),
        ..config
    }
}

fn limits(resources: Resources) -> HostConfig {
    let Resources {
        nano_cpus,
        reserved_nano_cpus: _,
        memory,
        memory_reservation,
        memory_swap,
        memory_swappiness,
        pids,
        cpu_shares,
        cpuset,
        cpu_period,
        cpu_quota,
        oom_score_adj,
    } = resources;
    HostConfig {
        nano_cpus: nano_cpus.map(signed),
        memory: memory.map(signed),
        memory_reservation: memory_reservation.map(signed),
        memory_swap,
        memory_swappiness: memory_swappiness.map(signed),
        pids_limit: pids,
        cpu_shares: cpu_shares.map(signed),
        cpuset_cpus: cpuset,
        cpu_period: cpu_period.map(signed),
        cpu_quota,
        oom_score_adj,
        ..Default::default()
    }
}

fn cgroup_mode(namespace: CgroupNamespace) -> HostConfigCgroupnsModeEnum {
    match namespace {
        CgroupNamespace::Host => HostConfigCgroupnsModeEnum::HOST,
        CgroupNamespace::Private => HostConfigCgroupnsModeEnum::PRIVATE,
    }
}

fn device(DeviceMapping { host, container, permissions }: DeviceMapping) -> models::DeviceMapping {
    models::DeviceMapping {
        path_on_host: Some(host),
        path_in_container: Some(container),
        cgroup_permissions: Some(permissions),
    }
}

fn device_request(request: DeviceRequest) -> models::DeviceRequest {
    let DeviceRequest { driver, count, device_ids, capabilities, options } = request;
    models::DeviceRequest {
        driver: Some(driver),
        count: Some(count),
        device_ids: list(device_ids),
        capabilities: Some(capabilities),
        options: map(options),
    }
}

fn ulimit((name, Ulimit { soft, hard }): (String, Ulimit)) -> ResourcesUlimits {
    ResourcesUlimits { name: Some(name), soft: Some(soft), hard: Some(hard) }
}

fn log_config(LogSettings { driver, options }: LogSettings) -> HostConfigLogConfig {
    HostConfigLogConfig { typ: Some(driver), config: options.map(HashMap::from_iter) }
}

fn mount(NewMount { source, target, read_only }: NewMount) -> models::Mount {
    let of_type = |typ| models::Mount { typ: Some(typ), target: Some(target), read_only, ..Default::default() };
    match source {
        MountSource::Bind { path, propagation } => models::Mount {
            source: Some(path),
            bind_options: propagation.map(bind_options),
            ..of_type(MountType::BIND)
        },
        MountSource::Volume { name, no_copy, subpath } => {
            let has_options = no_copy || subpath.is_some();
            let options = MountVolumeOptions { no_copy: Some(no_copy), subpath, ..Default::default() };
            models::Mount {
                source: Some(name),
                volume_options: has_options.then_some(options),
                ..of_type(MountType::VOLUME)
            }
        }
        MountSource::Anonymous => of_type(MountType::VOLUME),
        MountSource::Inherited { name } => {
            // Docker returns this label on inspection, which distinguishes the volume from a named one.
            let marker = [(label::ANONYMOUS.to_owned(), "true".to_owned())];
            let options = MountVolumeOptions { labels: Some(marker.into()), ..Default::default() };
            models::Mount { source: Some(name), volume_options: Some(options), ..of_type(MountType::VOLUME) }
        }
        MountSource::Tmpfs { size, mode } => {
            let has_options = size.is_some() || mode.is_some();
            let options =
                MountTmpfsOptions { size_bytes: size.map(signed), mode: mode.map(i64::from), ..Default::default() };
            models::Mount { tmpfs_options: has_options.then_some(options), ..of_type(MountType::TMPFS) }
        }
    }
}

fn bind_options(propagation: Propagation) -> MountBindOptions {
    let propagation = match propagation {
        Propagation::Private => MountBindOptionsPropagationEnum::PRIVATE,
        Propagation::RecursivePrivate => MountBindOptionsPropagationEnum::RPRIVATE,
        Propagation::Shared => MountBindOptionsPropagationEnum::SHARED,
        Propagation::RecursiveShared => MountBindOptionsPropagationEnum::RSHARED,
        Propagation::Slave => MountBindOptionsPropagationEnum::SLAVE,
        Propagation::RecursiveSlave => MountBindOptionsPropagationEnum::RSLAVE,
    };
    MountBindOptions { propagation: Some(propagation), ..Default::default() }
}

pub(super) fn network(NewNetwork { name, labels, options, subnet, gateway, ipv6 }: NewNetwork) -> NetworkCreateRequest {
    let range = |subnet, gateway| IpamConfig { subnet: Some(subnet), gateway: Some(gateway), ..Default::default() };
    let mut ranges = vec![range(subnet.to_string(), gateway.to_string())];
    ranges.extend(ipv6.map(|(subnet, gateway)| range(subnet.to_string(), gateway.to_string())));
    NetworkCreateRequest {
        name,
        driver: Some("bridge".to_owned()),
        enable_ipv6: Some(ipv6.is_some()),
        ipam: Some(Ipam { driver: Some("default".to_owned()), config: Some(ranges), options: None }),
        options: Some(options.into_iter().collect()),
        labels: Some(labels.into_iter().collect()),
        ..Default::default()
    }
}

pub(super) fn volume(NewVolume { name, labels, options }: NewVolume) -> VolumeCreateRequest {
    let driver_opts =
        options.map(|options| options.into_iter().map(|(key, value)| (key, value.reveal().to_owned())).collect());
    VolumeCreateRequest { name: Some(name), labels: map(labels), driver_opts, ..Default::default() }
}

/// An empty list is not sent.
fn list<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

/// An empty map is not sent.
fn map(map: BTreeMap<String, String>) -> Option<HashMap<String, String>> {
    (!map.is_empty()).then(|| map.into_iter().collect())
}

fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
