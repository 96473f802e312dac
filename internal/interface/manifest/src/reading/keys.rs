//! Lists every key of the Compose specification with its support status.
//!
//! A key that is not listed is an error. `Supported` means that a parser handles the key, although it may still reject
//! specific values. To support another key, change its status here, write its parser, and review the results of the
//! corpus test.
//!
//! Notable decisions:
//! - `platform` is passed to Docker. The scheduler does not consider it yet, and a note says so.
//! - A network's `name` shares it only if an admin has created an external network with that name.

mod parts;

use jaco_types::ErrorCode;

pub use parts::*;

/// The support status of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SupportStatus {
    /// The key is parsed and applied.
    Supported,
    /// The key is accepted but has no effect on running containers. Contains the reason.
    Note(&'static str),
    /// The key has no effect, although it has one under Docker Compose. Contains the consequence.
    Warning(&'static str),
    /// The key will never be supported. Contains the reason and an alternative.
    Rejected(&'static str),
    /// The key is rejected until a later version supports it. Contains a workaround.
    NotYet(&'static str),
    /// The key belongs to a legacy file format. Contains the key that replaces it.
    Legacy(&'static str),
    /// The client resolves the key before it sends the file. Contains the error code to use if the key reaches the
    /// daemon.
    Client(ErrorCode),
}

/// A key and its support status.
#[derive(Debug, Clone, Copy)]
pub struct Key {
    /// The key name.
    pub name: &'static str,
    /// The support status.
    pub status: SupportStatus,
}

/// The valid keys of one kind of mapping.
#[derive(Debug)]
pub struct Table {
    /// The prefix of the feature names that diagnostics report, such as `deploy` in `deploy.labels`. Empty for
    /// services.
    pub scope: &'static str,
    /// The keys.
    pub keys: &'static [Key],
}

impl Table {
    /// Returns the key with the given name.
    pub fn find(&self, name: &str) -> Option<&'static Key> {
        self.keys.iter().find(|key| key.name == name)
    }

    /// Returns all key names.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.keys.iter().map(|key| key.name)
    }

    /// Returns the feature name of a key, such as `deploy.labels`.
    pub fn feature(&self, key: &str) -> String {
        if self.scope.is_empty() { key.to_owned() } else { format!("{}.{key}", self.scope) }
    }
}

const fn yes(name: &'static str) -> Key {
    Key { name, status: SupportStatus::Supported }
}

const fn note(name: &'static str, reason: &'static str) -> Key {
    Key { name, status: SupportStatus::Note(reason) }
}

const fn warning(name: &'static str, consequence: &'static str) -> Key {
    Key { name, status: SupportStatus::Warning(consequence) }
}

const fn no(name: &'static str, reason: &'static str) -> Key {
    Key { name, status: SupportStatus::Rejected(reason) }
}

const fn later(name: &'static str, workaround: &'static str) -> Key {
    Key { name, status: SupportStatus::NotYet(workaround) }
}

const fn legacy(name: &'static str, replacement: &'static str) -> Key {
    Key { name, status: SupportStatus::Legacy(replacement) }
}

const fn client(name: &'static str, code: ErrorCode) -> Key {
    Key { name, status: SupportStatus::Client(code) }
}

const WINDOWS: &str = "supported only on Windows; remove the key";
const REAL_TIME: &str = "real-time CPU scheduling is not supported; use `cpus` or `cpu_shares` instead";

/// The top-level keys.
pub static TOP: Table = Table {
    scope: "top",
    keys: &[
        note("version", "`version` has no effect; the current Compose specification always applies"),
        yes("name"),
        client("include", ErrorCode::ValidationFailed),
        yes("services"),
        yes("models"),
        yes("networks"),
        yes("volumes"),
        yes("secrets"),
        yes("configs"),
    ],
};

/// The keys of a service.
pub static SERVICE: Table = Table {
    scope: "",
    keys: &[
        yes("annotations"),
        note("attach", "`attach` has no effect; use `jaco logs`"),
        warning("blkio_config", "`blkio_config` has no effect, so block I/O is not limited"),
        yes("build"),
        yes("cap_add"),
        yes("cap_drop"),
        yes("cgroup"),
        yes("cgroup_parent"),
        yes("command"),
        yes("configs"),
        yes("container_name"),
        no("cpu_count", WINDOWS),
        no("cpu_percent", WINDOWS),
        yes("cpu_period"),
        yes("cpu_quota"),
        no("cpu_rt_period", REAL_TIME),
        no("cpu_rt_runtime", REAL_TIME),
        yes("cpu_shares"),
        yes("cpus"),
        yes("cpuset"),
        no("credential_spec", WINDOWS),
        yes("depends_on"),
        yes("deploy"),
        note("develop", "`develop` has no effect; only `docker compose watch` uses it"),
        yes("device_cgroup_rules"),
        yes("devices"),
        yes("dns"),
        yes("dns_opt"),
        yes("dns_search"),
        yes("domainname"),
        yes("entrypoint"),
        client("env_file", ErrorCode::EnvFileUnresolved),
        yes("environment"),
        yes("expose"),
        client("extends", ErrorCode::ValidationFailed),
        no(
            "external_links",
            "cannot link to a container outside the deployment; run it as a service in this file and use the \
             service name",
        ),
        yes("extra_hosts"),
        yes("gpus"),
        yes("group_add"),
        yes("healthcheck"),
        yes("hostname"),
        yes("image"),
        yes("init"),
        yes("ipc"),
        no("isolation", WINDOWS),
        client("label_file", ErrorCode::ValidationFailed),
        yes("labels"),
        yes("links"),
        yes("logging"),
        warning("mac_address", "`mac_address` has no effect; Docker chooses the address"),
        yes("mem_limit"),
        yes("mem_reservation"),
        yes("mem_swappiness"),
        yes("memswap_limit"),
        yes("models"),
        yes("network_mode"),
        yes("networks"),
        warning("oom_kill_disable", "`oom_kill_disable` has no effect, as with cgroup v2"),
        yes("oom_score_adj"),
        yes("pid"),
        yes("pids_limit"),
        yes("platform"),
        yes("ports"),
        yes("post_start"),
        client("pre_start", ErrorCode::ValidationFailed),
        yes("pre_stop"),
        yes("privileged"),
        client("profiles", ErrorCode::ValidationFailed),
        no(
            "provider",
            "provider plugins are not supported; run the provided application as a service and pass its URL",
        ),
        yes("pull_policy"),
        warning("pull_refresh_after", "`pull_refresh_after` has no effect; use `jaco apply --pull`"),
        yes("read_only"),
        yes("restart"),
        yes("runtime"),
        yes("scale"),
        yes("secrets"),
        yes("security_opt"),
        yes("shm_size"),
        yes("stdin_open"),
        yes("stop_grace_period"),
        yes("stop_signal"),
        warning("storage_opt", "`storage_opt` has no effect, so the container's writable layer is not limited"),
        yes("sysctls"),
        yes("tmpfs"),
        yes("tty"),
        yes("ulimits"),
        yes("use_api_socket"),
        yes("user"),
        yes("userns_mode"),
        yes("uts"),
        yes("volumes"),
        yes("volumes_from"),
        yes("working_dir"),
        legacy("log_driver", "logging.driver"),
        legacy("log_opt", "logging.options"),
        legacy("net", "network_mode"),
        legacy("volume_driver", "the long form of volumes, with the driver on the top-level volume"),
        legacy("dockerfile", "build.dockerfile"),
    ],
};
