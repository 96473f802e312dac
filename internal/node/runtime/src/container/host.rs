//! Builds the `HostConfig` of Docker's create-container request: mounts, limits, namespaces and privileges.

use std::collections::BTreeMap;

use jaco_types::{ContainerSpec, Logging, Mount, NetworkMode, ServiceName, VolumeName, volume_name};

use super::{ANNOTATIONS_API, CreateError, CreateInput, SUBPATH_API, peer_container};
use crate::engine::{
    CgroupNamespace, FileSystems, HostSettings, LogSettings, MountSource, Namespaces, NetworkSettings, NewMount,
    Privileges, Propagation,
};
use crate::network::RESOLV_CONF;

/// Default log rotation if the spec has no `logging`: 3 files of 10 MB, so that a container's output cannot fill the
/// disk.
const MAX_LOG_SIZE: (&str, &str) = ("max-size", "10m");
const MAX_LOG_FILES: (&str, &str) = ("max-file", "3");

/// Uses one clock for TCP timestamps instead of a per-destination offset. DNAT may map two addresses to one replica.
/// With per-destination offsets, the replica would mistake a new connection for a delayed packet of an earlier one and
/// refuse it (ADR 27).
const TCP_TIMESTAMPS_SYSCTL: (&str, &str) = ("net.ipv4.tcp_timestamps", "2");

/// Only Docker clients understand this option. The Docker daemon expects lists of masked paths instead.
const UNCONFINED_SYSTEM_PATHS: &str = "systempaths=unconfined";

pub(super) fn config(input: CreateInput<'_>, omitted: &mut Vec<&'static str>) -> Result<HostSettings, CreateError> {
    let spec = &input.service.container;
    Ok(HostSettings {
        file_systems: file_systems(input, omitted)?,
        network: name_resolution(input),
        namespaces: namespaces(input)?,
        privileges: privileges(spec),
        resources: spec.resources.clone(),
        ulimits: spec.ulimits.clone().into_iter().collect(),
        runtime: spec.runtime.clone(),
        annotations: if input.api >= ANNOTATIONS_API { spec.annotations.clone() } else { BTreeMap::new() },
        init: spec.init,
        log: Some(log(spec.logging.as_ref())),
        // `jacod` restarts containers itself, so Docker's restart policy is off. Docker would also restart a replica
        // that was rescheduled to another node.
        forbids_restart: true,
        auto_remove: false,
    })
}

fn file_systems(input: CreateInput<'_>, omitted: &mut Vec<&'static str>) -> Result<FileSystems, CreateError> {
    let spec = &input.service.container;
    let (binds, mut mounts) = mounts(input, omitted)?;
    mounts.extend(resolv_conf(input));
    Ok(FileSystems {
        mounts: non_empty(mounts),
        binds: non_empty(binds),
        tmpfs: spec.tmpfs.clone(),
        volumes_from: volumes_from(input)?,
        read_only: Some(spec.read_only),
        shm_size: spec.shm_size,
    })
}

/// Returns the network settings except the mode, which depends on the container's first network.
fn name_resolution(input: CreateInput<'_>) -> NetworkSettings {
    let spec = &input.service.container;
    NetworkSettings {
        mode: None,
        // Docker's embedded DNS responds at 127.0.0.11 until JACO installs the firewall rule in the container that
        // redirects this address. Until then, it needs the node's resolver as its upstream to resolve containers on
        // other nodes.
        dns: input.addressing.resolver.iter().map(ToString::to_string).chain(spec.dns.clone()).collect(),
        dns_search: spec.dns_search.clone(),
        dns_options: spec.dns_options.clone(),
        extra_hosts: spec.extra_hosts.clone(),
    }
}

