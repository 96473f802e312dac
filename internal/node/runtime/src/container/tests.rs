//! Tests create requests without Docker. `runtime/tests/docker/fields.rs` checks every field against a real Docker
//! daemon.

use super::*;
use crate::engine::MountSource;
use crate::testing;
use jaco_types::{NetworkAttachment, NetworkName};

fn request(service: &ServiceSpec, api: ApiVersion) -> Result<CreateRequest, CreateError> {
    let deployment = testing::deployment("shop", [("web", service.clone())]);
    let desired = testing::desired("shop", "web", service);
    let peers = BTreeMap::from([(ServiceName::new("db").unwrap(), "cafe".to_owned())]);
    config(CreateInput {
        addressing: &Addressing::default(),
        cluster_id: "c1",
        desired: &desired,
        raft_index: 7,
        deployment: &deployment,
        service,
        epoch: None,
        peers: &peers,
        api,
    })
}

fn service(change: impl FnOnce(&mut ContainerSpec)) -> ServiceSpec {
    let mut service = testing::service("image");
    change(&mut service.container);
    service
}

const OLD: ApiVersion = ApiVersion(1, 41);
const NEW: ApiVersion = ApiVersion(1, 50);

#[test]
fn jaco_labels_take_precedence_and_user_labels_are_kept() {
    let service = service(|spec| {
        spec.labels = [("mine", "1"), (label::CLUSTER_ID, "forged"), (label::LEFTOVER_VOLUMES, "forged")]
            .map(|(k, v)| (k.to_owned(), v.to_owned()))
            .into();
    });
    let labels = request(&service, OLD).unwrap().body.labels;
    assert_eq!(labels["mine"], "1");
    assert_eq!(labels[label::LEFTOVER_VOLUMES], "");
    assert_eq!(labels[label::CLUSTER_ID], "c1");
    assert_eq!(labels[label::REPLICA_ID], "shop-web-0");
    assert_eq!(labels[label::RAFT_INDEX], "7");
    assert_eq!(labels[label::SPEC_HASH], service.hash().as_str());
}

#[test]
fn networks_are_joined_by_priority_on_every_api_version() {
    let service = service(|spec| {
        for (name, priority) in [("a", 0), ("b", 10), ("c", 0)] {
            let attachment = NetworkAttachment { priority, ..Default::default() };
            spec.networks.insert(NetworkName::new(name).unwrap(), attachment);
        }
    });
    let names = |request: &CreateRequest| Vec::from_iter(request.body.networks.clone().unwrap().into_keys());
    let old = request(&service, OLD).unwrap();
    assert_eq!(names(&old), ["jaco_shop_b"]);
    assert_eq!(old.connect.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["jaco_shop_a", "jaco_shop_c"]);
    let new = request(&service, NEW).unwrap();
    assert_eq!(names(&new), ["jaco_shop_a", "jaco_shop_b", "jaco_shop_c"]);
    assert!(new.connect.is_empty());
    for request in [old, new] {
        assert_eq!(request.body.host.network.mode.as_deref(), Some("jaco_shop_b"));
    }
}

#[test]
fn newer_fields_are_omitted_or_rejected_on_older_api_versions() {
    let timed = service(|spec| {
        spec.annotations.insert("a".to_owned(), "b".to_owned());
        spec.healthcheck =
            Some(Healthcheck { start_interval: Some(std::time::Duration::from_secs(1)), ..Default::default() });
    });
    assert_eq!(request(&timed, OLD).unwrap().omitted, ["annotations", "healthcheck.start_interval"]);
    let new = request(&timed, NEW).unwrap();
    assert!(new.omitted.is_empty());
    assert_eq!(new.body.healthcheck.unwrap().start_interval, Some(Duration::from_secs(1)));
    assert_eq!(new.body.host.annotations["a"], "b");

    let subpath = service(|spec| {
        spec.mounts.push(jaco_types::Mount::Volume {
            source: jaco_types::VolumeName::new("data").unwrap(),
            target: "/data".to_owned(),
            read_only: false,
            nocopy: false,
            subpath: Some("x".to_owned()),
        });
    });
    assert!(matches!(request(&subpath, OLD), Err(CreateError::EngineTooOld { field: "volumes.subpath", .. })));
    let mounts = request(&subpath, NEW).unwrap().body.host.file_systems.mounts.unwrap();
    let part = MountSource::Volume { name: "jaco_shop_data".to_owned(), no_copy: false, subpath: Some("x".to_owned()) };
    assert_eq!(mounts[0].source, part);
}

