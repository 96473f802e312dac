//! Builds two container specs that together set every field.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_types::{
    ContainerSpec, DeviceMapping, DeviceRequest, HealthTest, Healthcheck, Logging, Mount, NetworkAttachment,
    NetworkMode, NetworkName, Resources, ServiceName, TmpfsMount, Ulimit, VolumeName, VolumesFrom,
};

fn strings(list: &[&str]) -> Vec<String> {
    list.iter().map(|&text| text.to_owned()).collect()
}

fn pairs(list: &[(&str, &str)]) -> BTreeMap<String, String> {
    list.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// The service whose namespaces and volumes the specs share.
pub(crate) fn peer_service() -> ServiceName {
    ServiceName::new("sibling").unwrap()
}

fn network(name: &str) -> NetworkName {
    NetworkName::new(name).unwrap()
}

/// Returns a spec with every field set. There is no `..Default`, so a new field must be set here to compile, and needs
/// a row in the table in `fields.rs` for the test to pass.
pub(crate) fn everything(image: &str, deployment: &str) -> ContainerSpec {
    let attachment = |aliases: &[&str], priority| NetworkAttachment {
        aliases: strings(aliases),
        ipv4_address: None,
        ipv6_address: None,
        priority,
        gw_priority: 0,
        external: None,
        ipv6: None,
    };
    ContainerSpec {
        image: image.to_owned(),
        digest: None,
        container_name: Some(format!("{deployment}-named")),
        command: Some(strings(&["1000"])),
        entrypoint: Some(strings(&["sleep"])),
        environment: pairs(&[("A", "1"), ("B", "x=y $Z")]),
        user: Some("0:0".to_owned()),
        working_dir: Some("/tmp".to_owned()),
        hostname: Some("box".to_owned()),
        domainname: Some("example.org".to_owned()),
        labels: pairs(&[("mine", "yes")]),
        annotations: pairs(&[("note", "1")]),
        healthcheck: Some(Healthcheck {
            test: HealthTest::Command(strings(&["true"])),
            interval: Some(Duration::from_secs(7)),
            timeout: Some(Duration::from_secs(2)),
            start_period: Some(Duration::from_secs(3)),
            start_interval: Some(Duration::from_secs(1)),
            retries: Some(4),
        }),
        mounts: vec![
            Mount::Volume {
                source: VolumeName::new("data").unwrap(),
                target: "/data".to_owned(),
                read_only: true,
                nocopy: true,
                subpath: None,
            },
            Mount::Bind {
                source: "/dev/null".to_owned(),
                target: "/bound".to_owned(),
                read_only: true,
                create_host_path: false,
                propagation: Some("rprivate".to_owned()),
            },
            Mount::Bind {
                source: "/tmp".to_owned(),
                target: "/made".to_owned(),
                read_only: true,
                create_host_path: true,
                propagation: None,
            },
            Mount::Anonymous { target: "/anonymous".to_owned(), read_only: false },
            Mount::Tmpfs(TmpfsMount {
                target: "/memory".to_owned(),
                size: Some(1 << 20),
                mode: Some(0o1777),
                read_only: false,
            }),
        ],
        tmpfs: pairs(&[("/run", "size=64k")]),
        volumes_from: vec![VolumesFrom { service: peer_service(), read_only: true }],
        network_mode: NetworkMode::Networks,
        networks: BTreeMap::from([
            (network("back"), attachment(&["other"], 0)),
            (network("front"), attachment(&["www"], 5)),
        ]),
        links: vec![(peer_service(), "friend".to_owned())],
        expose: strings(&["80", "90-91/udp"]),
        cap_add: strings(&["NET_ADMIN"]),
        cap_drop: strings(&["MKNOD"]),
        devices: vec![DeviceMapping {
            host: "/dev/zero".to_owned(),
            container: "/dev/nought".to_owned(),
            permissions: "r".to_owned(),
        }],
        device_cgroup_rules: strings(&["c 1:3 mr"]),
        device_requests: vec![DeviceRequest {
            driver: "nvidia".to_owned(),
            count: -1,
            device_ids: Vec::new(),
            capabilities: vec![strings(&["gpu"])],
            options: pairs(&[("o", "1")]),
        }],
        dns: strings(&["192.0.2.1"]),
        dns_search: strings(&["example.org"]),
        dns_options: strings(&["ndots:2"]),
        extra_hosts: strings(&["gate:192.0.2.2"]),
        group_add: strings(&["4"]),
        init: Some(true),
        ipc: Some("private".to_owned()),
        pid: Some("host".to_owned()),
        // Cannot be combined with a host name; the second container sets it.
        uts: None,
        userns_mode: Some("host".to_owned()),
        cgroup: Some("private".to_owned()),
        cgroup_parent: Some("/jaco-test".to_owned()),
        privileged: false,
        security_opt: strings(&["no-new-privileges:true"]),
        read_only: true,
        runtime: Some("runc".to_owned()),
        shm_size: Some(1 << 20),
        stop_signal: Some("SIGUSR1".to_owned()),
        stop_grace_period: Some(Duration::from_millis(2_500)),
        sysctls: pairs(&[("net.ipv4.ip_default_ttl", "32")]),
        ulimits: BTreeMap::from([("nofile".to_owned(), Ulimit { soft: 100, hard: 200 })]),
        tty: true,
        stdin_open: true,
        logging: Some(Logging { driver: Some("local".to_owned()), options: pairs(&[("max-size", "1m")]) }),
        platform: Some("linux/amd64".to_owned()),
        resources: Resources {
            // Cannot be combined with period and quota; the second container sets it.
            nano_cpus: None,
            reserved_nano_cpus: Some(1),
            memory: Some(64 << 20),
            memory_reservation: Some(32 << 20),
            memory_swap: Some(128 << 20),
            memory_swappiness: Some(10),
            pids: Some(50),
            cpu_shares: Some(100),
            cpuset: Some("0".to_owned()),
            cpu_period: Some(50_000),
            cpu_quota: Some(25_000),
            oom_score_adj: Some(100),
        },
        hooks: Default::default(),
        probe: None,
        secrets: Default::default(),
        seeds: Default::default(),
        seed_choices: Default::default(),
    }
}

/// Returns a spec with the values that cannot be combined with those of [`everything`].
pub(crate) fn the_rest(image: &str) -> ContainerSpec {
    ContainerSpec {
        image: image.to_owned(),
        command: Some(strings(&["sleep", "1000"])),
        network_mode: NetworkMode::Service(peer_service()),
        pid: Some("service:sibling".to_owned()),
        ipc: Some("service:sibling".to_owned()),
        uts: Some("host".to_owned()),
        privileged: true,
        resources: Resources { nano_cpus: Some(500_000_000), ..Default::default() },
        ..Default::default()
    }
}
