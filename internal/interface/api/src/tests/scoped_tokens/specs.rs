//! Tests what a scoped token may put in the manifests of its own deployment.

use jaco_types::{VolumeCopy, VolumeName};

use super::*;

const NETWORK: &str = "networks: {shared: {external: true}}";
const SECRET: &str = "secrets: {shared: {external: true}}";

impl Fixture {
    /// Returns the error of an apply. Asserts that its dry run fails in the same way, and that the error names no other
    /// deployment unless the request does.
    async fn rejection(&self, request: v1::ApplyRequest) -> UserError {
        let before = self.server.store.view().index();
        let texts = format!("{}{}", request.jaco_yaml, request.compose_yaml);
        let rejection = self.ci.apply(request.clone(), soon()).await.expect_err(&texts);
        assert_eq!(self.ci.apply(v1::ApplyRequest { dry_run: true, ..request }, soon()).await.unwrap_err(), rejection);
        assert!(texts.contains("blog") || !format!("{rejection:?}").contains("blog"), "{rejection:?}");
        assert_eq!(self.server.store.view().index(), before);
        rejection
    }

    async fn rejected_field(&self, keys: [&str; 3]) -> String {
        let rejection = self.rejection(project("shop", keys)).await;
        assert_eq!(rejection.code, ErrorCode::PermissionDenied, "{keys:?}: {rejection}");
        rejection.details["field"].clone()
    }

    async fn allows(&self, keys: [&str; 3]) {
        let request = v1::ApplyRequest { dry_run: true, ..project("shop", keys) };
        self.ci.apply(request, soon()).await.unwrap_or_else(|error| panic!("{keys:?}: {error}"));
    }

    async fn admin_applies(&self, name: &str, keys: [&str; 3]) {
        self.root.apply(project(name, keys), soon()).await.unwrap();
    }
}

#[tokio::test]
async fn shared_resources_that_an_admin_applied_can_be_kept_but_not_added() {
    let fixture = Fixture::start().await;
    fixture.share("shared").await;
    let mut node = fixture.server.store.view().list::<Node>().next().unwrap().clone();
    node.allowed_binds.insert("/srv/shared".into());
    fixture.write(|transaction| _ = transaction.put(node));
    fixture.admin_applies("blog", ["", "", &routes("news.test", "/")]).await;
    let (route, other_route) = (routes("news.test", "/shop"), routes("news.test", "/admin"));
    let named = |name: &str| format!("volumes: {{data: {{name: {name}}}}}");
    // Each case has an additional setting of the same kind, which the grant does not cover.
    let cases = [
        (
            "secrets",
            ["secrets: [shared]", SECRET, ""],
            ["secrets: [absent]", "secrets: {absent: {external: true}}", ""],
        ),
        (
            "secrets",
            ["configs: [shared]", "configs: {shared: {external: true}}", ""],
            ["secrets: [shared]", "secrets: {shared: {external: true, name: other}}", ""],
        ),
        ("networks", ["networks: [shared]", NETWORK, ""], ["networks: {shared: {aliases: [db]}}", NETWORK, ""]),
        ("networks", ["networks: [shared]", NETWORK, ""], ["networks: [shared], hostname: db", NETWORK, ""]),
        ("volumes", ["volumes: ['/srv/shared:/s:ro']", "", ""], ["volumes: ['/srv/shared:/s']", "", ""]),
        (
            "volumes",
            ["volumes: ['data:/d']", &named("old"), ""],
            ["volumes: ['data:/d']", &named("jaco_blog_data"), ""],
        ),
        ("routes", ["", "", &route], ["", "", &other_route]),
    ];
    for (field, granted, more) in cases {
        assert_eq!(fixture.rejected_field(granted).await, field);
        fixture.admin_applies("shop", granted).await;
        let revision = fixture.ci.apply(project("shop", granted), soon()).await.unwrap().applied_revision;
        let restart = v1::ServiceChange::Restart.into();
        let restart = v1::ChangeServicesRequest { deployment: "shop".into(), change: restart, ..Default::default() };
        fixture.ci.change_services(restart, soon()).await.unwrap();
        assert_eq!(fixture.rejected_field(more).await, field);

        fixture.admin_applies("shop", [""; 3]).await;
        let back = v1::RollbackRequest { deployment: "shop".into(), to: Some(revision), ..Default::default() };
        assert_eq!(fixture.ci.rollback(back, soon()).await.unwrap_err().details["field"], field, "it was taken back");
    }
    fixture.server.shutdown().await;
}

