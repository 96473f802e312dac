//! Tests `auto_update`.

use jaco_types::{Deployment, DeploymentStatus, Role};

use super::tls_server::TlsServer;
use super::*;

fn shop(schedule: &str, web: &str) -> v1::ApplyRequest {
    v1::ApplyRequest {
        jaco_yaml: format!("{{deployment: shop, services: [{{name: web, auto_update: '{schedule}'}}]}}"),
        compose_yaml: format!("{{services: {{web: {{{web}}}, other: {{image: 'a:1'}}}}, volumes: {{data: {{}}}}}}"),
        ..Default::default()
    }
}

fn set_level(server: &TlsServer, feature_level: u32) {
    let meta = jaco_types::ClusterMeta { feature_level, ..server.store.view().cluster().unwrap().clone() };
    server.store.write(|transaction| _ = transaction.put(meta)).unwrap();
}

/// Moves the tag, completes the rollout, and runs the check. Returns the active revision and its digests.
async fn check(server: &TlsServer, digest: &str) -> String {
    server.fake.tags.lock().unwrap().insert("a:1".into(), digest.into());
    let deployment = || server.store.view().get::<Deployment>("shop").unwrap().clone();
    let active = Deployment { status: DeploymentStatus::Active, ..deployment() };
    server.store.write(|transaction| _ = transaction.put(active)).unwrap();
    server.api.update_images(&mut 0).await;
    let view = server.store.view();
    let services = view.active_spec(&deployment().name).unwrap().services.iter();
    let digests = services.map(|(name, service)| format!(" {name}={}", service.container.digest.as_ref().unwrap()));
    format!("{}{}", deployment().active_revision, String::from_iter(digests))
}

#[tokio::test]
async fn a_moved_tag_updates_only_the_service_that_opted_in_and_not_again_after_a_rollback() {
    let server = TlsServer::cluster().await;
    set_level(&server, 8);
    server.fake.tags.lock().unwrap().insert("a:1".into(), "sha256:a".into());
    let client = server.client(&server.operator("root", Role::Admin)).await;
    let deadline = jaco_client::Deadline::none;
    client.apply(shop("* * * * *", "image: 'a:1'"), deadline()).await.unwrap();
    assert_eq!(check(&server, "sha256:a").await, "1 other=sha256:a web=sha256:a");
    assert_eq!(check(&server, "sha256:b").await, "2 other=sha256:a web=sha256:b");
    let rollback = v1::RollbackRequest { deployment: "shop".into(), to: Some(1), ..Default::default() };
    client.rollback(rollback, deadline()).await.unwrap();
    assert_eq!(check(&server, "sha256:b").await, "1 other=sha256:a web=sha256:a");
    assert_eq!(check(&server, "sha256:c").await, "3 other=sha256:a web=sha256:c");
    assert_eq!(check(&server, "sha256:a").await, "4 other=sha256:a web=sha256:a", "the publisher reverted the tag");

    client.apply(shop("0 4 * * *", "image: 'a:1'"), deadline()).await.unwrap();
    check(&server, "sha256:a").await;
    let view = server.store.view();
    let due = |hours: [u64; 2]| {
        let period = hours.map(|hour| hour * 3_600_000).into();
        crate::image_updates::due(&view, view.get::<Deployment>("shop").unwrap(), period).len()
    };
    assert_eq!([[2, 3], [3, 4], [4, 5]].map(due), [0, 1, 0]);
    server.shutdown().await;
}

#[tokio::test]
async fn auto_update_requires_a_schedule_a_tag_no_data_and_upgraded_nodes() {
    let server = TlsServer::cluster().await;
    set_level(&server, 7);
    let client = server.client(&server.operator("root", Role::Admin)).await;
    for (schedule, web, reason) in [
        ("daily", "image: a", "cron expression"),
        ("@daily", "image: a, volumes: ['data:/data']", "only for services without data"),
        ("@daily", "image: a, pull_policy: never", "pulled from a registry"),
        ("@daily", "image: a, volumes: ['data:/data:ro']", "upgrade all nodes first"),
    ] {
        let error = client.apply(shop(schedule, web), jaco_client::Deadline::none()).await.unwrap_err();
        assert!(error.message.contains(reason), "{web}: {error}");
    }
    server.shutdown().await;
}
