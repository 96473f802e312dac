//! Defines the `jacod.yaml` defaults that both binaries need, written as they would appear in the file.
//!
//! `jaco doctor` checks these paths and ports even before `jacod` is installed, so it cannot always query the daemon. A
//! default that only the daemon needs is defined next to its key, in `jacod/src/config/file.rs`.

/// The hooks for floating IPs and managed DNS records.
pub const HOOKS_DIRECTORY: &str = "/etc/jaco/hooks";
/// The configuration file path, unless `--config` or `JACO_CONFIG` overrides it.
pub const CONFIG_FILE: &str = "/etc/jaco/jacod.yaml";

/// `data_dir`: the directory for everything that the daemon stores.
pub const DATA_DIR: &str = "/var/lib/jaco";
/// `docker_socket`: the Docker daemon socket.
pub const DOCKER_SOCKET: &str = "/var/run/docker.sock";
/// `listen_addr`: the API, for operators and joining nodes.
pub const LISTEN_ADDR: &str = "0.0.0.0:7000";
/// `cluster_addr`: node-to-node traffic.
pub const CLUSTER_ADDR: &str = "0.0.0.0:7001";
/// `metrics_addr`: `/metrics` and `/ready`, which are unauthenticated on this address.
pub const METRICS_ADDR: &str = "127.0.0.1:7002";
/// `http_addr`: the ingress HTTP listener.
pub const HTTP_ADDR: &str = "0.0.0.0:80";
/// `https_addr`: the ingress HTTPS listener.
pub const HTTPS_ADDR: &str = "0.0.0.0:443";
/// `ipam_pool`: the address pool from which container subnets are allocated.
pub const IPAM_POOL: &str = "10.244.0.0/16";

/// A directory that exists while an upgrade waits for its health check. If it exists when `jaco.service` starts and no
/// upgrade is running, the unit rolls the upgrade back. The path is also in the unit, so it does not follow `data_dir`.
pub const UNVERIFIED_UPGRADE_MARKER: &str = "/var/lib/jaco/unverified-upgrade";

/// Returns whether a file contains only comments and blank lines, so that every key has its default value.
pub fn sets_no_key(text: &str) -> bool {
    text.lines().map(str::trim_start).all(|line| line.is_empty() || line.starts_with('#'))
}