#[tokio::test]
async fn the_host_and_the_containers_of_others_are_out_of_reach() {
    let fixture = Fixture::start().await;
    fixture.admin_applies("blog", ["ports: ['8080:80'], container_name: news", "", ""]).await;
    for (service, top) in [
        ("volumes: ['/var/lib/docker:/d:ro']", ""),
        ("volumes: ['data:/d']", "volumes: {data: {external: true, name: jaco_blog_data}}"),
        ("volumes: ['data:/d']", "volumes: {data: {driver_opts: {type: none, o: bind, device: /var/lib/docker}}}"),
        ("network_mode: host", ""),
        ("pid: host", ""),
        ("ports: ['80:80']", ""),
    ] {
        assert_eq!(
            fixture.rejection(project("shop", [service, top, ""])).await.code,
            ErrorCode::PrivilegeDenied,
            "{service}"
        );
    }
    for service in [
        "network_mode: 'container:blog-web-0'",
        "pid: 'container:blog-web-0'",
        "ipc: 'container:blog-web-0'",
        "volumes_from: ['container:blog-web-0']",
        "volumes_from: [blog-web-0]",
        "network_mode: jaco_blog__default",
    ] {
        let rejection = fixture.rejection(project("shop", [service, "", ""])).await;
        assert!(rejection.message.contains(service.split(':').next().unwrap()), "{service}: {rejection}");
    }
    for (service, code) in
        [("ports: ['8080:80']", ErrorCode::PortConflict), ("container_name: news", ErrorCode::NameConflict)]
    {
        assert_eq!(fixture.rejection(project("shop", [service, "", ""])).await.code, code);
    }
    assert_eq!(fixture.rejected_field(["container_name: blog-web-0.spare", "", ""]).await, "container_name");
    fixture.allows(["ports: ['8081:80'], volumes: ['/etc/localtime:/etc/localtime:ro']", "", ""]).await;
    fixture.server.shutdown().await;
}

#[tokio::test]
async fn the_volume_of_a_deleted_deployment_is_not_taken_over_by_a_name_that_fits_both() {
    let fixture = Fixture::start().await;
    let deleted = jaco_testkit::deployment_spec("shop_eu", []);
    let copy = VolumeCopy::of_spec(&deleted, &VolumeName::new("data").unwrap(), NodeId(1));
    fixture.write(|transaction| _ = transaction.put(copy));
    assert_eq!(fixture.rejected_field(["volumes: ['eu_data:/d']", "volumes: {eu_data: {}}", ""]).await, "volumes");
    let placeholder = "volumes: {data: {name: 'jaco_shop_{{ .Replica.Service }}_data'}}";
    assert_eq!(fixture.rejected_field(["volumes: ['data:/d']", placeholder, ""]).await, "volumes");
    for volume in ["{}", "{name: shop-data}", "{name: '{{ .Replica.Deployment }}_{{ .Replica.Index }}'}"] {
        fixture.allows(["volumes: ['data:/d']", &format!("volumes: {{data: {volume}}}"), ""]).await;
    }
    fixture.server.shutdown().await;
}

#[tokio::test]
async fn a_volume_renamed_for_compose_is_authorized_by_its_declared_name() {
    let fixture = Fixture::start().await;
    for (deployment, name) in [("shop", "shop-data"), ("blog", "shop-taken"), ("blog", "other")] {
        let copy = VolumeCopy::of_spec(
            &jaco_testkit::deployment_spec(deployment, []),
            &VolumeName::new("data").unwrap(),
            NodeId(1),
        );
        fixture.write(|transaction| _ = transaction.put(VolumeCopy { volume: format!("jaco-own-{name}"), ..copy }));
    }
    fixture.allows(["volumes: ['data:/d']", "volumes: {data: {name: shop-data}}", ""]).await;
    for name in ["shop-taken", "other"] {
        let volume = format!("volumes: {{data: {{name: {name}}}}}");
        assert_eq!(fixture.rejected_field(["volumes: ['data:/d']", &volume, ""]).await, "volumes");
    }
    fixture.server.shutdown().await;
}

