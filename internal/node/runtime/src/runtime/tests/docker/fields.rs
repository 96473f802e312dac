//! Sends every field of a container spec to a real Docker daemon, and compares each with the inspected container.

use std::collections::BTreeMap;

use jaco_types::{ContainerSpec, ServiceSpec, VolumeName};
use serde_json::{Value, json};

use super::*;
use crate::container::{CreateInput, config};
use crate::engine::{ApiVersion, EngineNetworks, HostSettings, Namespaces, NewVolume};
use crate::testing::full_specs::{everything, peer_service, the_rest};

type Row = (&'static str, &'static str, Value);

/// Returns the expectations for the first container: spec field, JSON pointer into the inspection, and value.
fn table(lab: &Lab) -> Vec<Row> {
    vec![
        ("image", "/Config/Image", json!(lab.image)),
        ("container_name", "/Name", json!(format!("/{}-named", lab.deployment))),
        ("command", "/Config/Cmd", json!(["1000"])),
        ("entrypoint", "/Config/Entrypoint", json!(["sleep"])),
        ("user", "/Config/User", json!("0:0")),
        ("working_dir", "/Config/WorkingDir", json!("/tmp")),
        ("hostname", "/Config/Hostname", json!("box")),
        ("domainname", "/Config/Domainname", json!("example.org")),
        ("labels", "/Config/Labels/mine", json!("yes")),
        ("healthcheck", "/Config/Healthcheck/Test", json!(["CMD", "true"])),
        ("healthcheck", "/Config/Healthcheck/Interval", json!(7_000_000_000_u64)),
        ("healthcheck", "/Config/Healthcheck/Timeout", json!(2_000_000_000_u64)),
        ("healthcheck", "/Config/Healthcheck/StartPeriod", json!(3_000_000_000_u64)),
        ("healthcheck", "/Config/Healthcheck/Retries", json!(4)),
        ("tmpfs", "/HostConfig/Tmpfs", json!({"/run": "size=64k"})),
        (
            "devices",
            "/HostConfig/Devices",
            json!([{"PathOnHost": "/dev/zero", "PathInContainer": "/dev/nought", "CgroupPermissions": "r"}]),
        ),
        ("device_cgroup_rules", "/HostConfig/DeviceCgroupRules", json!(["c 1:3 mr"])),
        ("device_requests", "/HostConfig/DeviceRequests/0/Driver", json!("nvidia")),
        ("device_requests", "/HostConfig/DeviceRequests/0/Count", json!(-1)),
        ("device_requests", "/HostConfig/DeviceRequests/0/Capabilities", json!([["gpu"]])),
        ("dns", "/HostConfig/Dns", json!(["192.0.2.1"])),
        ("dns_search", "/HostConfig/DnsSearch", json!(["example.org"])),
        ("dns_options", "/HostConfig/DnsOptions", json!(["ndots:2"])),
        ("extra_hosts", "/HostConfig/ExtraHosts", json!(["gate:192.0.2.2"])),
        ("group_add", "/HostConfig/GroupAdd", json!(["4"])),
        ("init", "/HostConfig/Init", json!(true)),
        ("ipc", "/HostConfig/IpcMode", json!("private")),
        ("pid", "/HostConfig/PidMode", json!("host")),
        ("userns_mode", "/HostConfig/UsernsMode", json!("host")),
        ("cgroup", "/HostConfig/CgroupnsMode", json!("private")),
        ("cgroup_parent", "/HostConfig/CgroupParent", json!("/jaco-test")),
        ("read_only", "/HostConfig/ReadonlyRootfs", json!(true)),
        ("runtime", "/HostConfig/Runtime", json!("runc")),
        ("shm_size", "/HostConfig/ShmSize", json!(1 << 20)),
        ("stop_signal", "/Config/StopSignal", json!("SIGUSR1")),
        ("stop_grace_period", "/Config/StopTimeout", json!(3)),
        ("sysctls", "/HostConfig/Sysctls", json!({"net.ipv4.ip_default_ttl": "32", "net.ipv4.tcp_timestamps": "2"})),
        ("ulimits", "/HostConfig/Ulimits", json!([{"Name": "nofile", "Soft": 100, "Hard": 200}])),
        ("tty", "/Config/Tty", json!(true)),
        ("stdin_open", "/Config/OpenStdin", json!(true)),
        ("logging", "/HostConfig/LogConfig", json!({"Type": "local", "Config": {"max-size": "1m"}})),
        ("resources", "/HostConfig/Memory", json!(64 << 20)),
        ("resources", "/HostConfig/MemoryReservation", json!(32 << 20)),
        ("resources", "/HostConfig/MemorySwap", json!(128 << 20)),
        ("resources", "/HostConfig/MemorySwappiness", json!(10)),
        ("resources", "/HostConfig/PidsLimit", json!(50)),
        ("resources", "/HostConfig/CpuShares", json!(100)),
        ("resources", "/HostConfig/CpusetCpus", json!("0")),
        ("resources", "/HostConfig/CpuPeriod", json!(50_000)),
        ("resources", "/HostConfig/CpuQuota", json!(25_000)),
        ("resources", "/HostConfig/OomScoreAdj", json!(100)),
        ("restart policy", "/HostConfig/RestartPolicy/Name", json!("no")),
    ]
}

