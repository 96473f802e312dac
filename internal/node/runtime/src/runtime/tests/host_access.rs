//! Tests that a deployment cannot gain the host access of another deployment or an earlier revision.

use super::*;

#[tokio::test(start_paused = true)]
async fn nothing_is_shared_with_a_container_that_an_earlier_revision_left_behind() {
    let fixture = Fixture::new();
    let bind = jaco_types::Mount::Bind {
        source: "/".to_owned(),
        target: "/host".to_owned(),
        read_only: false,
        create_host_path: false,
        propagation: None,
    };
    let (mut old, web, mut side) = (testing::service("image"), testing::service("image"), testing::service("image"));
    old.container.mounts.push(bind);
    let desired = testing::desired("shop", "web", &old);
    fixture.bench.want(testing::deployment("shop", [("web", old.clone())]), 1, vec![desired.clone()]);
    fixture.running().await;

    // The next revision drops the bind mount, and adds a second service with `volumes_from` on the first.
    let target = jaco_types::ServiceName::new("web").unwrap();
    side.container.volumes_from.push(jaco_types::VolumesFrom { service: target, read_only: false });
    let spec = testing::deployment("shop", [("web", web.clone()), ("side", side.clone())]);
    fixture.bench.want(spec.clone(), 2, vec![testing::desired("shop", "side", &side)]);
    let waits = |observed: Option<&jaco_types::ReplicaObserved>| {
        observed.is_some_and(|observed| observed.code == Some(ErrorCode::DependsOnUnmet))
    };
    fixture.bench.until("shop-side-0", WAIT_TIMEOUT, waits).await;

    let replaced = jaco_types::ReplicaDesired { generation: 2, attempt: 2, ..testing::desired("shop", "web", &web) };
    fixture.bench.want(spec, 2, vec![replaced]);
    let running = |observed: Option<&jaco_types::ReplicaObserved>| {
        observed.is_some_and(|observed| observed.state == ReplicaState::Running)
    };
    fixture.bench.until("shop-side-0", Duration::from_secs(120), running).await;
    let state = fixture.engine.state();
    let side = state.containers.values().find(|container| container.name == "shop-side-0").unwrap();
    assert!(side.sources.is_empty(), "{:?}", side.sources);
}

