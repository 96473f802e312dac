//! Tests what a preview of `shop` can access, and what a token for its previews may do.

use jaco_types::{Deployment, DeploymentSpec, Mount, Preview, VolumeCopy};

use super::*;

const ROUTE: &str = "routes: [{domain: shop.test, service: web, port: 80}]";

fn preview(label: &str, keys: [&str; 3]) -> v1::ApplyRequest {
    v1::ApplyRequest { is_preview: true, ..project(&format!("shop--{label}"), keys) }
}

impl Fixture {
    /// Deploys `shop` with these additional `jaco.yaml` keys. Returns a client that is scoped to its previews.
    async fn with_original(rules: &str) -> (Fixture, Client) {
        let fixture = Fixture::start().await;
        fixture.set_rules(rules).await;
        let (request, token) = issue("previews", v1::Role::Deployer, &["shop--*"]);
        fixture.root.token_issue(request, soon()).await.unwrap();
        let client = fixture.server.client(&token).await;
        (fixture, client)
    }

    async fn set_rules(&self, rules: &str) {
        self.root.apply(project("shop", ["", "", &format!("{ROUTE}\n{rules}")]), soon()).await.unwrap();
    }

    fn spec(&self, name: &str) -> DeploymentSpec {
        self.server.store.view().active_spec(&name.parse().unwrap()).unwrap().clone()
    }
}

async fn rejection(client: &Client, request: v1::ApplyRequest) -> ErrorCode {
    let texts = format!("{}{}", request.jaco_yaml, request.compose_yaml);
    client.apply(request, soon()).await.expect_err(&texts).code
}

#[tokio::test]
async fn a_preview_shares_nothing_whatever_its_own_files_allow() {
    let (fixture, client) = Fixture::with_original("").await;
    fixture.share("shared").await;
    let service = "ports: ['8080:80'], container_name: shop-web, networks: {shared: , fixed: {ipv4_address: 172.30.0.9}}, volumes: \
                   ['named:/a', 'outside:/b', 'share:/c', '/srv/db:/d', '/etc/app.conf:/e', '/var/run/docker.sock:/f']";
    let top = "networks: {shared: {external: true}, fixed: {ipam: {config: [{subnet: 172.30.0.0/24}]}}}\n\
               volumes: {named: {name: jaco_shop_data}, outside: {external: true}, \
               share: {driver_opts: {type: nfs, o: addr=nas, device: ':/x'}}}";
    let jaco = "routes: [{domain: shop.test, service: web, port: 80}, {domain: bank.test, service: web, port: 80}]\n\
                jobs: [{name: mail, service: web, command: [mail], schedule: '@daily'}]\n\
                previews: {domain: bank.test, paths: [/srv/db], schedules: true}";
    let response = client.apply(preview("pr-1", [service, top, jaco]), soon()).await.unwrap();
    assert_eq!(response.preview.unwrap().urls, ["https://pr-1.shop.test"]);
    let notes = String::from_iter(response.remarks.iter().map(|remark| remark.message.as_str()));
    for lost in [
        "published ports of service web are omitted",
        "bank.test is omitted",
        "docker.sock is not mounted",
        "schedule of job mail is disabled",
    ] {
        assert!(notes.contains(lost), "{lost}: {notes}");
    }

    let spec = fixture.spec("shop--pr-1");
    let web = &spec.services["web"];
    assert!(web.ports.is_empty() && web.container.container_name.is_none() && spec.preview_rules.is_none());
    assert!(spec.services["mail"].job.as_ref().unwrap().schedule.is_none());
    assert!(spec.networks.values().all(|network| network.external.is_none() && network.fixed.is_none()));
    assert!(spec.networks_of(web).iter().all(|joined| joined.scope.deployment.as_ref() == Some(&spec.name)));
    assert!(web.container.networks["shared"].aliases == ["shop-web"]);
    assert!(
        spec.volumes
            .keys()
            .all(|key| spec.engine_volume(key).starts_with("jaco_shop--pr-1_") && spec.is_self_contained_volume(key))
    );
    assert_eq!(Vec::from_iter(web.container.mounts.iter().map(Mount::target)), ["/a", "/b", "/c", "/d"]);
    assert!(web.container.mounts.iter().all(|mount| matches!(mount, Mount::Volume { .. })));
}

