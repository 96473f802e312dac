//! Tests a first apply with existing Docker Compose volumes, from request to response.

use jaco_types::{ClusterMeta, VolumeCopy};
use v1::ComposeData;

use super::*;

/// Starts two nodes. On `node-a`, each project has a Compose volume `data`, and the projects in `from_directory` have
/// containers started from `/srv/notes`.
async fn with_compose_projects(projects: &[&str], from_directory: &[&str]) -> Server {
    let server = Server::cluster().await;
    let cluster = server.store.view().cluster().unwrap().clone();
    server.write(|transaction| {
        transaction.put(ClusterMeta { feature_level: jaco_consensus::FEATURE_LEVEL, ..cluster });
        jaco_testkit::ready_node(2, "node-b").put_into(transaction);
    });
    let volume = |project: &&str| v1::ComposeVolume {
        project: (*project).into(),
        name: format!("{project}_data"),
        key: "data".into(),
        ..Default::default()
    };
    server.fake.compose_volumes.lock().unwrap().extend(projects.iter().map(volume));
    let from_directory = from_directory.iter().map(ToString::to_string).collect();
    server.fake.compose_dirs.lock().unwrap().insert("/srv/notes".into(), from_directory);
    server
}

fn notes(choice: ComposeData) -> v1::ApplyRequest {
    v1::ApplyRequest {
        jaco_yaml: "deployment: notes\n".into(),
        compose_yaml: "services: {db: {image: 'db:1', volumes: ['data:/data']}}\nvolumes: {data: }\n".into(),
        compose_folders: vec!["/srv/notes".into()],
        compose_data: choice.into(),
        ..Default::default()
    }
}

fn chosen(project: &str, choice: ComposeData) -> v1::ApplyRequest {
    v1::ApplyRequest { compose_project: project.into(), is_compose_project_chosen: true, ..notes(choice) }
}

fn dry(request: v1::ApplyRequest) -> v1::ApplyRequest {
    v1::ApplyRequest { dry_run: true, ..request }
}

/// Returns the error, or what the response reports about the Compose data.
async fn outcome(server: &Server, request: v1::ApplyRequest) -> String {
    match server.deploy().apply(request).await {
        Ok(response) => {
            let response = response.into_inner();
            let remarks = response.remarks.iter().filter(|remark| remark.code == ErrorCode::DataChoiceNeeded.as_str());
            let copies = response.compose_volumes.iter().map(|volume| format!("copies {}", volume.name));
            Vec::from_iter(copies.chain(remarks.map(|remark| format!("warns: {}", remark.message)))).join("; ")
        }
        Err(status) => {
            let error = jaco_proto::from_status(&status);
            assert_eq!(error.code, ErrorCode::DataChoiceNeeded, "{error}");
            format!("refuses: {}", error.message)
        }
    }
}

#[tokio::test]
async fn a_project_from_this_directory_under_another_name_blocks_a_first_apply() {
    let server = with_compose_projects(&["prod"], &["prod"]).await;
    for choice in [ComposeData::Unspecified, ComposeData::Copy] {
        let text = outcome(&server, notes(choice)).await;
        assert!(text.starts_with("refuses") && text.contains("prod_data on node-a in project prod"), "{text}");
        assert!(text.contains("`-e COMPOSE_PROJECT_NAME=NAME`"), "{text}");
    }
    assert!(outcome(&server, dry(notes(ComposeData::Unspecified))).await.starts_with("warns"));
    assert_eq!(outcome(&server, dry(chosen("prod", ComposeData::Copy))).await, "copies prod_data");
    assert!(outcome(&server, chosen("prdo", ComposeData::Unspecified)).await.starts_with("refuses"));
    assert_eq!(outcome(&server, notes(ComposeData::Leave)).await, "");
    server.shutdown().await;
}

#[tokio::test]
async fn neither_of_two_projects_from_this_directory_is_copied_until_one_is_named() {
    let server = with_compose_projects(&["notes", "prod"], &["prod"]).await;
    for choice in [ComposeData::Unspecified, ComposeData::Copy] {
        let text = outcome(&server, v1::ApplyRequest { compose_project: "notes".into(), ..notes(choice) }).await;
        assert!(text.starts_with("refuses") && text.contains("notes_data") && text.contains("prod_data"), "{text}");
    }
    assert_eq!(outcome(&server, dry(chosen("notes", ComposeData::Copy))).await, "copies notes_data");
    assert_eq!(outcome(&server, dry(chosen("prod", ComposeData::Copy))).await, "copies prod_data");
    server.shutdown().await;
}

