//! Tests the dashboard on its domain, as the ingress calls it.

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use jaco_client::{Body, Client, Deadline, secrets};
use jaco_types::{DashboardSite, Domain, Role};

use super::dashboard::await_text;
use super::tls_server::TlsServer;
use super::*;
use crate::Site;

struct Browser {
    site: Site,
    cookie: String,
}

fn enable_site(server: &TlsServer, serves_api: bool) -> Site {
    let site = DashboardSite { domain: Some(Domain::new("jaco.test").unwrap()), serves_api, ..Default::default() };
    server.store.write(|transaction| _ = transaction.put(site)).unwrap();
    Site::new(server.api.clone())
}

async fn link(client: &Client) -> Result<String, UserError> {
    let code = secrets::new_login_code().unwrap();
    client.issue_link(v1::IssueLinkRequest { code_hash: code.hash().to_string() }, Deadline::none()).await?;
    Ok(code.reveal())
}

impl Browser {
    fn new(site: &Site) -> Browser {
        Browser { site: site.clone(), cookie: String::new() }
    }

    async fn of(site: &Site, client: &Client) -> Browser {
        let mut browser = Browser::new(site);
        assert_eq!(browser.log_in(&link(client).await.unwrap()).await, StatusCode::SEE_OTHER);
        browser
    }

    async fn send(&self, request: http::request::Builder, body: &str) -> Response<Body> {
        let request = request.header("host", "jaco.test").header("cookie", &self.cookie);
        self.site.clone().reply(request.body(Bytes::from(body.to_owned())).unwrap(), [192, 0, 2, 1].into()).await
    }

    async fn post(&self, path: &str, form: &str) -> Response<Body> {
        self.send(Request::post(path).header("origin", "https://jaco.test"), form).await
    }

    async fn get(&self, address: &str) -> (u16, String) {
        let (head, body) = self.send(Request::get(address), "").await.into_parts();
        (head.status.as_u16(), String::from_utf8(body.collect().await.unwrap().to_bytes().into()).unwrap())
    }

    async fn log_in(&mut self, code: &str) -> StatusCode {
        let response = self.post("/login", &format!("code={code}")).await;
        if let Some(cookie) = response.headers().get("set-cookie") {
            let (cookie, attributes) = cookie.to_str().unwrap().split_once(';').unwrap();
            assert!(cookie.starts_with("__Host-") && attributes.ends_with("Secure; HttpOnly; SameSite=Strict"));
            self.cookie = cookie.to_owned();
        }
        response.status()
    }
}

