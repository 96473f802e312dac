//! Parses the storage directories and cgroup controllers from Docker's `/info` response. Does no I/O.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::Resources;

const CONTAINERD_ROOT: &str = "/var/lib/containerd";

/// Properties that do not change while the Docker daemon is running.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EngineInfo {
    /// The directory that holds volumes and container logs.
    pub data_root: String,
    /// The directory that holds images and the build cache.
    pub layer_root: String,
    /// The resource limits that Docker ignores because the kernel does not support them, named as in
    /// [`Resources::limits`].
    pub ignored_limits: BTreeSet<String>,
}

impl EngineInfo {
    /// The configuration file of a containerd that was installed from a package.
    pub const CONTAINERD_CONFIG: &str = "/etc/containerd/config.toml";

    /// Parses an `/info` response. `containerd_config` is the content of [`Self::CONTAINERD_CONFIG`], or empty.
    pub fn read(info: &Value, containerd_config: &str) -> EngineInfo {
        let data_root = info["DockerRootDir"].as_str().unwrap_or_default().to_owned();
        let mut status = info["DriverStatus"].as_array().into_iter().flatten();
        let has_containerd_store = status.any(|pair| pair[1] == "io.containerd.snapshotter.v1");
        // A containerd that Docker started itself stores its data under Docker's data root.
        let is_separate =
            info["Containerd"]["Address"].as_str().is_some_and(|path| !path.contains("/docker/containerd/"));
        let layer_root =
            if has_containerd_store && is_separate { containerd_root(containerd_config) } else { &data_root };
        let limits = [("MemoryLimit", "memory"), ("CpuCfsQuota", "CPU"), ("PidsLimit", "process")];
        let ignored_limits = limits.into_iter().filter(|(key, _)| info[key] == false).map(|(_, name)| name.to_owned());
        EngineInfo { layer_root: layer_root.to_owned(), ignored_limits: ignored_limits.collect(), data_root }
    }
}

/// Returns the top-level `root` key, or the default.
fn containerd_root(config: &str) -> &str {
    let mut top_level = config.lines().map(str::trim).take_while(|line| !line.starts_with('['));
    let value = top_level.find_map(|line| line.strip_prefix("root")?.trim_start().strip_prefix('='));
    value.and_then(|value| value.split(['"', '\'']).nth(1)).unwrap_or(CONTAINERD_ROOT)
}

impl Resources {
    /// Returns the kinds of limits that are set.
    pub fn limits(&self) -> impl Iterator<Item = &'static str> {
        let has_pids = self.pids.is_some_and(|pids| pids > 0);
        let limits = [(self.memory.is_some(), "memory"), (self.nano_cpus.is_some(), "CPU"), (has_pids, "process")];
        limits.into_iter().filter_map(|(is_set, name)| is_set.then_some(name))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn layers_use_containerd_root_only_with_its_image_store_and_a_separate_containerd() {
        let (store, packaged) = (["driver-type", "io.containerd.snapshotter.v1"], "/run/containerd/containerd.sock");
        for (status, address, config, expected) in [
            (store, packaged, "#root = '/a'\n[grpc]\nroot = '/b'", "/var/lib/containerd"),
            (store, packaged, "version = 2\nroot = \"/srv/layers\" # moved", "/srv/layers"),
            (store, "/var/run/docker/containerd/containerd.sock", "root = '/a'", "/srv/docker"),
            (["Backing Filesystem", "extfs"], packaged, "root = '/a'", "/srv/docker"),
        ] {
            let info =
                json!({"DockerRootDir": "/srv/docker", "DriverStatus": [status], "Containerd": {"Address": address}});
            assert_eq!(EngineInfo::read(&info, config).layer_root, expected, "{status:?} {address}");
        }
    }

    #[test]
    fn only_limits_that_docker_reports_as_unsupported_are_ignored() {
        let info = EngineInfo::read(&json!({"MemoryLimit": false, "CpuCfsQuota": true}), "");
        assert_eq!(Vec::from_iter(info.ignored_limits), ["memory"]);
    }
}