#[tokio::test]
async fn exceptions_come_from_the_original_and_end_when_it_withdraws_them() {
    let (fixture, client) = Fixture::with_original("").await;
    fixture.share("live").await;
    fixture.share("test").await;
    let keys = ["secrets: [live]", "secrets: {live: {external: true}}", ROUTE];
    assert_eq!(rejection(&client, preview("pr-1", keys)).await, ErrorCode::PermissionDenied);

    fixture.set_rules("previews: {domain: try.test, secrets: {live: test}}").await;
    let response = client.apply(preview("pr-1", keys), soon()).await.unwrap();
    assert_eq!(response.preview.unwrap().urls, ["https://pr-1.try.test"]);
    let spec = fixture.spec("shop--pr-1");
    assert!(spec.external_secrets().map(ToString::to_string).eq(["test"]));

    client.apply(preview("pr-1", ["", "", ROUTE]), soon()).await.unwrap();
    fixture.set_rules("").await;
    let back = v1::RollbackRequest { deployment: "shop--pr-1".into(), to: Some(1), ..Default::default() };
    assert!(client.rollback(back, soon()).await.unwrap_err().message.contains("may not use the secret test"));
}

#[tokio::test]
async fn the_original_can_let_previews_read_an_external_volume_and_join_another_network() {
    let (fixture, client) = Fixture::with_original("previews: {volumes: [models], networks: {live: test}}").await;
    fixture.share("test").await;
    let copy = VolumeCopy::new("models".into(), jaco_types::NodeId(1), "shop".parse().unwrap(), "models".into());
    fixture.write(|transaction| _ = transaction.put(copy.clone()));
    let keys = [
        "volumes: ['models:/m', 'orders:/o', 'named:/n'], networks: [live, test]",
        "volumes: {models: {external: true}, orders: {external: true}, named: {name: models2}}\n\
         networks: {live: {external: true}, test: {external: true}}",
        "services: [{name: web, pre_backup: ['true']}]",
    ];
    client.apply(preview("pr-1", keys), soon()).await.unwrap();
    let spec = fixture.spec("shop--pr-1");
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
    let view = fixture.server.store.view();
    assert!(!view.is_preview_data(view.list::<Preview>().next().unwrap(), &copy));

    client.apply(preview("pr-1", [""; 3]), soon()).await.unwrap();
    for (rules, denied) in
        [("{networks: {live: test}}", "the volume models"), ("{volumes: [models]}", "the network test")]
    {
        fixture.set_rules(&format!("previews: {rules}")).await;
        let back = v1::RollbackRequest { deployment: "shop--pr-1".into(), to: Some(1), ..Default::default() };
        assert!(client.rollback(back, soon()).await.unwrap_err().message.contains(denied));
    }
}

#[tokio::test]
async fn a_scoped_token_can_keep_but_not_add_preview_rules() {
    let fixture = Fixture::start().await;
    for rules in [
        "previews: {secrets: {x: billing}}",
        "previews: {domain: billing.test}",
        "previews: {paths: [/srv]}",
        "previews: {networks: {x: billing}}",
    ] {
        assert_eq!(rejection(&fixture.ci, project("shop", ["", "", rules])).await, ErrorCode::PermissionDenied);
        fixture.set_rules(rules).await;
        fixture.ci.apply(project("shop", ["", "", rules]), soon()).await.unwrap();
    }
}

#[tokio::test]
async fn sharing_a_volume_with_previews_requires_the_host_access_permission() {
    let fixture = Fixture::start().await;
    let deployer = fixture.server.client(&fixture.server.operator("dev", Role::Deployer)).await;
    let opening = || project("shop", ["", "", "previews: {volumes: [billing]}"]);
    for client in [&fixture.ci, &deployer] {
        assert_eq!(rejection(client, opening()).await, ErrorCode::PrivilegeDenied);
    }
    fixture.root.apply(opening(), soon()).await.unwrap();
    fixture.ci.apply(opening(), soon()).await.unwrap();
}

#[tokio::test]
async fn additional_domains_stay_distinct_and_a_redirect_stays_in_the_preview() {
    let (fixture, client) = Fixture::with_original("previews: {domain: try.test}").await;
    let route = |domain: &str, more: &str| format!("{{domain: '{domain}', service: web, port: 80, {more}}}");
    let all = [
        route("a.test", ""),
        route("www.a.test", "redirect: {to: 'https://a.test/x'}"),
        route("www.b.test", ""),
        route("*.c.test", ""),
    ];
    let response =
        client.apply(preview("pr-1", ["", "", &format!("routes: [{}]", all.join(", "))]), soon()).await.unwrap();
    assert_eq!(response.preview.unwrap().urls, ["https://pr-1.try.test", "https://pr-1--www.try.test"]);
    assert_eq!(fixture.spec("shop--pr-1").routes[1].options.redirect.as_ref().unwrap().to, "https://pr-1.try.test/x");
}

