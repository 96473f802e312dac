//! Compares container and volume create requests with `requests.json`, field by field.
//!
//! Older Docker versions distinguish an absent field from an empty one. Docker is simulated by a small server on a
//! temporary socket.

use std::collections::BTreeMap;
use std::sync::Mutex;

use jaco_types::{
    ContainerSpec, Healthcheck, Logging, Mount, NetworkName, SandboxTemplate, ServiceSpec, TmpfsMount, VolumeName,
    VolumeSpec,
};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

use super::*;
use crate::container::{CreateInput, config};
use crate::engine::{ApiVersion, DockerEngine};
use crate::files::layout::Location;
use crate::testing::full_specs::{everything, peer_service, the_rest};
use crate::{Addressing, Layout, SandboxContainer, Tool, anonymous_volumes};

const OLD: ApiVersion = ApiVersion(1, 41);
const NEW: ApiVersion = ApiVersion(1, 50);

/// A runtime on a simulated Docker daemon that has SELinux and every image, creates everything, and starts nothing.
struct Recorder {
    runtime: Runtime,
    bodies: Arc<Mutex<Vec<Value>>>,
    _server: JoinSet<()>,
    _dir: tempfile::TempDir,
}

impl Recorder {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("engine.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let bodies = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&bodies);
        let mut server = JoinSet::new();
        server.spawn(async move {
            loop {
                respond(listener.accept().await.unwrap().0, &recorded).await;
            }
        });
        let engine = Arc::new(DockerEngine::new(socket.to_str().unwrap()));
        let bench = Bench::new(TokioClock::start(), "c1", "10.244.0.0/16");
        let files = FileOptions {
            layout: Layout { files: dir.path().join("files"), secrets: dir.path().join("secrets") },
            executable: "/usr/bin/jacod".into(),
            engine_socket: "/run/engine.sock".into(),
            blobs: None,
            storage: None,
        };
        let runtime = Runtime::new(Options { files, ..Options::for_test(engine, bench.store, NODE) });
        Recorder { runtime, bodies, _server: server, _dir: dir }
    }

    /// Asserts that the requests since the last call match those stored in the file under this name.
    fn assert_sent(&self, name: &str) {
        let sent = Value::from(std::mem::take(&mut *self.bodies.lock().unwrap()));
        let expected: Value = serde_json::from_str(include_str!("requests.json")).unwrap();
        assert!(sent == expected[name], "{name}: {sent:#}\ninstead of {:#}", expected[name]);
    }

    /// Creates a replica's container, whose predecessor had an anonymous volume at each of `earlier_paths`.
    async fn create(&self, container: ContainerSpec, addressing: &Addressing, api: ApiVersion, earlier_paths: &[&str]) {
        let plain = testing::service("image");
        let desired = testing::desired("shop", "web", &plain);
        let service = ServiceSpec { container, ..plain };
        let mut request = config(CreateInput {
            cluster_id: "c1",
            desired: &desired,
            raft_index: 5,
            deployment: &testing::deployment("shop", [("web", service.clone())]),
            service: &service,
            epoch: None,
            peers: &BTreeMap::from([(peer_service(), "cafe".to_owned())]),
            addressing,
            api,
        })
        .unwrap();
        let earlier = earlier_paths.iter().map(|&path| (path.to_owned(), format!("{:064}", path.len()))).collect();
        let unmounted = anonymous_volumes::inherit(&mut request.body, &["/declared".to_owned()], &earlier);
        anonymous_volumes::track_unmounted(&mut request.body, unmounted);
        let engine = self.runtime.engine();
        let id = engine.create_container(&request.name, None, request.body).await.unwrap();
        for (network, endpoint) in request.connect {
            engine.connect(&network, &id, endpoint).await.unwrap();
        }
    }
}

async fn respond(connection: UnixStream, recorded: &Mutex<Vec<Value>>) {
    let mut connection = BufReader::new(connection);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(connection.read_line(&mut head).await.unwrap(), 0, "the request ends early: {head}");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    connection.read_exact(&mut body).await.unwrap();
    if !body.is_empty() {
        recorded.lock().unwrap().push(normalize(serde_json::from_slice(&body).unwrap()));
    }
    let path = head.split([' ', '?']).nth(1).unwrap();
    let volume = json!({"Name": "", "Driver": "", "Mountpoint": "", "Labels": {}, "Options": {}, "Scope": "local"});
    let (status, reply) = match path.rsplit('/').next().unwrap() {
        "version" => (200, json!({"ApiVersion": "1.41"})),
        "info" => (200, json!({"SecurityOptions": ["name=selinux"]})),
        "json" => (200, json!({"Id": "sha256:1", "Config": {"Volumes": {"/declared": {}}}})),
        "create" if path.contains("/volumes/") => (201, volume),
        "create" => (201, json!({"Id": "c0ffee", "Warnings": []})),
        "connect" => (200, json!({})),
        _ => (404, json!({"message": "unknown"})),
    };
    let reply = reply.to_string();
    let reply = format!("HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{reply}", reply.len());
    connection.write_all(reply.as_bytes()).await.unwrap();
}

/// Removes what differs between runs and hosts: a helper's random name, and the libraries that only some hosts have.
fn normalize(mut body: Value) -> Value {
    if body["Hostname"].as_str().is_some_and(|name| name.starts_with("jaco-helper-")) {
        body["Hostname"] = json!("jaco-helper");
        let mounts = body["HostConfig"]["Mounts"].as_array_mut().unwrap();
        mounts.retain(|mount| !mount["Target"].as_str().unwrap().ends_with("lib64"));
    }
    body
}

