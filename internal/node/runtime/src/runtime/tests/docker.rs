//! Tests the runtime against a real Docker daemon.

mod fields;

use std::time::Duration;

use futures_util::StreamExt;
use jaco_types::{
    HealthTest, Healthcheck, LogStream, Mount, NodeState, NodeStatus, ReplaceOrder, ReplicaDesired, ReplicaState,
    ServiceSpec, VolumeName, VolumeSpec,
};
use tokio::io::copy_bidirectional;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

use super::*;
use crate::engine::EngineImages;
use crate::engine::{DockerEngine, LogOptions};
use crate::testing::lab::Lab;

const TIMEOUT: Duration = Duration::from_secs(40);

struct Running {
    stop: CancellationToken,
    tasks: JoinSet<Result<(), RuntimeError>>,
}

impl Running {
    fn start(runtime: &Arc<Runtime>) -> Self {
        let (stop, mut tasks) = (CancellationToken::new(), JoinSet::new());
        let (runtime, token) = (Arc::clone(runtime), stop.clone());
        tasks.spawn(async move { runtime.run(token, Default::default()).await });
        Running { stop, tasks }
    }

    async fn stop(mut self) {
        self.stop.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            ended.unwrap().unwrap();
        }
    }
}

fn shell(lab: &Lab, script: &str) -> ServiceSpec {
    let mut service = testing::service(&lab.image);
    // The registry refuses connections, so the local image is used.
    service.pull_policy = jaco_types::PullPolicy::PreferRemote;
    service.container.command = Some(["sh", "-c", script].map(str::to_owned).into());
    service
}

fn want(lab: &Lab, bench: &Bench, service: &ServiceSpec, generation: u64, order: ReplaceOrder) -> String {
    let desired =
        ReplicaDesired { generation, attempt: generation, order, ..testing::desired(&lab.deployment, "web", service) };
    let id = desired.id.to_string();
    let mut spec = testing::deployment(&lab.deployment, [("web", service.clone())]);
    spec.volumes.insert(VolumeName::new("data").unwrap(), VolumeSpec::default());
    bench.want(spec, generation, vec![desired]);
    id
}

async fn settled(bench: &Bench, id: &str, generation: u64) -> jaco_types::ReplicaObserved {
    bench
        .until(id, TIMEOUT, |observed| {
            observed.is_some_and(|now| {
                now.state == ReplicaState::Running && now.generation == generation && now.outgoing.is_none()
            })
        })
        .await;
    bench.observed(id).unwrap()
}

async fn output(runtime: &Runtime, container: &str) -> Vec<(LogStream, String)> {
    let lines = crate::read_log(
        Arc::clone(&runtime.shared.runner.engine),
        Arc::clone(&runtime.shared.store),
        container.to_owned(),
        LogOptions::default(),
    );
    lines.map(|line| line.map(|line| (line.stream, line.text)).unwrap()).collect().await
}