fn namespaces(input: CreateInput<'_>) -> Result<Namespaces, CreateError> {
    let spec = &input.service.container;
    Ok(Namespaces {
        ipc_mode: namespace(input, spec.ipc.as_deref())?,
        pid_mode: namespace(input, spec.pid.as_deref())?,
        uts_mode: spec.uts.clone(),
        userns_mode: spec.userns_mode.clone(),
        cgroup_namespace: spec.cgroup.as_deref().map(cgroup_namespace).transpose()?,
        cgroup_parent: spec.cgroup_parent.clone(),
        sysctls: sysctls(spec),
    })
}

fn privileges(spec: &ContainerSpec) -> Privileges {
    Privileges {
        privileged: Some(spec.privileged),
        cap_add: spec.cap_add.clone(),
        cap_drop: spec.cap_drop.clone(),
        group_add: spec.group_add.clone(),
        security_opt: spec.security_opt.iter().filter(|option| *option != UNCONFINED_SYSTEM_PATHS).cloned().collect(),
        unmasks_system_paths: spec.security_opt.iter().any(|option| option == UNCONFINED_SYSTEM_PATHS),
        devices: spec.devices.clone(),
        device_cgroup_rules: spec.device_cgroup_rules.clone(),
        device_requests: spec.device_requests.clone(),
    }
}

fn sysctls(spec: &ContainerSpec) -> BTreeMap<String, String> {
    let mut sysctls = spec.sysctls.clone();
    let (name, value) = TCP_TIMESTAMPS_SYSCTL;
    let is_set = sysctls.keys().any(|key_name| key_name.replace('/', ".") == name);
    if spec.network_mode == NetworkMode::Networks && !is_set {
        sysctls.insert(name.to_owned(), value.to_owned());
    }
    sysctls
}

/// Returns the mount of the `resolv.conf` that points to the node's resolver, unless the compose file mounts its own.
fn resolv_conf(input: CreateInput<'_>) -> Option<NewMount> {
    let is_overridden = input.service.container.mounts.iter().any(|mount| mount.target() == RESOLV_CONF);
    if is_overridden {
        return None;
    }
    Some(NewMount {
        source: MountSource::Bind { path: input.addressing.resolv_conf.clone()?, propagation: None },
        target: RESOLV_CONF.to_owned(),
        // Mount it read-only, because the file is on `jacod`'s disk, which a container must not fill.
        read_only: Some(true),
    })
}

fn non_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

fn namespace(input: CreateInput<'_>, mode: Option<&str>) -> Result<Option<String>, CreateError> {
    let Some(mode) = mode else { return Ok(None) };
    let Some(name) = mode.strip_prefix("service:") else { return Ok(Some(mode.to_owned())) };
    let service = ServiceName::new(name)
        .map_err(|_| CreateError::UnsupportedValue { field: "ipc or pid", value: mode.to_owned() })?;
    peer_container(input, &service).map(|id| Some(format!("container:{id}")))
}

fn cgroup_namespace(mode: &str) -> Result<CgroupNamespace, CreateError> {
    match mode {
        "host" => Ok(CgroupNamespace::Host),
        "private" => Ok(CgroupNamespace::Private),
        other => Err(CreateError::UnsupportedValue { field: "cgroup", value: other.to_owned() }),
    }
}

fn log(logging: Option<&Logging>) -> LogSettings {
    let entry = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    let Some(Logging { driver, options }) = logging else {
        return LogSettings {
            driver: "json-file".to_owned(),
            options: Some([MAX_LOG_SIZE, MAX_LOG_FILES].map(entry).into()),
        };
    };
    let mut options = options.clone();
    // `json-file` keeps one file by default, so each rotation would delete lines that JACO's log collector has not read
    // yet.
    if options.contains_key(MAX_LOG_SIZE.0) && driver.as_deref().is_none_or(|driver| driver == "json-file") {
        let (key, value) = entry(MAX_LOG_FILES);
        options.entry(key).or_insert(value);
    }
    LogSettings { driver: driver.clone().unwrap_or_default(), options: Some(options) }
}

