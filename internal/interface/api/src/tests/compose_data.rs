//! Tests a first apply with existing Docker Compose volumes, from request to response.

use jaco_types::{ClusterMeta, VolumeCopy};
use v1::ComposeData;

use super::*;

/// Starts two nodes. On `node-a`, each project has a Compose volume `data`, and the projects in `from_folder` have
/// containers started from `/srv/notes`.
async fn beside(projects: &[&str], from_folder: &[&str]) -> Server {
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
    server.fake.of_compose.lock().unwrap().extend(projects.iter().map(volume));
    let from_folder = from_folder.iter().map(ToString::to_string).collect();
    server.fake.compose_folders.lock().unwrap().insert("/srv/notes".into(), from_folder);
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
        Ok(answer) => {
            let answer = answer.into_inner();
            let remarks = answer.remarks.iter().filter(|remark| remark.code == ErrorCode::DataChoiceNeeded.as_str());
            let copies = answer.compose_volumes.iter().map(|volume| format!("copies {}", volume.name));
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
async fn a_project_that_compose_has_run_from_this_folder_under_another_name_stops_a_first_apply() {
    let server = beside(&["prod"], &["prod"]).await;
    for choice in [ComposeData::Unspecified, ComposeData::Copy] {
        let text = outcome(&server, notes(choice)).await;
        assert!(text.starts_with("refuses") && text.contains("prod_data on node-a for the project prod"), "{text}");
        assert!(text.contains("`-e COMPOSE_PROJECT_NAME=NAME`"), "{text}");
    }
    assert!(outcome(&server, dry(notes(ComposeData::Unspecified))).await.starts_with("warns"));
    assert_eq!(outcome(&server, dry(chosen("prod", ComposeData::Copy))).await, "copies prod_data");
    assert!(outcome(&server, chosen("prdo", ComposeData::Unspecified)).await.starts_with("refuses"));
    assert_eq!(outcome(&server, notes(ComposeData::Leave)).await, "");
    server.end().await;
}

#[tokio::test]
async fn of_two_projects_from_this_folder_neither_is_copied_until_one_is_named() {
    let server = beside(&["notes", "prod"], &["prod"]).await;
    for choice in [ComposeData::Unspecified, ComposeData::Copy] {
        let text = outcome(&server, v1::ApplyRequest { compose_project: "notes".into(), ..notes(choice) }).await;
        assert!(text.starts_with("refuses") && text.contains("notes_data") && text.contains("prod_data"), "{text}");
    }
    assert_eq!(outcome(&server, dry(chosen("notes", ComposeData::Copy))).await, "copies notes_data");
    assert_eq!(outcome(&server, dry(chosen("prod", ComposeData::Copy))).await, "copies prod_data");
    server.end().await;
}

#[tokio::test]
async fn a_project_of_which_only_the_keys_are_alike_gets_a_warning_and_does_not_stop_the_apply() {
    let server = beside(&["prod", "s1", "s2", "s3", "s4", "s5"], &[]).await;
    let texts = [
        outcome(&server, notes(ComposeData::Copy)).await,
        outcome(&server, dry(notes(ComposeData::Unspecified))).await,
        outcome(&server, notes(ComposeData::Unspecified)).await,
    ];
    for text in &texts {
        assert!(text.contains("prod_data on node-a for the project prod"), "{text}");
        assert!(text.contains("project s4, and those of further projects"), "{text}");
    }
    let kinds = texts.map(|text| (text.starts_with("warns"), text.contains("a second time")));
    assert_eq!(kinds, [(false, false), (true, false), (true, true)]);
    server.end().await;

    let server = beside(&["notes", "blog"], &[]).await;
    assert_eq!(outcome(&server, dry(notes(ComposeData::Copy))).await, "copies notes_data");
    let text = outcome(&server, notes(ComposeData::Unspecified)).await;
    assert!(text.starts_with("refuses") && !text.contains("blog"), "{text}");
    let text = outcome(&server, dry(chosen("bolg", ComposeData::Copy))).await;
    assert!(text.starts_with("refuses: no node has a volume of the compose project bolg"), "{text}");
    server.end().await;
}

#[tokio::test]
async fn a_second_deployment_is_not_asked_for_another_project_and_answers_for_no_other_deployment() {
    let server = beside(&["prod"], &["prod"]).await;
    let second = |choice| v1::ApplyRequest { is_second: true, ..dry(notes(choice)) };
    assert_eq!(outcome(&server, second(ComposeData::Unspecified)).await, "");
    let text = outcome(&server, second(ComposeData::Copy)).await;
    assert!(text.starts_with("refuses") && text.ends_with("with `-p NAME`"), "{text}");

    let prod = v1::ApplyRequest { jaco_yaml: "deployment: prod\n".into(), ..notes(ComposeData::Leave) };
    server.deploy().apply(prod).await.unwrap();
    assert!(outcome(&server, notes(ComposeData::Unspecified)).await.starts_with("refuses"));
    server.end().await;
}

#[tokio::test]
async fn a_copy_that_comes_after_the_first_apply_says_that_it_copies_nothing() {
    let server = beside(&["notes"], &[]).await;
    assert_eq!(outcome(&server, notes(ComposeData::Leave)).await, "");
    let text = outcome(&server, dry(notes(ComposeData::Copy))).await;
    assert!(text.starts_with("warns: notes exists, so nothing is copied") && text.contains("a second time"), "{text}");
    server.end().await;
}

#[tokio::test]
async fn the_plan_of_a_dry_run_starts_a_service_on_the_node_of_its_copy() {
    let server = beside(&["notes"], &[]).await;
    let project = "notes".into();
    let service = "cache".into();
    let path = "/data".into();
    let anonymous = v1::ComposeVolume { project, service, path, name: "0f".into(), ..Default::default() };
    server.fake.of_compose.lock().unwrap().push(anonymous);
    // Without data, the service after `app` is scheduled on the other node.
    for (service, keys) in [("cache", "image: a"), ("db", "image: a, volumes: ['data:/data']")] {
        let host = async |choice| {
            let compose_yaml = format!("services: {{app: {{image: a}}, {service}: {{{keys}}}}}\nvolumes: {{data: }}");
            let answer = server.deploy().apply(v1::ApplyRequest { compose_yaml, ..dry(notes(choice)) }).await.unwrap();
            answer.into_inner().diff.unwrap().placements[&format!("notes-{service}-0")].clone()
        };
        let hosts =
            [host(ComposeData::Leave).await, host(ComposeData::Copy).await, host(ComposeData::Unspecified).await];
        assert_eq!(hosts, ["node-b", "node-a", "node-a"], "{service}");
    }
    server.end().await;
}

#[tokio::test]
async fn after_a_delete_the_question_comes_again_unless_the_cluster_still_has_the_data() {
    let server = beside(&["notes", "prod"], &["prod"]).await;
    assert_eq!(outcome(&server, notes(ComposeData::Leave)).await, "");
    server.write(|transaction| _ = transaction.delete::<jaco_types::Deployment>("notes"));
    let text = outcome(&server, dry(notes(ComposeData::Unspecified))).await;
    assert!(text.contains("notes_data on node-a") && text.contains("The apply is refused"), "{text}");

    let copy =
        VolumeCopy::new("jaco_notes_data".into(), NodeId(1), jaco_testkit::deployment_name("notes"), "data".into());
    server.write(|transaction| _ = transaction.put(VolumeCopy { is_written: true, ..copy }));
    for choice in [ComposeData::Unspecified, ComposeData::Leave] {
        assert_eq!(outcome(&server, dry(notes(choice))).await, "");
        let compose_yaml =
            "services: {db: {image: a, volumes: ['data:/a', 'new:/b']}}\nvolumes: {data: , new: }".into();
        assert_eq!(outcome(&server, v1::ApplyRequest { compose_yaml, ..dry(notes(choice)) }).await, "");
    }
    server.end().await;
}

#[tokio::test]
async fn a_volume_whose_key_or_service_was_renamed_is_not_left_in_silence() {
    let server = beside(&["notes"], &[]).await;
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
    server.fake.of_compose.lock().unwrap().push(anonymous);
    let text = outcome(&server, dry(notes(ComposeData::Copy))).await;
    assert!(text.starts_with("copies notes_data; warns") && text.contains("/data of service cache"), "{text}");
    let no_volumes =
        v1::ApplyRequest { compose_yaml: "services: {redis: {image: a}}".into(), ..notes(ComposeData::Unspecified) };
    let text = outcome(&server, no_volumes).await;
    assert!(text.starts_with("warns") && text.contains("/data of service cache"), "{text}");
    server.end().await;
}

#[tokio::test]
async fn a_project_from_this_folder_is_named_also_when_its_keys_differ() {
    let server = beside(&["prod"], &["prod"]).await;
    let request = notes(ComposeData::Unspecified);
    let compose_yaml = request.compose_yaml.replace("data:", "pg:");
    let text = outcome(&server, v1::ApplyRequest { compose_yaml, ..request }).await;
    assert!(text.starts_with("warns") && text.contains("prod_data on node-a for the project prod"), "{text}");
    server.end().await;
}

#[tokio::test]
async fn an_earlier_copy_stands_in_neither_for_another_node_nor_for_a_mistyped_name() {
    let server = beside(&["notes"], &[]).await;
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
    server.end().await;
}

#[tokio::test]
async fn a_project_that_moves_in_keeps_its_images_unless_a_pull_is_asked_for() {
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
        let server = beside(&["notes"], &[]).await;
        server.fake.tags.lock().unwrap().insert("db:1".into(), "sha256:newest".into());
        let answer = format!("{:?}", server.deploy().apply(request).await.unwrap().into_inner());
        let pin =
            server.store.view().active_spec(&"notes".parse().unwrap()).unwrap().services["db"].container.digest.clone();
        assert_eq!(pin.as_deref(), Some(expected));
        assert_eq!(answer.contains("keeps the image that docker compose has run"), expected == "sha256:running");
        server.end().await;
    }
}
