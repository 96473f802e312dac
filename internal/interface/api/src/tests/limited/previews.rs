//! Tests what a preview of `shop` can access, and what a token for its previews may do.

use jaco_types::{Deployment, DeploymentSpec, Mount, Preview, VolumeCopy};

use super::*;

const ROUTE: &str = "routes: [{domain: shop.test, service: web, port: 80}]";

fn preview(label: &str, keys: [&str; 3]) -> v1::ApplyRequest {
    v1::ApplyRequest { is_preview: true, ..project(&format!("shop--{label}"), keys) }
}

impl Scene {
    /// Deploys `shop` with these additional `jaco.yaml` keys. Returns a client that is scoped to its previews.
    async fn with_original(rules: &str) -> (Scene, Client) {
        let scene = Scene::start().await;
        scene.set_rules(rules).await;
        let (request, token) = issue("previews", v1::Role::Deployer, &["shop--*"]);
        scene.root.token_issue(request, soon()).await.unwrap();
        let client = scene.server.client(&token).await;
        (scene, client)
    }

    async fn set_rules(&self, rules: &str) {
        self.root.apply(project("shop", ["", "", &format!("{ROUTE}\n{rules}")]), soon()).await.unwrap();
    }

    fn spec(&self, name: &str) -> DeploymentSpec {
        self.server.store.view().active_spec(&name.parse().unwrap()).unwrap().clone()
    }
}

async fn refusal(client: &Client, request: v1::ApplyRequest) -> ErrorCode {
    let texts = format!("{}{}", request.jaco_yaml, request.compose_yaml);
    client.apply(request, soon()).await.expect_err(&texts).code
}

#[tokio::test]
async fn a_preview_shares_nothing_whatever_its_own_files_allow() {
    let (scene, client) = Scene::with_original("").await;
    scene.share("shared").await;
    let service = "ports: ['8080:80'], container_name: shop-web, networks: {shared: , fixed: {ipv4_address: 172.30.0.9}}, volumes: \
                   ['named:/a', 'outside:/b', 'share:/c', '/srv/db:/d', '/etc/app.conf:/e', '/var/run/docker.sock:/f']";
    let top = "networks: {shared: {external: true}, fixed: {ipam: {config: [{subnet: 172.30.0.0/24}]}}}\n\
               volumes: {named: {name: jaco_shop_data}, outside: {external: true}, \
               share: {driver_opts: {type: nfs, o: addr=nas, device: ':/x'}}}";
    let jaco = "routes: [{domain: shop.test, service: web, port: 80}, {domain: bank.test, service: web, port: 80}]\n\
                jobs: [{name: mail, service: web, command: [mail], schedule: '@daily'}]\n\
                previews: {domain: bank.test, paths: [/srv/db], schedules: true}";
    let answer = client.apply(preview("pr-1", [service, top, jaco]), soon()).await.unwrap();
    assert_eq!(answer.preview.unwrap().urls, ["https://pr-1.shop.test"]);
    let notes = String::from_iter(answer.remarks.iter().map(|remark| remark.message.as_str()));
    for lost in ["no published ports", "bank.test is left out", "docker.sock is not mounted", "mail has no schedule"] {
        assert!(notes.contains(lost), "{lost}: {notes}");
    }

    let spec = scene.spec("shop--pr-1");
    let web = &spec.services["web"];
    assert!(web.ports.is_empty() && web.container.container_name.is_none() && spec.preview_rules.is_none());
    assert!(spec.services["mail"].job.as_ref().unwrap().schedule.is_none());
    assert!(spec.networks.values().all(|network| network.external.is_none() && network.fixed.is_none()));
    assert!(spec.networks_of(web).iter().all(|joined| joined.scope.deployment.as_ref() == Some(&spec.name)));
    assert!(web.container.networks["shared"].aliases == ["shop-web"]);
    assert!(
        spec.volumes
            .keys()
            .all(|key| spec.engine_volume(key).starts_with("jaco_shop--pr-1_") && spec.holds_its_data(key))
    );
    assert_eq!(Vec::from_iter(web.container.mounts.iter().map(Mount::target)), ["/a", "/b", "/c", "/d"]);
    assert!(web.container.mounts.iter().all(|mount| matches!(mount, Mount::Volume { .. })));
}

