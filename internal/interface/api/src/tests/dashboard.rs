//! Tests the dashboard through the API port, as `jaco ui` uses it.

use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use jaco_client::{Body, Client, Deadline};
use jaco_types::{DeploymentLimit, ReplicaRole, Role, Token};

use super::tls_server::TlsServer;
use super::*;

const PAGES: [&str; 9] = [
    "/",
    "/deployments/shop",
    "/deployments/shop/revisions/2",
    "/logs",
    "/nodes",
    "/routes",
    "/sandboxes",
    "/backups",
    "/audit",
];
const MARKUP: &str = "<img src=x onerror=alert(1)>";

struct Browser(Client);

impl Browser {
    async fn send(&self, request: http::request::Builder, body: &str) -> Response<Body> {
        self.0.forward_to_dashboard(request.body(Body::new(body.to_owned())).unwrap()).await.unwrap()
    }

    async fn text(&self, request: http::request::Builder, body: &str) -> (StatusCode, String) {
        let (head, body) = self.send(request, body).await.into_parts();
        (head.status, String::from_utf8(body.collect().await.unwrap().to_bytes().into()).unwrap())
    }

    async fn get(&self, address: &str) -> (StatusCode, String) {
        self.text(Request::get(address), "").await
    }

    async fn post(&self, verb: &str, form: &str) -> (StatusCode, String) {
        self.text(Request::post(format!("/actions/{verb}")), form).await
    }

    async fn events(&self, address: &str) -> Body {
        self.send(Request::get(address).header("accept", "text/event-stream"), "").await.into_body()
    }

    async fn apply(&self, name: &str, color: &str) {
        let compose_yaml = format!(
            "services:\n  web:\n    image: nginx:1\n    labels: {{note: '{MARKUP}{color}'}}\n    \
             environment: {{COLOR: {color}, DB_PASSWORD: hunter-{color}}}\n"
        );
        let request =
            v1::ApplyRequest { jaco_yaml: format!("deployment: {name}\n"), compose_yaml, ..Default::default() };
        self.0.apply(request, Deadline::none()).await.unwrap();
    }
}

/// Reads events until they contain this text.
pub(super) async fn await_text(events: &mut Body, text: &str) {
    let read = async {
        let mut seen = String::new();
        while !seen.contains(text) {
            let frame = events.frame().await.unwrap_or_else(|| panic!("no {text:?} in {seen}"));
            seen += &String::from_utf8_lossy(frame.unwrap().data_ref().unwrap());
        }
    };
    tokio::time::timeout(Duration::from_secs(20), read).await.expect(text);
}

/// Returns a cluster with two revisions of `shop`, and an admin's browser.
async fn cluster() -> (TlsServer, Browser) {
    let server = TlsServer::cluster().await;
    let admin = browser(&server, "root-of-all", Role::Admin).await;
    admin.apply("shop", "crimson").await;
    admin.apply("shop", "indigo").await;
    (server, admin)
}

async fn browser(server: &TlsServer, name: &str, role: Role) -> Browser {
    Browser(server.client(&server.operator(name, role)).await)
}

#[tokio::test]
async fn each_page_has_a_csp_shows_no_secret_and_escapes_markup() {
    let (server, admin) = cluster().await;
    let typed = "%3Cimg+src%3Dx+onerror%3Dalert(1)%3E";
    let searches = [format!("/logs?text={typed}"), format!("/actions/stop?target={typed}")];
    for address in PAGES.into_iter().chain(searches.iter().map(String::as_str)) {
        let headers = admin.send(Request::get(address), "").await.headers().clone();
        assert!(headers["content-security-policy"].to_str().unwrap().starts_with("default-src 'none'"), "{address}");
        let (status, page) = admin.get(address).await;
        assert_eq!(status, StatusCode::OK, "{address}: {page}");
        assert!(!page.contains("<img src=x") && !page.contains("hunter"), "{address}: {page}");
    }
    let (_, changes) = admin.get("/deployments/shop/revisions/2").await;
    assert!(
        ["from revision 1", "&lt;img src=x", "crimson", "indigo"].iter().all(|text| changes.contains(text)),
        "{changes}"
    );
    assert_eq!(admin.get("/deployments/nothing").await.0, StatusCode::NOT_FOUND);
    server.shutdown().await;
}

