//! Tests how scoped tokens are issued, and provides a cluster in which `shop` is within the token's scope and `blog` is
//! not.

mod calls;
mod files;
mod previews;
mod specs;

use jaco_client::{Client, Deadline, RemoteChoice, secrets};
use jaco_types::{ClusterMeta, Role, Token};

use super::secured::{Secured, connect};
use super::*;

fn soon() -> Deadline {
    Deadline::after(Duration::from_secs(10))
}

fn issue(name: &str, role: v1::Role, deployments: &[&str]) -> (v1::IssueTokenRequest, secrets::OperatorToken) {
    let token = secrets::new_token().unwrap();
    let limit =
        v1::TokenLimit { role: role.into(), deployments: deployments.iter().map(ToString::to_string).collect() };
    let request = v1::IssueTokenRequest {
        identity: name.into(),
        token_hash: token.hash().to_string(),
        limit: Some(limit),
        ..Default::default()
    };
    (request, token)
}

/// A cluster with an admin, and a deployer that is scoped to `shop`.
struct Scene {
    server: Secured,
    root: Client,
    ci: Client,
    token: secrets::OperatorToken,
}

impl Scene {
    async fn start() -> Scene {
        let server = Secured::cluster().await;
        server.fake.tags.lock().unwrap().insert("a:1".into(), "sha256:aa".into());
        let root = server.client(&server.operator("root", Role::Admin)).await;
        let (request, token) = issue("ci", v1::Role::Deployer, &["shop"]);
        root.token_issue(request, soon()).await.unwrap();
        Scene { ci: server.client(&token).await, server, root, token }
    }

    fn write(&self, fill: impl FnOnce(&mut Transaction)) {
        self.server.store.write(fill).unwrap();
    }

    /// Creates an external network and a cluster secret with this name.
    async fn share(&self, name: &str) {
        let network = v1::ChangeNetworkRequest { name: name.into(), request_id: None };
        self.root.network_create(network, soon()).await.unwrap();
        let secret = v1::SetSecretRequest { name: name.into(), value: b"value".to_vec(), ..Default::default() };
        self.root.secret_set(secret, soon()).await.unwrap();
    }
}

/// Returns a deployment with the service `web`. The three strings are additional keys for the service, the compose file
/// and `jaco.yaml`.
fn project(name: &str, [service, top, jaco]: [&str; 3]) -> v1::ApplyRequest {
    let image = if service.contains("image:") { "" } else { "image: 'a:1', " };
    v1::ApplyRequest {
        jaco_yaml: format!("deployment: {name}\n{jaco}\n"),
        compose_yaml: format!("services:\n  web: {{{image}{service}}}\n{top}\n"),
        ..Default::default()
    }
}

fn routes(domain: &str, path: &str) -> String {
    format!("routes: [{{domain: '{domain}', path: '{path}', service: web, port: 80}}]")
}

#[tokio::test]
async fn the_limit_is_listed_and_audited_and_holds_for_a_certificate() {
    let Scene { server, root, ci, .. } = Scene::start().await;
    let own = ci.own_token(v1::GetOwnTokenRequest {}, soon()).await.unwrap();
    assert_eq!((own.role(), &own.deployments), (v1::Role::Deployer, &vec!["shop".to_owned()]));
    let listed = root.token_list(v1::ListTokensRequest {}, soon()).await.unwrap().tokens;
    assert!(listed[0] == own && listed[1].deployments.is_empty(), "{listed:?}");

    let pending = secrets::PendingCertificate::new().unwrap();
    let (request, _) = issue("ann", v1::Role::Viewer, &["shop", "docs"]);
    let request = v1::IssueTokenRequest { certificate_request: pending.request(), ..request };
    let issued = root.token_issue(request, soon()).await.unwrap();
    let (certificate, key) = (server.folder.path().join("client.crt"), server.folder.path().join("client.key"));
    std::fs::write(&certificate, issued.certificate).unwrap();
    std::fs::write(&key, pending.key_pem()).unwrap();
    let ann = connect(RemoteChoice { certificate: Some((certificate, key)), ..server.remote() });
    let ann = ann.await.unwrap();
    let history = async |name: &str| ann.history(v1::HistoryRequest { deployment: name.into() }, soon()).await;
    assert_eq!(history("docs").await.unwrap_err().code, ErrorCode::DeploymentNotFound);
    assert_eq!(history("blog").await.unwrap_err().code, ErrorCode::PermissionDenied);
    let applied = ann.apply(project("shop", [""; 3]), soon()).await;
    assert_eq!(applied.unwrap_err().code, ErrorCode::PermissionDenied, "the role still counts");

    root.token_revoke(v1::RevokeTokenRequest { identity: "ann".into(), request_id: None }, soon()).await.unwrap();
    let view = server.store.view();
    let events = view.audit().filter_map(|event| Some((&*event.event, &**event.payload.get("deployments")?)));
    let expected = [("token_issue", "shop"), ("token_issue", "docs,shop"), ("token_revoke", "docs,shop")];
    assert_eq!(Vec::from_iter(events), expected);
    server.end().await;
}