#[tokio::test]
async fn exceptions_come_from_the_original_and_end_when_it_withdraws_them() {
    let (scene, client) = Scene::with_original("").await;
    scene.share("live").await;
    scene.share("test").await;
    let keys = ["secrets: [live]", "secrets: {live: {external: true}}", ROUTE];
    assert_eq!(refusal(&client, preview("pr-1", keys)).await, ErrorCode::PermissionDenied);

    scene.set_rules("previews: {domain: try.test, secrets: {live: test}}").await;
    let answer = client.apply(preview("pr-1", keys), soon()).await.unwrap();
    assert_eq!(answer.preview.unwrap().urls, ["https://pr-1.try.test"]);
    let spec = scene.spec("shop--pr-1");
    assert!(spec.external_secrets().map(ToString::to_string).eq(["test"]));

    client.apply(preview("pr-1", ["", "", ROUTE]), soon()).await.unwrap();
    scene.set_rules("").await;
    let back = v1::RollbackRequest { deployment: "shop--pr-1".into(), to: Some(1), ..Default::default() };
    assert!(client.rollback(back, soon()).await.unwrap_err().message.contains("may not have the secret test"));
}

#[tokio::test]
async fn the_original_can_let_previews_read_an_external_volume_and_join_another_network() {
    let (scene, client) = Scene::with_original("previews: {volumes: [models], networks: {live: test}}").await;
    scene.share("test").await;
    let copy = VolumeCopy::new("models".into(), jaco_types::NodeId(1), "shop".parse().unwrap(), "models".into());
    scene.write(|transaction| _ = transaction.put(copy.clone()));
    let keys = [
        "volumes: ['models:/m', 'orders:/o', 'named:/n'], networks: [live, test]",
        "volumes: {models: {external: true}, orders: {external: true}, named: {name: models2}}\n\
         networks: {live: {external: true}, test: {external: true}}",
        "services: [{name: web, pre_backup: ['true']}]",
    ];
    client.apply(preview("pr-1", keys), soon()).await.unwrap();
    let spec = scene.spec("shop--pr-1");
    let web = &spec.services["web"].container;
    assert!(web.hooks.pre_backup.is_empty());
    let mounts = web.mounts.iter().map(|mount| match mount {
        Mount::Volume { source, read_only, .. } => (spec.engine_volume(source), *read_only),
        other => panic!("{other:?}"),
    });
    let own = |key| (format!("jaco_shop--pr-1_{key}"), false);
    assert_eq!(Vec::from_iter(mounts), [("models".to_owned(), true), own("orders"), own("named")]);
    let joined = ["live", "test"].map(|key| web.networks[key].external.as_ref().map(ToString::to_string));
    assert_eq!(joined, [Some("test".to_owned()), None]);
    let view = scene.server.store.view();
    assert!(!view.is_data_of(view.list::<Preview>().next().unwrap(), &copy));

    client.apply(preview("pr-1", [""; 3]), soon()).await.unwrap();
    for (rules, refused) in
        [("{networks: {live: test}}", "the volume models"), ("{volumes: [models]}", "the network test")]
    {
        scene.set_rules(&format!("previews: {rules}")).await;
        let back = v1::RollbackRequest { deployment: "shop--pr-1".into(), to: Some(1), ..Default::default() };
        assert!(client.rollback(back, soon()).await.unwrap_err().message.contains(refused));
    }
}

#[tokio::test]
async fn a_limited_token_keeps_the_rules_that_an_admin_has_applied_and_adds_none() {
    let scene = Scene::start().await;
    for rules in [
        "previews: {secrets: {x: billing}}",
        "previews: {domain: billing.test}",
        "previews: {paths: [/srv]}",
        "previews: {networks: {x: billing}}",
    ] {
        assert_eq!(refusal(&scene.ci, project("shop", ["", "", rules])).await, ErrorCode::PermissionDenied);
        scene.set_rules(rules).await;
        scene.ci.apply(project("shop", ["", "", rules]), soon()).await.unwrap();
    }
}

#[tokio::test]
async fn only_who_may_reach_the_host_opens_a_volume_to_previews() {
    let scene = Scene::start().await;
    let deployer = scene.server.client(&scene.server.operator("dev", Role::Deployer)).await;
    let opening = || project("shop", ["", "", "previews: {volumes: [billing]}"]);
    for client in [&scene.ci, &deployer] {
        assert_eq!(refusal(client, opening()).await, ErrorCode::PrivilegeDenied);
    }
    scene.root.apply(opening(), soon()).await.unwrap();
    scene.ci.apply(opening(), soon()).await.unwrap();
}