/// Checks the fields whose order or names Docker chooses.
fn loose(found: &Value, lab: &Lab, sibling: &str) -> Vec<(&'static str, bool)> {
    let has = |place: &str, value: Value| {
        found.pointer(place).and_then(Value::as_array).is_some_and(|list| list.contains(&value))
    };
    let mounts = found["Mounts"].as_array().cloned().unwrap_or_default();
    let mount =
        |target: &str, key: &str, value: Value| mounts.iter().any(|m| m["Destination"] == target && m[key] == value);
    let joined = &found["NetworkSettings"]["Networks"];
    let alias = |key: &str, name: &str| {
        let endpoint = &joined[format!("jaco_{}_{key}", lab.deployment)];
        endpoint["Aliases"].as_array().is_some_and(|list| list.contains(&json!(name)))
    };
    let specs = found["HostConfig"]["Mounts"].as_array().cloned().unwrap_or_default();
    let spec = |target: &str, place: &str, value: Value| {
        specs.iter().any(|m| m["Target"] == target && m.pointer(place) == Some(&value))
    };
    vec![
        ("environment", has("/Config/Env", json!("A=1")) && has("/Config/Env", json!("B=x=y $Z"))),
        // With the host PID namespace, Docker adds an option of its own.
        ("security_opt", has("/HostConfig/SecurityOpt", json!("no-new-privileges:true"))),
        // Newer Docker versions add the `CAP_` prefix.
        ("cap_add", has("/HostConfig/CapAdd", json!("NET_ADMIN")) || has("/HostConfig/CapAdd", json!("CAP_NET_ADMIN"))),
        ("cap_drop", has("/HostConfig/CapDrop", json!("MKNOD")) || has("/HostConfig/CapDrop", json!("CAP_MKNOD"))),
        (
            "expose",
            ["80/tcp", "90/udp", "91/udp"].iter().all(|port| {
                let ports = &found["Config"]["ExposedPorts"];
                ports.get(port).is_some() || ports.as_array().is_some_and(|list| list.contains(&json!(port)))
            }),
        ),
        (
            "mounts volume",
            mount("/data", "Name", json!(format!("jaco_{}_data", lab.deployment)))
                && mount("/data", "RW", json!(false)),
        ),
        ("mounts volume nocopy", spec("/data", "/VolumeOptions/NoCopy", json!(true))),
        ("mounts bind", mount("/bound", "Source", json!("/dev/null")) && mount("/bound", "RW", json!(false))),
        ("mounts bind propagation", spec("/bound", "/BindOptions/Propagation", json!("rprivate"))),
        ("mounts bind create_host_path", has("/HostConfig/Binds", json!("/tmp:/made:ro"))),
        ("mounts anonymous", mount("/anonymous", "Type", json!("volume")) && mount("/anonymous", "RW", json!(true))),
        (
            "mounts tmpfs",
            spec("/memory", "/TmpfsOptions/SizeBytes", json!(1 << 20))
                && spec("/memory", "/TmpfsOptions/Mode", json!(0o1777)),
        ),
        ("volumes_from", has("/HostConfig/VolumesFrom", json!(format!("{sibling}:ro")))),
        ("networks", alias("back", "other") && alias("front", "www")),
        ("networks service name", alias("back", "web")),
        ("networks priority", found["HostConfig"]["NetworkMode"] == json!(format!("jaco_{}_front", lab.deployment))),
    ]
}

