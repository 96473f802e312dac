//! Tests the authorizer. This file contains the cluster and request fixtures that the tests share.

mod identities;
mod quorum;
mod roles;
mod table;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use jaco_identity::{OperatorToken, RemoteIdentity};
use jaco_types::{Node, OperatorName, Role, Token};

use crate::access::authorizer::Authorizer;
use crate::caller::SocketClient;
use crate::connections::tls_listener::TlsClient;

use super::*;

const KEY: &str = "aa";

fn key(digits: &str) -> String {
    digits.repeat(32)
}

/// Returns a cluster with a token and a client certificate for each role, named after the role.
fn cluster() -> (TestStore, BTreeMap<Role, OperatorToken>) {
    let store = cluster_store(&["node-a"]);
    let mut tokens = BTreeMap::new();
    store
        .write(|transaction| {
            transaction.put(Node { public_keys: vec![key(KEY)], ..jaco_testkit::ready_node(7, "node-g").node });
            for role in Role::ALL {
                let token = OperatorToken::generate().unwrap();
                transaction.put(Token {
                    identity: OperatorName::new(role.as_str()).unwrap(),
                    hash: token.hash().to_string(),
                    role: *role,
                    allows_privileged: false,
                    deployments: Default::default(),
                    issued_at_ms: 1,
                    revoked_at_ms: None,
                    expires_at_ms: None,
                    certificate_keys: [key(KEY)].into(),
                });
                tokens.insert(*role, token);
            }
        })
        .unwrap();
    (store, tokens)
}

fn authorizer(store: &TestStore) -> Authorizer {
    Authorizer::with_clock(store.store.clone(), Arc::new(FakeDaemon::default()), store.clock.clone())
}

fn request(path: &str) -> http::Request<()> {
    http::Request::builder().uri(format!("http://jaco.internal{path}")).body(()).unwrap()
}

fn over_socket(path: &str) -> http::Request<()> {
    let mut request = request(path);
    request.extensions_mut().insert(SocketClient { has_credentials: true, over_limit: None });
    request
}

pub(super) fn over_tls(path: &str, identity: RemoteIdentity, bearer: Option<&OperatorToken>) -> http::Request<()> {
    let mut request = request(path);
    let address = IpAddr::V4(Ipv4Addr::LOCALHOST);
    request.extensions_mut().insert(TlsClient { identity: Arc::new(identity), address, usage: None });
    if let Some(token) = bearer {
        let value = format!("Bearer {}", token.reveal().as_str());
        request.headers_mut().insert("authorization", value.parse().unwrap());
    }
    request
}

fn operator(name: &str, digits: &str, not_after_ms: u64) -> RemoteIdentity {
    RemoteIdentity::Operator {
        identity: OperatorName::new(name).unwrap(),
        // The role in the certificate is ignored: only the record in the store counts.
        role: Role::Admin,
        public_key: key(digits).parse().unwrap(),
        serial: "01".to_owned(),
        not_after_ms,
    }
}

fn node(id: u64, digits: &str, expired: bool) -> RemoteIdentity {
    RemoteIdentity::Node {
        is_worker: false,
        node_id: NodeId(id),
        public_key: key(digits).parse().unwrap(),
        incarnation: jaco_testkit::INCARNATION,
        not_after_ms: u64::MAX,
        expired,
    }
}

/// Returns the error code of a rejected call, or `None` if the call is allowed.
fn rejection(authorizer: &Authorizer, request: &http::Request<()>) -> Option<ErrorCode> {
    authorizer.authorize(request).err().map(|status| from_status(&status).code)
}