#[tokio::test]
async fn a_project_that_only_shares_volume_keys_causes_a_warning_but_no_error() {
    let server = with_compose_projects(&["prod", "s1", "s2", "s3", "s4", "s5"], &[]).await;
    let texts = [
        outcome(&server, notes(ComposeData::Copy)).await,
        outcome(&server, dry(notes(ComposeData::Unspecified))).await,
        outcome(&server, notes(ComposeData::Unspecified)).await,
    ];
    for text in &texts {
        assert!(text.contains("prod_data on node-a in project prod"), "{text}");
        assert!(text.contains("project s4, and volumes in other projects"), "{text}");
    }
    let kinds = texts.map(|text| (text.starts_with("warns"), text.contains("repeat the migration")));
    assert_eq!(kinds, [(false, false), (true, false), (true, true)]);
    server.shutdown().await;

    let server = with_compose_projects(&["notes", "blog"], &[]).await;
    assert_eq!(outcome(&server, dry(notes(ComposeData::Copy))).await, "copies notes_data");
    let text = outcome(&server, notes(ComposeData::Unspecified)).await;
    assert!(text.starts_with("refuses") && !text.contains("blog"), "{text}");
    let text = outcome(&server, dry(chosen("bolg", ComposeData::Copy))).await;
    assert!(text.starts_with("refuses: no node has volumes of the Compose project bolg"), "{text}");
    server.shutdown().await;
}

#[tokio::test]
async fn a_second_deployment_ignores_other_projects_and_does_not_decide_for_others() {
    let server = with_compose_projects(&["prod"], &["prod"]).await;
    let second = |choice| v1::ApplyRequest { is_second: true, ..dry(notes(choice)) };
    assert_eq!(outcome(&server, second(ComposeData::Unspecified)).await, "");
    let text = outcome(&server, second(ComposeData::Copy)).await;
    assert!(text.starts_with("refuses") && text.ends_with("with `-p NAME`"), "{text}");

    let prod = v1::ApplyRequest { jaco_yaml: "deployment: prod\n".into(), ..notes(ComposeData::Leave) };
    server.deploy().apply(prod).await.unwrap();
    assert!(outcome(&server, notes(ComposeData::Unspecified)).await.starts_with("refuses"));
    server.shutdown().await;
}

#[tokio::test]
async fn a_copy_after_the_first_apply_warns_that_nothing_is_copied() {
    let server = with_compose_projects(&["notes"], &[]).await;
    assert_eq!(outcome(&server, notes(ComposeData::Leave)).await, "");
    let text = outcome(&server, dry(notes(ComposeData::Copy))).await;
    assert!(
        text.starts_with(
            "warns: deployment notes already exists, so it keeps its data in the cluster and nothing is copied"
        ) && text.contains("repeat the migration"),
        "{text}"
    );
    server.shutdown().await;
}

#[tokio::test]
async fn the_plan_of_a_dry_run_starts_a_service_on_the_node_of_its_copy() {
    let server = with_compose_projects(&["notes"], &[]).await;
    let project = "notes".into();
    let service = "cache".into();
    let path = "/data".into();
    let anonymous = v1::ComposeVolume { project, service, path, name: "0f".into(), ..Default::default() };
    server.fake.compose_volumes.lock().unwrap().push(anonymous);
    // Without data, the service after `app` is scheduled on the other node.
    for (service, keys) in [("cache", "image: a"), ("db", "image: a, volumes: ['data:/data']")] {
        let host = async |choice| {
            let compose_yaml = format!("services: {{app: {{image: a}}, {service}: {{{keys}}}}}\nvolumes: {{data: }}");
            let response =
                server.deploy().apply(v1::ApplyRequest { compose_yaml, ..dry(notes(choice)) }).await.unwrap();
            response.into_inner().diff.unwrap().placements[&format!("notes-{service}-0")].clone()
        };
        let hosts =
            [host(ComposeData::Leave).await, host(ComposeData::Copy).await, host(ComposeData::Unspecified).await];
        assert_eq!(hosts, ["node-b", "node-a", "node-a"], "{service}");
    }
    server.shutdown().await;
}

#[tokio::test]
async fn after_a_delete_a_choice_is_required_again_unless_the_cluster_kept_the_data() {
    let server = with_compose_projects(&["notes", "prod"], &["prod"]).await;
    assert_eq!(outcome(&server, notes(ComposeData::Leave)).await, "");
    server.write(|transaction| _ = transaction.delete::<jaco_types::Deployment>("notes"));
    let text = outcome(&server, dry(notes(ComposeData::Unspecified))).await;
    assert!(text.contains("notes_data on node-a") && text.contains("The apply will be rejected"), "{text}");

    let copy =
        VolumeCopy::new("jaco_notes_data".into(), NodeId(1), jaco_testkit::deployment_name("notes"), "data".into());
    server.write(|transaction| _ = transaction.put(VolumeCopy { is_written: true, ..copy }));
    for choice in [ComposeData::Unspecified, ComposeData::Leave] {
        assert_eq!(outcome(&server, dry(notes(choice))).await, "");
        let compose_yaml =
            "services: {db: {image: a, volumes: ['data:/a', 'new:/b']}}\nvolumes: {data: , new: }".into();
        assert_eq!(outcome(&server, v1::ApplyRequest { compose_yaml, ..dry(notes(choice)) }).await, "");
    }
    server.shutdown().await;
}