#[tokio::test(start_paused = true)]
async fn another_deployment_cannot_mount_the_volume_of_a_deleted_one_by_its_name() {
    let fixture = Fixture::new();
    let mut service = testing::service("image");
    service.container.mounts.push(jaco_types::Mount::Volume {
        source: jaco_types::VolumeName::new("data").unwrap(),
        target: "/data".to_owned(),
        read_only: false,
        nocopy: false,
        subpath: None,
    });
    let volume =
        |external| jaco_types::VolumeSpec { literal_name: Some("books".to_owned()), external, ..Default::default() };
    let want = |name: &str, revision, external| {
        let mut spec = testing::deployment(name, [("web", service.clone())]);
        spec.volumes.insert(jaco_types::VolumeName::new("data").unwrap(), volume(external));
        let desired = jaco_types::ReplicaDesired {
            generation: revision,
            attempt: revision,
            ..testing::desired(name, "web", &service)
        };
        fixture.bench.want(spec, revision, vec![desired]);
    };
    want("shop", 1, false);
    fixture.running().await;
    fixture.bench.drop_replica("shop-web-0");
    fixture.bench.until("shop-web-0", WAIT_TIMEOUT, |observed| observed.is_none()).await;

    want("thief", 1, false);
    let is_rejected = |observed: Option<&jaco_types::ReplicaObserved>| {
        observed.is_some_and(|observed| observed.message.as_ref().is_some_and(|text| text.contains("belongs to")))
    };
    fixture.bench.until("thief-web-0", WAIT_TIMEOUT, is_rejected).await;
    want("thief", 2, true);
    let running = |observed: Option<&jaco_types::ReplicaObserved>| {
        observed.is_some_and(|observed| observed.state == ReplicaState::Running)
    };
    fixture.bench.until("thief-web-0", WAIT_TIMEOUT, running).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_volume_with_the_label_has_a_deployment() {
    let fixture = Fixture::new();
    want_with_volume(&fixture, "shop", "books");
    fixture.running().await;
    let plain = crate::engine::NewVolume { name: "plain".to_owned(), ..Default::default() };
    fixture.engine.create_volume(plain).await.unwrap();
    for (volume, deployment) in [("books", Some("shop")), ("plain", None), ("missing", None)] {
        assert_eq!(fixture.runtime.deployment_of_volume(volume).await.unwrap().as_deref(), deployment, "{volume}");
    }
}

/// Schedules one replica of a deployment whose service writes to a volume with this `name`.
fn want_with_volume(fixture: &Fixture, deployment: &str, name: &str) {
    let key = jaco_types::VolumeName::new("data").unwrap();
    let mut service = testing::service("image");
    service.templates = jaco_types::Placeholder::is_in(name).then_some(jaco_types::Templates::Identity);
    service.container.mounts.push(jaco_types::Mount::Volume {
        source: key.clone(),
        target: "/data".to_owned(),
        read_only: false,
        nocopy: false,
        subpath: None,
    });
    let desired = testing::desired(deployment, "web", &service);
    let mut spec = testing::deployment(deployment, [("web", service)]);
    spec.volumes.insert(key, jaco_types::VolumeSpec { literal_name: Some(name.to_owned()), ..Default::default() });
    fixture.bench.want(spec, 1, vec![desired]);
}

#[tokio::test(start_paused = true)]
async fn placeholders_never_let_two_deployments_share_a_volume() {
    for (of_shop, of_blog, volume) in [
        ("db-0", "db-{{ .Replica.Index }}", "db-0"),
        ("db-{{ .Node.Hostname }}", "db-n1", "db-n1"),
        ("db-n{{ .Task.Slot }}", "db-{{ .Node.Hostname }}", "db-n1"),
    ] {
        // Both replicas reach the node at the same time, so either may create the volume.
        let fixture = Fixture::new();
        want_with_volume(&fixture, "shop", of_shop);
        want_with_volume(&fixture, "blog", of_blog);
        tokio::time::sleep(WAIT_TIMEOUT).await;

        let owner = fixture.engine.state().volumes[volume].labels[label::DEPLOYMENT].clone();
        let other = if owner == "shop" { "blog" } else { "shop" };
        let refusal = format!("volume {volume:?} belongs to deployment {owner:?}");
        let is_rejected = |observed: Option<&jaco_types::ReplicaObserved>| {
            observed.is_some_and(|observed| observed.message.as_ref().is_some_and(|text| text.contains(&refusal)))
        };
        fixture.bench.until(&format!("{other}-web-0"), WAIT_TIMEOUT, is_rejected).await;
        assert_eq!(fixture.bench.observed(&format!("{owner}-web-0")).unwrap().state, ReplicaState::Running);
        assert_eq!(fixture.engine.state().containers.len(), 1, "{of_shop} and {of_blog}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_bind_mount_without_host_access_requires_the_nodes_allowed_binds() {
    let clock = TokioClock::start();
    let mut fixture = Fixture::new();
    let mut service = testing::service("image");
    service.container.mounts.push(jaco_types::Mount::Bind {
        source: "/srv/media".to_owned(),
        target: "/media".to_owned(),
        read_only: false,
        create_host_path: false,
        propagation: None,
    });
    let desired = testing::desired("shop", "web", &service);
    fixture.bench.want(testing::deployment("shop", [("web", service)]), 1, vec![desired]);
    let key = jaco_types::DeploymentRevision::key_of(&jaco_types::DeploymentName::new("shop").unwrap(), 1);
    let revision = fixture.bench.store.view().get::<jaco_types::DeploymentRevision>(&key).unwrap().clone();
    let mut transaction = jaco_state::Transaction::new("test");
    transaction.put(jaco_types::DeploymentRevision { limited_binds: true, ..revision });
    fixture.bench.store.commit(transaction).unwrap();
    fixture.until(|observed| observed.code == Some(ErrorCode::PrivilegeDenied)).await;
    assert!(fixture.engine.state().containers.is_empty());

    fixture.stop.cancel();
    while fixture.tasks.join_next().await.is_some() {}
    let store: Arc<dyn Store> = fixture.bench.store.clone();
    let options = Options::for_test(fixture.engine.clone(), store, NODE);
    let allowed_binds = ["/srv/media".to_owned()].into();
    fixture.runtime = Arc::new(Runtime::new(Options { clock, allowed_binds, ..options }));
    fixture.stop = CancellationToken::new();
    fixture.run();
    fixture.running().await;
}
