//! Tests which calls each role may make, over every transport.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use jaco_identity::{OperatorToken, RemoteIdentity};
use jaco_state::Leadership;
use jaco_types::{Node, OperatorName, Role, Token, Tombstone};

use crate::access::authorizer::Authorizer;
use crate::access::calls::{CALLS, Rule, STREAMS, rule};
use crate::caller::{Caller, SocketClient};
use crate::connections::tls_listener::TlsClient;

use super::*;

/// Who may make each call. `viewer`, `deployer` and `admin` hold for bearer tokens and for client certificates; `cut-off` is an admin's
/// token on a node without a leader. The role `sandbox` may do what a stranger may, `Sandboxes`, and `Tokens/GetOwn`.
const TABLE: &str = "
                        socket viewer deployer admin node stranger cut-off
Alerts/Add              yes    -      -        yes   -    -        -
Alerts/List             yes    yes    yes      yes   -    -        yes
Alerts/Remove           yes    -      -        yes   -    -        -
Alerts/Silence          yes    -      -        yes   -    -        -
Alerts/Test             yes    -      -        yes   -    -        -
Audit/Query             yes    yes    yes      yes   -    -        yes
Backups/Change          yes    -      -        yes   -    -        -
Backups/Init            yes    -      -        yes   -    -        -
Backups/List            yes    -      -        yes   -    -        -
Backups/Restore         yes    -      -        yes   -    -        -
Backups/Run             yes    -      -        yes   -    -        -
Backups/Status          yes    yes    yes      yes   -    -        yes
Blobs/Lacking           yes    -      yes      yes   -    -        -
Blobs/Replicate         yes    -      yes      yes   -    -        -
Blobs/Write             yes    -      yes      yes   -    -        -
Builds/Build            yes    -      yes      yes   -    -        -
Certificates/Add        yes    -      -        yes   -    -        -
Certificates/CreateAuthority yes    -      -        yes   -    -        -
Certificates/GetAuthority yes    yes    yes      yes   -    -        yes
Certificates/List       yes    yes    yes      yes   -    -        yes
Certificates/Remove     yes    -      -        yes   -    -        -
Certificates/Retry      yes    -      -        yes   -    -        -
Cluster/Backup          yes    -      -        yes   -    -        -
Cluster/GetUsage        yes    yes    yes      yes   -    -        yes
Cluster/Init            yes    -      -        -     -    -        -
Cluster/IssueJoinToken  yes    -      -        yes   -    -        -
Cluster/Join            yes    yes    yes      yes   yes  yes      yes
Cluster/NodeAcceptData  yes    -      -        yes   -    -        -
Cluster/NodeDrain       yes    -      -        yes   -    -        -
Cluster/NodeJoin        yes    -      -        -     -    -        -
Cluster/NodeList        yes    yes    yes      yes   -    -        yes
Cluster/NodeProgress    yes    yes    yes      yes   -    -        yes
Cluster/NodeRemove      yes    -      -        yes   -    -        -
Cluster/NodeReset       yes    -      -        -     -    -        -
Cluster/NodeUncordon    yes    -      -        yes   -    -        -
Cluster/Readdress       yes    -      -        -     -    -        -
Cluster/RotateCa        yes    -      -        yes   -    -        -
Cluster/RotateKey       yes    -      -        yes   -    -        -
Cluster/Status          yes    yes    yes      yes   yes  yes      yes
Cluster/WatchNodeProgress yes  yes    yes      yes   -    -        yes
Deploy/Apply            yes    -      yes      yes   -    -        -
Deploy/ChangeServices   yes    -      yes      yes   -    -        -
Deploy/Delete           yes    -      yes      yes   -    -        -
Deploy/Exec             yes    -      yes      yes   -    -        -
Deploy/GetDeployment    yes    yes    yes      yes   -    -        yes
Deploy/GetDeployments   yes    yes    yes      yes   -    -        yes
Deploy/GetReplicas      yes    yes    yes      yes   -    -        yes
Deploy/GetRoute         yes    yes    yes      yes   -    -        yes
Deploy/GetRoutes        yes    yes    yes      yes   -    -        yes
Deploy/History          yes    yes    yes      yes   -    -        yes
Deploy/Logs             yes    yes    yes      yes   -    -        -
Deploy/PurgeLogs        yes    -      -        yes   -    -        -
Deploy/Rollback         yes    -      yes      yes   -    -        -
Deploy/Status           yes    yes    yes      yes   -    -        yes
Deploy/WatchStatus      yes    yes    yes      yes   -    -        yes
Images/Export           yes    -      -        yes   -    -        -
Images/List             yes    yes    yes      yes   -    -        yes
Images/Prune            yes    -      -        yes   -    -        -
Images/Push             yes    -      yes      yes   -    -        -
Images/Remove           yes    -      yes      yes   -    -        -
Internal/Admit          -      -      -        -     -    -        -
Internal/BackupPart     -      -      -        -     -    -        -
Internal/Build          -      -      -        -     -    -        -
Internal/BuilderStatus  -      -      -        -     -    -        -
Internal/BuiltImage     -      -      -        -     -    -        -
Internal/CommandVolume  -      -      -        -     -    -        -
Internal/ComposeVolumes -      -      -        -     -    -        -
Internal/ConfirmNode    -      -      -        -     -    -        -
Internal/CopyLogs       -      -      -        -     -    -        -
Internal/Diagnose       -      -      -        -     -    -        -
Internal/Exec           -      -      -        -     -    -        -
Internal/FetchBlobs     -      -      -        -     -    -        -
Internal/KeepImage      -      -      -        -     -    -        -
Internal/ListImages     -      -      -        -     -    -        -
Internal/ListVolumes    -      -      -        -     -    -        -
Internal/Logs           -      -      -        -     -    -        -
Internal/MeasureUsage   -      -      -        -     -    -        -
Internal/NodeStatus     -      -      -        -     -    -        -
Internal/OfferSandbox   -      -      -        -     -    -        -
Internal/Peer           -      -      -        -     -    -        -
Internal/PeerStream     -      -      -        -     -    -        -
Internal/PruneImages    -      -      -        -     -    -        -
Internal/PurgeLogs      -      -      -        -     -    -        -
Internal/ReadBlob       -      -      -        -     -    -        -
Internal/ReadHistory    -      -      -        -     -    -        -
Internal/ReadImageBlob  -      -      -        -     -    -        -
Internal/ReadVitals     -      -      -        -     -    -        -
Internal/ReceiveVolume  -      -      -        -     -    -        -
Internal/Relocate       -      -      -        -     -    -        -
Internal/Replicas       -      -      -        -     -    -        -
Internal/RoutesApplied  -      -      -        -     -    -        -
Internal/RunBackupTask  -      -      -        -     -    -        -
Internal/SearchLogs     -      -      -        -     -    -        -
Internal/ServeRepository -      -      -        -     -    -        -
Internal/Session        -      -      -        -     -    -        -
Internal/SetLogLevel    -      -      -        -     -    -        -
Internal/SignNodeCert   -      -      -        -     yes  -        -
Internal/TryConnection  -      -      -        -     -    -        -
Internal/Withdraw       -      -      -        -     -    -        -
Monitoring/GetUsageHistory yes    yes    yes      yes   -    -        yes
Networks/CheckMesh      yes    -      -        yes   -    -        -
Networks/Create         yes    -      -        yes   -    -        -
Networks/ExplainConnection yes    -      yes      yes   -    -        -
Networks/List           yes    yes    yes      yes   -    -        yes
Networks/Remove         yes    -      -        yes   -    -        -
Node/Diagnose           yes    -      -        yes   -    -        -
Node/SetLogLevel        yes    -      -        yes   -    -        -
Node/Status             yes    yes    yes      yes   -    -        yes
NodeLabels/Change       yes    -      -        yes   -    -        -
NodeLabels/Get          yes    yes    yes      yes   -    -        yes
Registry/List           yes    yes    yes      yes   -    -        yes
Registry/Login          yes    -      -        yes   -    -        -
Registry/Logout         yes    -      -        yes   -    -        -
Sandboxes/Create        yes    -      yes      yes   -    -        -
Sandboxes/Exec          yes    -      yes      yes   -    -        -
Sandboxes/Extend        yes    -      yes      yes   -    -        -
Sandboxes/Get           yes    -      yes      yes   -    -        -
Sandboxes/List          yes    yes    yes      yes   -    -        yes
Sandboxes/Logs          yes    yes    yes      yes   -    -        -
Sandboxes/Remove        yes    -      yes      yes   -    -        -
Sandboxes/Stop          yes    -      yes      yes   -    -        -
Scheduler/CommandRollout yes   -      yes      yes   -    -        -
Scheduler/Cordon        yes    -      -        yes   -    -        -
Scheduler/Explain       yes    yes    yes      yes   -    -        yes
Scheduler/RunJob        yes    -      yes      yes   -    -        -
Secrets/List            yes    yes    yes      yes   -    -        yes
Secrets/Remove          yes    -      yes      yes   -    -        -
Secrets/Set             yes    -      yes      yes   -    -        -
Settings/Get            yes    yes    yes      yes   -    -        yes
Settings/Set            yes    -      -        yes   -    -        -
Tokens/EndLogins        yes    yes    yes      yes   -    -        -
Tokens/GetOwn           yes    yes    yes      yes   -    -        yes
Tokens/Issue            yes    -      -        yes   -    -        -
Tokens/IssueLink        yes    yes    yes      yes   -    -        -
Tokens/List             yes    -      -        yes   -    -        -
Tokens/Revoke           yes    -      -        yes   -    -        -
Upgrades/Begin          yes    -      -        -     -    -        -
Upgrades/Finish         yes    -      -        -     -    -        -
Upgrades/Get            yes    -      -        yes   -    -        -
Upgrades/Request        yes    -      -        yes   -    -        -
Volumes/Backup          yes    -      -        yes   -    -        -
Volumes/BackupFrozen    yes    -      -        yes   -    -        -
Volumes/Choose          yes    -      -        yes   -    -        -
Volumes/CopyFromCompose yes    -      -        yes   -    -        -
Volumes/List            yes    yes    yes      yes   -    -        yes
Volumes/Move            yes    -      -        yes   -    -        -
Volumes/Remove          yes    -      -        yes   -    -        -
Volumes/Restore         yes    -      -        yes   -    -        -
Watch/Subscribe         yes    yes    yes      yes   -    -        yes
";