#[tokio::test]
async fn a_volume_whose_key_or_service_was_renamed_is_not_silently_skipped() {
    let server = with_compose_projects(&["notes"], &[]).await;
    let renamed = |volume: &str, choice| {
        let compose_yaml = format!("services: {{db: {{image: a, volumes: ['pg:/data']}}}}\nvolumes: {{pg: {volume}}}");
        v1::ApplyRequest { compose_yaml, ..notes(choice) }
    };
    for choice in [ComposeData::Unspecified, ComposeData::Copy] {
        let text = outcome(&server, renamed("", choice)).await;
        assert!(
            text.starts_with("refuses") && text.contains("notes_data on node-a") && text.contains("`name:`"),
            "{text}"
        );
    }
    assert_eq!(outcome(&server, dry(renamed("{name: notes_data}", ComposeData::Copy))).await, "copies notes_data");
    assert_eq!(
        outcome(&server, dry(renamed("{name: notes_data, external: true}", ComposeData::Unspecified))).await,
        ""
    );

    let project = "notes".into();
    let service = "cache".into();
    let path = "/data".into();
    let anonymous = v1::ComposeVolume { project, service, path, name: "0f".into(), ..Default::default() };
    server.fake.compose_volumes.lock().unwrap().push(anonymous);
    let text = outcome(&server, dry(notes(ComposeData::Copy))).await;
    assert!(text.starts_with("copies notes_data; warns") && text.contains("/data of service cache"), "{text}");
    let no_volumes =
        v1::ApplyRequest { compose_yaml: "services: {redis: {image: a}}".into(), ..notes(ComposeData::Unspecified) };
    let text = outcome(&server, no_volumes).await;
    assert!(text.starts_with("warns") && text.contains("/data of service cache"), "{text}");
    server.shutdown().await;
}

#[tokio::test]
async fn a_project_from_this_directory_is_reported_even_if_its_keys_differ() {
    let server = with_compose_projects(&["prod"], &["prod"]).await;
    let request = notes(ComposeData::Unspecified);
    let compose_yaml = request.compose_yaml.replace("data:", "pg:");
    let text = outcome(&server, v1::ApplyRequest { compose_yaml, ..request }).await;
    assert!(text.starts_with("warns") && text.contains("prod_data on node-a in project prod"), "{text}");
    server.shutdown().await;
}

#[tokio::test]
async fn an_earlier_copy_is_not_reused_for_another_node_or_a_mistyped_name() {
    let server = with_compose_projects(&["notes"], &[]).await;
    let copy =
        VolumeCopy::new("jaco_notes_data".into(), NodeId(2), jaco_testkit::deployment_name("notes"), "data".into());
    server.write(|transaction| _ = transaction.put(VolumeCopy { is_written: true, ..copy }));
    let text = outcome(&server, dry(notes(ComposeData::Copy))).await;
    assert!(text.starts_with("refuses") && text.contains("`jaco volume remove notes/data --node node-b`"), "{text}");
    let mistyped_node = v1::ApplyRequest { compose_node: "nod-a".into(), ..notes(ComposeData::Copy) };
    for request in [mistyped_node, chosen("ntoes", ComposeData::Copy)] {
        let text = outcome(&server, request).await;
        assert!(text.starts_with("refuses: no node"), "{text}");
    }
    server.shutdown().await;
}

#[tokio::test]
async fn a_migrated_project_keeps_its_images_unless_a_pull_is_requested() {
    // Without volumes, no copy is needed first.
    let copy =
        v1::ApplyRequest { compose_yaml: "services: {db: {image: 'db:1'}}".into(), ..notes(ComposeData::Unspecified) };
    let always = copy.compose_yaml.replace("image:", "pull_policy: always, image:");
    for (request, expected) in [
        (copy.clone(), "sha256:running"),
        (v1::ApplyRequest { pull: true, ..copy.clone() }, "sha256:newest"),
        (v1::ApplyRequest { compose_yaml: always, ..copy }, "sha256:newest"),
        (notes(ComposeData::Leave), "sha256:newest"),
    ] {
        let server = with_compose_projects(&["notes"], &[]).await;
        server.fake.tags.lock().unwrap().insert("db:1".into(), "sha256:newest".into());
        let response = format!("{:?}", server.deploy().apply(request).await.unwrap().into_inner());
        let pin =
            server.store.view().active_spec(&"notes".parse().unwrap()).unwrap().services["db"].container.digest.clone();
        assert_eq!(pin.as_deref(), Some(expected));
        assert_eq!(
            response.contains("stays on the image that it ran under Docker Compose"),
            expected == "sha256:running"
        );
        server.shutdown().await;
    }
}
