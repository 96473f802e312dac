use jaco_types::{ClusterMeta, Deployment, DeploymentName};

use super::*;

#[tokio::test]
async fn an_apply_returns_the_revision_diff_and_remarks() {
    let server = Server::cluster().await;
    let first = server.apply(JACO, COMPOSE).await.unwrap();
    assert_eq!((first.deployment.as_str(), first.applied_revision, first.previous_revision), ("shop", 1, None));
    assert!(first.changed && first.index > 0);
    assert!(first.diff.as_ref().unwrap().adds.iter().any(|item| item.kind == "service" && item.name == "web"));
    assert!(
        first.remarks.iter().any(|remark| remark.message.contains("cannot obtain a certificate")),
        "{:?}",
        first.remarks
    );
    let again = server.apply(JACO, COMPOSE).await.unwrap();
    assert_eq!((again.applied_revision, again.previous_revision, again.changed), (2, Some(1), false));
    server.shutdown().await;
}

#[tokio::test]
async fn depends_on_restart_is_stored_only_if_every_node_supports_it() {
    let server = Server::cluster().await;
    let meta = server.store.view().cluster().unwrap().clone();
    for (feature_level, is_known) in [(1, false), (6, false), (ClusterMeta::DEPENDENT_RESTARTS_LEVEL, true)] {
        server.write(|transaction| {
            transaction.put(ClusterMeta { feature_level, ..meta.clone() });
        });
        let compose = format!(
            "services: {{db: {{image: 'db:{feature_level}'}}, \
             web: {{image: a, depends_on: {{db: {{condition: service_started, restart: true}}}}}}}}"
        );
        let response = server.apply(JACO, &compose).await.unwrap();
        let warns = response.remarks.iter().any(|remark| remark.message.contains("`restart` in `depends_on` of web"));
        let view = server.store.view();
        let web = view.active_spec(&DeploymentName::new("shop").unwrap()).unwrap().services.values().last().unwrap();
        let is_stored = web.depends_on.values().any(|dependency| dependency.restart);
        assert_eq!((warns, is_stored, web.restarts), (!is_known, is_known, u32::from(is_known)), "{feature_level}");
    }
    server.shutdown().await;
}

#[tokio::test]
async fn scaling_up_a_database_requires_split_data_and_causes_a_warning() {
    let server = Server::cluster().await;
    server.write(|transaction| {
        _ = transaction.put(ClusterMeta { feature_level: 2, ..server.store.view().cluster().unwrap().clone() })
    });
    let apply = async |replicas: u32, split_data, dry_run| {
        let jaco_yaml = format!("{{deployment: shop, services: [{{name: db, replicas: {replicas}}}]}}");
        let compose_yaml = "{services: {db: {image: postgres, volumes: ['db:/data']}}, volumes: {db: {}}}".into();
        let request = v1::ApplyRequest { jaco_yaml, compose_yaml, split_data, dry_run, ..Default::default() };
        server.deploy().apply(request).await.map(tonic::Response::into_inner)
    };
    let scale = async |split_data| {
        let (change, replicas) = (v1::ServiceChange::Scale.into(), [("db".to_owned(), 2)].into());
        let request =
            v1::ChangeServicesRequest { deployment: "shop".into(), change, replicas, split_data, ..Default::default() };
        server.deploy().change_services(request).await.map(tonic::Response::into_inner)
    };
    apply(1, false, false).await.unwrap();
    let before = server.store.view().index();
    for rejected in [apply(2, false, true).await, apply(2, false, false).await, scale(false).await] {
        assert_eq!(jaco_proto::from_status(&rejected.unwrap_err()).details["reason"], "split_data");
    }
    assert_eq!(server.store.view().index(), before);
    for allowed in [apply(2, true, true).await, scale(true).await] {
        assert!(allowed.unwrap().remarks.iter().any(|remark| remark.message.contains("starts empty")));
    }
    apply(2, false, false).await.unwrap();
    server.shutdown().await;
}