#[tokio::test]
async fn an_allowed_path_is_read_only_and_no_preview_gets_host_access() {
    let (fixture, _) = Fixture::with_original("previews: {paths: [/srv/models]}").await;
    fixture.root.apply(preview("pr-1", ["volumes: ['/srv/models:/m']", "", ""]), soon()).await.unwrap();
    assert!(matches!(
        fixture.spec("shop--pr-1").services["web"].container.mounts[..],
        [Mount::Bind { read_only: true, .. }]
    ));
    for keys in [
        "network_mode: host",
        "pid: host",
        "cap_add: [SYS_ADMIN]",
        "devices: [/dev/sda]",
        "build: {context: ., network: host}",
    ] {
        assert_eq!(rejection(&fixture.root, preview("pr-2", [keys, "", ""])).await, ErrorCode::PrivilegeDenied);
    }
}

#[tokio::test]
async fn previews_are_limited_in_replicas_ttl_and_number() {
    let (fixture, client) = Fixture::with_original("previews: {max: 2, max_ttl: 1h}").await;
    let response = client.apply(preview("pr-1", ["deploy: {replicas: 9}", "", ""]), soon()).await.unwrap();
    let view = fixture.server.store.view();
    assert_eq!(response.preview.unwrap().expires_at_ms, view.list::<Preview>().next().unwrap().expires_at_ms);
    let spec = fixture.spec("shop--pr-1");
    assert_eq!((spec.services["web"].replicas, spec.preview.unwrap().ttl_ms), (1, 3_600_000));
    let change = v1::ServiceChange::Scale.into();
    let replicas = [("web".to_owned(), 2)].into();
    let scale = v1::ChangeServicesRequest { deployment: "shop--pr-1".into(), change, replicas, ..Default::default() };
    assert_eq!(client.change_services(scale, soon()).await.unwrap_err().code, ErrorCode::ValidationFailed);
    for ttl_ms in [0, 3_600_001] {
        let request = v1::ApplyRequest { ttl_ms: Some(ttl_ms), ..preview("pr-2", [""; 3]) };
        assert_eq!(rejection(&client, request).await, ErrorCode::ValidationFailed);
    }
    client.apply(preview("pr-2", [""; 3]), soon()).await.unwrap();
    assert_eq!(rejection(&client, preview("pr-3", [""; 3])).await, ErrorCode::RequestTooLarge);
    client.apply(preview("pr-2", [""; 3]), soon()).await.unwrap();
}

#[tokio::test]
async fn a_preview_token_accesses_nothing_else_and_no_other_scoped_token_creates_them() {
    let (fixture, client) = Fixture::with_original("").await;
    fixture.root.apply(project("blog", [""; 3]), soon()).await.unwrap();
    let of_blog = v1::ApplyRequest { is_preview: true, ..project("blog--pr-1", [""; 3]) };
    for request in [project("shop", [""; 3]), project("shop--pr-1", [""; 3]), of_blog] {
        assert_eq!(rejection(&client, request).await, ErrorCode::PermissionDenied);
    }
    assert_eq!(rejection(&fixture.ci, preview("pr-1", [""; 3])).await, ErrorCode::PermissionDenied);
    assert_eq!(rejection(&fixture.root, project("shop--next", [""; 3])).await, ErrorCode::Conflict);

    client.apply(preview("pr-1", [""; 3]), soon()).await.unwrap();
    let status = client.status(v1::StatusRequest::default(), soon()).await.unwrap();
    assert_eq!(Vec::from_iter(status.deployments.iter().map(|one| one.name.as_str())), ["shop--pr-1"]);
    assert!(status.routes.is_empty());
    let delete = |name: &str| client.delete(v1::DeleteRequest { deployment: name.into(), request_id: None }, soon());
    assert_eq!(delete("shop").await.unwrap_err().code, ErrorCode::PermissionDenied);
    let of_original = v1::DeleteRequest { deployment: "shop".into(), request_id: None };
    assert_eq!(fixture.root.delete(of_original, soon()).await.unwrap().previews, ["shop--pr-1"]);
    assert!(delete("shop--pr-1").await.unwrap().was_preview);
    assert!(fixture.server.store.view().list::<Preview>().all(|preview| preview.has_ended));
}

