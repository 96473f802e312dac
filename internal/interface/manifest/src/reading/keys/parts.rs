//! Lists the keys of the blocks inside a service, and of top-level networks, volumes, secrets and configs.

use super::{Table, later, no, note, warning, yes};

/// `build`.
pub static BUILD: Table = Table {
    scope: "build",
    keys: &[
        yes("additional_contexts"),
        yes("args"),
        note("cache_from", "`cache_from` has no effect; the build node keeps its own build cache"),
        note("cache_to", "`cache_to` has no effect; the build node keeps its own build cache"),
        yes("context"),
        yes("dockerfile"),
        yes("dockerfile_inline"),
        no(
            "entitlements",
            "builds cannot be granted entitlements; use `network: host` for access to the node's network",
        ),
        later("extra_hosts", "use the IP address directly, or a name that the nodes can resolve"),
        no("isolation", super::WINDOWS),
        yes("labels"),
        yes("network"),
        yes("no_cache"),
        warning("platforms", "`platforms` has no effect; the image is built for the nodes that run it"),
        no("privileged", "privileged builds are not supported; remove the key"),
        warning("provenance", "`provenance` has no effect; the image has no attestations"),
        yes("pull"),
        warning("sbom", "`sbom` has no effect; the image has no attestations"),
        yes("secrets"),
        later("shm_size", "remove the key, or mount a tmpfs in the build step that needs the space"),
        no("ssh", "the build node has no SSH agent; pass the SSH key under `secrets`"),
        note("tags", "`tags` has no effect; the image stays in the cluster and is referenced by its digest"),
        yes("target"),
        later("ulimits", "remove the key, or call `ulimit` in the build step"),
    ],
};

/// `deploy`.
pub static DEPLOY: Table = Table {
    scope: "deploy",
    keys: &[
        note("endpoint_mode", "`endpoint_mode` has no effect; a service name resolves to all replicas"),
        yes("labels"),
        yes("mode"),
        yes("placement"),
        yes("replicas"),
        yes("resources"),
        yes("restart_policy"),
        yes("rollback_config"),
        yes("update_config"),
    ],
};

/// `deploy.update_config` and `deploy.rollback_config`.
pub static ROLLOUT: Table = Table {
    scope: "deploy.update_config",
    keys: &[
        yes("delay"),
        yes("failure_action"),
        yes("max_failure_ratio"),
        yes("monitor"),
        yes("order"),
        yes("parallelism"),
    ],
};

/// An entry of `generic_resources`.
pub static GENERIC_RESOURCE: Table = Table { scope: "generic_resources", keys: &[yes("discrete_resource_spec")] };

/// The `discrete_resource_spec` in an entry of `generic_resources`.
pub static DISCRETE_RESOURCE: Table = Table { scope: "discrete_resource_spec", keys: &[yes("kind"), yes("value")] };

/// `deploy.resources`.
pub static RESOURCES: Table = Table { scope: "deploy.resources", keys: &[yes("limits"), yes("reservations")] };

/// `deploy.resources.limits`.
pub static LIMITS: Table = Table { scope: "deploy.resources.limits", keys: &[yes("cpus"), yes("memory"), yes("pids")] };

/// `deploy.resources.reservations`.
pub static RESERVATIONS: Table = Table {
    scope: "deploy.resources.reservations",
    keys: &[yes("cpus"), yes("devices"), yes("generic_resources"), yes("memory")],
};

/// A device request in `gpus` or `deploy.resources.reservations.devices`.
pub static DEVICE_REQUEST: Table = Table {
    scope: "devices",
    keys: &[yes("capabilities"), yes("count"), yes("device_ids"), yes("driver"), yes("options")],
};

/// The long syntax of `devices`.
pub static DEVICE: Table = Table { scope: "devices", keys: &[yes("permissions"), yes("source"), yes("target")] };

/// An entry in the mapping form of `depends_on`.
pub static DEPENDENCY: Table =
    Table { scope: "depends_on", keys: &[yes("condition"), yes("required"), yes("restart")] };

/// `healthcheck`.
pub static HEALTHCHECK: Table = Table {
    scope: "healthcheck",
    keys: &[
        yes("disable"),
        yes("interval"),
        yes("retries"),
        yes("start_interval"),
        yes("start_period"),
        yes("test"),
        yes("timeout"),
    ],
};

/// `logging`.
pub static LOGGING: Table = Table { scope: "logging", keys: &[yes("driver"), yes("options")] };