#[tokio::test]
async fn a_rollback_announces_the_image_of_a_database_and_a_delete_names_its_volume() {
    let server = Server::cluster().await;
    let meta =
        ClusterMeta { feature_level: jaco_consensus::FEATURE_LEVEL, ..server.store.view().cluster().unwrap().clone() };
    server.write(|transaction| _ = transaction.put(meta));
    for image in ["db:1", "db:2"] {
        server.fake.tags.lock().unwrap().insert(image.into(), format!("sha256:{}", &image[3..]));
        let compose =
            format!("{{services: {{db: {{image: '{image}', volumes: ['db:/data']}}}}, volumes: {{db: {{}}}}}}");
        server.apply("deployment: shop", &compose).await.unwrap();
    }
    let request = v1::RollbackRequest { deployment: "shop".into(), to: Some(1), ..Default::default() };
    let remarks = server.deploy().rollback(request).await.unwrap().into_inner().remarks;
    assert!(remarks.iter().any(|remark| remark.message.contains("gets a different image for db:1")), "{remarks:?}");

    let copy = jaco_types::VolumeCopy::new("jaco_shop_db".into(), NodeId(1), "shop".parse().unwrap(), "db".into());
    server.write(|transaction| _ = transaction.put(jaco_types::VolumeCopy { is_written: true, ..copy }));
    let deleted = server.deploy().delete(v1::DeleteRequest { deployment: "shop".into(), request_id: None }).await;
    assert_eq!(deleted.unwrap().into_inner().kept_volumes, ["shop/db"]);
    server.shutdown().await;
}

#[tokio::test]
async fn a_dry_run_leaves_no_trace() {
    let server = Server::cluster().await;
    let before = server.store.view().index();
    let request =
        v1::ApplyRequest { jaco_yaml: JACO.into(), compose_yaml: COMPOSE.into(), dry_run: true, ..Default::default() };
    let response = server.deploy().apply(request).await.unwrap().into_inner();
    assert_eq!((response.applied_revision, response.index, response.changed), (1, 0, true));
    assert_eq!(server.store.view().index(), before);
    server.shutdown().await;
}

#[tokio::test]
async fn invalid_manifests_are_rejected_with_a_line_number_and_change_nothing() {
    let server = Server::cluster().await;
    let before = server.store.view().index();
    let cases = [
        ("deployment: shop\nrouts: []\n", COMPOSE, ErrorCode::ValidationFailed),
        (JACO, "services: {web: {image: a, prots: []}}", ErrorCode::ValidationFailed),
        (JACO, "services: [", ErrorCode::ParseFailed),
        (JACO, "services: {api: {image: a}}", ErrorCode::UnknownService),
        (JACO, "services: {web: {image: a, ports: ['7000:80']}}", ErrorCode::ReservedPort),
        (JACO, "services: {web: {image: a, env_file: x}}", ErrorCode::EnvFileUnresolved),
        ("\u{0}\u{1}", COMPOSE, ErrorCode::ParseFailed),
    ];
    for (jaco, compose, expected) in cases {
        let error = server.apply(jaco, compose).await.unwrap_err();
        assert_eq!(error.code, expected, "{compose}: {error}");
        assert!(error.details.contains_key("line"), "{compose}: {error:?}");
    }
    assert_eq!(server.store.view().index(), before);
    server.shutdown().await;
}

#[tokio::test]
async fn all_manifest_problems_are_reported_together() {
    let server = Server::cluster().await;
    let error = server.apply(JACO, "services: {web: {image: a, prots: [], tty: maybe}}").await.unwrap_err();
    let problems = &error.details["problems"];
    assert!(problems.contains("prots") && problems.contains("tty"), "{problems}");
    server.shutdown().await;
}

#[tokio::test]
async fn a_limit_error_states_the_limit() {
    let server = Server::start(
        cluster_store(&["node-a"]),
        Limits { manifest_bytes: 1000, deployment_replicas: 5, ..Limits::default() },
    )
    .await;
    let error = server.apply(JACO, &format!("# {}\n{COMPOSE}", "x".repeat(2000))).await.unwrap_err();
    assert_eq!((error.code, error.details["limit"].as_str()), (ErrorCode::RequestTooLarge, "1000"));
    let error = server.apply(JACO, "services: {web: {image: a, scale: 6}}").await.unwrap_err();
    assert_eq!((error.code, error.details["unit"].as_str()), (ErrorCode::RequestTooLarge, "replicas"));
    let oversized = "x".repeat(jaco_proto::MAX_MESSAGE_BYTES + 1);
    let error = server.apply(JACO, &oversized).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::RequestTooLarge, "{error}");
    server.shutdown().await;
}

