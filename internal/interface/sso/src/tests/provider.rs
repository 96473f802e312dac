//! Provides an identity provider on loopback, and a cluster that trusts it as `corp` (people) and `ci`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use jaco_controlplane::{Encryption, first_data_key};
use jaco_identity::{Authority, EncryptionSecretKey, OperatorToken, RecoveryKey};
use jaco_proto::v1;
use jaco_state::{Clock, Store};
use jaco_testkit::{TestStore, cluster_meta, cluster_store};
use jaco_types::{ClusterMeta, NodeId, Requester, SsoProvider, Token, UserError};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::{Parts, Sso};

pub(super) struct Key {
    pub(super) id: &'static str,
    key: EncodingKey,
}

impl Key {
    pub(super) fn new(id: &'static str) -> Key {
        let pair = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &ring::rand::SystemRandom::new());
        Key { id, key: EncodingKey::from_ec_der(pair.unwrap().as_ref()) }
    }

    pub(super) fn public(&self) -> Jwk {
        let mut key = Jwk::from_encoding_key(&self.key, Algorithm::ES256).unwrap();
        key.common.key_id = Some(self.id.to_owned());
        key
    }

    pub(super) fn sign(&self, claims: &Value) -> String {
        let mut header = Header::new(Algorithm::ES256);
        header.kid = Some(self.id.to_owned());
        jsonwebtoken::encode(&header, claims, &self.key).unwrap()
    }
}

/// What the provider serves, and the requests that it has received.
#[derive(Default)]
pub(super) struct Served {
    pub(super) keys: Vec<Jwk>,
    pub(super) id_token: String,
    pub(super) userinfo: Value,
    pub(super) is_down: bool,
    pub(super) requests: Vec<String>,
}

async fn respond(mut stream: TcpStream, issuer: &str, served: &Mutex<Served>) {
    let mut request = String::new();
    let is_complete = |request: &str| {
        let Some((head, body)) = request.split_once("\r\n\r\n") else { return false };
        let length = head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        body.len() >= length.unwrap_or(0)
    };
    while !is_complete(&request) {
        let mut buffer = [0; 1024];
        let count = stream.read(&mut buffer).await.unwrap();
        request += str::from_utf8(&buffer[..count]).unwrap();
    }
    let response = {
        let mut served = served.lock().unwrap();
        let body = match request.split(' ').nth(1).unwrap() {
            "/keys" => json!({"keys": served.keys}),
            "/token" => json!({"id_token": served.id_token, "access_token": "access"}),
            "/userinfo" => served.userinfo.clone(),
            _ => json!({
                "issuer": issuer,
                "jwks_uri": format!("{issuer}/keys"),
                "authorization_endpoint": format!("{issuer}/authorize"),
                "token_endpoint": format!("{issuer}/token"),
                "userinfo_endpoint": format!("{issuer}/userinfo"),
            }),
        };
        served.requests.push(request);
        let (status, body) = (if served.is_down { 503 } else { 200 }, body.to_string());
        format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    };
    stream.write_all(response.as_bytes()).await.unwrap();
}

pub(super) struct Rig {
    pub(super) cluster: TestStore,
    pub(super) sso: Sso,
    pub(super) issuer: String,
    pub(super) key: Key,
    pub(super) served: Arc<Mutex<Served>>,
    _server: JoinSet<()>,
}

pub(super) fn rule(claims: &[(&str, &str)], role: v1::Role, deployments: &[&str]) -> v1::SsoRule {
    v1::SsoRule {
        claims: claims.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
        role: role.into(),
        allows_privileged: false,
        deployments: deployments.iter().map(|name| (*name).to_owned()).collect(),
    }
}

