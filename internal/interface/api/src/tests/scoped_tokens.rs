//! Tests how scoped tokens are issued, and provides a cluster in which `shop` is within the token's scope and `blog` is
//! not.

mod calls;
mod files;
mod previews;
mod specs;

use jaco_client::{Client, Deadline, RemoteOptions, secrets};
use jaco_types::{ClusterMeta, Role, Token};

use super::tls_server::{TlsServer, connect};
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
struct Fixture {
    server: TlsServer,
    root: Client,
    ci: Client,
    token: secrets::OperatorToken,
}

impl Fixture {
    async fn start() -> Fixture {
        let server = TlsServer::cluster().await;
        server.fake.tags.lock().unwrap().insert("a:1".into(), "sha256:aa".into());
        let root = server.client(&server.operator("root", Role::Admin)).await;
        let (request, token) = issue("ci", v1::Role::Deployer, &["shop"]);
        root.token_issue(request, soon()).await.unwrap();
        Fixture { ci: server.client(&token).await, server, root, token }
    }

    fn write(&self, fill: impl FnOnce(&mut Transaction)) {
        self.server.store.write(fill).unwrap();
    }

    /// Creates an external network and a cluster secret with this name.
    async fn share(&self, name: &str) {
        let network = v1::ChangeNetworkRequest { name: name.into(), ..Default::default() };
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
async fn the_scope_is_listed_and_audited_and_also_applies_to_a_certificate() {
    let Fixture { server, root, ci, .. } = Fixture::start().await;
    let own = ci.own_token(v1::GetOwnTokenRequest {}, soon()).await.unwrap();
    assert_eq!((own.role(), &own.deployments), (v1::Role::Deployer, &vec!["shop".to_owned()]));
    let listed = root.token_list(v1::ListTokensRequest {}, soon()).await.unwrap().tokens;
    assert!(listed[0] == own && listed[1].deployments.is_empty(), "{listed:?}");

    let pending = secrets::PendingCertificate::new().unwrap();
    let (request, _) = issue("ann", v1::Role::Viewer, &["shop", "docs"]);
    let request = v1::IssueTokenRequest { certificate_request: pending.request(), ..request };
    let issued = root.token_issue(request, soon()).await.unwrap();
    let (certificate, key) = (server.dir.path().join("client.crt"), server.dir.path().join("client.key"));
    std::fs::write(&certificate, issued.certificate).unwrap();
    std::fs::write(&key, pending.key_pem()).unwrap();
    let ann = connect(RemoteOptions { certificate: Some((certificate, key)), ..server.remote() });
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
    server.shutdown().await;
}

#[tokio::test]
async fn no_token_is_issued_with_a_scope_that_cannot_be_enforced() {
    let server = TlsServer::cluster().await;
    let root = server.client(&server.operator_with("root", jaco_types::Permissions::ALL)).await;
    let request = |role, deployments| issue("ci", role, deployments).0;
    for wrong in [
        request(v1::Role::Admin, &["shop"]),
        v1::IssueTokenRequest { allows_privileged: true, ..request(v1::Role::Deployer, &["shop"]) },
        request(v1::Role::Deployer, &[]),
        request(v1::Role::Deployer, &["shop*"]),
        // The request as seen by a daemon that does not support scoped tokens.
        v1::IssueTokenRequest { limit: None, ..request(v1::Role::Deployer, &["shop"]) },
    ] {
        let error = root.token_issue(wrong.clone(), soon()).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::ValidationFailed, "{wrong:?}");
    }
    let meta = server.store.view().cluster().unwrap().clone();
    let mixed = ClusterMeta { feature_level: ClusterMeta::SCOPED_TOKENS_LEVEL - 1, ..meta };
    server.store.write(|transaction| _ = transaction.put(mixed)).unwrap();
    let error = root.token_issue(request(v1::Role::Deployer, &["shop"]), soon()).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::VersionIncompatible);
    assert!(server.store.view().get::<Token>("ci").is_none());
    server.shutdown().await;
}

#[tokio::test]
async fn a_scoped_token_learns_only_that_another_projects_volume_name_is_in_use() {
    let Fixture { server, root, ci, .. } = Fixture::start().await;
    let name = "shop-pg".into();
    let key = "pg".into();
    let foreign = v1::ComposeVolume { project: "blog".into(), name, key, ..Default::default() };
    server.fake.compose_volumes.lock().unwrap().push(foreign);
    let shop =
        project("shop", ["volumes: ['data:/data', 'logs:/logs']", "volumes: {data: {name: shop-pg}, logs: }", ""]);
    let copy = v1::ApplyRequest { compose_data: v1::ComposeData::Copy.into(), dry_run: true, ..shop.clone() };
    for request in [shop, copy.clone()] {
        let error = ci.apply(request, soon()).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::PermissionDenied);
        assert!(error.message.contains("shop-pg, because that name is already in use"), "{error}");
        assert!(!error.message.contains("blog") && !error.message.contains("node-a"), "{error}");
    }
    let admin_error = root.apply(copy.clone(), soon()).await.unwrap_err();
    assert!(admin_error.message.contains("shop-pg on node-a in project blog"), "{admin_error}");

    let response = root.apply(v1::ApplyRequest { compose_project: "blog".into(), ..copy }, soon()).await.unwrap();
    let names_the_rest = |remark: &v1::Remark| remark.message.contains("start empty: logs.");
    assert!(response.remarks.iter().any(names_the_rest), "{:?}", response.remarks);
    server.shutdown().await;
}

#[tokio::test]
async fn compose_data_under_another_name_blocks_a_scoped_token_without_naming_it() {
    let Fixture { server, ci, .. } = Fixture::start().await;
    let project_name = "store".into();
    let name = "store_data".into();
    let key = "data".into();
    let other = v1::ComposeVolume { project: project_name, name, key, ..Default::default() };
    server.fake.compose_volumes.lock().unwrap().push(other);
    server.fake.compose_dirs.lock().unwrap().insert("/srv/store".into(), ["store".into()].into());
    let shop = project("shop", ["volumes: ['data:/data']", "volumes: {data: }", ""]);
    let by_name = v1::ApplyRequest { compose_project: "store".into(), is_compose_project_chosen: true, ..shop.clone() };
    let by_directory = v1::ApplyRequest { compose_folders: vec!["/srv/store".into()], ..shop.clone() };
    let copy = v1::ApplyRequest { compose_data: v1::ComposeData::Copy.into(), ..by_name.clone() };
    for request in [by_name.clone(), by_directory, copy] {
        let error = ci.apply(request, soon()).await.unwrap_err().message;
        assert!(error.contains("A scoped token cannot migrate that data"), "{error}");
        assert!(!error.contains("store") && !error.contains("node-a"), "{error}");
    }
    let by_key = ci.apply(v1::ApplyRequest { dry_run: true, ..shop }, soon()).await.unwrap();
    assert!(!format!("{by_key:?}").contains("store"), "{by_key:?}");
    ci.apply(v1::ApplyRequest { compose_data: v1::ComposeData::Leave.into(), ..by_name }, soon()).await.unwrap();
    server.shutdown().await;
}