#[tokio::test]
async fn further_domains_stay_apart_and_a_redirect_stays_in_the_preview() {
    let (scene, client) = Scene::with_original("previews: {domain: try.test}").await;
    let route = |domain: &str, more: &str| format!("{{domain: '{domain}', service: web, port: 80, {more}}}");
    let all = [
        route("a.test", ""),
        route("www.a.test", "redirect: {to: 'https://a.test/x'}"),
        route("www.b.test", ""),
        route("*.c.test", ""),
    ];
    let answer =
        client.apply(preview("pr-1", ["", "", &format!("routes: [{}]", all.join(", "))]), soon()).await.unwrap();
    assert_eq!(answer.preview.unwrap().urls, ["https://pr-1.try.test", "https://pr-1--www.try.test"]);
    assert_eq!(scene.spec("shop--pr-1").routes[1].options.redirect.as_ref().unwrap().to, "https://pr-1.try.test/x");
}

#[tokio::test]
async fn an_allowed_path_is_only_read_and_not_even_an_admins_preview_reaches_the_host() {
    let (scene, _) = Scene::with_original("previews: {paths: [/srv/models]}").await;
    scene.root.apply(preview("pr-1", ["volumes: ['/srv/models:/m']", "", ""]), soon()).await.unwrap();
    assert!(matches!(
        scene.spec("shop--pr-1").services["web"].container.mounts[..],
        [Mount::Bind { read_only: true, .. }]
    ));
    for keys in [
        "network_mode: host",
        "pid: host",
        "cap_add: [SYS_ADMIN]",
        "devices: [/dev/sda]",
        "build: {context: ., network: host}",
    ] {
        assert_eq!(refusal(&scene.root, preview("pr-2", [keys, "", ""])).await, ErrorCode::PrivilegeDenied);
    }
}

#[tokio::test]
async fn a_preview_has_one_replica_a_limited_life_and_a_limited_number() {
    let (scene, client) = Scene::with_original("previews: {max: 2, max_ttl: 1h}").await;
    let answer = client.apply(preview("pr-1", ["deploy: {replicas: 9}", "", ""]), soon()).await.unwrap();
    let view = scene.server.store.view();
    assert_eq!(answer.preview.unwrap().expires_at_ms, view.list::<Preview>().next().unwrap().expires_at_ms);
    let spec = scene.spec("shop--pr-1");
    assert_eq!((spec.services["web"].replicas, spec.preview.unwrap().ttl_ms), (1, 3_600_000));
    let change = v1::ServiceChange::Scale.into();
    let replicas = [("web".to_owned(), 2)].into();
    let scale = v1::ChangeServicesRequest { deployment: "shop--pr-1".into(), change, replicas, ..Default::default() };
    assert_eq!(client.change_services(scale, soon()).await.unwrap_err().code, ErrorCode::ValidationFailed);
    for ttl_ms in [0, 3_600_001] {
        let request = v1::ApplyRequest { ttl_ms: Some(ttl_ms), ..preview("pr-2", [""; 3]) };
        assert_eq!(refusal(&client, request).await, ErrorCode::ValidationFailed);
    }
    client.apply(preview("pr-2", [""; 3]), soon()).await.unwrap();
    assert_eq!(refusal(&client, preview("pr-3", [""; 3])).await, ErrorCode::RequestTooLarge);
    client.apply(preview("pr-2", [""; 3]), soon()).await.unwrap();
}

#[tokio::test]
async fn a_token_for_previews_reaches_nothing_else_and_no_other_token_makes_them() {
    let (scene, client) = Scene::with_original("").await;
    scene.root.apply(project("blog", [""; 3]), soon()).await.unwrap();
    let of_blog = v1::ApplyRequest { is_preview: true, ..project("blog--pr-1", [""; 3]) };
    for request in [project("shop", [""; 3]), project("shop--pr-1", [""; 3]), of_blog] {
        assert_eq!(refusal(&client, request).await, ErrorCode::PermissionDenied);
    }
    assert_eq!(refusal(&scene.ci, preview("pr-1", [""; 3])).await, ErrorCode::PermissionDenied);
    assert_eq!(refusal(&scene.root, project("shop--next", [""; 3])).await, ErrorCode::Conflict);

    client.apply(preview("pr-1", [""; 3]), soon()).await.unwrap();
    let status = client.status(v1::StatusRequest::default(), soon()).await.unwrap();
    assert_eq!(Vec::from_iter(status.deployments.iter().map(|one| one.name.as_str())), ["shop--pr-1"]);
    assert!(status.routes.is_empty());
    let delete = |name: &str| client.delete(v1::DeleteRequest { deployment: name.into(), request_id: None }, soon());
    assert_eq!(delete("shop").await.unwrap_err().code, ErrorCode::PermissionDenied);
    let of_original = v1::DeleteRequest { deployment: "shop".into(), request_id: None };
    assert_eq!(scene.root.delete(of_original, soon()).await.unwrap().previews, ["shop--pr-1"]);
    assert!(delete("shop--pr-1").await.unwrap().was_preview);
    assert!(scene.server.store.view().list::<Preview>().all(|preview| preview.has_ended));
}