#[tokio::test]
async fn no_token_is_issued_whose_limit_would_not_hold() {
    let server = Secured::cluster().await;
    let root = server.client(&server.operator_with("root", jaco_types::Rights::ALL)).await;
    let request = |role, deployments| issue("ci", role, deployments).0;
    for wrong in [
        request(v1::Role::Admin, &["shop"]),
        v1::IssueTokenRequest { allows_privileged: true, ..request(v1::Role::Deployer, &["shop"]) },
        request(v1::Role::Deployer, &[]),
        request(v1::Role::Deployer, &["shop*"]),
        // The request as seen by a daemon that does not support scoped tokens.
        v1::IssueTokenRequest { limit: None, ..request(v1::Role::Deployer, &["shop"]) },
    ] {
        let refusal = root.token_issue(wrong.clone(), soon()).await.unwrap_err();
        assert_eq!(refusal.code, ErrorCode::ValidationFailed, "{wrong:?}");
    }
    let meta = server.store.view().cluster().unwrap().clone();
    let mixed = ClusterMeta { feature_level: ClusterMeta::LIMITED_TOKENS_LEVEL - 1, ..meta };
    server.store.write(|transaction| _ = transaction.put(mixed)).unwrap();
    let refusal = root.token_issue(request(v1::Role::Deployer, &["shop"]), soon()).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::VersionIncompatible);
    assert!(server.store.view().get::<Token>("ci").is_none());
    server.end().await;
}

#[tokio::test]
async fn of_the_volume_of_another_compose_project_only_an_admin_learns_more_than_that_its_name_is_taken() {
    let Scene { server, root, ci, .. } = Scene::start().await;
    let name = "shop-pg".into();
    let key = "pg".into();
    let foreign = v1::ComposeVolume { project: "blog".into(), name, key, ..Default::default() };
    server.fake.of_compose.lock().unwrap().push(foreign);
    let shop =
        project("shop", ["volumes: ['data:/data', 'logs:/logs']", "volumes: {data: {name: shop-pg}, logs: }", ""]);
    let copy = v1::ApplyRequest { compose_data: v1::ComposeData::Copy.into(), dry_run: true, ..shop.clone() };
    for request in [shop, copy.clone()] {
        let refusal = ci.apply(request, soon()).await.unwrap_err();
        assert_eq!(refusal.code, ErrorCode::PermissionDenied);
        assert!(refusal.message.contains("shop-pg, as that name is taken"), "{refusal}");
        assert!(!refusal.message.contains("blog") && !refusal.message.contains("node-a"), "{refusal}");
    }
    let question = root.apply(copy.clone(), soon()).await.unwrap_err();
    assert!(question.message.contains("shop-pg on node-a for the project blog"), "{question}");

    let answer = root.apply(v1::ApplyRequest { compose_project: "blog".into(), ..copy }, soon()).await.unwrap();
    let names_the_rest = |remark: &v1::Remark| remark.message.contains("start empty: logs.");
    assert!(answer.remarks.iter().any(names_the_rest), "{:?}", answer.remarks);
    server.end().await;
}

#[tokio::test]
async fn a_limited_token_does_not_start_empty_beside_a_compose_project_by_another_name_and_learns_no_more() {
    let Scene { server, ci, .. } = Scene::start().await;
    let project_name = "store".into();
    let name = "store_data".into();
    let key = "data".into();
    let other = v1::ComposeVolume { project: project_name, name, key, ..Default::default() };
    server.fake.of_compose.lock().unwrap().push(other);
    server.fake.compose_folders.lock().unwrap().insert("/srv/store".into(), ["store".into()].into());
    let shop = project("shop", ["volumes: ['data:/data']", "volumes: {data: }", ""]);
    let by_name = v1::ApplyRequest { compose_project: "store".into(), is_compose_project_chosen: true, ..shop.clone() };
    let by_folder = v1::ApplyRequest { compose_folders: vec!["/srv/store".into()], ..shop.clone() };
    let copy = v1::ApplyRequest { compose_data: v1::ComposeData::Copy.into(), ..by_name.clone() };
    for request in [by_name.clone(), by_folder, copy] {
        let refusal = ci.apply(request, soon()).await.unwrap_err().message;
        assert!(refusal.contains("Only an identity without a limit"), "{refusal}");
        assert!(!refusal.contains("store") && !refusal.contains("node-a"), "{refusal}");
    }
    let by_key = ci.apply(v1::ApplyRequest { dry_run: true, ..shop }, soon()).await.unwrap();
    assert!(!format!("{by_key:?}").contains("store"), "{by_key:?}");
    ci.apply(v1::ApplyRequest { compose_data: v1::ComposeData::Leave.into(), ..by_name }, soon()).await.unwrap();
    server.end().await;
}
