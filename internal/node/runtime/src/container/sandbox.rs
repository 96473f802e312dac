//! Builds the create request for a sandbox, a short-lived container for untrusted code. Does no I/O.
//!
//! Only the image, command and environment of the template's service are used. Nothing that a sandbox can write to is
//! on the node's disk.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use jaco_types::{ContainerSpec, HealthTest, Resources, SandboxTemplate, Ulimit, label};

use crate::engine::{FileSystems, HealthCheck, HostSettings, LogSettings, NetworkSettings, NewContainer, Privileges};
use crate::files::layout::bind;

const HOME: &str = "/home/user";
/// The tmpfs size for each volume that the image declares, for `/var/tmp`, and for `/dev/shm`.
const SMALL_TMPFS_BYTES: u64 = 16 << 20;
const MAX_OPEN_FILES: i64 = 8192;
/// Extra PIDs for gVisor, whose threads and helpers count toward the container's process limit.
const RUNTIME_PROCESSES: i64 = 128;

/// The inputs of the request, apart from what the image declares.
#[derive(Debug, Clone)]
pub struct SandboxContainer<'a> {
    /// The container name. Other sandboxes can resolve it, so it must not contain the sandbox ID.
    pub name: String,
    /// The container labels.
    pub labels: BTreeMap<&'static str, String>,
    /// The template's service, decrypted.
    pub service: &'a ContainerSpec,
    /// The template.
    pub template: &'a SandboxTemplate,
    /// The UID and GID.
    pub user: u32,
    /// The executable that runs as PID 1, with its arguments. The template's command is appended.
    pub entrypoint: Vec<String>,
    /// Host files to mount read-only, each with its path in the container.
    pub files: Vec<(PathBuf, &'static str)>,
    /// The Docker network name.
    pub network: String,
    /// The DNS server.
    pub resolver: Ipv4Addr,
}

pub(crate) fn body(sandbox: &SandboxContainer<'_>, image_volumes: &[String]) -> NewContainer {
    let SandboxContainer { service, user, .. } = sandbox;
    let user_variables = [("HOME", HOME), ("USER", "user")].map(|(name, value)| format!("{name}={value}"));
    let variables = service.environment.iter().map(|(name, value)| format!("{name}={value}"));
    // Clear the replica ID label. An image could set it, and the reconciler would mistake the container for a replica.
    let labels = sandbox.labels.clone().into_iter().chain([(label::REPLICA_ID, String::new())]);
    NewContainer {
        image: service.engine_image(),
        hostname: Some("sandbox".to_owned()),
        user: Some(format!("{user}:{user}")),
        working_dir: Some("/".to_owned()),
        environment: Some(variables.chain(user_variables).collect()),
        entrypoint: Some(sandbox.entrypoint.iter().chain(service.command.iter().flatten()).cloned().collect()),
        healthcheck: Some(HealthCheck { test: HealthTest::None, ..Default::default() }),
        labels: labels.map(|(name, value)| (name.to_owned(), value)).collect(),
        stop_grace: Some(Duration::ZERO),
        host: host_settings(sandbox, image_volumes),
        ..Default::default()
    }
}

fn host_settings(sandbox: &SandboxContainer<'_>, image_volumes: &[String]) -> HostSettings {
    let SandboxContainer { template, user, .. } = sandbox;
    let limit = |name: &str, value| (name.to_owned(), Ulimit { soft: value, hard: value });
    let runtime_processes = if template.runtime.is_some() { RUNTIME_PROCESSES } else { 0 };
    // Docker would otherwise create a volume without a size limit for each one that the image declares.
    let small_mounts = image_volumes
        .iter()
        .map(|path| path.trim_end_matches('/'))
        .chain(["/var/tmp"])
        .map(|path| (path, SMALL_TMPFS_BYTES));
    let sizes = small_mounts.chain([("/tmp", template.tmp_bytes), (HOME, template.home_bytes)]);
    let tmpfs =
        |(path, bytes): (&str, u64)| (path.to_owned(), format!("exec,size={bytes},uid={user},gid={user},mode=0755"));
    let log_options = [("max-size", "2m"), ("max-file", "2")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    HostSettings {
        runtime: template.runtime.clone(),
        network: NetworkSettings {
            mode: Some(sandbox.network.clone()),
            // Docker's embedded DNS would otherwise query the node's name servers for a sandbox that has no network
            // access.
            dns: vec![sandbox.resolver.to_string()],
            ..Default::default()
        },
        file_systems: FileSystems {
            read_only: Some(true),
            tmpfs: sizes.map(tmpfs).collect(),
            shm_size: Some(SMALL_TMPFS_BYTES),
            mounts: Some(sandbox.files.iter().map(|(source, target)| bind(source, target, true)).collect()),
            ..Default::default()
        },
        privileges: Privileges {
            cap_drop: vec!["ALL".to_owned()],
            security_opt: vec!["no-new-privileges".to_owned()],
            ..Default::default()
        },
        init: Some(false),
        resources: Resources {
            nano_cpus: Some(template.nano_cpus),
            memory: Some(template.memory_bytes),
            memory_swap: Some(i64::try_from(template.memory_bytes).unwrap_or(i64::MAX)),
            pids: Some(i64::from(template.processes) + runtime_processes),
            // When the node runs out of memory, the kernel kills sandboxes before deployments.
            oom_score_adj: Some(500),
            ..Default::default()
        },
        ulimits: vec![limit("nofile", MAX_OPEN_FILES), limit("core", 0), limit("nproc", template.processes.into())],
        log: Some(LogSettings { driver: "json-file".to_owned(), options: Some(log_options.into()) }),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_the_service_nor_the_image_can_grant_host_access() {
        let service = ContainerSpec { privileged: true, cap_add: vec!["SYS_ADMIN".into()], ..Default::default() };
        let sandbox = SandboxContainer {
            name: "box".into(),
            labels: BTreeMap::new(),
            service: &ContainerSpec { user: Some("root".into()), ..service },
            template: &SandboxTemplate::default(),
            user: 70_001,
            entrypoint: vec!["/agent".into()],
            files: Vec::new(),
            network: "net".into(),
            resolver: Ipv4Addr::LOCALHOST,
        };
        let body = body(&sandbox, &["/data/".into(), "/tmp".into()]);
        let HostSettings { privileges, file_systems, .. } = body.host;
        assert_eq!((privileges.privileged, privileges.cap_add, file_systems.read_only), (None, Vec::new(), Some(true)));
        assert_eq!((body.user.unwrap().as_str(), body.labels[label::REPLICA_ID].as_str()), ("70001:70001", ""));
        let tmpfs = file_systems.tmpfs;
        assert!(tmpfs["/data"].contains("size=16777216") && tmpfs["/tmp"].contains("size=67108864"), "{tmpfs:?}");
    }
}