#[tokio::test]
async fn a_link_logs_in_one_browser_on_any_node_with_its_identitys_permissions() {
    let server = TlsServer::cluster().await;
    let guest = server.client(&server.operator("guest", Role::Viewer)).await;
    assert!(link(&guest).await.unwrap_err().message.contains("dashboard_domain=NAME"));
    let mut browser = Browser::new(&enable_site(&server, false));
    let (status, page) = browser.get("//evil.test/nodes").await;
    assert!(status == 401 && page.contains("jaco ui --link") && page.contains(r#"href="/evil.test/nodes""#), "{page}");
    assert!(!page.contains("node-a"));
    let code = link(&guest).await.unwrap();
    assert_eq!(browser.log_in(&code).await, StatusCode::SEE_OTHER);
    assert_eq!(Browser::new(&browser.site).log_in(&code).await, StatusCode::UNAUTHORIZED);

    browser.site = Site::new(server.api.clone());
    let (status, page) = browser.get("/nodes").await;
    assert!(status == 200 && ["guest", "node-a", "Log out"].iter().all(|text| page.contains(text)), "{page}");
    assert_eq!(browser.post("/actions/drain", "target=node-a").await.status(), StatusCode::FORBIDDEN);
    assert_eq!(browser.get("/jaco.v1.Deploy/Status").await.0, 404);
    let view = server.store.view();
    let stored =
        format!("{:?}", (Vec::from_iter(view.list::<jaco_types::DashboardLogin>()), Vec::from_iter(view.audit())));
    assert!(stored.contains("192.0.2.1") && !stored.contains(browser.cookie.split_once('=').unwrap().1), "{stored}");
    server.shutdown().await;
}

#[tokio::test]
async fn revocation_ends_a_session_even_if_the_name_is_reissued() {
    let server = TlsServer::cluster().await;
    let site = enable_site(&server, false);
    let guest = server.client(&server.operator("guest", Role::Viewer)).await;
    let browser = Browser::of(&site, &guest).await;
    let unused = link(&guest).await.unwrap();
    let mut events = browser.send(Request::get("/").header("accept", "text/event-stream"), "").await.into_body();
    await_text(&mut events, "event: page").await;
    server.revoke("guest");
    await_text(&mut events, "event: end").await;
    assert_eq!(browser.get("/").await.0, 401);
    server.operator("guest", Role::Admin);
    assert_eq!(browser.get("/").await.0, 401);
    assert_eq!(Browser::new(&site).log_in(&unused).await, StatusCode::UNAUTHORIZED);
    server.shutdown().await;
}

#[tokio::test]
async fn a_browser_can_end_its_own_session_and_an_identity_all_its_sessions() {
    let server = TlsServer::cluster().await;
    let site = enable_site(&server, false);
    let guest = server.client(&server.operator("guest", Role::Viewer)).await;
    let other = Browser::of(&site, &server.client(&server.operator("other", Role::Viewer)).await).await;
    let (desk, phone) = (Browser::of(&site, &guest).await, Browser::of(&site, &guest).await);
    desk.post("/logout", "").await;
    assert_eq!((desk.get("/").await.0, phone.get("/").await.0), (401, 200));
    assert_eq!(guest.end_logins(v1::EndLoginsRequest {}, Deadline::none()).await.unwrap().ended, 1);
    assert_eq!((phone.get("/").await.0, other.get("/").await.0), (401, 200));
    server.shutdown().await;
}

#[tokio::test]
async fn the_http_api_has_its_own_setting_and_accepts_no_cookie() {
    let server = TlsServer::cluster().await;
    let token = server.operator("ci", Role::Admin);
    let browser = Browser::of(&enable_site(&server, false), &server.client(&token).await).await;
    let with_token = async |path| {
        let request = Request::get(path).header("authorization", format!("Bearer {}", *token.reveal()));
        Browser::new(&browser.site).send(request, "").await.status().as_u16()
    };
    assert_eq!((with_token("/api/v1/status").await, with_token("/").await), (404, 401));
    enable_site(&server, true);
    assert_eq!((with_token("/api/v1/status").await, with_token("/").await), (200, 401));
    assert_eq!(browser.get("/api/v1/status").await.0, 401);
    server.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn guessing_codes_is_limited() {
    let server = TlsServer::cluster().await;
    let mut browser = Browser::new(&enable_site(&server, false));
    for _ in 0..Limits::default().anonymous.burst {
        assert_eq!(browser.log_in("0000-0000-0000-0000").await, StatusCode::UNAUTHORIZED);
    }
    assert_eq!(browser.log_in("0000-0000-0000-0000").await, StatusCode::TOO_MANY_REQUESTS);
    server.shutdown().await;
}

#[tokio::test]
async fn a_temporary_token_and_its_browser_session_end_when_it_expires() {
    let server = TlsServer::cluster().await;
    let name = "sso:corp:ada@example.org:1a2b3c4d";
    let client = server.client(&server.operator(name, Role::Viewer)).await;
    let expire_at = |expires_at_ms| {
        let token =
            jaco_types::Token { expires_at_ms, ..server.store.view().get::<jaco_types::Token>(name).unwrap().clone() };
        server.store.write(|transaction| _ = transaction.put(token)).unwrap();
    };
    expire_at(Some(u64::MAX));
    let browser = Browser::of(&enable_site(&server, false), &client).await;
    assert!(browser.get("/").await.1.contains(name));
    expire_at(Some(1));
    assert_eq!(browser.get("/").await.0, 401);
    let error = client.own_token(v1::GetOwnTokenRequest {}, Deadline::none()).await.unwrap_err();
    assert!(error.code == ErrorCode::TokenInvalid && error.message.contains("jaco login"), "{error}");
    let admin = server.client(&server.operator("root", Role::Admin)).await;
    let chosen = v1::IssueTokenRequest { identity: name.into(), token_hash: "a".repeat(64), ..Default::default() };
    assert_eq!(admin.token_issue(chosen, Deadline::none()).await.unwrap_err().code, ErrorCode::ReservedIdentity);
    server.shutdown().await;
}

#[tokio::test]
async fn the_image_page_shows_a_moved_tag() {
    let server = TlsServer::cluster().await;
    let client = server.client(&server.operator("root", Role::Admin)).await;
    let browser = Browser::of(&enable_site(&server, false), &client).await;
    let publish = |digest: &str| server.fake.tags.lock().unwrap().insert("a:1".into(), digest.into());
    publish("sha256:a");
    let (jaco_yaml, compose_yaml) = ("deployment: shop".into(), "services: {web: {image: 'a:1'}}".into());
    client.apply(v1::ApplyRequest { jaco_yaml, compose_yaml, ..Default::default() }, Deadline::none()).await.unwrap();
    for (digest, state) in [("sha256:a", "in use"), ("sha256:b", "update available")] {
        publish(digest);
        let (status, page) = browser.get("/images").await;
        assert!(status == 200 && page.contains(state), "{page}");
    }
    server.shutdown().await;
}

#[tokio::test]
async fn commits_are_shown_as_text_and_an_unsigned_webhook_is_rejected() {
    let server = TlsServer::cluster().await;
    let guest = server.client(&server.operator("guest", Role::Viewer)).await;
    let browser = Browser::of(&enable_site(&server, false), &guest).await;
    let shop =
        jaco_testkit::deployed(jaco_testkit::deployment_spec("shop", [("web", jaco_testkit::service("a:1", 1))]));
    let run = jaco_types::GitRun { branch: "<i>".into(), ..jaco_testkit::git_run("shop", "<script>x") };
    server
        .store
        .write(|transaction| shop.put_into(transaction.put(jaco_testkit::git_source("shop")).put(run)))
        .unwrap();
    for path in ["/deployments/shop", "/deployments/shop/runs/1"] {
        let (status, page) = browser.get(path).await;
        assert!(status == 200 && page.contains("c0ffee12</a> &lt;script&gt;x") && !page.contains("<i>"), "{page}");
    }
    let listed = guest.git_list(v1::ListRequest {}, Deadline::none()).await.unwrap().sources.remove(0);
    assert_eq!((&*listed.webhook_url, &*listed.webhook_secret), ("https://jaco.test/hooks/git/shop", ""));
    assert_eq!(browser.send(Request::post("/hooks/git/blog"), "{}").await.status(), StatusCode::FORBIDDEN);
    server.shutdown().await;
}