fn volumes_from(input: CreateInput<'_>) -> Result<Vec<String>, CreateError> {
    let spec = &input.service.container;
    spec.volumes_from
        .iter()
        .map(|from| {
            let access = if from.read_only { "ro" } else { "rw" };
            peer_container(input, &from.service).map(|id| format!("{id}:{access}"))
        })
        .collect()
}

/// Returns the binds and the mounts. A bind mount whose source may need to be created uses `HostConfig.Binds` (the `-v`
/// syntax), the only form that creates directories in every version.
fn mounts(
    input: CreateInput<'_>,
    omitted: &mut Vec<&'static str>,
) -> Result<(Vec<String>, Vec<NewMount>), CreateError> {
    let mut binds = Vec::new();
    let mut mounts = Vec::new();
    let mut add = |source, target: &String, read_only| {
        mounts.push(NewMount { source, target: target.clone(), read_only: Some(read_only) })
    };
    for mount in &input.service.container.mounts {
        match mount {
            Mount::Volume { source, target, read_only, nocopy, subpath } => {
                if subpath.is_some() && input.api < SUBPATH_API {
                    // Without the subpath the container would see the whole volume, which is worse than not starting it.
                    omitted.push("volumes.subpath");
                    return Err(CreateError::EngineTooOld {
                        field: "volumes.subpath",
                        needed: SUBPATH_API,
                        found: input.api,
                    });
                }
                let name = engine_volume(input, source);
                add(MountSource::Volume { name, no_copy: *nocopy, subpath: subpath.clone() }, target, *read_only);
            }
            Mount::Bind { source, target, read_only, create_host_path: true, propagation } => {
                let mut options = vec![if *read_only { "ro" } else { "rw" }];
                options.extend(propagation.as_deref());
                binds.push(format!("{source}:{target}:{}", options.join(",")));
            }
            Mount::Bind { source, target, read_only, create_host_path: false, propagation } => {
                let propagation = propagation.as_deref().map(parse_propagation).transpose()?;
                add(MountSource::Bind { path: source.clone(), propagation }, target, *read_only);
            }
            Mount::Anonymous { target, read_only } => add(MountSource::Anonymous, target, *read_only),
            // `Layout::mounts` adds these, because their paths depend on the node.
            Mount::Project(_) => {}
            Mount::Tmpfs(tmpfs) => {
                add(MountSource::Tmpfs { size: tmpfs.size, mode: tmpfs.mode }, &tmpfs.target, tmpfs.read_only)
            }
        }
    }
    Ok((binds, mounts))
}

fn engine_volume(input: CreateInput<'_>, key: &VolumeName) -> String {
    let spec = input.deployment.volumes.get(key).cloned().unwrap_or_default();
    volume_name(&input.desired.deployment, key, &spec)
}

fn parse_propagation(word: &str) -> Result<Propagation, CreateError> {
    match word {
        "private" => Ok(Propagation::Private),
        "rprivate" => Ok(Propagation::RecursivePrivate),
        "shared" => Ok(Propagation::Shared),
        "rshared" => Ok(Propagation::RecursiveShared),
        "slave" => Ok(Propagation::Slave),
        "rslave" => Ok(Propagation::RecursiveSlave),
        other => Err(CreateError::UnsupportedValue { field: "bind propagation", value: other.to_owned() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotated_logs_keep_several_files_unless_the_service_sets_max_file() {
        let max_files = |driver: Option<&str>, options: &[(&str, &str)]| {
            let options = options.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
            log(Some(&Logging { driver: driver.map(str::to_owned), options })).options.unwrap().remove("max-file")
        };
        let size = ("max-size", "1m");
        assert_eq!(
            [max_files(None, &[size]), max_files(Some("json-file"), &[size])],
            [Some("3".into()), Some("3".into())]
        );
        assert_eq!(max_files(None, &[size, ("max-file", "1")]), Some("1".into()));
        assert_eq!([max_files(Some("local"), &[size]), max_files(Some("json-file"), &[])], [None, None]);
    }
}