#[tokio::test]
async fn an_action_asks_for_confirmation_and_is_audited_under_the_users_identity() {
    let (server, _) = cluster().await;
    let deployer = browser(&server, "ci", Role::Deployer).await;
    let scales = || {
        Vec::from_iter(
            server.store.view().audit().filter(|event| event.event == "scale").map(|event| event.identity.clone()),
        )
    };
    let form = "target=shop%2Fweb&replicas=4";
    assert!(deployer.get(&format!("/actions/scale?{form}")).await.1.contains("jaco scale shop/web=4"));
    let from_browser = Request::post("/actions/scale").header("origin", "https://shop.test");
    assert_eq!(deployer.text(from_browser, form).await.0, StatusCode::FORBIDDEN);
    assert_eq!(deployer.post("scale", &format!("{form}&x={}", "x".repeat(5000))).await.0, StatusCode::BAD_REQUEST);
    assert!(scales().is_empty());
    let (status, page) = deployer.post("scale", form).await;
    assert_eq!(status, StatusCode::SEE_OTHER, "{}", page.split("<main>").last().unwrap());
    assert_eq!(scales(), ["ci"]);
    assert_eq!(deployer.post("drain", "target=node-a").await.0, StatusCode::FORBIDDEN);
    server.shutdown().await;
}