#[tokio::test]
async fn a_preview_cannot_take_another_deployments_name_data_or_domain() {
    let fixture = Fixture::start().await;
    assert_eq!(rejection(&fixture.root, preview("pr-1", [""; 3])).await, ErrorCode::DeploymentNotFound);
    fixture.set_rules("").await;
    fixture.root.apply(project("shop--eu", ["", "", &routes("api.shop.test", "/v1")]), soon()).await.unwrap();
    assert_eq!(rejection(&fixture.root, preview("eu", [""; 3])).await, ErrorCode::Conflict);
    assert_eq!(rejection(&fixture.root, preview("api", ["", "", ROUTE])).await, ErrorCode::RouteConflict);
    let (request, _) = issue("previews", v1::Role::Deployer, &["shop--*"]);
    assert_eq!(fixture.root.token_issue(request, soon()).await.unwrap_err().code, ErrorCode::Conflict);

    for (label, owner) in [("old", "shop--old"), ("named", "blog")] {
        let volume = format!("jaco_shop--{label}_data");
        let copy = VolumeCopy::new(volume, jaco_types::NodeId(1), owner.parse().unwrap(), "data".into());
        fixture.write(|transaction| _ = transaction.put(copy));
        let request = preview(label, ["volumes: ['data:/data']", "volumes: {data: }", ""]);
        assert_eq!(rejection(&fixture.root, request).await, ErrorCode::Conflict);
    }
    fixture.root.apply(preview("pr-1", [""; 3]), soon()).await.unwrap();
    assert_eq!(rejection(&fixture.root, project("shop--pr-1", [""; 3])).await, ErrorCode::Conflict);
    assert_eq!(fixture.server.store.view().count::<Deployment>(), 3);
}

#[tokio::test]
async fn a_new_preview_asks_the_nodes_for_data_that_has_no_record() {
    let (fixture, client) = Fixture::with_original("").await;
    let left = v1::Volume { engine_name: "pgdata".into(), deployment: "shop--old".into(), ..Default::default() };
    fixture.server.fake.volumes.lock().unwrap().push(left);
    let error = client.apply(preview("old", [""; 3]), soon()).await.unwrap_err();
    assert!(error.code == ErrorCode::Conflict && error.message.contains("volume pgdata on node-a"), "{error}");

    let mut unresponsive = jaco_testkit::ready_node(2, "silent");
    unresponsive.status.state = jaco_types::NodeState::Down;
    fixture.write(|transaction| unresponsive.put_into(transaction));
    client.apply(preview("pr-1", [""; 3]), soon()).await.unwrap();
    let view = fixture.server.store.view();
    assert_eq!(view.list::<Preview>().next().unwrap().began_empty_on, [jaco_types::NodeId(1)].into());
}

#[tokio::test]
async fn previews_and_their_rules_require_all_nodes_to_be_upgraded() {
    let (fixture, _) = Fixture::with_original("").await;
    let meta = ClusterMeta { feature_level: 6, ..fixture.server.store.view().cluster().unwrap().clone() };
    fixture.write(|transaction| _ = transaction.put(meta));
    for request in [preview("pr-1", [""; 3]), project("shop", ["", "", "previews: {max: 1}"])] {
        assert_eq!(rejection(&fixture.root, request).await, ErrorCode::VersionIncompatible);
    }
}

#[tokio::test]
async fn a_token_for_previews_reads_no_line_from_before_it_was_issued() {
    let (fixture, client) = Fixture::with_original("").await;
    crate::tests::logs::print(&fixture.server.api, "shop--eu", "web", 0).await;
    let printed_at_ms = 999_000;
    for (issued_at_ms, expected) in [(printed_at_ms + 1, &[0][..]), (printed_at_ms, &[1, 0])] {
        let token = fixture.server.store.view().get::<jaco_types::Token>("previews").unwrap().clone();
        fixture.write(|transaction| _ = transaction.put(jaco_types::Token { issued_at_ms, ..token }));
        let search = Some(v1::LogSearch { includes_removed: true, ..Default::default() });
        let request = v1::LogsRequest { deployment: "shop--eu".into(), search, ..Default::default() };
        let mut responses = client.logs(request, soon()).await.unwrap();
        let mut batches = Vec::new();
        while let Some(response) = responses.next().await.unwrap() {
            if let Some(v1::logs_response::Event::Lines(batch)) = response.event {
                batches.push(batch.lines.len());
            }
        }
        // The last batch contains only the cursor.
        assert_eq!(batches, expected);
    }
}