/// An entry in the mapping form of a service's `networks`.
pub static ATTACHMENT: Table = Table {
    scope: "networks",
    keys: &[
        yes("aliases"),
        yes("driver_opts"),
        yes("gw_priority"),
        later("interface_name", "remove the key; the interface of the first network is eth0"),
        yes("ipv4_address"),
        yes("ipv6_address"),
        later("link_local_ips", "remove the key"),
        warning("mac_address", "`mac_address` has no effect; Docker chooses the address"),
        yes("priority"),
    ],
};

/// The long syntax of `ports`.
pub static PORT: Table = Table {
    scope: "ports",
    keys: &[
        note("app_protocol", "`app_protocol` has no effect; traffic is forwarded unchanged"),
        yes("host_ip"),
        yes("mode"),
        note("name", "a port's `name` has no effect"),
        yes("protocol"),
        yes("published"),
        yes("target"),
    ],
};

/// The long syntax of `volumes`.
pub static MOUNT: Table = Table {
    scope: "volumes",
    keys: &[
        yes("bind"),
        note("consistency", "`consistency` has no effect on Linux"),
        yes("image"),
        yes("read_only"),
        yes("source"),
        yes("target"),
        yes("tmpfs"),
        yes("type"),
        yes("volume"),
    ],
};

/// `bind` in the long syntax of `volumes`.
pub static MOUNT_BIND: Table = Table {
    scope: "volumes.bind",
    keys: &[
        yes("create_host_path"),
        yes("propagation"),
        yes("recursive"),
        note("selinux", "SELinux labels are not changed; set them on the node"),
    ],
};

/// `volume` in the long syntax of `volumes`.
pub static MOUNT_VOLUME: Table = Table {
    scope: "volumes.volume",
    keys: &[later("labels", "set the labels on the top-level volume instead"), yes("nocopy"), yes("subpath")],
};

/// `tmpfs` in the long syntax of `volumes`.
pub static MOUNT_TMPFS: Table = Table { scope: "volumes.tmpfs", keys: &[yes("mode"), yes("size")] };

/// The mapping form of an entry of `ulimits`.
pub static ULIMIT: Table = Table { scope: "ulimits", keys: &[yes("hard"), yes("soft")] };

/// A top-level network.
pub static NETWORK: Table = Table {
    scope: "network",
    keys: &[
        note("attachable", "`attachable` has no effect; networks are private to their deployment"),
        yes("driver"),
        yes("driver_opts"),
        yes("enable_ipv4"),
        yes("enable_ipv6"),
        yes("external"),
        yes("internal"),
        yes("ipam"),
        yes("labels"),
        yes("name"),
    ],
};

/// A top-level volume.
pub static VOLUME: Table =
    Table { scope: "volume", keys: &[yes("driver"), yes("driver_opts"), yes("external"), yes("labels"), yes("name")] };

/// A top-level secret.
pub static SECRET: Table = Table {
    scope: "secret",
    keys: &[
        yes("driver"),
        yes("driver_opts"),
        yes("environment"),
        yes("external"),
        yes("file"),
        yes("labels"),
        yes("name"),
        yes("template_driver"),
    ],
};

/// A top-level config.
pub static CONFIG: Table = Table {
    scope: "config",
    keys: &[
        yes("content"),
        yes("environment"),
        yes("external"),
        yes("file"),
        yes("labels"),
        yes("name"),
        yes("template_driver"),
    ],
};

/// `deploy.restart_policy`.
pub static RESTART_POLICY: Table = Table {
    scope: "deploy.restart_policy",
    keys: &[yes("condition"), yes("delay"), yes("max_attempts"), yes("window")],
};

/// `deploy.placement`.
pub static PLACEMENT: Table =
    Table { scope: "deploy.placement", keys: &[yes("constraints"), yes("max_replicas_per_node"), yes("preferences")] };

/// An entry of `deploy.placement.preferences`.
pub static PREFERENCE: Table = Table { scope: "deploy.placement.preferences", keys: &[yes("spread")] };

/// An entry of `post_start` or `pre_stop`.
pub static HOOK: Table = Table {
    scope: "hook",
    keys: &[
        yes("command"),
        yes("environment"),
        no("privileged", "a hook always runs with the privileges of its container; use `user: root` or `cap_add`"),
        yes("user"),
        yes("working_dir"),
    ],
};

/// The long syntax of a service's `secrets` and `configs`.
pub static SECRET_MOUNT: Table =
    Table { scope: "secrets", keys: &[yes("gid"), yes("mode"), yes("source"), yes("target"), yes("uid")] };
