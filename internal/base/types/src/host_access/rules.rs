//! Distinguishes values that any container may use from values that grant host access.

use crate::spec::{DeviceMapping, DeviceRequest, Healthcheck, Logging};

/// Files and directories that contain only the node's time zone.
const TIME_ZONE_PATHS: [&str; 3] = ["/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo"];

/// The capabilities that Docker grants to every container, without the `CAP_` prefix.
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// The sysctls in the container's own IPC namespace. Those under `net.` and `fs.mqueue.` are namespaced too.
const IPC_SYSCTLS: [&str; 8] = [
    "kernel.msgmax",
    "kernel.msgmnb",
    "kernel.msgmni",
    "kernel.sem",
    "kernel.shm_rmid_forced",
    "kernel.shmall",
    "kernel.shmmax",
    "kernel.shmmni",
];

/// Mount options that affect only the new file system. Others, such as `bind`, `remount` and `shared`, affect existing mounts.
const TMPFS_OPTIONS: [&str; 24] = [
    "async",
    "atime",
    "dev",
    "diratime",
    "dirsync",
    "exec",
    "gid",
    "mode",
    "mpol",
    "noatime",
    "nodev",
    "nodiratime",
    "noexec",
    "norelatime",
    "nosuid",
    "nr_blocks",
    "nr_inodes",
    "relatime",
    "ro",
    "rw",
    "size",
    "suid",
    "sync",
    "uid",
];

/// Log drivers that write only to Docker's own files, to the journal, or nowhere, regardless of their options.
const LOCAL_LOG_DRIVERS: [&str; 4] = ["json-file", "local", "journald", "none"];

/// Options that every log driver supports and that refer to neither a file nor an address.
const LOG_OPTIONS: [&str; 13] = [
    "cache-compress",
    "cache-max-file",
    "cache-max-size",
    "compress",
    "env",
    "env-regex",
    "labels",
    "labels-regex",
    "max-buffer-size",
    "max-file",
    "max-size",
    "mode",
    "tag",
];

/// File names of container engine sockets. A process that can write to one has root access to the node.
const ENGINE_SOCKETS: [&str; 4] = ["containerd.sock", "crio.sock", "docker.sock", "podman.sock"];

/// Normalizes an absolute path: removes repeated slashes and `.`, and replaces `/var/run` with its link target, `/run`.
///
/// Returns `None` for a relative path, and for one with `..`, whose meaning depends on the node's symbolic links.
pub fn node_path(path: &str) -> Option<String> {
    let parts: Vec<&str> = path.strip_prefix('/')?.split('/').filter(|part| !part.is_empty() && *part != ".").collect();
    if parts.contains(&"..") {
        return None;
    }
    let parts = match parts.as_slice() {
        ["var", "run", ..] => parts.get(1..).unwrap_or_default(),
        all => all,
    };
    Some(format!("/{}", parts.join("/")))
}

/// Whether a path contains only the node's time zone. Any deployment may read such a path.
pub fn is_time_zone_path(path: &str) -> bool {
    node_path(path).is_some_and(|path| TIME_ZONE_PATHS.contains(&path.as_str()))
}

pub(super) fn is_engine_socket(path: &str) -> bool {
    path.rsplit('/').next().is_some_and(|name| ENGINE_SOCKETS.contains(&name))
}

/// Whether mounts that the container creates propagate to the node.
pub(super) fn is_shared_propagation(name: &str) -> bool {
    !["private", "rprivate", "slave", "rslave"].contains(&name)
}

/// Whether a subpath could escape its volume.
pub(super) fn escapes_volume(subpath: &str) -> bool {
    subpath.starts_with('/') || subpath.split('/').any(|part| part == "..")
}

pub(super) fn are_safe_tmpfs_options(options: &str) -> bool {
    let mut names = options.split(',').map(|option| option.split('=').next().unwrap_or_default());
    names.all(|name| name.is_empty() || TMPFS_OPTIONS.contains(&name))
}

/// Whether every container has this capability by default. Like Docker, ignores case and an optional `CAP_` prefix.
pub(super) fn is_default_capability(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    DEFAULT_CAPABILITIES.contains(&name.strip_prefix("CAP_").unwrap_or(&name))
}

/// Whether this sysctl is namespaced per container. Names that conceal a path, such as `net./../kernel.core_pattern`,
/// do not count.
pub(super) fn is_namespaced_sysctl(name: &str) -> bool {
    let is_valid_segment =
        |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-".contains(&b));
    let is_namespaced = name.starts_with("net.") || name.starts_with("fs.mqueue.") || IPC_SYSCTLS.contains(&name);
    is_namespaced && name.split('.').all(is_valid_segment)
}

/// Whether a ulimit lets the container's processes take priority over the host's.
pub(super) fn is_priority_limit(name: &str) -> bool {
    ["nice", "rtprio"].contains(&name.to_ascii_lowercase().as_str())
}

/// Describes a mapped device by its host path.
pub(super) fn device(DeviceMapping { host, container: _, permissions: _ }: &DeviceMapping) -> String {
    host.clone()
}

/// Describes a requested device, or returns `None` if it is a GPU.
pub(super) fn non_gpu_device(request: &DeviceRequest) -> Option<String> {
    let DeviceRequest { driver, count: _, device_ids, capabilities, options: _ } = request;
    let is_gpu = match driver.as_str() {
        "" | "nvidia" | "amd" => {
            !capabilities.is_empty() && capabilities.iter().all(|all_of| all_of.iter().any(|name| name == "gpu"))
        }
        // `vendor/class=name`: the class is the kind of device.
        "cdi" => {
            !device_ids.is_empty() && device_ids.iter().all(|id| id.split('=').next().unwrap_or("").ends_with("/gpu"))
        }
        _ => false,
    };
    (!is_gpu).then(|| if driver.is_empty() { capabilities.concat().join(" ") } else { driver.clone() })
}

/// Lists the logging settings that could write to a file, socket or address on the host.
///
/// If no driver is named, the options go to the node's default driver, which could be any driver, so only
/// [`LOG_OPTIONS`] are safe.
pub(super) fn unsafe_log_settings(Logging { driver, options }: &Logging) -> Vec<String> {
    match driver {
        Some(driver) if LOCAL_LOG_DRIVERS.contains(&driver.as_str()) => Vec::new(),
        Some(driver) => vec![driver.clone()],
        None => options.keys().filter(|option| !LOG_OPTIONS.contains(&option.as_str())).cloned().collect(),
    }
}

/// Whether a security option only restricts the container.
pub(super) fn is_no_new_privileges(option: &str) -> bool {
    ["no-new-privileges", "no-new-privileges=true", "no-new-privileges:true"].contains(&option)
}

/// No health check field grants host access, because the check runs inside the container. This function exists so that
/// a new field does not compile until it has been reviewed here.
pub(super) fn review_healthcheck(check: &Healthcheck) {
    let Healthcheck { test: _, interval: _, timeout: _, start_period: _, start_interval: _, retries: _ } = check;
}