/// Returns a spec with the field variants that [`everything`] and [`the_rest`] lack, and that only a recent Docker
/// version accepts.
fn other_forms() -> ContainerSpec {
    let volume = |target: &str, subpath: Option<&str>| Mount::Volume {
        source: VolumeName::new("data").unwrap(),
        target: target.to_owned(),
        read_only: false,
        nocopy: false,
        subpath: subpath.map(str::to_owned),
    };
    let bind = |propagation: Option<&str>| Mount::Bind {
        source: "/srv".to_owned(),
        target: format!("/{}", propagation.unwrap_or("plain")),
        read_only: false,
        create_host_path: false,
        propagation: propagation.map(str::to_owned),
    };
    let tmpfs = Mount::Tmpfs(TmpfsMount { target: "/memory".to_owned(), size: None, mode: None, read_only: true });
    let binds = [None, Some("private"), Some("shared"), Some("rshared"), Some("slave"), Some("rslave")].map(bind);
    let device_ids = vec!["0".to_owned()];
    let devices = jaco_types::DeviceRequest {
        driver: String::new(),
        count: 0,
        device_ids,
        capabilities: Vec::new(),
        options: BTreeMap::new(),
    };
    ContainerSpec {
        image: "image".to_owned(),
        command: Some(Vec::new()),
        entrypoint: Some(Vec::new()),
        healthcheck: Some(Healthcheck::default()),
        mounts: [volume("/whole", None), volume("/part", Some("inner")), tmpfs].into_iter().chain(binds).collect(),
        device_requests: vec![devices],
        cgroup: Some("host".to_owned()),
        security_opt: vec!["systempaths=unconfined".to_owned()],
        logging: Some(Logging { driver: None, options: BTreeMap::new() }),
        ..Default::default()
    }
}

#[tokio::test]
async fn the_container_of_a_replica_is_requested_as_recorded() {
    let recorder = Recorder::new();
    let addressing = Addressing {
        addresses: [(NetworkName::new("back").unwrap(), [10, 244, 0, 2].into())].into(),
        ipv6: Default::default(),
        resolv_conf: Some("/run/jaco/resolv.conf".to_owned()),
        resolver: Some([10, 244, 0, 1].into()),
    };
    recorder.create(everything("image", "shop"), &addressing, OLD, &[]).await;
    recorder.assert_sent("everything on an old engine");
    recorder.create(everything("image", "shop"), &addressing, NEW, &["/anonymous", "/declared", "/gone"]).await;
    recorder.assert_sent("everything on a new engine, with earlier volumes");
    recorder.create(the_rest("image"), &Addressing::default(), OLD, &[]).await;
    recorder.assert_sent("shared namespaces");
    recorder.create(other_forms(), &Addressing::default(), NEW, &[]).await;
    recorder.assert_sent("other forms");
}

#[tokio::test]
async fn helpers_and_sandboxes_are_requested_as_recorded() {
    let recorder = Recorder::new();
    let files = &recorder.runtime.shared.runner.files;
    let locations = vec![Location::Volume("data".to_owned()), Location::Directory("/var/lib/jaco/files/a".into())];
    assert!(files.start_helper(locations).await.is_err());
    recorder.assert_sent("helper");
    assert!(files.start_freezer().await.is_err());
    recorder.assert_sent("freezer");
    for has_network in [false, true] {
        let tool = Tool {
            arguments: vec!["restic".to_owned()],
            volumes: vec![("data".to_owned(), "/data".to_owned(), has_network)],
            paths: vec![("/srv".into(), "/path".to_owned(), has_network)],
            new_directories: vec!["/backups".to_owned()],
            uses_host_network: has_network,
        };
        assert!(files.start_tool(tool).await.is_err());
    }
    recorder.assert_sent("tools");
    let sandbox = SandboxContainer {
        name: "box".to_owned(),
        labels: [(label::SANDBOX_CLUSTER_ID, "c1".to_owned())].into(),
        service: &everything("image", "shop"),
        template: &SandboxTemplate::default(),
        user: 70_001,
        entrypoint: vec!["/agent".to_owned()],
        files: vec![("/usr/bin/jacod".into(), "/agent")],
        network: "net".to_owned(),
        resolver: [10, 244, 0, 1].into(),
    };
    assert!(recorder.runtime.start_sandbox(&sandbox).await.is_err());
    recorder.assert_sent("sandbox");
}

#[tokio::test]
async fn volumes_are_requested_as_recorded() {
    let recorder = Recorder::new();
    let runner = &recorder.runtime.shared.runner;
    let key = VolumeName::new("data").unwrap();
    let with_options = VolumeSpec {
        driver_opts: [("type".to_owned(), "nfs".to_owned().into())].into(),
        labels: [("mine".to_owned(), "yes".to_owned())].into(),
        ..Default::default()
    };
    for spec in [VolumeSpec::default(), with_options] {
        let mut deployment = testing::deployment("shop", []);
        deployment.volumes.insert(key.clone(), spec);
        runner.ensure_volume("c1", &deployment, &key).await.unwrap().unwrap();
    }
    recorder.assert_sent("named volumes");
    assert!(runner.files.begin_staging("data", None).await.is_err());
    recorder.assert_sent("staged copy and its helper");
}