/// By call, by column: whether it is allowed.
fn table() -> BTreeMap<String, BTreeMap<&'static str, bool>> {
    let mut lines =
        TABLE.lines().filter(|line| !line.is_empty()).map(|line| line.split_whitespace().collect::<Vec<_>>());
    let columns = lines.next().unwrap();
    lines
        .map(|row| {
            assert_eq!(row.len(), columns.len() + 1, "{row:?}");
            let mut cells =
                BTreeMap::from_iter(columns.iter().copied().zip(row[1..].iter().map(|cell| *cell == "yes")));
            cells.insert("sandbox", cells["stranger"] || row[0].starts_with("Sandboxes/") || row[0] == "Tokens/GetOwn");
            (format!("/jaco.v1.{}", row[0]), cells)
        })
        .collect()
}

const KEY: &str = "aa";

fn key(digits: &str) -> String {
    digits.repeat(32)
}

/// A cluster with a token and a client certificate for each role, named after the role.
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
        node_id: NodeId(id),
        public_key: key(digits).parse().unwrap(),
        incarnation: jaco_testkit::INCARNATION,
        not_after_ms: u64::MAX,
        expired,
    }
}

/// The code of a refusal, `None` when the call may go on.
fn refusal(authorizer: &Authorizer, request: &http::Request<()>) -> Option<ErrorCode> {
    authorizer.authorize(request).err().map(|status| from_status(&status).code)
}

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
            let refused = refusal(&authorizer, &request);
            if refused.is_none() != columns[column] {
                wrong.push(format!("{path} by {column} ({how}): {refused:?}"));
            }
            refused
        };
        check("socket", "socket", over_socket(&path));
        for role in Role::ALL {
            let column = role.as_str();
            check(column, "bearer", over_tls(&path, RemoteIdentity::None, Some(&tokens[role])));
            check(column, "certificate", over_tls(&path, operator(column, KEY, u64::MAX), None));
            // With a token, the certificate of the connection makes no difference.
            check(column, "bearer over a node's connection", over_tls(&path, node(1, KEY, false), Some(&tokens[role])));
        }
        check("node", "certificate", over_tls(&path, node(7, KEY, false), None));
        let refused = check("stranger", "nothing", over_tls(&path, RemoteIdentity::None, None));
        let denied = [ErrorCode::TokenInvalid, ErrorCode::PermissionDenied];
        assert!(refused.is_none_or(|code| denied.contains(&code)), "{path}: {refused:?}");
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_node_without_a_leader_answers_operators_reads_only() {
    let (store, tokens) = cluster();
    store.set_leadership(Leadership::Follower { leader: None });
    let authorizer = authorizer(&store);
    for (path, columns) in table() {
        let by_token = refusal(&authorizer, &over_tls(&path, RemoteIdentity::None, Some(&tokens[&Role::Admin])));
        assert_eq!(by_token.is_none(), columns["cut-off"], "{path}: {by_token:?}");
        let by_certificate = refusal(&authorizer, &over_tls(&path, operator("admin", KEY, u64::MAX), None));
        assert_eq!(by_certificate, by_token, "{path}");
        if columns["admin"] && !columns["cut-off"] {
            assert_eq!(by_token, Some(ErrorCode::NoLeader), "{path}");
        }
        assert_eq!(refusal(&authorizer, &over_socket(&path)).is_none(), columns["socket"], "{path} by the socket");
    }
    store.set_leadership(Leadership::Follower { leader: Some(NodeId(9)) });
    let path = "/jaco.v1.Deploy/Apply";
    assert_eq!(refusal(&authorizer, &over_tls(path, RemoteIdentity::None, Some(&tokens[&Role::Admin]))), None);
}

