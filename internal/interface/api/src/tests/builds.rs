//! Tests which builds an apply needs, and that it never trusts an image supplied by the client.

use super::*;

/// Returns a builder that finds no executable, and therefore never creates its directories.
pub(super) fn builder() -> jaco_builds::Builder {
    let temp_dir = tempfile::tempdir().unwrap();
    let [directory, private, socket] = ["builds", "private", "docker.sock"].map(|name| temp_dir.path().join(name));
    let options = jaco_builds::Options::new(Hostname::new("node-a").unwrap(), directory, private, socket);
    jaco_builds::Builder::new(jaco_builds::Options { search_path: temp_dir.path().into(), ..options })
}

#[tokio::test]
async fn a_service_with_the_tag_of_a_built_one_gets_its_image() {
    let server = Server::cluster().await;
    let cluster = server.store.view().cluster().unwrap().clone();
    server.write(|transaction| _ = transaction.put(jaco_types::ClusterMeta { feature_level: 7, ..cluster }));
    server.fake.tags.lock().unwrap().insert("app".into(), "sha256:old".into());
    let request = |build| v1::ApplyRequest {
        jaco_yaml: "deployment: shop".into(),
        compose_yaml: "services: {web: {image: app, build: .}, worker: {image: app}}".into(),
        builds: [("web".to_owned(), v1::BuildInput::default())].into(),
        build,
        dry_run: build,
        ..Default::default()
    };
    server.deploy().apply(request(false)).await.unwrap();
    let diff = format!("{:?}", server.deploy().apply(request(true)).await.unwrap().into_inner().diff);
    assert_eq!(diff.matches("(to be built)").count(), 2, "{diff}");
    server.shutdown().await;
}

#[tokio::test]
async fn services_with_the_same_inputs_need_one_build_and_an_unknown_ticket_gives_no_image() {
    let server = Server::cluster().await;
    let apply = async |dry_run, ticket: Option<v1::BuildTicket>| {
        let input = v1::BuildInput { context_digest: "files".into(), ticket, ..Default::default() };
        let request = v1::ApplyRequest {
            jaco_yaml: "deployment: shop".into(),
            compose_yaml: "services: {a: {build: .}, b: {build: {target: b}}, c: {build: .}}".into(),
            builds: ["a", "b", "c"].map(|name| (name.to_owned(), input.clone())).into(),
            dry_run,
            ..Default::default()
        };
        server.deploy().apply(request).await
    };
    let set_level = |feature_level| {
        let cluster = server.store.view().cluster().unwrap().clone();
        server.write(|transaction| {
            transaction.put(jaco_types::ClusterMeta { feature_level, ..cluster });
        });
    };
    set_level(6);
    assert_eq!(code(apply(true, None).await), ErrorCode::VersionIncompatible);
    set_level(7);
    let needed = apply(true, None).await.unwrap().into_inner().needed_builds;
    assert_eq!(Vec::from_iter(needed.iter().map(|build| build.services.join("+"))), ["a+c", "b"]);
    assert_eq!(code(apply(false, None).await), ErrorCode::Conflict);
    let guessed = v1::BuildTicket { node_id: 1, id: "guess".into() };
    assert_eq!(code(apply(false, Some(guessed)).await), ErrorCode::Conflict);
    assert_eq!(server.store.view().count::<DeploymentRevision>(), 0);
    server.shutdown().await;
}

/// Returns the build plan of a project in which the Dockerfile of `app` refers to the tag of `tagged`.
async fn plan(server: &Server, services: &str, files_of_base: &str) -> Result<Vec<v1::NeededBuild>, ErrorCode> {
    let input = |files: &str| v1::BuildInput { context_digest: files.into(), ..Default::default() };
    let app = v1::BuildInput { bases: [("tag".to_owned(), "tagged".to_owned())].into(), ..input("app") };
    let request = v1::ApplyRequest {
        jaco_yaml: "deployment: shop".into(),
        compose_yaml: format!("services: {{app: {{build: .}}, {services}}}"),
        builds: [("app", app), ("tagged", input("tagged")), ("z", input(files_of_base))]
            .map(|(name, input)| (name.to_owned(), input))
            .into(),
        dry_run: true,
        ..Default::default()
    };
    let response = server.deploy().apply(request).await;
    response.map(|response| response.into_inner().needed_builds).map_err(|status| from_status(&status).code)
}

#[tokio::test]
async fn a_build_comes_after_the_images_that_it_needs_and_changes_with_them() {
    let server = Server::cluster().await;
    server.fake.tags.lock().unwrap().insert("tag".into(), "sha256:old".into());
    let set_level = |feature_level| {
        let cluster = server.store.view().cluster().unwrap().clone();
        server.write(|transaction| _ = transaction.put(jaco_types::ClusterMeta { feature_level, ..cluster }));
    };
    let chain = "tagged: {build: {additional_contexts: {base: 'service:z'}}}, z: {build: .}";
    set_level(7);
    assert_eq!(plan(&server, chain, "").await, Err(ErrorCode::VersionIncompatible));
    assert!(plan(&server, "tagged: {build: .}", "").await.unwrap().iter().all(|build| build.bases.is_empty()));

    set_level(8);
    let (first, second) = (plan(&server, chain, "one").await.unwrap(), plan(&server, chain, "two").await.unwrap());
    assert_eq!(Vec::from_iter(first.iter().map(|build| build.services.join("+"))), ["z", "tagged", "app"]);
    assert_eq!((&first[1].bases["base"], &first[2].bases["tag"]), (&first[0].fingerprint, &first[1].fingerprint));
    assert!(first.iter().zip(&second).all(|(first, second)| first.fingerprint != second.fingerprint));

    let pulled = plan(&server, "tagged: {image: tag, build: .}", "").await.unwrap();
    assert!(pulled.len() == 1 && pulled[0].bases.is_empty(), "{pulled:?}");
    for services in [
        "tagged: {build: {additional_contexts: {a: 'service:app'}}}",
        "tagged: {build: {additional_contexts: {a: 'service:missing'}}}",
        "tagged: {build: {additional_contexts: {a: 'service:z'}}}, z: {image: tag, build: .}",
    ] {
        assert_eq!(plan(&server, services, "").await, Err(ErrorCode::ValidationFailed), "{services}");
    }
    server.shutdown().await;
}