#[tokio::test]
async fn a_domain_belongs_to_the_deployments_of_the_nearest_domain_at_or_above_it() {
    let fixture = Fixture::start().await;
    for (name, domain) in [("blog", "news.test"), ("blog-wild", "*.wild.test"), ("shop", "shop.news.test")] {
        fixture.admin_applies(name, ["", "", &routes(domain, "/")]).await;
    }
    fixture.admin_applies("blog-next", ["", "", "previews: {domain: previews.test}"]).await;
    for (domain, path) in [
        ("pr-2.previews.test", "/"),
        ("news.test", "/"),
        ("NEWS.test.", "/a"),
        ("a.news.test", "/"),
        ("a.b.news.test", "/"),
        ("*.news.test", "/"),
        ("a.wild.test", "/"),
        ("*.test", "/"),
    ] {
        assert_eq!(fixture.rejected_field(["", "", &routes(domain, path)]).await, "routes");
    }
    for (domain, path) in [("shop.news.test", "/api"), ("api.shop.news.test", "/"), ("goodnews.test", "/")] {
        fixture.allows(["", "", &routes(domain, path)]).await;
    }
    fixture.server.shutdown().await;
}

#[tokio::test]
async fn the_images_of_others_cannot_be_named() {
    let fixture = Fixture::start().await;
    let digest = format!("sha256:{}", "b".repeat(64));
    for tag in ["r.test/news:1", "r.test/news:2", "r.test/shop:1", "open.test/news:1", "cafe:1"] {
        fixture.server.fake.tags.lock().unwrap().insert(tag.into(), digest.clone());
    }
    let login =
        v1::LoginRequest { registry: "r.test".into(), username: "u".into(), password: "p".into(), request_id: None };
    fixture.root.registry_login(login, soon()).await.unwrap();
    let image = |name: &str| format!("image: '{name}', pull_policy: always");
    fixture.admin_applies("blog", [&image("open.test/news:1"), "", ""]).await;
    fixture.admin_applies("blog", [&image("r.test/news:1"), "", ""]).await;
    for name in [
        "jaco.internal/news:sha256-bb",
        "JACO.internal:443/news",
        "127.0.0.1:7002/news:1",
        "localhost/news:1",
        "10.244.1.5:5000/news:1",
        &digest,
        &digest[7..],
        "sha256:bb",
        "bbb",
        &format!("other.test/any@{digest}"),
        "r.test/news:2",
        &format!("R.test/news@{digest}"),
    ] {
        assert_eq!(fixture.rejected_field([&image(name), "", ""]).await, "image", "{name}");
    }
    for name in ["r.test/shop:1", "open.test/news:1", "cafe:1", &format!("r.test/shop@sha256:{}", "c".repeat(64))] {
        fixture.allows([&image(name), "", ""]).await;
    }
    fixture.admin_applies("shop", [&image("r.test/news:1"), "", ""]).await;
    fixture.allows([&image("r.test/news:2"), "", ""]).await;
    fixture.server.shutdown().await;
}

#[tokio::test]
async fn a_local_image_is_run_only_if_an_admin_has_chosen_it() {
    let fixture = Fixture::start().await;
    let never = |name: &str| format!("image: '{name}', pull_policy: never");
    fixture.admin_applies("blog", [&never("loaded:1"), "", ""]).await;
    for service in [&never("loaded:1"), "image: 'loaded:1', pull_policy: missing", "platform: linux/s390x"] {
        assert_eq!(fixture.rejected_field([service, "", ""]).await, "pull_policy");
    }
    let fallback = fixture.rejection(project("shop", ["image: 'loaded:1'", "", ""])).await;
    assert!(fallback.code == ErrorCode::ImagePullFailed && fallback.message.contains("no such host"), "{fallback}");

    // The token's own apply of this name, which no node would run, grants nothing.
    fixture.ci.apply(project("shop", ["image: 'loaded:1', pull_policy: always", "", ""]), soon()).await.unwrap();
    assert_eq!(fixture.rejected_field([&never("loaded:1"), "", ""]).await, "pull_policy");

    fixture.admin_applies("shop", [&never("own:1"), "", ""]).await;
    fixture.allows([&never("own:2"), "", ""]).await;
    fixture.admin_applies("shop", [&never("loaded:2"), "", ""]).await;
    fixture.allows([&never("loaded:2"), "", ""]).await;
    assert_eq!(fixture.rejected_field([&never("loaded:1"), "", ""]).await, "pull_policy");
    fixture.server.shutdown().await;
}