/// A node that was cut off goes on naming the leader it last followed.
#[test]
fn a_node_that_has_not_heard_of_a_majority_for_long_counts_as_one_without_a_leader() {
    let (store, tokens) = cluster();
    let fake = Arc::new(FakeDaemon::default());
    fake.silence_ms.store(5_001, Ordering::Relaxed);
    store.set_leadership(Leadership::Follower { leader: Some(NodeId(9)) });
    let authorizer = Authorizer::with_clock(store.store.clone(), fake, store.clock);
    for (path, columns) in table() {
        let by_token = refusal(&authorizer, &over_tls(&path, RemoteIdentity::None, Some(&tokens[&Role::Admin])));
        let may_be_new = path == "/jaco.v1.Cluster/Join";
        assert_eq!(by_token.is_none(), columns["cut-off"] && !may_be_new, "{path}: {by_token:?}");
        if columns["admin"] && by_token.is_some() {
            assert_eq!(by_token, Some(ErrorCode::QuorumLost), "{path}");
        }
    }
}

#[test]
fn every_call_that_writes_needs_a_majority() {
    use crate::access::calls::{Need, need};
    let needy: Vec<&str> = CALLS
        .iter()
        .filter(|(path, rule, _)| need(path, *rule) == Need::Majority)
        .map(|(path, ..)| path.trim_start_matches("/jaco.v1."))
        .collect();
    let expected = [
        "Alerts/Add",
        "Alerts/Remove",
        "Alerts/Silence",
        "Alerts/Test",
        "Backups/Change",
        "Backups/Init",
        "Backups/List",
        "Backups/Restore",
        "Backups/Run",
        "Blobs/Lacking",
        "Blobs/Replicate",
        "Blobs/Write",
        "Builds/Build",
        "Certificates/Add",
        "Certificates/CreateAuthority",
        "Certificates/Remove",
        "Certificates/Retry",
        "Cluster/Backup",
        "Cluster/IssueJoinToken",
        "Cluster/Join",
        "Cluster/NodeAcceptData",
        "Cluster/NodeDrain",
        "Cluster/NodeRemove",
        "Cluster/NodeUncordon",
        "Cluster/RotateCa",
        "Cluster/RotateKey",
        "Deploy/Apply",
        "Deploy/ChangeServices",
        "Deploy/Delete",
        "Deploy/Exec",
        "Deploy/PurgeLogs",
        "Deploy/Rollback",
        "Images/Export",
        "Images/Prune",
        "Images/Push",
        "Images/Remove",
        "Networks/Create",
        "Networks/Remove",
        "NodeLabels/Change",
        "Registry/Login",
        "Registry/Logout",
        "Sandboxes/Create",
        "Sandboxes/Exec",
        "Sandboxes/Extend",
        "Sandboxes/Get",
        "Sandboxes/Remove",
        "Sandboxes/Stop",
        "Scheduler/CommandRollout",
        "Scheduler/Cordon",
        "Scheduler/RunJob",
        "Secrets/Remove",
        "Secrets/Set",
        "Settings/Set",
        "Tokens/EndLogins",
        "Tokens/Issue",
        "Tokens/IssueLink",
        "Tokens/Revoke",
        "Upgrades/Begin",
        "Upgrades/Finish",
        "Upgrades/Get",
        "Upgrades/Request",
        "Volumes/Backup",
        "Volumes/BackupFrozen",
        "Volumes/Choose",
        "Volumes/CopyFromCompose",
        "Volumes/Move",
        "Volumes/Remove",
        "Volumes/Restore",
    ];
    assert_eq!(needy, expected);
}