#[tokio::test]
async fn strict_turns_warnings_into_errors() {
    let server = Server::cluster().await;
    let request = v1::ApplyRequest {
        jaco_yaml: JACO.into(),
        compose_yaml: format!("version: '3'\n{COMPOSE}"),
        strict: true,
        ..Default::default()
    };
    let error = from_status(&server.deploy().apply(request).await.unwrap_err());
    assert_eq!(error.code.exit_code(), 3, "{error}");
    server.shutdown().await;
}

#[tokio::test]
async fn a_malformed_request_id_is_rejected() {
    let server = Server::cluster().await;
    let request_id = Some(v1::RequestId { base_index: 0, token: vec![1, 2, 3] });
    let request = v1::DeleteRequest { deployment: "shop".into(), request_id };
    assert_eq!(code(server.deploy().delete(request).await), ErrorCode::ValidationFailed);
    server.shutdown().await;
}

#[tokio::test]
async fn rollback_and_delete_fail_if_the_target_does_not_exist() {
    let server = Server::cluster().await;
    let mut deploy = server.deploy();
    let nothing = |deployment: &str| v1::RollbackRequest { deployment: deployment.into(), ..Default::default() };
    assert_eq!(code(deploy.rollback(nothing("shop")).await), ErrorCode::DeploymentNotFound);
    server.apply(JACO, COMPOSE).await.unwrap();
    assert_eq!(code(deploy.rollback(nothing("shop")).await), ErrorCode::NoPreviousRevision);
    let unknown = v1::RollbackRequest { to: Some(9), ..nothing("shop") };
    assert_eq!(code(deploy.rollback(unknown).await), ErrorCode::RevisionNotFound);
    deploy.delete(v1::DeleteRequest { deployment: "shop".into(), request_id: None }).await.unwrap();
    let again = v1::DeleteRequest { deployment: "shop".into(), request_id: None };
    assert_eq!(code(deploy.delete(again).await), ErrorCode::DeploymentNotFound);
    server.shutdown().await;
}

#[tokio::test]
async fn an_error_with_thousands_of_problems_still_reaches_the_client() {
    let server = Server::cluster().await;
    let keys: String = (0..5_000).map(|number| format!("    wrong{number}: 1\n")).collect();
    let error = server.apply(JACO, &format!("services:\n  web:\n    image: a\n{keys}")).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::ValidationFailed, "{error:?}");
    let long = format!("services:\n  web:\n    image: a\n    ? {}\n    : 1\n", "k".repeat(100_000));
    let error = server.apply(JACO, &long).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::ValidationFailed, "{error:?}");
    server.shutdown().await;
}

#[tokio::test]
async fn a_diff_never_shows_an_interpolated_value_in_a_command() {
    let server = Server::cluster().await;
    let compose = |word: &str| {
        format!(
            "services:\n  web:\n    image: a\n    command: [serve, {word}]\nx-jaco-interpolated: [/services/web/command/1]\n"
        )
    };
    server.apply("deployment: shop\n", &compose("hunter2")).await.unwrap();
    let diff = server.apply("deployment: shop\n", &compose("hunter3")).await.unwrap().diff.unwrap();
    let shown: Vec<_> = diff.updates.iter().map(|u| (u.old.as_deref(), u.new.as_deref())).collect();
    assert_eq!(shown, [(Some("(hidden)"), Some("(hidden)"))]);
    let request = v1::RollbackRequest { deployment: "shop".into(), ..Default::default() };
    let diff = server.deploy().rollback(request).await.unwrap().into_inner().diff.unwrap();
    assert!(!format!("{diff:?}").contains("hunter"), "{diff:?}");
    server.shutdown().await;
}

#[test]
fn the_client_and_the_daemon_have_the_same_manifest_size_limit() {
    assert_eq!(jaco_manifest::MAX_TEXT_BYTES, Limits::default().manifest_bytes);
}

