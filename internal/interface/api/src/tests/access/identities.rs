//! Tests authentication with tokens and certificates, and the error code for each kind of invalid credential.

use jaco_types::Tombstone;

use super::*;
use crate::caller::Caller;

#[test]
fn each_kind_of_invalid_token_has_its_error_code() {
    let (store, tokens) = cluster();
    let authorizer = authorizer(&store);
    let path = "/jaco.v1.Deploy/Status";
    let unknown = OperatorToken::generate().unwrap();
    assert_eq!(
        rejection(&authorizer, &over_tls(path, RemoteIdentity::None, Some(&unknown))),
        Some(ErrorCode::TokenInvalid)
    );
    for text in ["", "Bearer", "Bearer ", "Bearer xyz", "Basic YTpi", "bearer  00"] {
        let mut request = over_tls(path, operator("admin", KEY, u64::MAX), None);
        request.headers_mut().insert("authorization", text.parse().unwrap());
        assert_eq!(rejection(&authorizer, &request), Some(ErrorCode::TokenInvalid), "{text:?}");
    }
    let mut record = store.view().get::<Token>("viewer").unwrap().clone();
    record.revoked_at_ms = Some(5);
    store
        .write(|transaction| {
            transaction.put(record);
        })
        .unwrap();
    let by_token = over_tls(path, RemoteIdentity::None, Some(&tokens[&Role::Viewer]));
    assert_eq!(rejection(&authorizer, &by_token), Some(ErrorCode::TokenRevoked));
    let by_certificate = over_tls(path, operator("viewer", KEY, u64::MAX), None);
    assert_eq!(rejection(&authorizer, &by_certificate), Some(ErrorCode::TokenRevoked));
}

#[test]
fn each_kind_of_invalid_certificate_has_its_error_code() {
    let (store, _) = cluster();
    let authorizer = authorizer(&store);
    let path = "/jaco.v1.Deploy/Status";
    let rejected = |identity| rejection(&authorizer, &over_tls(path, identity, None));
    let now_ms = jaco_state::Clock::now_ms(&*store.clock);
    assert_eq!(rejected(operator("admin", KEY, now_ms)), None);
    assert_eq!(rejected(operator("admin", KEY, now_ms - 1)), Some(ErrorCode::TokenInvalid), "expired");
    assert_eq!(rejected(operator("nobody", KEY, u64::MAX)), Some(ErrorCode::TokenInvalid));
    assert_eq!(rejected(operator("admin", "bb", u64::MAX)), Some(ErrorCode::TokenRevoked), "of an issue before");
}

#[test]
fn an_expired_node_may_renew_its_certificate_and_a_removed_one_may_only_join_again() {
    let (store, _) = cluster();
    let authorizer = authorizer(&store);
    let renew = "/jaco.v1.Internal/SignNodeCert";
    let rejected = |path, identity| rejection(&authorizer, &over_tls(path, identity, None));
    assert_eq!(rejected(renew, node(7, KEY, true)), None);
    assert_eq!(rejected("/jaco.v1.Deploy/Status", node(7, KEY, true)), Some(ErrorCode::PermissionDenied));
    store
        .write(|transaction| {
            let mut member: Node = jaco_testkit::ready_node(8, "node-b").node;
            member.public_keys = vec![key(KEY)];
            let tombstone = Tombstone {
                node: NodeId(7),
                hostname: Hostname::new("gone").unwrap(),
                public_keys: vec![key(KEY)],
                removed_at_ms: 1,
            };
            transaction.put(member).put(tombstone);
        })
        .unwrap();
    assert_eq!(rejected(renew, node(7, KEY, false)), Some(ErrorCode::NodeRemoved));
    assert_eq!(rejected("/jaco.v1.Deploy/Status", node(7, KEY, false)), Some(ErrorCode::NodeRemoved));
    assert_eq!(rejected("/jaco.v1.Cluster/Join", node(7, KEY, false)), None, "it may join again");
    assert_eq!(rejected(renew, node(8, KEY, false)), None);
    assert_eq!(rejected(renew, node(8, "bb", false)), Some(ErrorCode::NodeUnknown), "another key removes nobody");
    assert_eq!(rejected(renew, node(9, KEY, false)), Some(ErrorCode::NodeUnknown), "a certificate alone is not enough");
}

#[test]
fn handlers_receive_the_identity_of_the_caller() {
    let (store, tokens) = cluster();
    let authorizer = authorizer(&store);
    let caller = |request| authorizer.authorize(&request).unwrap().caller;
    let Caller::Operator(local) = caller(over_socket("/jaco.v1.Deploy/Apply")) else { panic!("unknown") };
    assert!(&*local.name == "local" && local.local && local.allows_privileged);
    let by_token = over_tls("/jaco.v1.Deploy/Apply", RemoteIdentity::None, Some(&tokens[&Role::Deployer]));
    let Caller::Operator(deployer) = caller(by_token) else { panic!("unknown") };
    assert_eq!((&*deployer.name, deployer.role, deployer.local), ("deployer", Role::Deployer, false));
    assert!(!deployer.allows_privileged);
    assert_eq!(caller(over_tls("/jaco.v1.Cluster/Status", RemoteIdentity::None, None)), Caller::Anonymous);
}