#[tokio::test]
async fn a_form_that_is_sent_twice_counts_once() {
    let (server, admin) = cluster().await;
    for (verb, times) in [("restart", 1), ("restart", 2), ("rollback", 1)] {
        let (_, page) = admin.get(&format!("/actions/{verb}?target=shop&to=1")).await;
        let id = page.split(r#"name="request" value=""#).nth(1).unwrap().split('"').next().unwrap();
        let form = format!("target=shop&to=1&request={id}");
        let (first, second) = tokio::join!(admin.post(verb, &form), admin.post(verb, &form));
        assert!(first.0.as_u16() < 400 && second.0.as_u16() < 400, "{first:?} {second:?}");
        assert_eq!(server.store.view().audit().filter(|event| event.event == verb).count(), times);
    }
    server.shutdown().await;
}

#[tokio::test]
async fn the_overview_has_the_six_newest_changes() {
    let (server, admin) = cluster().await;
    for _ in 3..=8 {
        admin.post("restart", "target=shop").await;
    }
    let (_, page) = admin.get("/").await;
    assert_eq!(
        Vec::from_iter((1..=8).filter(|number| page.contains(&format!("revision {number}<")))),
        [3, 4, 5, 6, 7, 8]
    );
    let request = v1::AuditQueryRequest { types: vec!["apply".into()], last: Some(1), ..Default::default() };
    let events = admin.0.audit(request, Deadline::none()).await.unwrap().next().await.unwrap().unwrap().events;
    assert_eq!(Vec::from_iter(events.iter().map(|event| &event.payload["revision"])), ["2"]);
    server.shutdown().await;
}

#[tokio::test]
async fn a_viewer_gets_no_buttons_actions_or_environment_variable_values() {
    let (server, _) = cluster().await;
    let viewer = browser(&server, "guest", Role::Viewer).await;
    for address in PAGES {
        let (status, page) = viewer.get(address).await;
        assert!(
            status == StatusCode::OK && !page.contains("/actions/") && !page.contains("indigo"),
            "{address}: {page}"
        );
    }
    let index = server.store.view().index();
    for verb in "scale restart stop start rollback pause resume abort run drain uncordon silence end-silence".split(' ')
    {
        let (status, page) = viewer.post(verb, "target=shop&replicas=1&to=1&revision=2&hours=1").await;
        assert!(status == StatusCode::FORBIDDEN && page.contains("guest has the viewer role"), "{verb}: {page}");
    }
    assert_eq!(server.store.view().index(), index);
    server.shutdown().await;
}

#[tokio::test]
async fn a_scoped_token_sees_nothing_of_other_deployments() {
    let (server, admin) = cluster().await;
    admin.apply("payroll", "amber").await;
    let scoped = browser(&server, "team", Role::Deployer).await;
    let deployments = DeploymentLimit::to(&["shop"]).unwrap();
    let token = Token { deployments, ..server.store.view().get::<Token>("team").unwrap().clone() };
    server.store.write(|transaction| _ = transaction.put(token)).unwrap();
    assert!(admin.get("/").await.1.contains("payroll"));
    for address in PAGES {
        let (status, page) = scoped.get(address).await;
        assert!(status == StatusCode::OK && !page.contains("payroll"), "{address}: {page}");
    }
    assert!(scoped.get("/deployments/payroll").await.0.is_client_error());
    assert!(scoped.post("stop", "target=payroll").await.0.is_client_error());
    server.shutdown().await;
}

#[tokio::test]
async fn a_live_page_shows_changes_and_closes_when_its_identity_is_revoked() {
    let (server, admin) = cluster().await;
    let viewer = browser(&server, "guest", Role::Viewer).await;
    let mut events = viewer.events("/").await;
    await_text(&mut events, "1 deployment ").await;
    admin.apply("blog", "amber").await;
    await_text(&mut events, "2 deployments").await;
    server.revoke("guest");
    await_text(&mut events, "event: end").await;
    assert!(events.collect().await.unwrap().to_bytes().is_empty());
    let (status, page) = viewer.get("/").await;
    assert!(status == StatusCode::UNAUTHORIZED && page.contains("Your session has ended"), "{page}");
    server.shutdown().await;
}

#[tokio::test]
async fn the_scale_confirmation_shows_the_current_replica_count() {
    let (server, admin) = cluster().await;
    for (replicas, text) in
        [(3, "The service currently has 1 replica."), (1, "The service already has this number of replicas.")]
    {
        let (_, page) = admin.get(&format!("/actions/scale?target=shop%2Fweb&replicas={replicas}")).await;
        assert!(page.contains(text), "{page}");
    }
    server.shutdown().await;
}

#[tokio::test]
async fn a_preview_is_labeled_and_shows_when_it_will_be_deleted() {
    let server = Server::cluster().await;
    let meta = jaco_types::ClusterMeta { feature_level: 7, ..jaco_testkit::cluster_meta() };
    server.write(|transaction| _ = transaction.put(meta));
    server.apply(JACO, COMPOSE).await.unwrap();
    let local = Browser(Client::connect(jaco_client::Endpoint::Socket(server.path.clone())).await.unwrap());
    let jaco_yaml = JACO.replace("shop\n", "shop--pr-1\n");
    let compose_yaml = COMPOSE.to_owned();
    let request = v1::ApplyRequest { jaco_yaml, compose_yaml, is_preview: true, ..Default::default() };
    server.deploy().apply(request).await.unwrap();
    assert_eq!(local.get("/").await.1.matches(">preview<").count(), 1);
    let (_, page) = local.get("/deployments/shop--pr-1").await;
    assert!(
        page.contains("a preview of shop. The preview and its data will be deleted")
            && !page.contains("/actions/scale"),
        "{page}"
    );
    server.shutdown().await;
}

#[tokio::test]
async fn aborting_an_earlier_revision_is_rejected() {
    let (server, admin) = cluster().await;
    let (status, page) = admin.post("abort", "target=shop%2Fweb&revision=1").await;
    assert!(status == StatusCode::CONFLICT && page.contains("revision 2 became active"), "{page}");
    server.shutdown().await;
}

/// Returns a cluster where `shop` has the services `api` and `web`, and a browser on its control socket.
async fn with_replicas(states: &[(&str, ReplicaRole, ReplicaState)]) -> (Server, Browser) {
    let server = Server::cluster().await;
    server.apply("deployment: shop\n", "services: {api: {image: 'a:1'}, web: {image: 'w:1'}}").await.unwrap();
    let view = server.store.view();
    let (revision, node) = (view.list().last().unwrap(), view.list().next().unwrap());
    for (service, role, state) in states {
        let index = u32::from(*role == ReplicaRole::Spare);
        let desired = ReplicaDesired { role: *role, ..jaco_testkit::replica_desired(revision, service, index, node) };
        server.write(|transaction| _ = transaction.put(jaco_testkit::replica_observed(&desired, *state)).put(desired));
    }
    let local = Browser(Client::connect(jaco_client::Endpoint::Socket(server.path.clone())).await.unwrap());
    (server, local)
}

#[tokio::test]
async fn a_standby_replica_is_listed_but_not_counted_as_desired() {
    let running = |service, role| (service, role, ReplicaState::Running);
    let replicas = [
        running("api", ReplicaRole::Current),
        running("web", ReplicaRole::Current),
        running("web", ReplicaRole::Spare),
    ];
    let (server, local) = with_replicas(&replicas).await;
    let (_, page) = local.get("/deployments/shop").await;
    assert!(page.contains("2 of 2 replicas") && page.contains("shop-web-1"), "{page}");
    assert!(local.get("/nodes").await.1.contains("3 of 3"));
    server.shutdown().await;
}

#[tokio::test]
async fn a_service_that_fails_comes_first() {
    for (state, expected) in [(ReplicaState::Running, "api"), (ReplicaState::Failed, "web")] {
        let (server, local) = with_replicas(&[("web", ReplicaRole::Current, state)]).await;
        let (_, page) = local.get("/deployments/shop").await;
        assert!(page.split("<h3>").nth(1).unwrap().starts_with(expected), "{page}");
        server.shutdown().await;
    }
}

#[tokio::test]
async fn a_live_page_shows_a_notice_while_its_node_has_no_quorum() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    let local = Browser(Client::connect(jaco_client::Endpoint::Socket(server.path.clone())).await.unwrap());
    let mut pages = [local.events("/").await, local.events("/logs").await];
    let no_notice = r#"<div id="majority" role="status"></div>"#;
    for (since_quorum_ms, text) in [(0, no_notice), (9000, "cannot reach a quorum"), (0, no_notice)] {
        server.fake.since_quorum_ms.store(since_quorum_ms, std::sync::atomic::Ordering::Relaxed);
        for events in &mut pages {
            await_text(events, text).await;
        }
    }
    drop(pages);
    assert!(!local.get("/nodes").await.1.contains(">unknown<"));
    server.fake.since_quorum_ms.store(9000, std::sync::atomic::Ordering::Relaxed);
    assert!(local.get("/nodes").await.1.contains(">unknown<"));
    server.shutdown().await;
}

