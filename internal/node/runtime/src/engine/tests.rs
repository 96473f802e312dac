//! Tests that both the fake engine and Docker behave as the reconciler expects.

use std::path::Path;

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use jaco_state::SystemClock;

use super::*;
use crate::engine::fake::FakeEngine;
use crate::testing::lab::Lab;

async fn contract(engine: &dyn Engine, image: &str, run: &str) {
    let name = format!("jaco-contract-{run}");
    let other = format!("{name}-b");
    assert!(engine.version().await.unwrap().api >= ApiVersion(1, 40));
    engine.ping().await.unwrap();
    assert!(engine.image(image).await.unwrap().is_some());
    assert!(engine.image("no-such-image-here").await.unwrap().is_none());

    let body = NewContainer {
        image: image.to_owned(),
        command: Some(vec!["sleep".to_owned(), "1000".to_owned()]),
        labels: [("jaco.test".to_owned(), run.to_owned())].into(),
        ..Default::default()
    };
    let mut events = engine.events("jaco.test", run, 0);
    let mut actions = Vec::new();
    let listen = async {
        while let Some(event) = events.next().await {
            actions.push(event.unwrap().action);
            if actions.last().map(String::as_str) == Some("destroy") {
                return;
            }
        }
    };
    let work = async {
        let absent = engine.create_container(
            &name,
            None,
            NewContainer { image: "no-such-image-here".to_owned(), ..body.clone() },
        );
        assert!(absent.await.unwrap_err().is_not_found());
        let id = engine.create_container(&name, None, body.clone()).await.unwrap();
        assert!(matches!(engine.create_container(&name, None, body.clone()).await, Err(EngineError::Conflict { .. })));
        let found = engine.inspect(&name).await.unwrap().unwrap();
        assert_eq!((found.id.as_str(), found.state, found.started_at_ms), (id.as_str(), ProcessState::Created, None));
        engine.start(&id).await.unwrap();
        let found = engine.inspect(&id).await.unwrap().unwrap();
        assert_eq!((found.state, found.health), (ProcessState::Running, None));
        assert!(found.started_at_ms.is_some());
        engine.rename(&id, &other).await.unwrap();
        assert_eq!(engine.inspect(&id).await.unwrap().unwrap().name, other);
        assert_eq!(engine.list("jaco.test", run).await.unwrap(), std::slice::from_ref(&id));
        engine.kill(&id, "SIGKILL").await.unwrap();
        let end = std::time::Instant::now() + Duration::from_secs(10);
        while engine.inspect(&id).await.unwrap().unwrap().state != ProcessState::Exited {
            assert!(std::time::Instant::now() < end);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(engine.inspect(&id).await.unwrap().unwrap().exit_code, 137);
        engine.stop(&id, Duration::from_secs(1)).await.unwrap();
        engine.remove(&id, &Default::default()).await.unwrap();
        engine.remove(&id, &Default::default()).await.unwrap();
        engine.stop(&id, Duration::ZERO).await.unwrap();
        assert!(engine.inspect(&id).await.unwrap().is_none());
    };
    tokio::time::timeout(Duration::from_secs(60), async { tokio::join!(listen, work) }).await.unwrap();
    for expected in ["create", "start", "die", "destroy"] {
        assert!(actions.iter().any(|action| action == expected), "{expected} is not in {actions:?}");
    }

    let volume = NewVolume { name: name.clone(), ..Default::default() };
    assert!(engine.volume(&name).await.unwrap().is_none());
    engine.create_volume(volume.clone()).await.unwrap();
    engine.create_volume(volume).await.unwrap();
    assert!(engine.volume(&name).await.unwrap().is_some());
    assert!(engine.network(&name).await.unwrap().is_none());
    engine.remove_network(&name).await.unwrap();
}

/// A container reports its mount sources, including those from `volumes_from`, but not anonymous volumes.
async fn mount_sources_are_reported(engine: &dyn Engine, image: &str, run: &str) {
    let volume = format!("jaco-contract-{run}");
    let mount = |source, target: &str| NewMount { source, target: target.to_owned(), read_only: None };
    let create = |name: &str, host| {
        let labels = [("jaco.test".to_owned(), run.to_owned())].into();
        let body = NewContainer { image: image.to_owned(), labels, host, ..Default::default() };
        let name = format!("{volume}-{name}");
        async move { engine.create_container(&name, None, body).await.unwrap() }
    };
    let mounts = vec![
        mount(MountSource::Bind { path: "/tmp".to_owned(), propagation: None }, "/bound"),
        mount(MountSource::volume(volume.clone()), "/named"),
        mount(MountSource::Anonymous, "/anonymous"),
    ];
    let host = |file_systems| HostSettings { file_systems, ..Default::default() };
    let first = create("first", host(FileSystems { mounts: Some(mounts), ..Default::default() })).await;
    let taken = FileSystems { volumes_from: vec![format!("{first}:ro")], ..Default::default() };
    let second = create("second", host(taken)).await;
    for container in [second, first] {
        let found = engine.inspect(&container).await.unwrap().unwrap();
        assert_eq!(found.sources, BTreeSet::from([volume.clone(), "/tmp".to_owned()]));
        engine.remove(&container, &Default::default()).await.unwrap();
    }
}

#[tokio::test]
async fn the_fake_engine_keeps_the_contract() {
    let engine = FakeEngine::new(Arc::new(SystemClock::new()));
    engine.state().images.push("image".to_owned());
    contract(engine.as_ref(), "image", "fake").await;
    mount_sources_are_reported(engine.as_ref(), "image", "fake").await;
}

#[tokio::test]
async fn a_real_engine_keeps_the_contract() {
    let Some(lab) = Lab::new("a_real_engine_keeps_the_contract").await else { return };
    contract(lab.engine.as_ref(), &lab.image, &lab.cluster).await;
    mount_sources_are_reported(lab.engine.as_ref(), &lab.image, &lab.cluster).await;
}

#[tokio::test]
async fn an_absent_engine_is_unreachable_and_not_a_panic() {
    let engine = DockerEngine::new("/nonexistent/docker.sock");
    assert!(engine.version().await.unwrap_err().is_unreachable());
    assert!(engine.events("a", "b", 0).next().await.unwrap().unwrap_err().is_unreachable());
    assert!(engine.logs("x", LogOptions::default()).next().await.unwrap().unwrap_err().is_unreachable());
}

/// Returns the files below `path` that mention the Docker client library, except those at or below an `allowed` path.
fn files_using_the_library(path: &Path, allowed: &[&str]) -> Vec<String> {
    // Split in two, so that this file does not match.
    const LIBRARY: &str = concat!("bol", "lard");
    if allowed.iter().any(|allowed| path.ends_with(allowed)) {
        return Vec::new();
    }
    if path.is_dir() {
        let children = std::fs::read_dir(path).unwrap();
        return children.flat_map(|child| files_using_the_library(&child.unwrap().path(), allowed)).collect();
    }
    let names_it = std::fs::read_to_string(path).unwrap().contains(LIBRARY);
    Vec::from_iter(names_it.then(|| path.display().to_string()))
}

#[test]
fn only_the_driver_uses_the_docker_client_library() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let driver = ["src/engine/docker.rs", "src/engine/docker"];
    // These bypass the driver to inspect and clean up a real Docker daemon.
    let test_helpers = ["src/testing/lab.rs", "src/runtime/tests/docker.rs"];
    assert_eq!(files_using_the_library(&sources, &[driver, test_helpers].concat()), [""; 0]);
    assert!(!files_using_the_library(&sources, &test_helpers).is_empty(), "the search must find the driver");
}
