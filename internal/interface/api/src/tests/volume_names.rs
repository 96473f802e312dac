//! Tests that volume names with placeholders cannot make two deployments share a volume.

use jaco_types::{ClusterMeta, DeploymentName};

use super::*;

const NUMBERED: &str = "name: 'db-{{ .Replica.Index }}'";

async fn start() -> Server {
    let server = Server::cluster().await;
    let meta = ClusterMeta { feature_level: ClusterMeta::ROLLOUTS_LEVEL, ..jaco_testkit::cluster_meta() };
    server.write(|transaction| _ = transaction.put(meta));
    server
}

/// Applies a service `db` with these `deploy` keys, and a volume with these keys.
async fn apply(server: &Server, deployment: &str, deploy: &str, volume: &str) -> Result<v1::ApplyResponse, UserError> {
    let compose = format!(
        "services: {{db: {{image: 'db:1', deploy: {{{deploy}}}, volumes: ['data:/data']}}}}\n\
         volumes: {{data: {{{volume}}}}}\n"
    );
    server.apply(&format!("deployment: {deployment}\n"), &compose).await
}

/// Returns the volume and the owner that a conflict error names.
fn conflict(error: &UserError) -> String {
    assert_eq!((error.code, error.details["kind"].as_str()), (ErrorCode::NameConflict, "volume_name"), "{error}");
    format!("{} of {}", error.details["key"], error.details["owner"])
}

#[tokio::test]
async fn an_apply_is_rejected_only_if_a_replica_would_use_another_deployments_volume() {
    let of_node = "name: 'db-{{ .Node.Hostname }}'";
    for ([first_deploy, first], [deploy, second], expected) in [
        (["", "name: db-1"], ["replicas: 2", NUMBERED], Some("db-1 of blog")),
        (["replicas: 2", NUMBERED], ["", "name: db-1"], Some("db-1 of blog")),
        (["replicas: 2", NUMBERED], ["", "name: 'db-{{ .Task.Slot }}'"], Some("db-1 of blog")),
        (["", "name: shop-db-0"], ["", "name: '{{ .Replica.ID }}'"], Some("shop-db-0 of blog")),
        (["", "name: db-node-a"], ["", of_node], Some("db-node-a of blog")),
        (["", "name: db-node-a"], ["mode: global", NUMBERED], Some("db-node-a of blog")),
        (["", "name: db-2"], ["replicas: 2", NUMBERED], None),
        (["", "name: db-backup"], ["", of_node], None),
        (["", NUMBERED], ["", "name: 'db-{{ .Task.Slot }}'"], None),
        (["", "name: '{{ .Replica.ID }}'"], ["", "name: '{{ .Replica.ID }}'"], None),
        (["", NUMBERED], ["", "name: db-0, external: true"], None),
        (["", "name: db-0, external: true"], ["", NUMBERED], None),
    ] {
        let server = start().await;
        apply(&server, "blog", first_deploy, first).await.unwrap();
        let rejection = apply(&server, "shop", deploy, second).await.err();
        assert_eq!(rejection.as_ref().map(conflict).as_deref(), expected, "{first}, then {second}");
        server.shutdown().await;
    }
}

#[tokio::test]
async fn neither_a_scale_nor_a_rollback_brings_back_a_replica_whose_volume_is_taken() {
    let server = start().await;
    apply(&server, "shop", "replicas: 3", NUMBERED).await.unwrap();
    let scale = async |replicas: u32| {
        let request = v1::ChangeServicesRequest {
            deployment: "shop".into(),
            change: v1::ServiceChange::Scale.into(),
            replicas: [("db".to_owned(), replicas)].into(),
            ..Default::default()
        };
        server.deploy().change_services(request).await.map(drop).map_err(|status| conflict(&from_status(&status)))
    };
    assert_eq!(scale(1).await, Ok(()));
    apply(&server, "blog", "", "name: db-2").await.unwrap();
    assert_eq!(scale(2).await, Ok(()));
    assert_eq!(scale(3).await, Err("db-2 of blog".to_owned()));
    for dry_run in [true, false] {
        let request = v1::RollbackRequest { deployment: "shop".into(), to: Some(1), dry_run, request_id: None };
        let status = server.deploy().rollback(request).await.unwrap_err();
        assert_eq!(conflict(&from_status(&status)), "db-2 of blog");
    }
    server.shutdown().await;
}

#[tokio::test]
async fn deployments_that_already_share_a_volume_can_still_be_applied_with_a_warning() {
    let server = start().await;
    apply(&server, "shop", "", NUMBERED).await.unwrap();
    apply(&server, "blog", "", "name: other").await.unwrap();
    // Only a daemon that does not compare the expanded names could store this.
    let key = DeploymentRevision::key_of(&DeploymentName::new("blog").unwrap(), 1);
    let mut revision = server.store.view().get::<DeploymentRevision>(&key).unwrap().clone();
    for volume in Arc::make_mut(&mut revision.spec).volumes.values_mut() {
        volume.literal_name = Some("db-0".to_owned());
    }
    server.write(|transaction| _ = transaction.put(revision));

    for (deployment, volume, other) in [("shop", NUMBERED, "blog"), ("blog", "name: db-0", "shop")] {
        let remarks = apply(&server, deployment, "", volume).await.unwrap().remarks;
        let warning = format!("after placeholder expansion, deployment {other} also has a volume named db-0");
        assert!(remarks.iter().any(|remark| remark.message.starts_with(&warning)), "{remarks:?}");
    }

    let view = server.store.view();
    let shop = view.active_spec(&DeploymentName::new("shop").unwrap()).unwrap();
    let without_blog = jaco_testkit::cluster_store(&["a"]).store.view();
    let remark = jaco_admission::shared_name_remark(&view, &without_blog, shop).unwrap();
    assert!(
        remark.message.starts_with("after placeholder expansion, another deployment also has a volume named db-0"),
        "{remark:?}"
    );
    assert!(!format!("{remark:?}").contains("blog"), "{remark:?}");
    server.shutdown().await;
}