#[tokio::test]
async fn every_field_reaches_the_engine() {
    let Some(lab) = Lab::new("every_field_reaches_the_engine").await else { return };
    let bench = lab.bench();
    let body = NewContainer {
        image: lab.image.clone(),
        labels: [(jaco_types::label::CLUSTER_ID.to_owned(), lab.cluster.clone())].into(),
        host: HostSettings {
            namespaces: Namespaces { ipc_mode: Some("shareable".to_owned()), ..Default::default() },
            ..Default::default()
        },
        ..Default::default()
    };
    let other = lab.engine.create_container(&format!("{}-sibling", lab.deployment), None, body).await.unwrap();
    lab.engine.start(&other).await.unwrap();

    let create = async |spec: ContainerSpec, start: bool| {
        let service = ServiceSpec { container: spec, ..testing::service(&lab.image) };
        let mut deployment = testing::deployment(&lab.deployment, [("web", service.clone())]);
        deployment.volumes.insert(VolumeName::new("data").unwrap(), Default::default());
        let desired = testing::desired(&lab.deployment, "web", &service);
        let peers = BTreeMap::from([(peer_service(), other.clone())]);
        let api = ApiVersion(1, 41);
        let request = config(CreateInput {
            addressing: &Default::default(),
            epoch: None,
            cluster_id: &lab.cluster,
            desired: &desired,
            raft_index: 5,
            deployment: &deployment,
            service: &service,
            peers: &peers,
            api,
        })
        .unwrap();
        let store: Arc<dyn Store> = bench.store.clone();
        Options::for_test(lab.engine.clone(), store, NODE).networks.prepare(&desired, &deployment).await.unwrap();
        let id = lab.engine.create_container(&request.name, request.platform.as_deref(), request.body).await.unwrap();
        for (network, endpoint) in request.connect {
            lab.engine.connect(&network, &id, endpoint).await.unwrap();
        }
        if start {
            lab.engine.start(&id).await.unwrap();
        }
        (lab.inspect(&id).await, request.omitted, id)
    };

    let data = format!("jaco_{}_data", lab.deployment);
    let request = NewVolume {
        name: data.clone(),
        labels: [(jaco_types::label::CLUSTER_ID.to_owned(), lab.cluster.clone())].into(),
        ..Default::default()
    };
    lab.engine.create_volume(request).await.unwrap();

    let spec = everything(&lab.image, &lab.deployment);
    let (found, omitted, first) = create(spec.clone(), false).await;
    assert_eq!(omitted, ["annotations", "healthcheck.start_interval"]);
    let mut wrong = Vec::new();
    // JACO's DNS resolves `links`, so they are not sent to Docker.
    let mut seen: Vec<&str> = vec!["annotations", "links", "platform", "mounts"];
    for (field, place, wanted) in table(&lab) {
        if found.pointer(place) != Some(&wanted) {
            wrong.push(format!("{field} at {place} is {:?}", found.pointer(place)));
        }
        seen.push(field);
    }
    for (field, holds) in loose(&found, &lab, &other) {
        if !holds {
            wrong.push(field.to_owned());
        }
        seen.push(field);
    }
    assert!(wrong.is_empty(), "{wrong:#?} in {found:#}");
    let fields = serde_json::to_value(&spec).unwrap();
    for field in fields.as_object().unwrap().keys() {
        assert!(seen.contains(&field.as_str()), "{field} has no row");
    }
    // Start the same container, to check that Docker accepts all values together. Omit the GPU, since the host may have
    // none.
    let anonymous =
        found["Mounts"].as_array().unwrap().iter().find(|mount| mount["Destination"] == "/anonymous").unwrap();
    let anonymous = anonymous["Name"].as_str().unwrap();
    assert!(lab.engine.volume(anonymous).await.unwrap().is_some());
    lab.engine.remove(&first, &Default::default()).await.unwrap();
    assert!(lab.engine.volume(anonymous).await.unwrap().is_none(), "an anonymous volume goes with its container");
    assert!(lab.engine.volume(&data).await.unwrap().is_some(), "a named one stays");
    let (found, _, first) = create(ContainerSpec { device_requests: Vec::new(), ..spec }, true).await;
    assert_eq!(found["State"]["Running"], true);
    let net =
        |key: &str| found["NetworkSettings"]["Networks"][format!("jaco_{}_{key}", lab.deployment)]["IPAddress"].clone();
    assert!(
        net("front").as_str().is_some_and(|ip| !ip.is_empty()) && net("back").as_str().is_some_and(|ip| !ip.is_empty())
    );
    lab.engine.remove(&first, &Default::default()).await.unwrap();

    let (found, _, last) = create(the_rest(&lab.image), false).await;
    for (field, place, wanted) in [
        ("network_mode", "/HostConfig/NetworkMode", json!(format!("container:{other}"))),
        ("pid service", "/HostConfig/PidMode", json!(format!("container:{other}"))),
        ("ipc service", "/HostConfig/IpcMode", json!(format!("container:{other}"))),
        ("uts", "/HostConfig/UTSMode", json!("host")),
        ("privileged", "/HostConfig/Privileged", json!(true)),
        ("resources.nano_cpus", "/HostConfig/NanoCpus", json!(500_000_000)),
        (
            "logging, default",
            "/HostConfig/LogConfig",
            json!({"Type": "json-file", "Config": {"max-size": "10m", "max-file": "3"}}),
        ),
    ] {
        assert_eq!(found.pointer(place), Some(&wanted), "{field} at {place}");
    }
    // Start it unprivileged, because a host that lacks a capability itself cannot start a privileged container.
    lab.engine.remove(&last, &Default::default()).await.unwrap();
    let (found, _, _) = create(ContainerSpec { privileged: false, ..the_rest(&lab.image) }, true).await;
    assert_eq!(found["State"]["Running"], true);
}
