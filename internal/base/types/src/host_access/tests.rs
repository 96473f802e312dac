//! Tests which values of each container field grant host access.

use std::collections::BTreeSet;

use super::*;

fn deployment(container: &str) -> DeploymentSpec {
    let text = format!(
        r#"{{
            "name": "shop",
            "services": {{ "web": {{ "replicas": 1, "container": {container} }} }},
            "volumes": {{ "data": {{}}, "named": {{ "literal_name": "x" }}, "common": {{ "external": true }} }}
        }}"#
    );
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{container}: {error}"))
}

fn listed(settings: &SettingsByKey) -> String {
    settings.iter().map(|(field, values)| format!("{field}={}", values.join(","))).collect::<Vec<_>>().join(" ")
}

/// Returns the host access settings and the privileged settings of a deployment's only service. Its nodes allow every
/// deployment to mount `/srv/allowed`.
fn access_of(deployment: &DeploymentSpec) -> (String, String) {
    let allowed = |_: &ServiceSpec| ["/srv/allowed", "/run/docker.sock"].map(str::to_owned).into();
    let access = host_access(deployment, allowed).into_values().next().unwrap_or_default();
    (listed(&access.host), listed(&access.privileged))
}

/// Container fields in stored form, and which of their settings grant host access.
const TABLE: &[(&str, &str)] = &[
    (r#"{"image": "a", "container_name": "b", "command": ["c"], "entrypoint": ["d"], "environment": {"E": "f"}}"#, ""),
    (r#"{"digest": "sha256:00"}"#, ""),
    (r#"{"probe": {"start_period_ms": 1}}"#, ""),
    (r#"{"user": "0:0", "working_dir": "/", "hostname": "host", "domainname": "d", "labels": {"a": "b"}}"#, ""),
    (r#"{"healthcheck": {"test": {"shell": "true"}}, "group_add": ["docker"], "init": true, "read_only": true}"#, ""),
    (r#"{"shm_size": 1, "stop_signal": "SIGINT", "stop_grace_period": 5, "tty": true, "stdin_open": true}"#, ""),
    (r#"{"platform": "linux/amd64", "links": [["db", "x"]], "expose": ["1-65535"], "cap_drop": ["ALL"]}"#, ""),
    (r#"{"dns": ["127.0.0.1"], "dns_search": ["a"], "dns_options": ["b"], "extra_hosts": ["h:host-gateway"]}"#, ""),
    (r#"{"networks": {"default": {"aliases": ["a"]}}, "volumes_from": [{"service": "db"}]}"#, ""),
    (r#"{"annotations": {"run.oci.keep_original_groups": "1"}}"#, "annotations=run.oci.keep_original_groups"),
    (r#"{"tmpfs": {"/a": "size=64m,mode=1777,noexec", "/b": ""}}"#, ""),
    (r#"{"tmpfs": {"/sys/fs/cgroup": "rw,remount", "/b": "rshared"}}"#, "tmpfs=/b:rshared,/sys/fs/cgroup:rw,remount"),
    (r#"{"network_mode": "host"}"#, "network_mode=host"),
    (r#"{"network_mode": "none"}"#, ""),
    (r#"{"hooks": {"post_start": [{"command": ["a"], "user": "root"}]}, "secrets": [], "seeds": {}}"#, ""),
    (r#"{"seed_choices": {"data": "merge"}}"#, ""),
    (r#"{"network_mode": {"service": "db"}}"#, ""),
    (r#"{"cap_add": ["CHOWN", "cap_net_raw", "mknod"]}"#, ""),
    (r#"{"cap_add": ["NET_ADMIN", "CAP_SYS_ADMIN", "all", "CHOWN"]}"#, "cap_add=NET_ADMIN,CAP_SYS_ADMIN,all"),
    (r#"{"devices": [{"host": "/dev/sda", "container": "/dev/null", "permissions": "r"}]}"#, "devices=/dev/sda"),
    (r#"{"device_cgroup_rules": ["a *:* rwm"]}"#, "device_cgroup_rules=a *:* rwm"),
    (r#"{"device_requests": [{"count": -1, "capabilities": [["gpu", "utility"]]}]}"#, ""),
    (r#"{"device_requests": [{"driver": "nvidia", "device_ids": ["0"], "capabilities": [["gpu"]]}]}"#, ""),
    (r#"{"device_requests": [{"driver": "cdi", "device_ids": ["nvidia.com/gpu=all"]}]}"#, ""),
    (r#"{"device_requests": [{"driver": "cdi", "device_ids": ["a.com/gpu=1", "a.com/disk=1"]}]}"#, "gpus=cdi"),
    (r#"{"device_requests": [{"capabilities": [["tpu"]]}]}"#, "gpus=tpu"),
    (r#"{"ipc": "shareable", "pid": "service:db", "cgroup": "private"}"#, ""),
    (r#"{"ipc": "host", "pid": "host", "cgroup": "host"}"#, "cgroup=host ipc=host pid=host"),
    (r#"{"ipc": "container:x", "pid": "container:x"}"#, "ipc=container:x pid=container:x"),
    (r#"{"uts": "host", "userns_mode": "host"}"#, "userns_mode=host uts=host"),
    (r#"{"cgroup_parent": "/", "runtime": "runc"}"#, "cgroup_parent=/ runtime=runc"),
    (r#"{"sysctls": {"net.core.somaxconn": "1", "kernel.shmmax": "1", "fs.mqueue.msg_max": "1"}}"#, ""),
    (
        r#"{"sysctls": {"kernel.core_pattern": "|x", "net./../kernel.core_pattern": "|x", "vm.swappiness": "1"}}"#,
        "sysctls=kernel.core_pattern,net./../kernel.core_pattern,vm.swappiness",
    ),
    (r#"{"ulimits": {"nofile": {"soft": 1, "hard": 2}, "memlock": {"soft": -1, "hard": -1}}}"#, ""),
    (r#"{"ulimits": {"rtprio": {"soft": 99, "hard": 99}}}"#, "ulimits=rtprio"),
    (r#"{"logging": {"driver": "json-file", "options": {"max-size": "1m"}}}"#, ""),
    (r#"{"logging": {"driver": "journald", "options": {"tag": "shop"}}}"#, ""),
    (r#"{"logging": {"driver": "syslog"}}"#, "logging=syslog"),
    (
        r#"{"logging": {"options": {"max-size": "1m", "syslog-address": "unixgram:///run/x"}}}"#,
        "logging=syslog-address",
    ),
    (r#"{"resources": {"memory": 1, "oom_score_adj": 1000}}"#, ""),
    (r#"{"resources": {"oom_score_adj": -1}}"#, "oom_score_adj=-1"),
    (r#"{"security_opt": ["no-new-privileges=true"], "privileged": false}"#, ""),
];

#[test]
fn only_settings_that_grant_host_access_are_listed() {
    for (container, expected) in TABLE {
        let mut deployment = deployment(container);
        assert_eq!(access_of(&deployment), ((*expected).to_owned(), String::new()), "{container}");
        // A stored revision has encrypted values, and its settings are checked without decrypting them.
        deployment.services.values_mut().for_each(|service| drop(service.container.take_texts()));
        assert_eq!(access_of(&deployment).0, *expected, "sealed: {container}");
    }
}

#[test]
fn the_table_has_every_field_of_a_container() {
    let source = include_str!("../spec/container.rs");
    let body = source.split_once("pub struct ContainerSpec {").unwrap().1.split_once("\n}").unwrap().0;
    let fields = body.lines().filter_map(|line| line.strip_prefix("    pub ")?.split(':').next());
    let mut tested: BTreeSet<String> = BTreeSet::from(["mounts".to_owned()]);
    for (container, _) in TABLE {
        let fields: serde_json::Map<String, serde_json::Value> = serde_json::from_str(container).unwrap();
        tested.extend(fields.into_iter().map(|(field, _)| field));
    }
    assert_eq!(fields.map(str::to_owned).collect::<BTreeSet<_>>(), tested);
}

#[test]
fn privileged_settings_are_listed_separately() {
    let container = r#"{"privileged": true, "security_opt": ["seccomp=unconfined", "no-new-privileges=false"]}"#;
    let wanted = "privileged=true security_opt=seccomp=unconfined,no-new-privileges=false";
    assert_eq!(access_of(&deployment(container)), (String::new(), wanted.to_owned()));
}

fn bind(source: &str, more: &str) -> DeploymentSpec {
    deployment(&format!(r#"{{"mounts": [{{"type": "bind", "source": "{source}", "target": "/x"{more}}}]}}"#))
}

#[test]
fn bind_mount_needs_host_access_unless_its_exact_path_is_allowed() {
    let read_only = r#", "read_only": true"#;
    for source in ["/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo", "/etc//localtime", "/etc/./timezone/"] {
        assert_eq!(access_of(&bind(source, read_only)).0, "", "{source}");
        // A container with write access could create a symbolic link there that points other containers to any file on
        // the node.
        assert_eq!(access_of(&bind(source, "")).0, format!("volumes={source}"));
        let made = format!(r#"{read_only}, "create_host_path": true"#);
        assert_eq!(access_of(&bind(source, &made)).0, format!("volumes={source}"));
    }
    for source in ["/srv/allowed", "/srv//allowed/"] {
        assert_eq!(access_of(&bind(source, "")).0, "", "{source}");
        let shared = access_of(&bind(source, r#", "propagation": "rshared""#)).0;
        assert_eq!(shared, format!("volumes={source} (rshared)"));
    }
    let others = [
        "/",
        "//",
        "/var/lib/jaco",
        "/srv/allowed/inside",
        "/srv",
        "/srv/allowed/../../var/lib/jaco",
        "/usr/share/zoneinfo/../../../var/lib/jaco",
        "/etc/localtime/..",
        "etc/localtime",
        "./x",
        "~",
        "",
    ];
    for source in others {
        assert_eq!(access_of(&bind(source, read_only)).0, format!("volumes={source}"));
    }
}

#[test]
fn engine_socket_is_detected_in_any_spelling_even_if_its_path_is_allowed() {
    let spellings = [
        "/run/docker.sock",
        "/var/run/docker.sock",
        "//run///docker.sock",
        "/run/./docker.sock/",
        "/var/../run/docker.sock",
        "/var/run/../run/docker.sock",
        "/run/containerd/containerd.sock",
        "/run/podman/podman.sock",
    ];
    for source in spellings {
        assert_eq!(access_of(&bind(source, r#", "read_only": true"#)).0, format!("volumes={source}"));
    }
}

#[test]
fn volume_needs_host_access_unless_the_deployment_owns_it() {
    let volume = |source: &str, more: &str| {
        let mount = format!(r#"{{"type": "volume", "source": "{source}", "target": "/x"{more}}}"#);
        access_of(&deployment(&format!(r#"{{"mounts": [{mount}, {{"type": "anonymous", "target": "/y"}}]}}"#))).0
    };
    assert_eq!((volume("data", ""), volume("named", "")), (String::new(), String::new()));
    assert_eq!(volume("common", ""), "volumes=common (external)");
    assert_eq!(volume("data", r#", "subpath": "a/b""#), "");
    for subpath in ["../other", "a/../../b", "/etc"] {
        assert_eq!(volume("data", &format!(r#", "subpath": "{subpath}""#)), "volumes=data (subpath)");
    }
}

#[test]
fn ports_of_the_hosts_own_services_are_listed() {
    let mut shop = deployment("{}");
    let web = shop.services.values_mut().next().unwrap();
    let port = |host_port| PublishedPort {
        protocol: crate::Protocol::Tcp,
        host_port,
        target: 80,
        binding: Default::default(),
    };
    web.ports = [22, 1023, 1024, 8080].map(port).to_vec();
    assert_eq!(access_of(&shop).0, "ports=22,1023");
}

#[test]
fn a_privileged_service_needs_the_exact_label() {
    let lacks = |container: &str| {
        deployment(container).services.into_values().next().unwrap().container.lacks_privileged_label()
    };
    assert!(lacks(r#"{"privileged": true}"#));
    assert!(lacks(r#"{"security_opt": ["label=disable"], "labels": {"jaco.io/allow-privileged": "True"}}"#));
    assert!(!lacks(r#"{"privileged": true, "labels": {"jaco.io/allow-privileged": "true"}}"#));
    assert!(!lacks(r#"{"security_opt": ["no-new-privileges=true"]}"#));
}