#[tokio::test]
async fn services_are_changed_without_a_manifest() {
    use v1::ServiceChange::{Restart, Scale, Start, Stop};
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    let meta = ClusterMeta { feature_level: 2, ..server.store.view().cluster().unwrap().clone() };
    let mut transaction = Transaction::new("test");
    transaction.put(meta);
    server.store.commit(transaction).unwrap();
    let change = async |change: v1::ServiceChange, replicas: &[(&str, u32)]| {
        let replicas = replicas.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect();
        let deployment = "shop".to_owned();
        let request = v1::ChangeServicesRequest { deployment, change: change.into(), replicas, ..Default::default() };
        server.deploy().change_services(request).await.map(tonic::Response::into_inner)
    };
    let replicas = || {
        let view = server.store.view();
        let active = view.get::<Deployment>("shop").unwrap().active_revision;
        let key = DeploymentRevision::key_of(&DeploymentName::new("shop").unwrap(), active);
        view.get::<DeploymentRevision>(&key).unwrap().spec.services["web"].replicas
    };
    let scaled = change(Scale, &[("web", 4)]).await.unwrap();
    assert_eq!((scaled.applied_revision, scaled.previous_revision, scaled.changed, replicas()), (2, Some(1), true, 4));
    let restarts = || {
        let view = server.store.view();
        view.list::<DeploymentRevision>().last().unwrap().spec.services["web"].restarts
    };
    change(Restart, &[]).await.unwrap();
    assert_eq!(restarts(), 1);
    change(Stop, &[]).await.unwrap();
    assert_eq!(replicas(), 0);
    change(Start, &[]).await.unwrap();
    assert_eq!(replicas(), 4);

    // The next apply takes the replica count from the files again, and does not undo a restart.
    let applied = server.apply(JACO, COMPOSE).await.unwrap();
    assert_eq!((applied.applied_revision, restarts()), (6, 1));
    assert_ne!(replicas(), 4);
    let error = from_status(&change(Scale, &[("nobody", 1)]).await.unwrap_err());
    assert_eq!(error.code, ErrorCode::UnknownService, "{error}");
    server.shutdown().await;
}

#[tokio::test]
async fn a_manifest_with_redacted_secrets_is_rejected() {
    let server = Server::cluster().await;
    let error =
        server.apply(JACO, "services: {web: {image: a, environment: {DB_PASSWORD: (hidden)}}}").await.unwrap_err();
    assert!(error.code == ErrorCode::ValidationFailed && error.message.contains("in place of a secret"), "{error}");
    server.shutdown().await;
}

/// An unresponsive node would delay the apply.
#[tokio::test]
async fn a_first_apply_searches_for_compose_data_only_if_a_service_could_use_it() {
    let server = Server::cluster().await;
    let cluster = server.store.view().cluster().unwrap().clone();
    server.write(|transaction| {
        transaction.put(ClusterMeta { feature_level: jaco_consensus::FEATURE_LEVEL, ..cluster });
        jaco_testkit::ready_node(2, "node-b").put_into(transaction);
    });
    let request_count = || server.fake.requests.lock().unwrap().len();
    let idle = COMPOSE.replace("replicas: 2", "replicas: 0");
    server.apply("deployment: idle\n", &idle).await.unwrap();
    assert_eq!(request_count(), 0);
    server.apply("deployment: anonymous\n", COMPOSE).await.unwrap();
    assert_eq!(request_count(), 1);
    server
        .apply("deployment: named\n", &format!("{idle}    volumes: [data:/data]\nvolumes: {{data: }}\n"))
        .await
        .unwrap();
    assert_eq!(request_count(), 2);
    server.shutdown().await;
}

#[tokio::test]
async fn pull_and_restart_resolve_a_tag_again_and_a_rollback_restores_the_old_image() {
    let server = Server::cluster().await;
    let compose = "services: {web: {image: app}}";
    let pull =
        v1::ApplyRequest { jaco_yaml: JACO.into(), compose_yaml: compose.into(), pull: true, ..Default::default() };
    assert_eq!(code(server.deploy().apply(pull.clone()).await), ErrorCode::VersionIncompatible);
    let meta = ClusterMeta { feature_level: ClusterMeta::PINS_LEVEL, ..server.store.view().cluster().unwrap().clone() };
    server.write(|transaction| {
        transaction.put(meta);
    });
    let push =
        |digit: &str| server.fake.tags.lock().unwrap().insert("app".into(), format!("sha256:{}", digit.repeat(64)));
    let digests = |diff: Option<v1::Diff>| {
        let updates = diff.unwrap().updates.into_iter().filter(|update| update.field == "digest");
        String::from_iter(updates.map(|update| format!("{} {}", update.old.unwrap(), update.new.unwrap())))
    };
    let change = async |change: v1::ServiceChange| {
        let deployment = "shop".to_owned();
        let replicas = [("web".to_owned(), 3)].into();
        let request = v1::ChangeServicesRequest { deployment, change: change.into(), replicas, ..Default::default() };
        server.deploy().change_services(request).await.unwrap().into_inner()
    };

    push("1");
    server.apply(JACO, compose).await.unwrap();
    push("2");
    assert!(!server.apply(JACO, compose).await.unwrap().changed);
    assert_eq!(digests(change(v1::ServiceChange::Scale).await.diff), "");
    let pulled = server.deploy().apply(pull).await.unwrap().into_inner();
    assert_eq!(digests(pulled.diff), "sha256:111111111111 sha256:222222222222");
    push("3");
    assert_eq!(digests(change(v1::ServiceChange::Restart).await.diff), "sha256:222222222222 sha256:333333333333");
    let back = v1::RollbackRequest { deployment: "shop".into(), to: Some(4), ..Default::default() };
    let back = server.deploy().rollback(back).await.unwrap().into_inner();
    assert_eq!(digests(back.diff), "sha256:333333333333 sha256:222222222222");

    server.fake.tags.lock().unwrap().clear();
    let restarted = change(v1::ServiceChange::Restart).await;
    assert!(restarted.remarks[0].message.contains("stays on sha256:222222222222"), "{:?}", restarted.remarks);
    server.shutdown().await;
}