impl Rig {
    /// The group `ops` may administer, and `main` of repository 7 may deploy `shop`.
    pub(super) async fn new() -> Rig {
        let (cluster, secret) = (cluster_store(&["a"]), EncryptionSecretKey::generate().unwrap());
        let meta = ClusterMeta { feature_level: ClusterMeta::DELIVERY_LEVEL, ..cluster_meta() };
        let (authority, recovery) =
            (Authority::generate(&meta.cluster_id, 1).unwrap(), RecoveryKey::generate().unwrap());
        let (data_key, _) = first_data_key(&meta, &authority, NodeId(1), &secret.public(), &recovery.public()).unwrap();
        let written = cluster.write(|transaction| {
            transaction.put(meta).put(data_key);
        });
        written.unwrap();
        cluster.clock.advance(Duration::from_hours(100));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (issuer, key) = (format!("http://{}", listener.local_addr().unwrap()), Key::new("first"));
        let served = Arc::new(Mutex::new(Served { keys: vec![key.public()], ..Served::default() }));
        let (own_issuer, own_served) = (issuer.clone(), served.clone());
        let server = JoinSet::from_iter([async move {
            while let Ok((stream, _)) = listener.accept().await {
                respond(stream, &own_issuer, &own_served).await;
            }
        }]);
        let (store, clock, encryption) =
            (cluster.store.clone(), cluster.clock.clone(), Encryption::new(NodeId(1), secret));
        let sso = Sso::new(Parts { store, encryption, clock, proxies: Default::default() });
        let rig = Rig { cluster, sso, issuer, key, served, _server: server };
        rig.add("corp", "jaco").await.unwrap();
        rig.add("ci", "").await.unwrap();
        rig.allow("corp", rule(&[("groups", "ops")], v1::Role::Admin, &[])).await.unwrap();
        rig.allow("ci", rule(&[("repository_id", "7"), ("ref", "main")], v1::Role::Deployer, &["shop"])).await.unwrap();
        rig
    }

    pub(super) async fn add(&self, name: &str, client_id: &str) -> Result<v1::SsoProvider, UserError> {
        let (name, issuer, client_id) = (name.into(), self.issuer.clone(), client_id.into());
        let request =
            v1::AddSsoProviderRequest { name, issuer, client_id, client_secret: "a b".into(), ..Default::default() };
        self.sso.add(&request, "local", None).await
    }

    pub(super) async fn allow(&self, provider: &str, rule: v1::SsoRule) -> Result<v1::SsoProvider, UserError> {
        let request = v1::SsoAllowRequest { provider: provider.into(), rule: Some(rule), request_id: None };
        self.sso.allow(&request, &Requester::local(), None).await
    }

    pub(super) fn provider(&self, name: &str) -> SsoProvider {
        self.cluster.view().get::<SsoProvider>(name).unwrap().clone()
    }

    pub(super) fn now(&self) -> u64 {
        self.cluster.clock.now_ms() / 1000
    }

    fn claims(&self, mut claims: Value, changes: &Value) -> Value {
        let unique = OperatorToken::generate().unwrap().hash().to_string();
        let common = json!({"iss": self.issuer, "iat": self.now(), "exp": self.now() + 300, "jti": unique});
        let object = claims.as_object_mut().unwrap();
        object.extend([&common, changes].into_iter().flat_map(|more| more.as_object().unwrap().clone()));
        object.retain(|_, value| !value.is_null());
        claims
    }

    /// Returns the claims of a job that may deploy, with these changes. `null` removes a claim.
    pub(super) fn job(&self, changes: &Value) -> Value {
        let audience = self.provider("ci").audience;
        self.claims(
            json!({"aud": audience, "sub": "job", "repository": "acme/shop", "repository_id": "7", "ref": "main"}),
            changes,
        )
    }

    pub(super) async fn exchange(&self, id_token: &str) -> Result<Token, UserError> {
        let token_hash = OperatorToken::generate().unwrap().hash().to_string();
        let request = v1::SsoLoginRequest { id_token: id_token.into(), token_hash, ..Default::default() };
        self.sso.log_in(&request, None, "192.0.2.1").await
    }

    /// Plays the browser of an admin, with these changes to the claims. Returns the request that completes the login.
    pub(super) fn authorize(&self, changes: &Value) -> v1::SsoLoginRequest {
        let verifier = OperatorToken::generate().unwrap();
        let url = crate::authorization_url(&self.provider("corp"), &verifier.hash().to_string(), "http://x").unwrap();
        let url = url::Url::parse(&url).unwrap();
        let field = |name: &str| url.query_pairs().find(|(key, _)| key == name).unwrap().1.into_owned();
        let claims = json!({
            "aud": "jaco", "sub": "u1", "nonce": field("nonce"), "groups": ["staff", "ops"],
            "email": "ada@example.org", "email_verified": true,
        });
        self.served.lock().unwrap().id_token = self.key.sign(&self.claims(claims, changes));
        v1::SsoLoginRequest {
            callback_query: format!("code=c1&state={}", field("state")),
            verifier: verifier.reveal().to_string(),
            token_hash: OperatorToken::generate().unwrap().hash().to_string(),
            ..Default::default()
        }
    }

    pub(super) async fn log_in(&self, request: &v1::SsoLoginRequest) -> Result<Token, UserError> {
        self.sso.log_in(request, None, "192.0.2.1").await
    }
}