#[tokio::test]
async fn a_preview_takes_no_name_data_or_domain_that_is_anothers() {
    let scene = Scene::start().await;
    assert_eq!(refusal(&scene.root, preview("pr-1", [""; 3])).await, ErrorCode::DeploymentNotFound);
    scene.set_rules("").await;
    scene.root.apply(project("shop--eu", ["", "", &routes("api.shop.test", "/v1")]), soon()).await.unwrap();
    assert_eq!(refusal(&scene.root, preview("eu", [""; 3])).await, ErrorCode::Conflict);
    assert_eq!(refusal(&scene.root, preview("api", ["", "", ROUTE])).await, ErrorCode::RouteConflict);
    let (request, _) = issue("previews", v1::Role::Deployer, &["shop--*"]);
    assert_eq!(scene.root.token_issue(request, soon()).await.unwrap_err().code, ErrorCode::Conflict);

    for (label, owner) in [("old", "shop--old"), ("named", "blog")] {
        let volume = format!("jaco_shop--{label}_data");
        let copy = VolumeCopy::new(volume, jaco_types::NodeId(1), owner.parse().unwrap(), "data".into());
        scene.write(|transaction| _ = transaction.put(copy));
        let request = preview(label, ["volumes: ['data:/data']", "volumes: {data: }", ""]);
        assert_eq!(refusal(&scene.root, request).await, ErrorCode::Conflict);
    }
    scene.root.apply(preview("pr-1", [""; 3]), soon()).await.unwrap();
    assert_eq!(refusal(&scene.root, project("shop--pr-1", [""; 3])).await, ErrorCode::Conflict);
    assert_eq!(scene.server.store.view().count::<Deployment>(), 3);
}

#[tokio::test]
async fn a_new_preview_asks_the_nodes_for_data_that_has_no_record() {
    let (scene, client) = Scene::with_original("").await;
    let left = v1::Volume { engine_name: "pgdata".into(), deployment: "shop--old".into(), ..Default::default() };
    scene.server.fake.volumes.lock().unwrap().push(left);
    let error = client.apply(preview("old", [""; 3]), soon()).await.unwrap_err();
    assert!(error.code == ErrorCode::Conflict && error.message.contains("volume pgdata on node-a"), "{error}");

    let mut silent = jaco_testkit::ready_node(2, "silent");
    silent.status.state = jaco_types::NodeState::Down;
    scene.write(|transaction| silent.put_into(transaction));
    client.apply(preview("pr-1", [""; 3]), soon()).await.unwrap();
    let view = scene.server.store.view();
    assert_eq!(view.list::<Preview>().next().unwrap().began_empty_on, [jaco_types::NodeId(1)].into());
}

#[tokio::test]
async fn previews_and_their_rules_wait_for_the_last_node() {
    let (scene, _) = Scene::with_original("").await;
    let meta = ClusterMeta { feature_level: 6, ..scene.server.store.view().cluster().unwrap().clone() };
    scene.write(|transaction| _ = transaction.put(meta));
    for request in [preview("pr-1", [""; 3]), project("shop", ["", "", "previews: {max: 1}"])] {
        assert_eq!(refusal(&scene.root, request).await, ErrorCode::VersionIncompatible);
    }
}

#[tokio::test]
async fn a_token_for_previews_reads_no_line_from_before_it_was_issued() {
    let (scene, client) = Scene::with_original("").await;
    crate::tests::logs::print(&scene.server.api, "shop--eu", "web", 0).await;
    let printed_at_ms = 999_000;
    for (issued_at_ms, expected) in [(printed_at_ms + 1, &[0][..]), (printed_at_ms, &[1, 0])] {
        let token = scene.server.store.view().get::<jaco_types::Token>("previews").unwrap().clone();
        scene.write(|transaction| _ = transaction.put(jaco_types::Token { issued_at_ms, ..token }));
        let search = Some(v1::LogSearch { includes_removed: true, ..Default::default() });
        let request = v1::LogsRequest { deployment: "shop--eu".into(), search, ..Default::default() };
        let mut answers = client.logs(request, soon()).await.unwrap();
        let mut batches = Vec::new();
        while let Some(answer) = answers.next().await.unwrap() {
            if let Some(v1::logs_response::Event::Lines(batch)) = answer.event {
                batches.push(batch.lines.len());
            }
        }
        // The last batch contains only the cursor.
        assert_eq!(batches, expected);
    }
}