#[tokio::test]
async fn the_routes_page_shows_floating_ips_and_dns_records() {
    use jaco_types::{DnsName, Domain, FloatingIp};
    let (server, admin) = cluster().await;
    let (_, page) = admin.get("/routes").await;
    assert!(!page.contains("Floating IPs") && !page.contains("DNS records"), "{page}");
    let ip = FloatingIp::new([192, 0, 2, 100].into(), String::new(), String::new());
    let name = DnsName {
        name: Domain::new("www.shop.test").unwrap(),
        ttl: 60,
        addresses: ["192.0.2.77".parse().unwrap()].into(),
        foreign_addresses: Default::default(),
        failure: Some(MARKUP.to_owned()),
        is_paused: false,
    };
    server.store.write(|transaction| _ = transaction.put(ip).put(name)).unwrap();
    let (_, page) = admin.get("/routes").await;
    for text in ["Floating IPs", "192.0.2.100", "unassigned", "DNS records", "www.shop.test", "192.0.2.77", "&lt;img"] {
        assert!(page.contains(text), "no {text:?} in {page}");
    }
    assert!(!page.contains("<img src=x"), "{page}");
    server.shutdown().await;
}

#[tokio::test]
async fn a_deployments_page_shows_the_state_and_free_space_of_a_replicated_volume() {
    use jaco_types::{NodeId, Pair, ReplicatedVolume, VolumeCopy};
    let (server, admin) = cluster().await;
    assert!(!admin.get("/deployments/shop").await.1.contains("Replicated volumes"));
    let copy = VolumeCopy::new("jaco_shop_db".into(), NodeId(1), "shop".parse().unwrap(), "db".into());
    let record = ReplicatedVolume::new(0, &copy, 1 << 30, Pair::new(copy.node, ReplicatedVolume::NO_NODE));
    server.store.write(|transaction| _ = transaction.put(record)).unwrap();
    let wait = v1::replicated_copy_status::Wait::Serving.into();
    let status = v1::ReplicatedCopyStatus { wait, free_bytes: Some(700 << 20), ..Default::default() };
    server.fake.health_data.lock().unwrap().replicated_copies.insert(0, status);
    let (_, page) = admin.get("/deployments/shop").await;
    let section = page.split_once("Replicated volumes").unwrap().1;
    for text in ["shop/db", "node-a", "degraded", "734.0MB"] {
        assert!(section.contains(text), "no {text:?} in {section}");
    }
    server.shutdown().await;
}
