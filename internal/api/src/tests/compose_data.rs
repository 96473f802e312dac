//! Tests a first apply beside the volumes of docker compose, from the request to the answer.

use jaco_types::ClusterMeta;
use v1::ComposeData;

use super::*;

/// Two nodes. On `node-a` compose has a volume `data` of each project, and containers from `/srv/notes` of those in `from_folder`.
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

fn dry(request: v1::ApplyRequest) -> v1::ApplyRequest {
    v1::ApplyRequest { dry_run: true, ..request }
}

/// The refusal, or what the answer says about compose's data.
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
    let named = v1::ApplyRequest { compose_project: "prod".into(), ..notes(ComposeData::Copy) };
    assert_eq!(outcome(&server, dry(named)).await, "copies prod_data");
    assert_eq!(outcome(&server, notes(ComposeData::Leave)).await, "");
    server.end().await;
}

#[tokio::test]
async fn a_second_project_from_this_folder_is_named_beside_the_first() {
    let server = beside(&["notes", "prod"], &["prod"]).await;
    let text = outcome(&server, notes(ComposeData::Unspecified)).await;
    assert!(text.starts_with("refuses") && text.contains("notes_data") && text.contains("prod_data"), "{text}");
    let text = outcome(&server, dry(notes(ComposeData::Copy))).await;
    assert!(text.starts_with("copies notes_data; warns") && text.contains("prod_data"), "{text}");
    server.end().await;
}

#[tokio::test]
async fn a_project_of_which_only_the_keys_are_alike_gets_a_warning_and_does_not_stop_the_apply() {
    let server = beside(&["prod"], &[]).await;
    let text = outcome(&server, notes(ComposeData::Unspecified)).await;
    assert!(text.starts_with("warns") && text.contains("prod_data on node-a for the project prod"), "{text}");
    server.end().await;

    let server = beside(&["notes", "blog"], &[]).await;
    assert_eq!(outcome(&server, dry(notes(ComposeData::Copy))).await, "copies notes_data");
    assert!(!outcome(&server, notes(ComposeData::Unspecified)).await.contains("blog"));
    server.end().await;
}

#[tokio::test]
async fn neither_a_second_deployment_nor_a_project_that_has_moved_in_raises_the_question() {
    let server = beside(&["prod"], &["prod"]).await;
    let second = |choice| v1::ApplyRequest { is_second: true, ..dry(notes(choice)) };
    assert_eq!(outcome(&server, second(ComposeData::Unspecified)).await, "");
    let text = outcome(&server, second(ComposeData::Copy)).await;
    assert!(text.starts_with("refuses") && text.ends_with("with `-p NAME`"), "{text}");

    let prod = v1::ApplyRequest { jaco_yaml: "deployment: prod\n".into(), ..notes(ComposeData::Leave) };
    server.deploy().apply(prod).await.unwrap();
    assert_eq!(outcome(&server, notes(ComposeData::Unspecified)).await, "");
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
    let (project, service, path) = ("notes".into(), "cache".into(), "/data".into());
    let anonymous = v1::ComposeVolume { project, service, path, name: "0f".into(), ..Default::default() };
    server.fake.of_compose.lock().unwrap().push(anonymous);
    let hosts = async |choice| {
        let compose_yaml = notes(choice).compose_yaml.replace("{db:", "{app: {image: a}, cache: {image: a}, db:");
        let answer = server.deploy().apply(v1::ApplyRequest { compose_yaml, ..dry(notes(choice)) }).await.unwrap();
        let placements = answer.into_inner().diff.unwrap().placements;
        ["notes-cache-0", "notes-db-0"].map(|replica| placements[replica].clone())
    };
    assert_ne!(hosts(ComposeData::Leave).await, ["node-a"; 2], "the scheduler would spread them");
    assert_eq!(hosts(ComposeData::Copy).await, ["node-a"; 2]);
    assert_eq!(hosts(ComposeData::Unspecified).await, ["node-a"; 2]);
    server.end().await;
}