#[test]
fn each_fault_of_a_token_has_its_error_code() {
    let (store, tokens) = cluster();
    let authorizer = authorizer(&store);
    let path = "/jaco.v1.Deploy/Status";
    let unknown = OperatorToken::generate().unwrap();
    assert_eq!(
        refusal(&authorizer, &over_tls(path, RemoteIdentity::None, Some(&unknown))),
        Some(ErrorCode::TokenInvalid)
    );
    for text in ["", "Bearer", "Bearer ", "Bearer xyz", "Basic YTpi", "bearer  00"] {
        let mut request = over_tls(path, operator("admin", KEY, u64::MAX), None);
        request.headers_mut().insert("authorization", text.parse().unwrap());
        assert_eq!(refusal(&authorizer, &request), Some(ErrorCode::TokenInvalid), "{text:?}");
    }
    let mut record = store.view().get::<Token>("viewer").unwrap().clone();
    record.revoked_at_ms = Some(5);
    store
        .write(|transaction| {
            transaction.put(record);
        })
        .unwrap();
    let by_token = over_tls(path, RemoteIdentity::None, Some(&tokens[&Role::Viewer]));
    assert_eq!(refusal(&authorizer, &by_token), Some(ErrorCode::TokenRevoked));
    let by_certificate = over_tls(path, operator("viewer", KEY, u64::MAX), None);
    assert_eq!(refusal(&authorizer, &by_certificate), Some(ErrorCode::TokenRevoked));
}