/// Returns a compose file with a database on the volume `key`, which has the settings `keys`.
fn database(key: &str, keys: &str) -> String {
    format!("services: {{db: {{image: 'db:1', volumes: ['{key}:/data']}}}}\nvolumes: {{{key}: {{{keys}}}}}\n")
}

#[tokio::test]
async fn renaming_a_volume_causes_a_warning_whose_advice_keeps_the_data() {
    let server = Server::cluster().await;
    server.apply("deployment: shop\n", &database("data", "")).await.unwrap();
    let warning = async |keys: &str| {
        let jaco_yaml = "deployment: shop\n".to_owned();
        let compose_yaml = database("pgdata", keys);
        let request = v1::ApplyRequest { jaco_yaml, compose_yaml, dry_run: true, ..Default::default() };
        let remarks = server.deploy().apply(request).await.unwrap().into_inner().remarks;
        remarks.into_iter().map(|remark| remark.message).find(|text| text.contains("no service will mount"))
    };
    let text = warning("").await.unwrap();
    assert!(text.contains("mount data anymore") && text.ends_with("`name: jaco_shop_data` on that volume"), "{text}");
    assert_eq!(warning("name: jaco_shop_data").await, None);
    server.shutdown().await;
}

#[tokio::test]
async fn only_the_first_apply_that_uses_another_deployments_renamed_volume_is_warned() {
    let server = Server::cluster().await;
    let is_warned = async |deployment: &str| {
        let compose = database("data", "name: pg, external: true");
        let response = server.apply(&format!("deployment: {deployment}\n"), &compose).await.unwrap();
        response.remarks.iter().any(|remark| remark.message.contains("not the Docker Compose volume pg"))
    };
    assert!(!is_warned("early").await);
    let owner = jaco_testkit::deployment_spec("shop", []);
    let key = jaco_types::VolumeName::new("data").unwrap();
    let copy = jaco_types::VolumeCopy::of_spec(&owner, &key, NodeId(1));
    server.write(|transaction| _ = transaction.put(jaco_types::VolumeCopy { volume: "jaco-own-pg".into(), ..copy }));
    assert_eq!([is_warned("late").await, is_warned("late").await, is_warned("shop").await], [true, false, false]);
    server.shutdown().await;
}

#[tokio::test]
async fn a_second_deployment_from_the_same_files_gets_volumes_of_its_own() {
    let server = Server::cluster().await;
    server.apply("deployment: shop\n", &database("data", "")).await.unwrap();
    let second = async |keys: &str| {
        let jaco_yaml = "deployment: staging\n".to_owned();
        let compose_yaml = database("data", keys);
        server.deploy().apply(v1::ApplyRequest { jaco_yaml, compose_yaml, is_second: true, ..Default::default() }).await
    };
    let error = from_status(&second("name: jaco_shop_data").await.unwrap_err());
    assert!(error.message.contains("jaco_shop_data"), "{error}");
    let response = second("").await.unwrap().into_inner();
    assert_eq!((response.deployment.as_str(), response.applied_revision), ("staging", 1));
    let view = server.store.view();
    let volume = |deployment: &Deployment| {
        view.active_spec(&deployment.name).unwrap().engine_volume(&jaco_types::VolumeName::new("data").unwrap())
    };
    assert_eq!(Vec::from_iter(view.list::<Deployment>().map(volume)), ["jaco_shop_data", "jaco_staging_data"]);
    server.shutdown().await;
}