#[test]
fn a_shared_namespace_needs_the_container_that_it_belongs_to() {
    let follows =
        |name: &str| service(|spec| spec.network_mode = NetworkMode::Service(ServiceName::new(name).unwrap()));
    let host = request(&follows("db"), OLD).unwrap().body.host;
    assert_eq!(host.network.mode.as_deref(), Some("container:cafe"));
    let missing = request(&follows("cache"), OLD).unwrap_err();
    assert_eq!(missing, CreateError::PeerMissing { service: ServiceName::new("cache").unwrap() });
}

#[test]
fn tcp_timestamps_default_to_one_clock_in_a_private_network_namespace() {
    let timestamps = |change: &dyn Fn(&mut ContainerSpec)| {
        let sysctls = request(&service(change), OLD).unwrap().body.host.namespaces.sysctls;
        Vec::from_iter(sysctls.into_values()).join(" ")
    };
    assert_eq!(timestamps(&|_| ()), "2");
    for name in ["net.ipv4.tcp_timestamps", "net/ipv4/tcp_timestamps"] {
        assert_eq!(timestamps(&|spec| spec.sysctls = [(name.to_owned(), "0".to_owned())].into()), "0");
    }
    // Docker rejects network sysctls for a namespace that the container does not own.
    for mode in [NetworkMode::Host, NetworkMode::Service(ServiceName::new("db").unwrap())] {
        assert_eq!(timestamps(&|spec| spec.network_mode = mode.clone()), "");
    }
}

#[test]
fn unknown_values_are_errors() {
    let odd = service(|spec| spec.cgroup = Some("weird".to_owned()));
    assert!(matches!(request(&odd, OLD), Err(CreateError::UnsupportedValue { field: "cgroup", .. })));
}

#[test]
fn exposed_port_ranges_are_expanded_without_duplicates() {
    let expose = ["80", "90-92/udp", "80/tcp", "91/udp"].map(str::to_owned);
    assert_eq!(exposed_ports(&expose).unwrap(), ["80/tcp", "90/udp", "91/udp", "92/udp"]);
    assert_eq!(exposed_ports(&[]), None);
}

#[test]
fn thousands_of_exposed_ranges_of_a_stored_spec_are_not_expanded() {
    let bomb: Vec<String> = (1..=4_000).map(|first| format!("{first}-65535/tcp")).collect();
    let started = std::time::Instant::now();
    let request = request(&service(|spec| spec.expose = bomb), NEW).unwrap();
    assert!(request.body.exposed_ports.is_empty());
    // Fully expanded, they would be 250 million strings.
    assert!(started.elapsed() < std::time::Duration::from_secs(1), "{:?}", started.elapsed());
    let at_limit = [format!("1-{MAX_EXPOSED_PORTS}")];
    assert_eq!(exposed_ports(&at_limit).unwrap().len(), MAX_EXPOSED_PORTS);
}

#[test]
fn full_privileges_reach_the_engine() {
    let privileges = |change: fn(&mut ContainerSpec)| request(&service(change), OLD).unwrap().body.host.privileges;
    let plain = privileges(|_| {});
    assert_eq!((plain.privileged, plain.security_opt, plain.unmasks_system_paths), (Some(false), Vec::new(), false));
    assert_eq!(privileges(|spec| spec.privileged = true).privileged, Some(true));
    let open = privileges(|spec| {
        spec.security_opt = ["seccomp=unconfined", "systempaths=unconfined", "label=disable"].map(str::to_owned).into();
    });
    assert_eq!(open.security_opt, ["seccomp=unconfined", "label=disable"]);
    assert!(open.unmasks_system_paths);
}

#[test]
fn an_exclusive_container_knows_its_epoch_and_no_user_can_forge_it() {
    let service = service(|spec| {
        spec.labels = [(label::EPOCH.to_owned(), "999".to_owned())].into();
        spec.environment = [("JACO_EPOCH", "999"), ("MODE", "a")].map(|(k, v)| (k.to_owned(), v.to_owned())).into();
    });
    let deployment = testing::deployment("shop", [("web", service.clone())]);
    let desired = testing::desired("shop", "web", &service);
    let body = |epoch| {
        let input = CreateInput {
            addressing: &Addressing::default(),
            cluster_id: "c1",
            desired: &desired,
            raft_index: 7,
            epoch,
            deployment: &deployment,
            service: &service,
            peers: &BTreeMap::new(),
            api: OLD,
        };
        config(input).unwrap().body
    };
    let exclusive = body(Some(12));
    assert_eq!(exclusive.labels[label::EPOCH], "12");
    assert_eq!(exclusive.environment.unwrap(), ["MODE=a", "JACO_EPOCH=12"]);
    assert!(!body(None).labels.contains_key(label::EPOCH), "it would be taken for exclusive");
}