#[test]
fn each_fault_of_a_certificate_has_its_error_code() {
    let (store, _) = cluster();
    let authorizer = authorizer(&store);
    let path = "/jaco.v1.Deploy/Status";
    let refused = |identity| refusal(&authorizer, &over_tls(path, identity, None));
    let now_ms = jaco_state::Clock::now_ms(&*store.clock);
    assert_eq!(refused(operator("admin", KEY, now_ms)), None);
    assert_eq!(refused(operator("admin", KEY, now_ms - 1)), Some(ErrorCode::TokenInvalid), "expired");
    assert_eq!(refused(operator("nobody", KEY, u64::MAX)), Some(ErrorCode::TokenInvalid));
    assert_eq!(refused(operator("admin", "bb", u64::MAX)), Some(ErrorCode::TokenRevoked), "of an issue before");
}

#[test]
fn an_expired_node_may_renew_its_certificate_and_a_removed_one_may_only_join_again() {
    let (store, _) = cluster();
    let authorizer = authorizer(&store);
    let renew = "/jaco.v1.Internal/SignNodeCert";
    let refused = |path, identity| refusal(&authorizer, &over_tls(path, identity, None));
    assert_eq!(refused(renew, node(7, KEY, true)), None);
    assert_eq!(refused("/jaco.v1.Deploy/Status", node(7, KEY, true)), Some(ErrorCode::PermissionDenied));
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
    assert_eq!(refused(renew, node(7, KEY, false)), Some(ErrorCode::NodeRemoved));
    assert_eq!(refused("/jaco.v1.Deploy/Status", node(7, KEY, false)), Some(ErrorCode::NodeRemoved));
    assert_eq!(refused("/jaco.v1.Cluster/Join", node(7, KEY, false)), None, "it may join again");
    assert_eq!(refused(renew, node(8, KEY, false)), None);
    assert_eq!(refused(renew, node(8, "bb", false)), Some(ErrorCode::NodeUnknown), "another key removes nobody");
    assert_eq!(refused(renew, node(9, KEY, false)), Some(ErrorCode::NodeUnknown), "a certificate alone is not enough");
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

#[test]
fn without_a_cluster_operators_are_served_on_the_socket_only() {
    let store = empty_store();
    let authorizer = authorizer(&store);
    let path = "/jaco.v1.Deploy/Status";
    let token = OperatorToken::generate().unwrap();
    let uninitialized = Some(ErrorCode::ClusterUninitialized);
    assert_eq!(refusal(&authorizer, &over_tls(path, RemoteIdentity::None, Some(&token))), uninitialized);
    assert_eq!(refusal(&authorizer, &over_tls(path, operator("admin", KEY, u64::MAX), None)), uninitialized);
    assert_eq!(refusal(&authorizer, &over_socket("/jaco.v1.Cluster/Init")), None);
    assert_eq!(refusal(&authorizer, &over_tls("/jaco.v1.Cluster/Status", RemoteIdentity::None, None)), None);
}

#[test]
fn an_unknown_call_is_reported_as_a_difference_of_versions() {
    let (store, _) = cluster();
    let authorizer = authorizer(&store);
    for path in ["/jaco.v1.Deploy/Nothing", "/", "/jaco.v2.Deploy/Status", "/jaco.v1.Deploy/Status/"] {
        assert_eq!(refusal(&authorizer, &over_socket(path)), Some(ErrorCode::VersionIncompatible), "{path}");
    }
}
