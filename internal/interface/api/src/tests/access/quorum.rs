//! Tests which calls a node rejects while it has no leader or no quorum.

use jaco_state::Leadership;

use super::table::table;
use super::*;
use crate::access::calls::{CALLS, Requirement, requirement};

#[test]
fn a_node_without_a_leader_gives_remote_operators_read_only_access() {
    let (store, tokens) = cluster();
    store.set_leadership(Leadership::Follower { leader: None });
    let authorizer = authorizer(&store);
    for (path, columns) in table() {
        let by_token = rejection(&authorizer, &over_tls(&path, RemoteIdentity::None, Some(&tokens[&Role::Admin])));
        assert_eq!(by_token.is_none(), columns["cut-off"], "{path}: {by_token:?}");
        let by_certificate = rejection(&authorizer, &over_tls(&path, operator("admin", KEY, u64::MAX), None));
        assert_eq!(by_certificate, by_token, "{path}");
        if columns["admin"] && !columns["cut-off"] {
            assert_eq!(by_token, Some(ErrorCode::NoLeader), "{path}");
        }
        assert_eq!(rejection(&authorizer, &over_socket(&path)).is_none(), columns["socket"], "{path} by the socket");
    }
    store.set_leadership(Leadership::Follower { leader: Some(NodeId(9)) });
    let path = "/jaco.v1.Deploy/Apply";
    assert_eq!(rejection(&authorizer, &over_tls(path, RemoteIdentity::None, Some(&tokens[&Role::Admin]))), None);
}

/// A partitioned node still reports the last leader that it followed.
#[test]
fn a_partitioned_node_counts_as_having_no_leader() {
    let (store, tokens) = cluster();
    let fake = Arc::new(FakeDaemon::default());
    fake.since_quorum_ms.store(5_001, Ordering::Relaxed);
    store.set_leadership(Leadership::Follower { leader: Some(NodeId(9)) });
    let authorizer = Authorizer::with_clock(store.store.clone(), fake, store.clock);
    for (path, columns) in table() {
        let by_token = rejection(&authorizer, &over_tls(&path, RemoteIdentity::None, Some(&tokens[&Role::Admin])));
        let may_be_new = ["/jaco.v1.Cluster/Join", "/jaco.v1.Sso/LogIn"].contains(&path.as_str());
        assert_eq!(by_token.is_none(), columns["cut-off"] && !may_be_new, "{path}: {by_token:?}");
        if columns["admin"] && by_token.is_some() {
            assert_eq!(by_token, Some(ErrorCode::QuorumLost), "{path}");
        }
    }
}

#[test]
fn every_call_that_writes_requires_a_quorum() {
    let quorum_calls: Vec<&str> = CALLS
        .iter()
        .filter(|(path, rule, _)| requirement(path, *rule) == Requirement::Quorum)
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
        "Cluster/NodeUpdate",
        "Cluster/RotateCa",
        "Cluster/RotateKey",
        "Deploy/Apply",
        "Deploy/ChangeServices",
        "Deploy/Delete",
        "Deploy/Exec",
        "Deploy/PurgeLogs",
        "Deploy/Rollback",
        "Failover/AddDnsName",
        "Failover/AddFloatingIp",
        "Failover/LoginDns",
        "Failover/LogoutDns",
        "Failover/MoveFloatingIp",
        "Failover/RemoveDnsName",
        "Failover/RemoveFloatingIp",
        "Git/Add",
        "Git/Remove",
        "Git/Set",
        "Git/Sync",
        "Images/Export",
        "Images/Prune",
        "Images/Push",
        "Images/Remove",
        "Networks/Create",
        "Networks/Remove",
        "NodeLabels/Change",
        "Reboots/Cancel",
        "Reboots/Start",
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
        "Sso/Add",
        "Sso/Allow",
        "Sso/Disallow",
        "Sso/LogIn",
        "Sso/Remove",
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
    assert_eq!(quorum_calls, expected);
}