#[tokio::test]
async fn killed_adopted_replaced_and_deleted() {
    let Some(lab) = Lab::new("killed_adopted_replaced_and_deleted").await else { return };
    let (bench, stranger) = (lab.bench(), format!("{}-stranger", lab.deployment));
    let runtime = lab.runtime(&bench);
    let running = Running::start(&runtime);
    let script = "echo out; echo err >&2; head -c 20000 /dev/zero | tr '\\0' x; echo; trap 'exit 0' TERM; while :; do sleep 0.1; done";
    let mut service = shell(&lab, script);
    let id = want(&lab, &bench, &service, 1, ReplaceOrder::StartFirst);
    let first = settled(&bench, &id, 1).await;
    assert_eq!(first.endpoints.len(), 1);
    let container = first.container_id.clone().unwrap();

    let lines = output(&runtime, &container).await;
    assert!(lines.contains(&(LogStream::Stdout, "out".to_owned())));
    assert!(lines.contains(&(LogStream::Stderr, "err".to_owned())));
    assert!(lines.iter().any(|(_, line)| line.len() == 20_000), "a long line comes whole");

    // A killed process is restarted once, in the same container.
    lab.engine.kill(&container, "SIGKILL").await.unwrap();
    bench
        .until(&id, TIMEOUT, |now| now.is_some_and(|now| now.restart_count == 1 && now.state == ReplicaState::Running))
        .await;
    assert_eq!(bench.observed(&id).unwrap().container_id.as_ref(), Some(&container));
    let started = lab.inspect(&id).await["State"]["StartedAt"].clone();

    // While the daemon is down, two containers appear: one with another cluster's labels, and an undesired one of this
    // cluster.
    running.stop().await;
    let mut labels: std::collections::BTreeMap<_, _> =
        [(jaco_types::label::REPLICA_ID.to_owned(), "other-web-0".to_owned())].into();
    for (name, cluster) in [(stranger.as_str(), "not-ours"), (&format!("{stranger}-orphan"), lab.cluster.as_str())] {
        labels.insert(jaco_types::label::CLUSTER_ID.to_owned(), cluster.to_owned());
        labels.insert(jaco_types::label::DEPLOYMENT.to_owned(), lab.deployment.clone());
        let body = NewContainer {
            image: lab.image.clone(),
            labels: labels.clone(),
            stop_grace: Some(Duration::ZERO),
            ..Default::default()
        };
        let created = lab.engine.create_container(name, None, body).await.unwrap();
        lab.engine.start(&created).await.unwrap();
    }

    // A new daemon adopts its container, removes the orphan and ignores the other cluster's container.
    let runtime = lab.runtime(&bench);
    let running = Running::start(&runtime);
    let end = std::time::Instant::now() + TIMEOUT;
    while !lab.inspect(&format!("{stranger}-orphan")).await.is_null() {
        assert!(std::time::Instant::now() < end, "the orphan is still there");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(lab.inspect(&stranger).await["State"]["Running"], true, "the stranger is untouched");
    let adopted = lab.inspect(&id).await;
    assert_eq!((adopted["Id"].as_str(), &adopted["State"]["StartedAt"]), (Some(container.as_str()), &started));

    // Start-first: the new container runs before the old one is removed.
    service.container.environment.insert("A".to_owned(), "2".to_owned());
    want(&lab, &bench, &service, 2, ReplaceOrder::StartFirst);
    let second = settled(&bench, &id, 2).await;
    assert_ne!(second.container_id.as_ref(), Some(&container));
    let end = std::time::Instant::now() + TIMEOUT;
    while !lab.inspect(&container).await.is_null() {
        assert!(std::time::Instant::now() < end, "the outgoing container is still there");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(lab.inspect(&id).await["Config"]["Env"].as_array().unwrap().contains(&"A=2".into()));

    bench.drop_replica(&id);
    bench.until(&id, TIMEOUT, |observed| observed.is_none()).await;
    assert!(lab.inspect(&id).await.is_null());
    running.stop().await;
}

#[tokio::test]
async fn stop_first_honors_signal_and_grace_and_keeps_the_volume() {
    let Some(lab) = Lab::new("stop_first_honors_signal_and_grace_and_keeps_the_volume").await else { return };
    let bench = lab.bench();
    let runtime = lab.runtime(&bench);
    let running = Running::start(&runtime);
    // The process keeps working for two seconds after the signal, so it only finishes with a longer grace period.
    let script = "cat /data/*; trap 'sleep 2; echo finished >/data/one; exit 0' USR1; while :; do sleep 0.1; done";
    let mut service = shell(&lab, script);
    service.container.stop_signal = Some("SIGUSR1".to_owned());
    service.container.stop_grace_period = Some(Duration::from_secs(20));
    service.container.mounts.push(Mount::Volume {
        source: VolumeName::new("data").unwrap(),
        target: "/data".to_owned(),
        read_only: false,
        nocopy: false,
        subpath: None,
    });
    let id = want(&lab, &bench, &service, 1, ReplaceOrder::StopFirst);
    settled(&bench, &id, 1).await;
    service.container.environment.insert("A".to_owned(), "2".to_owned());
    want(&lab, &bench, &service, 2, ReplaceOrder::StopFirst);
    let second = settled(&bench, &id, 2).await;
    let lines = output(&runtime, second.container_id.as_deref().unwrap()).await;
    assert!(lines.contains(&(LogStream::Stdout, "finished".to_owned())), "{lines:?}");

    bench.drop_replica(&id);
    bench.until(&id, TIMEOUT, |observed| observed.is_none()).await;
    let volume = lab.engine.volume(&format!("jaco_{}_data", lab.deployment)).await.unwrap().unwrap();
    assert_eq!(volume.labels[jaco_types::label::CLUSTER_ID], lab.cluster);
    running.stop().await;
}

#[tokio::test]
async fn an_unhealthy_container_is_degraded_and_restarted() {
    let Some(lab) = Lab::new("an_unhealthy_container_is_degraded_and_restarted").await else { return };
    let bench = lab.bench();
    let runtime = lab.runtime(&bench);
    let running = Running::start(&runtime);
    let mut service = shell(&lab, "touch /tmp/ok; sleep 2; rm /tmp/ok; sleep 1000");
    service.container.stop_grace_period = Some(Duration::ZERO);
    service.container.healthcheck = Some(Healthcheck {
        test: HealthTest::Shell("test -e /tmp/ok || { echo it is gone; exit 1; }".to_owned()),
        interval: Some(Duration::from_millis(200)),
        retries: Some(2),
        ..Default::default()
    });
    let id = want(&lab, &bench, &service, 1, ReplaceOrder::StartFirst);
    bench.until(&id, TIMEOUT, |now| now.is_some_and(|now| now.state == ReplicaState::Running)).await;
    bench
        .until(&id, TIMEOUT, |now| {
            now.is_some_and(|now| now.state == ReplicaState::Degraded && now.endpoints.is_empty())
        })
        .await;
    assert_eq!(bench.observed(&id).unwrap().details["health_output"], "it is gone");
    bench
        .until(&id, TIMEOUT, |now| now.is_some_and(|now| now.restart_count == 1 && now.state == ReplicaState::Running))
        .await;
    assert!(runtime.progress().get(&bench.observed(&id).unwrap().id).last_health_at_ms.is_some());
    running.stop().await;
}

#[tokio::test]
async fn anonymous_volumes_are_inherited_and_removed_with_the_replica() {
    let test = "anonymous_volumes_are_inherited_and_removed_with_the_replica";
    let Some(lab) = Lab::with_image(test, &["VOLUME /declared"]).await else { return };
    let bench = lab.bench();
    let runtime = lab.runtime(&bench);
    let running = Running::start(&runtime);
    let mut service = shell(&lab, "touch /declared/$STEP /asked/$STEP; echo $(ls /declared) $(ls /asked); sleep 1000");
    service.container.stop_grace_period = Some(Duration::ZERO);
    service.container.mounts.push(Mount::Anonymous { target: "/asked".to_owned(), read_only: false });
    let mut id = String::new();
    for (step, expected) in [(1, "1 1"), (2, "1 2 1 2"), (3, "1 2 3 1 2 3")] {
        service.container.environment.insert("STEP".to_owned(), step.to_string());
        id = want(&lab, &bench, &service, step, ReplaceOrder::StartFirst);
        let observed = settled(&bench, &id, step).await;
        assert!(observed.has_anonymous_volumes, "the cluster knows that something is lost when it moves");
        let container = observed.container_id.unwrap();
        assert_eq!(output(&runtime, &container).await, [(LogStream::Stdout, expected.to_owned())]);
    }
    let mounts = lab.inspect(&id).await["Mounts"].as_array().unwrap().clone();
    let volumes: Vec<&str> = mounts.iter().map(|mount| mount["Name"].as_str().unwrap()).collect();
    assert_eq!(volumes.len(), 2);
    bench.drop_replica(&id);
    bench.until(&id, TIMEOUT, |observed| observed.is_none()).await;
    let end = std::time::Instant::now() + TIMEOUT;
    for volume in volumes {
        while lab.engine.volume(volume).await.unwrap().is_some() {
            assert!(std::time::Instant::now() < end, "{volume} is left behind");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    running.stop().await;
}

/// Some database images have changed their volume path between versions.
#[tokio::test]
async fn a_rollback_finds_the_volume_that_the_image_between_declared_elsewhere() {
    let test = "a_rollback_finds_the_volume_that_the_image_between_declared_elsewhere";
    let Some(lab) = Lab::with_image(test, &["VOLUME /data"]).await else { return };
    let bench = lab.bench();
    let runtime = lab.runtime(&bench);
    let running = Running::start(&runtime);
    let mut service = shell(&lab, "touch /data/$STEP; echo $(ls /data); sleep 1000");
    service.container.stop_grace_period = Some(Duration::ZERO);
    let (mut id, mut images, mut volumes) = (String::new(), Vec::new(), BTreeSet::new());
    for (step, declared, expected) in [(1, "/data", "1"), (2, "/moved", "2"), (3, "/moved", "3"), (4, "/data", "1 4")] {
        lab.import(&[&format!("VOLUME {declared}")]).await;
        images.push(lab.engine.image(&lab.image).await.unwrap().unwrap().id);
        service.container.environment.insert("STEP".to_owned(), step.to_string());
        id = want(&lab, &bench, &service, step, ReplaceOrder::StartFirst);
        let container = settled(&bench, &id, step).await.container_id.unwrap();
        assert_eq!(output(&runtime, &container).await, [(LogStream::Stdout, expected.to_owned())]);
        let mounts = lab.inspect(&id).await["Mounts"].as_array().unwrap().clone();
        volumes.extend(mounts.iter().map(|mount| mount["Name"].as_str().unwrap().to_owned()));
    }
    assert_eq!(volumes.len(), 2);
    bench.drop_replica(&id);
    bench.until(&id, TIMEOUT, |observed| observed.is_none()).await;
    let end = std::time::Instant::now() + TIMEOUT;
    for volume in volumes {
        while lab.engine.volume(&volume).await.unwrap().is_some() {
            assert!(std::time::Instant::now() < end, "{volume} is left behind");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    running.stop().await;
    for image in images {
        let _gone = lab.docker.remove_image(&image, None::<bollard::query_parameters::RemoveImageOptions>, None).await;
    }
}

#[tokio::test]
async fn the_last_lines_of_the_last_run_are_reported() {
    let Some(lab) = Lab::new("the_last_lines_of_the_last_run_are_reported").await else { return };
    let bench = lab.bench();
    let running = Running::start(&lab.runtime(&bench));
    let script = "if test -e /tmp/again; then echo again >&2; else touch /tmp/again; for n in 1 2 3 4 5 6 7; do echo $n; done; fi; exit 3";
    let id = want(&lab, &bench, &shell(&lab, script), 1, ReplaceOrder::StartFirst);
    for expected in ["3\n4\n5\n6\n7", "again"] {
        let has = |seen: &jaco_types::ReplicaObserved| seen.details.get("last_log").is_some_and(|log| log == expected);
        bench.until(&id, TIMEOUT, |seen| seen.is_some_and(has)).await;
    }
    running.stop().await;
}

/// Proxies connections to Docker until the returned tasks are dropped, which breaks the connections.
fn proxy(path: &std::path::Path) -> JoinSet<()> {
    let listener = UnixListener::bind(path).unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((mut client, _)) = listener.accept().await {
            connections.spawn(async move {
                let mut engine = UnixStream::connect("/var/run/docker.sock").await.unwrap();
                let _either_end_closed = copy_bidirectional(&mut client, &mut engine).await;
            });
        }
    });
    tasks
}

#[tokio::test]
async fn a_lost_docker_connection_is_reported_and_restored_without_restarts() {
    let test = "a_lost_docker_connection_is_reported_and_restored_without_restarts";
    let Some(lab) = Lab::new(test).await else { return };
    let bench = lab.bench();
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("engine.sock");
    let store: Arc<dyn Store> = bench.store.clone();
    let engine = Arc::new(DockerEngine::new(socket.to_str().unwrap()));
    let runtime = Arc::new(Runtime::new(Options::for_test(engine, store, NODE)));
    let running = Running::start(&runtime);
    let service = shell(&lab, "sleep 1000");
    let id = want(&lab, &bench, &service, 1, ReplaceOrder::StartFirst);
    let status = async |wanted: NodeState| {
        let end = std::time::Instant::now() + TIMEOUT;
        loop {
            let now = bench.store.view().get::<NodeStatus>(&NODE.to_string()).cloned();
            if now.as_ref().is_some_and(|now| {
                now.state == wanted && now.details.contains_key("docker") == (wanted == NodeState::Joining)
            }) {
                return;
            }
            assert!(std::time::Instant::now() < end, "the node is not {wanted}: {now:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    // Docker is initially unreachable.
    status(NodeState::Joining).await;
    let mut link = proxy(&socket);
    let first = settled(&bench, &id, 1).await;
    status(NodeState::Ready).await;

    link.shutdown().await;
    std::fs::remove_file(&socket).unwrap();
    status(NodeState::Joining).await;
    let link = proxy(&socket);
    status(NodeState::Ready).await;
    let after = settled(&bench, &id, 1).await;
    assert_eq!((after.container_id, after.started_at_ms), (first.container_id, first.started_at_ms));
    assert_eq!((after.restart_count, after.failures), (0, 0));
    running.stop().await;
    drop(link);
}

#[tokio::test]
async fn a_cleared_command_is_not_the_images_own() {
    let Some(lab) = Lab::new("a_cleared_command_is_not_the_images_own").await else { return };
    let bench = lab.bench();
    let running = Running::start(&lab.runtime(&bench));
    let mut service = shell(&lab, "");
    service.container.command = Some(Vec::new());
    let id = want(&lab, &bench, &service, 1, ReplaceOrder::StartFirst);
    // The image has no entrypoint, so there is nothing to run, and Docker reports that.
    bench
        .until(&id, TIMEOUT, |seen| {
            let message = seen.and_then(|seen| seen.message.as_deref()).unwrap_or_default().to_lowercase();
            message.contains("no command specified")
        })
        .await;
    running.stop().await;
}
