//! Tests which calls each role may make, over every transport.

use super::table::table;
use super::*;
use crate::access::calls::{CALLS, Rule, STREAMS, rule};

#[test]
fn every_call_has_a_rule_and_a_row_in_this_table() {
    let rows = table();
    let mut calls: Vec<&str> = jaco_proto::CALLS.iter().map(|(path, _)| *path).collect();
    calls.sort_unstable();
    assert_eq!(CALLS.iter().map(|(path, ..)| *path).collect::<Vec<_>>(), calls, "the table of rules, in order");
    assert_eq!(rows.keys().map(String::as_str).collect::<Vec<_>>(), calls, "the table of this test");
    let mut streams: Vec<&str> = jaco_proto::CALLS
        .iter()
        .filter(|(path, streams)| *streams && rule(path) != Some(Rule::Nobody))
        .map(|(path, _)| *path)
        .collect();
    streams.sort_unstable();
    assert_eq!(STREAMS, streams, "what is judged again while it goes on");
}

#[test]
fn each_caller_may_make_only_the_calls_of_its_column() {
    let (store, tokens) = cluster();
    let authorizer = authorizer(&store);
    let mut wrong = Vec::new();
    for (path, columns) in table() {
        let mut check = |column: &str, how: &str, request: http::Request<()>| {
            let rejected = rejection(&authorizer, &request);
            if rejected.is_none() != columns[column] {
                wrong.push(format!("{path} by {column} ({how}): {rejected:?}"));
            }
            rejected
        };
        check("socket", "socket", over_socket(&path));
        for role in Role::ALL {
            let column = role.as_str();
            check(column, "bearer", over_tls(&path, RemoteIdentity::None, Some(&tokens[role])));
            check(column, "certificate", over_tls(&path, operator(column, KEY, u64::MAX), None));
            // If a token is present, the connection's certificate is ignored.
            check(column, "bearer over a node's connection", over_tls(&path, node(1, KEY, false), Some(&tokens[role])));
        }
        check("node", "certificate", over_tls(&path, node(7, KEY, false), None));
        let rejected = check("stranger", "nothing", over_tls(&path, RemoteIdentity::None, None));
        let denied = [ErrorCode::TokenInvalid, ErrorCode::PermissionDenied];
        assert!(rejected.is_none_or(|code| denied.contains(&code)), "{path}: {rejected:?}");
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn without_a_cluster_operators_are_served_on_the_socket_only() {
    let store = empty_store();
    let authorizer = authorizer(&store);
    let path = "/jaco.v1.Deploy/Status";
    let token = OperatorToken::generate().unwrap();
    let uninitialized = Some(ErrorCode::ClusterUninitialized);
    assert_eq!(rejection(&authorizer, &over_tls(path, RemoteIdentity::None, Some(&token))), uninitialized);
    assert_eq!(rejection(&authorizer, &over_tls(path, operator("admin", KEY, u64::MAX), None)), uninitialized);
    assert_eq!(rejection(&authorizer, &over_socket("/jaco.v1.Cluster/Init")), None);
    assert_eq!(rejection(&authorizer, &over_tls("/jaco.v1.Cluster/Status", RemoteIdentity::None, None)), None);
}

#[test]
fn an_unknown_call_is_reported_as_a_version_mismatch() {
    let (store, _) = cluster();
    let authorizer = authorizer(&store);
    for path in ["/jaco.v1.Deploy/Nothing", "/", "/jaco.v2.Deploy/Status", "/jaco.v1.Deploy/Status/"] {
        assert_eq!(rejection(&authorizer, &over_socket(path)), Some(ErrorCode::VersionIncompatible), "{path}");
    }
}
